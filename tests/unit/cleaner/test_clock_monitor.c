/* SPDX-License-Identifier: Apache-2.0
 * Tests of the age clock across restarts and reboots.
 */
#include "storage/manager/clock_monitor.h"

#include "base/clock.h"
#include "runtime/clock_source.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define DAY_MS INT64_C(86400000)

static char dir[32], path[64];
static struct clock_monitor monitor;
static int64_t first_ms;

static struct age_time
now(void)
{
    const struct age_clock clock = clock_monitor_age_clock(&monitor);
    return age_now(&clock);
}

/** Returns how far the age clock has advanced since set_up(), rounded. */
static int64_t
days(void)
{
    return (now().now_ms - first_ms + DAY_MS / 2) / DAY_MS;
}

/** Polls with a cluster time between `earliest` and `latest` days after the real time. */
static void
poll_days(int64_t earliest, int64_t latest)
{
    int64_t wall_ms = clock_wall_ms();
    clock_monitor_poll(
        &monitor, &(struct wall_range){wall_ms + earliest * DAY_MS, wall_ms + latest * DAY_MS});
}

static void
set_up(void)
{
    snprintf(dir, sizeof dir, "/tmp/shmbus-clock-XXXXXX");
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/clock", dir);
    CU_ASSERT_EQUAL_FATAL(clock_monitor_init(&monitor, dir), 0);
    first_ms = now().now_ms;
}

static void
tear_down(void)
{
    clock_monitor_fini(&monitor);
    unlink(path);
    CU_ASSERT_EQUAL(rmdir(dir), 0);
}

static void
restart(void)
{
    clock_monitor_fini(&monitor);
    CU_ASSERT_EQUAL_FATAL(clock_monitor_init(&monitor, dir), 0);
}

/** Simulates a reboot. The monitor then waits for the other brokers' clocks until end_wait(). */
static void
reboot(void)
{
    monitor.boot_id[0] ^= 1;
    restart();
    monitor.wait_until_ms = INT64_MAX;
}

static void
end_wait(void)
{
    monitor.wait_until_ms = 0;
}

static void
test_jumps(void)
{
    set_up();
    uint32_t id = now().clock_id;
    poll_days(0, 0);

    poll_days(30, 30);
    restart();
    poll_days(60, 60);
    reboot();
    poll_days(60, 60);

    CU_ASSERT(days() == 0 && now().clock_id == id && !now().may_leap);

    tear_down();
}

static void
test_downtime(void)
{
    set_up();
    poll_days(0, 0);
    poll_days(-100, -100); /* a clock that was set back does not make the downtime longer */

    reboot();
    clock_monitor_poll(&monitor, NULL);
    poll_days(3, 900);
    CU_ASSERT(days() == 0 && now().may_leap);

    poll_days(3, 3);
    CU_ASSERT(days() == 3 && !now().may_leap);

    /* Of two clocks that keep disagreeing, the earlier one counts. */
    reboot();
    end_wait();
    poll_days(5, 900);
    CU_ASSERT(days() == 5 && !now().may_leap);

    tear_down();
}

/*
 * The wait after a reboot ends before the downtime is known. Records may have been dated since, so
 * a later boot must not add that downtime either.
 */
static void
test_unconfirmed_downtime(void)
{
    set_up();
    poll_days(0, 0);

    reboot();
    end_wait();
    clock_monitor_poll(&monitor, NULL);
    CU_ASSERT_FALSE(now().may_leap);

    reboot();
    poll_days(10, 10);
    CU_ASSERT(days() == 0 && !now().may_leap);

    tear_down();
}

static void
test_1970(void)
{
    set_up();
    clock_monitor_poll(&monitor, &(struct wall_range){5000, 5000});

    reboot();
    poll_days(0, 0);
    CU_ASSERT_EQUAL(days(), 0);

    tear_down();
}

static void
test_corrupt_file(void)
{
    char digit;
    set_up();
    uint32_t id = now().clock_id;
    poll_days(0, 0);
    clock_monitor_fini(&monitor);

    int fd = open(path, O_RDWR | O_CLOEXEC);
    off_t at =
        lseek(fd, 0, SEEK_END) - (off_t)sizeof "\n12345678\n"; /* the last digit of the line */
    CU_ASSERT_EQUAL(pread(fd, &digit, 1, at), 1);
    digit ^= 1;
    CU_ASSERT_EQUAL(pwrite(fd, &digit, 1, at), 1);
    close(fd);

    CU_ASSERT_EQUAL_FATAL(clock_monitor_init(&monitor, dir), 0);
    CU_ASSERT_NOT_EQUAL(now().clock_id, id);

    tear_down();
}

void
register_clock_monitor(void)
{
    static const struct unit_case cases[] = {
        {"a jump of the wall clock is not age", test_jumps},
        {"downtime counts as far as the brokers agree on it", test_downtime},
        {"downtime that was not confirmed in time never counts", test_unconfirmed_downtime},
        {"a boot in 1970 does not make the next downtime decades long", test_1970},
        {"a corrupt file starts a new clock", test_corrupt_file},
        {NULL, NULL},
    };
    unit_register("clock_monitor", cases);
}
