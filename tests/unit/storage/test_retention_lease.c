/* SPDX-License-Identifier: Apache-2.0
 * The limits on the time for which the leases of a user may keep a log full.
 */
#include "base/clock.h"
#include "base/err.h"
#include "protocol/retain.h"
#include "storage/log/retention_lease.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

enum { STEP_MS = 500, RECORD_BYTES = 1000 };

static struct storage_fixture f;
static int64_t now_ms; /* ahead of the real clock, by which the leases therefore never end */

static void
open_log(void)
{
    fixture_init(&f);
    f.options.flags = SHM_FLAG_MEMORY;
    f.options.cleanup =
        (struct cleanup_config){.delete_enabled = true, .retention_ms = -1, .retention_bytes = 1};
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    now_ms = clock_mono_ms() + 3600000;
}

static int
set_lease(const char *user, int64_t id, int64_t offset)
{
    const struct retention_lease lease = {
        .id = id, .offset = offset, .end_ms = now_ms + RETAIN_LEASE_MS};
    return log_set_retention_lease(f.log, &lease, user, now_ms);
}

/** Appends until the leases keep the log from deleting records. */
static void
fill(void)
{
    for (int i = 0; i < 10000 && log_get_lease_delay_ms(f.log) < 0; i++) {
        (void)fixture_append(&f, 1, RECORD_BYTES, 1);
        fixture_maintain(&f);
    }
    CU_ASSERT_FATAL(log_get_lease_delay_ms(f.log) >= 0);
}

static void
add_name(void *context, const char *user)
{
    CU_ASSERT_STRING_EQUAL(user, "kiosk");
    ++*(int *)context;
}

static bool
is_reported(void)
{
    int count = 0;
    log_each_blocking_user(f.log, now_ms, add_name, &count);
    return count > 0;
}

/** For `ms`, kiosk retains the whole log with ever new leases, and web none of it. */
static void
block(enum lease_limit limit, int64_t ms)
{
    for (; ms > 0; ms -= STEP_MS) {
        now_ms += STEP_MS;
        log_charge_leases(f.log, limit, now_ms);
        CU_ASSERT_EQUAL(set_lease("web", 1, INT64_MAX - 1), 0);
        CU_ASSERT_EQUAL(set_lease("kiosk", now_ms, 0), 0);
        fixture_maintain(&f);
    }
}

/** Lets the log delete its oldest records, and fills it again. */
static void
yield(void)
{
    int64_t start_offset = fixture_bounds(&f).start_offset;
    log_advance_leases(f.log, fixture_bounds(&f).end_offset);
    fixture_maintain(&f);
    CU_ASSERT(fixture_bounds(&f).start_offset > start_offset);

    CU_ASSERT_EQUAL(set_lease("kiosk", 1, 0), 0);
    fill();
}

static void
start_blocking(enum lease_limit limit)
{
    open_log();
    log_charge_leases(f.log, limit, now_ms);
    CU_ASSERT_EQUAL(set_lease("kiosk", 1, 0), 0);
    fill();
}

static void
test_suspension(void)
{
    start_blocking(LEASE_LIMIT_STALL);
    block(LEASE_LIMIT_STALL, LEASE_BLOCK_MS_MAX - STEP_MS);
    CU_ASSERT(fixture_bounds(&f).start_offset == 0 && !is_reported());

    block(LEASE_LIMIT_STALL, STEP_MS);
    CU_ASSERT(fixture_bounds(&f).start_offset > 0 && is_reported());
    CU_ASSERT_EQUAL(set_lease("kiosk", 2, 0), 0);
    int64_t offset;
    CU_ASSERT(log_get_leased_offset(f.log, &offset) && offset == INT64_MAX - 1);

    now_ms += LEASE_SUSPENSION_MS;
    CU_ASSERT_EQUAL(set_lease("kiosk", 2, 0), 0);
    CU_ASSERT(log_get_leased_offset(f.log, &offset) && offset == 0 && !is_reported());
    fixture_fini(&f);
}

static void
test_slow_progress(void)
{
    for (enum lease_limit limit = LEASE_LIMIT_STALL; limit <= LEASE_LIMIT_TOTAL; limit++) {
        start_blocking(limit);
        for (int i = 0; i < 20; i++) {
            block(limit, LEASE_CREDIT_MS);
            yield();
        }
        CU_ASSERT_FALSE(is_reported());

        block(limit, LEASE_BLOCK_MS_MAX - 2 * LEASE_CREDIT_MS);
        yield();
        block(limit, LEASE_BLOCK_MS_MAX - 2 * LEASE_CREDIT_MS);
        CU_ASSERT_EQUAL(is_reported(), limit == LEASE_LIMIT_TOTAL);
        fixture_fini(&f);
    }
}

static void
test_slow_readers(void)
{
    for (enum lease_limit limit = LEASE_LIMIT_NONE; limit <= LEASE_LIMIT_REPORT; limit++) {
        start_blocking(limit);
        block(limit, 3 * LEASE_BLOCK_MS_MAX);
        CU_ASSERT_EQUAL(fixture_bounds(&f).start_offset, 0);
        CU_ASSERT_EQUAL(is_reported(), limit == LEASE_LIMIT_REPORT);

        log_advance_leases(f.log, fixture_bounds(&f).end_offset);
        CU_ASSERT_FALSE(is_reported());
        fixture_fini(&f);
    }
}

static void
test_count(void)
{
    open_log();
    int rc = 0;
    for (int64_t id = 0; rc == 0 && id < 10000; id++)
        rc = set_lease("kiosk", id, 0);
    CU_ASSERT_EQUAL(rc, -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(set_lease("web", 0, 0), 0);
    fixture_fini(&f);
}

static void
wait_for_space(const char *user, int64_t id, int64_t ms)
{
    const struct retention_lease lease = {
        .id = id, .end_ms = now_ms + RETAIN_LEASE_MS, .waiting_since_ms = now_ms - ms};
    log_charge_leases(f.log, LEASE_LIMIT_NONE, now_ms);
    CU_ASSERT_EQUAL(log_set_retention_lease(f.log, &lease, user, now_ms), 0);
}

static void
test_longest_wait(void)
{
    start_blocking(LEASE_LIMIT_NONE);
    wait_for_space("kiosk", 2, 700);
    wait_for_space("web", 3, 300);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 1, now_ms), 700);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 2, now_ms), 300);

    /* A wait ends with a renewal that reports none, or with its lease. */
    CU_ASSERT_EQUAL(set_lease("kiosk", 2, 0), 0);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 1, now_ms), 300);
    now_ms += RETAIN_LEASE_MS;
    log_charge_leases(f.log, LEASE_LIMIT_NONE, now_ms);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 1, now_ms), 0);
    fixture_fini(&f);
}

static void
test_unused_turn(void)
{
    start_blocking(LEASE_LIMIT_NONE);
    wait_for_space("kiosk", 1, 700);
    log_advance_leases(f.log, fixture_bounds(&f).end_offset);
    fixture_maintain(&f);

    now_ms += LEASE_TURN_MS - 1;
    wait_for_space("kiosk", 1, 700);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 2, now_ms), 700);

    now_ms++;
    wait_for_space("kiosk", 1, 700);
    CU_ASSERT_EQUAL(log_get_longest_wait_ms(f.log, 2, now_ms), 0);
    fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"the leases of a user that keeps a log full are ignored for a while", test_suspension},
    {"slow progress suffices only if no other user waits", test_slow_progress},
    {"a lease never ends while slow readers may be the cause", test_slow_readers},
    {"one user cannot take the leases of another", test_count},
    {"a requester learns the longest wait of the others for space", test_longest_wait},
    {"a requester that leaves the free space unused loses its turn", test_unused_turn},
    {NULL, NULL},
};

void
register_retention_lease(void)
{
    unit_register("retention_lease", cases);
}
