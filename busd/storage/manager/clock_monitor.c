/* SPDX-License-Identifier: Apache-2.0
 * Keeps the age clock across restarts and reboots.
 *
 * The file has the age clock and its *lag*: how far the wall clock was ahead of it at most. After a
 * reboot, the wall clock less that lag shows how much downtime may be added. The phases are then:
 *
 *     CLOCK_AWAITS_WALL -> CLOCK_AWAITS_SAVE  the brokers agree on the time, or the wait has ended
 *     CLOCK_AWAITS_SAVE -> CLOCK_RUNNING      the old file has been replaced or deleted
 *
 * Any other start begins in CLOCK_RUNNING. Records are dated only in that phase, since downtime
 * that was added later would make them seem older than they are. See docs/design/storage.md.
 */
#include "storage/manager/clock_monitor.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/hex.h"
#include "base/math.h"
#include "base/trace.h"
#include "config/settings.h"
#include "protocol/stored.h"
#include "record/text_crc.h"
#include "runtime/clock_source.h"
#include "shm/control.h"
#include "storage/cleaner/policy.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

enum {
    FILE_BYTES = 1024,
    FILE_VERSION = 2,
    WAIT_MS_MAX = 60000, /* for the other brokers, after a reboot */
    SAVE_INTERVAL_MS_MIN = 60000,
    SAVE_INTERVAL_MS_BUSY = 600000,
    LAG_TOLERANCE_MS = 1000, /* a smaller rise waits for the next save */
};

/* 2020-01-01. Hosts without a battery agree with each other that it is 1970. */
#define WALL_MS_MIN INT64_C(1577836800000)

static int64_t
boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/* ---- <data>/clock --------------------------------------------------------------------------- */

struct saved_clock {
    int version;
    uint32_t id;
    char boot_id[HEX_BYTES(BOOT_ID_BYTES)];
    int64_t boot_ms, age_ms, lag_ms;
    int64_t uptime_ms;
};

/*
 * Formats the file, and returns its length. It has a CRC, because one wrong digit could expire
 * every record.
 */
static size_t
format_file(const struct saved_clock *saved, char text[FILE_BYTES])
{
    snprintf(text, FILE_BYTES,
        "%d\n%08" PRIx32 " %s %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 "\n", saved->version,
        saved->id, saved->boot_id, saved->boot_ms, saved->age_ms, saved->lag_ms, saved->uptime_ms);
    return text_crc_append(text, FILE_BYTES);
}

/* Returns 1, 0 if the file is missing or corrupt, or an error. */
static int
load_file(const char *path, struct saved_clock *saved)
{
    char text[FILE_BYTES] = "", expected[FILE_BYTES];
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open %s", path);
    ssize_t n = read(fd, text, sizeof text - 1);
    close(fd);

    /* Formatting the values again, and comparing the text, checks the CRC. */
    *saved = (struct saved_clock){0};
    if (sscanf(text, "%d %" SCNx32 " %32s %" SCNd64 " %" SCNd64 " %" SCNd64 " %" SCNd64,
            &saved->version, &saved->id, saved->boot_id, &saved->boot_ms, &saved->age_ms,
            &saved->lag_ms, &saved->uptime_ms) == 7 &&
        saved->version == FILE_VERSION && (ssize_t)format_file(saved, expected) == n &&
        strcmp(text, expected) == 0)
        return 1;

    if (saved->version > FILE_VERSION && text_crc_strip(text))
        return stored_fail_too_new(path, saved->version, FILE_VERSION);
    trace(TRACE_WARNING, "%s is corrupt; the age of all records counts from now", path);
    return 0;
}

/* Returns true if the file was saved. */
static bool
save_file(struct clock_monitor *monitor)
{
    char text[FILE_BYTES];
    int64_t now_ms = boot_ms();
    struct saved_clock saved = {.version = FILE_VERSION,
        .id = monitor->id,
        .boot_ms = now_ms,
        .age_ms = now_ms + monitor->offset_ms,
        .lag_ms = monitor->lag_ms,
        .uptime_ms = clock_mono_ms() + monitor->uptime_offset_ms};
    hex_format(saved.boot_id, monitor->boot_id, BOOT_ID_BYTES);

    bool is_saved =
        file_replace(monitor->path, text, format_file(&saved, text), FILE_SYNC_ALL) == 0;
    if (!is_saved)
        trace(TRACE_WARNING, "cannot save the age clock; a restart may delay retention: %s",
            err_text());

    monitor->has_saved |= is_saved;
    monitor->saved_lag_ms = monitor->lag_ms;
    monitor->saved_ms = now_ms;
    return is_saved;
}

/*
 * Returns true if the periodic save is due. A power loss takes the time since the last save from
 * the clock. That must be at most half of the time since the boot, or nothing would expire on a
 * host that is never shut down cleanly. An idle broker adds no records that could fill the disk
 * meanwhile, so its interval keeps doubling.
 */
static bool
is_save_due(const struct clock_monitor *monitor, int64_t now_ms)
{
    /* Relaxed: it publishes no other data. Pairs with clock_monitor_record_write(). */
    int64_t idle_ms =
        monitor->saved_ms - atomic_load_explicit(&monitor->written_ms, memory_order_relaxed);
    int64_t interval_ms = min_i64(max_i64(idle_ms, SAVE_INTERVAL_MS_BUSY), monitor->saved_ms);
    return monitor->saved_ms < 0 ||
           now_ms - monitor->saved_ms >= max_i64(interval_ms, SAVE_INTERVAL_MS_MIN);
}

/* ---- starting and stopping ------------------------------------------------------------------- */

static void
resume_clock(struct clock_monitor *monitor, const struct saved_clock *saved)
{
    char boot_id[HEX_BYTES(BOOT_ID_BYTES)];
    hex_format(boot_id, monitor->boot_id, BOOT_ID_BYTES);
    monitor->id = saved->id;
    monitor->uptime_offset_ms += saved->uptime_ms;
    monitor->lag_ms = monitor->saved_lag_ms = saved->lag_ms;

    /* Within one boot, the boot time has kept counting while busd was down. */
    if (strcmp(boot_id, saved->boot_id) == 0 && saved->boot_ms <= monitor->started_ms) {
        monitor->offset_ms = saved->age_ms - saved->boot_ms;
        monitor->saved_ms = saved->boot_ms;
        return;
    }

    /* After a reboot, continue at the saved time. Without a lag, the downtime cannot be
     * measured. */
    monitor->offset_ms = saved->age_ms - monitor->started_ms;
    if (saved->lag_ms == INT64_MIN)
        return;

    /* New records do not age during the wait for the other brokers. So wait no longer than the
     * downtime that this host's own clock suggests. */
    int64_t downtime_ms = clock_wall_ms() - saved->lag_ms - saved->age_ms;
    monitor->phase = CLOCK_AWAITS_WALL;
    monitor->wait_until_ms = monitor->started_ms + min_i64(llabs(downtime_ms), WAIT_MS_MAX);
}

/* The first poll saves the clock, because a flush here would delay the start. */
int
clock_monitor_init(struct clock_monitor *monitor, const char *data_dir)
{
    struct saved_clock saved;
    *monitor = (struct clock_monitor){.phase = CLOCK_RUNNING,
        .lag_ms = INT64_MIN,
        .saved_lag_ms = INT64_MIN,
        .uptime_offset_ms = -clock_mono_ms(),
        .started_ms = boot_ms(),
        .saved_ms = -1,
        .written_ms = boot_ms()};
    pthread_mutex_init(&monitor->mutex, NULL);

    if (asprintf(&monitor->path, "%s/clock", data_dir) < 0) {
        monitor->path = NULL;
        return err_no_memory();
    }

    int rc = shm_boot_id(monitor->boot_id);
    if (rc == 0)
        rc = load_file(monitor->path, &saved);
    if (rc < 0)
        return rc;

    if (rc == 1) {
        resume_clock(monitor, &saved);
        return 0;
    }

    monitor->offset_ms = clock_wall_ms() - monitor->started_ms;
    if (getrandom(&monitor->id, sizeof monitor->id, 0) != (ssize_t)sizeof monitor->id)
        return err_sys(errno, "getrandom");
    return 0;
}

void
clock_monitor_fini(struct clock_monitor *monitor)
{
    if (monitor->has_saved)
        (void)save_file(monitor);
    monitor->has_saved = false;
    if (monitor->path)
        pthread_mutex_destroy(&monitor->mutex);
    free(monitor->path);
    monitor->path = NULL;
}

/* ---- running --------------------------------------------------------------------------------- */

static void
set_phase(struct clock_monitor *monitor, enum clock_phase phase, int64_t added_ms)
{
    pthread_mutex_lock(&monitor->mutex);
    monitor->phase = phase;
    monitor->offset_ms += added_ms;
    pthread_mutex_unlock(&monitor->mutex);
}

/* Ends CLOCK_AWAITS_WALL if the brokers agree on the time, or have taken too long. */
static void
add_downtime(struct clock_monitor *monitor, const struct wall_range *wall, int64_t now_ms)
{
    bool is_agreed = wall && wall->latest_ms - wall->earliest_ms <= WALL_CLOCK_TOLERANCE_MS;
    if (!is_agreed && now_ms < monitor->wait_until_ms)
        return;

    /* The lag was measured against the latest plausible time, and this uses the earliest, so that
     * one wrong clock adds nothing. */
    int64_t downtime_ms =
        wall ? wall->earliest_ms - monitor->lag_ms - (now_ms + monitor->offset_ms) : 0;
    if (downtime_ms >= WALL_CLOCK_TOLERANCE_MS)
        trace(TRACE_INFO, "adding %" PRId64 " minutes of downtime to the age of the records",
            downtime_ms / 60000);

    set_phase(monitor, CLOCK_AWAITS_SAVE, max_i64(downtime_ms, 0));
    monitor->lag_ms = INT64_MIN;
}

void
clock_monitor_poll(struct clock_monitor *monitor, const struct wall_range *wall)
{
    int64_t now_ms = boot_ms();

    /* A wall clock that has not been set is treated like none. */
    if (wall && wall->latest_ms < WALL_MS_MIN)
        wall = NULL;

    /* The phase ends once the downtime has been added or given up. Until then the age clock may be
     * behind, so neither its lag nor its time may be saved. */
    if (monitor->phase == CLOCK_AWAITS_WALL)
        add_downtime(monitor, wall, now_ms);
    if (monitor->phase == CLOCK_AWAITS_WALL)
        return;

    /* The lag never falls within a boot. If the wall clocks were set back, they may be wrong now,
     * and their correction would later count as downtime. */
    if (wall)
        monitor->lag_ms = max_i64(monitor->lag_ms, wall->latest_ms - (now_ms + monitor->offset_ms));

    /* A rise of the lag is saved at once, or a reboot would take it for downtime too. The tolerance
     * keeps small variations of the clocks from causing writes. In CLOCK_AWAITS_SAVE, no record is
     * dated before the save, so that does not wait for the schedule either. */
    if (!is_save_due(monitor, now_ms) && monitor->phase == CLOCK_RUNNING &&
        monitor->lag_ms <= monitor->saved_lag_ms + LAG_TOLERANCE_MS)
        return;

    bool is_saved = save_file(monitor);
    /* With the old file, a later boot could add the downtime differently, so no record is dated
     * while it exists. If it cannot be replaced, delete it: that takes no space, and retention must
     * run on a full disk. */
    if (monitor->phase == CLOCK_AWAITS_SAVE && (is_saved || unlink(monitor->path) == 0))
        set_phase(monitor, CLOCK_RUNNING, 0);
}

void
clock_monitor_record_write(struct clock_monitor *monitor)
{
    /* Relaxed: pairs with the load in is_save_due(). */
    atomic_store_explicit(&monitor->written_ms, boot_ms(), memory_order_relaxed);
}

static struct age_time
read_clock(void *context)
{
    struct clock_monitor *monitor = context;
    pthread_mutex_lock(&monitor->mutex);
    const struct age_time time = {.now_ms = boot_ms() + monitor->offset_ms,
        .uptime_ms = clock_mono_ms() + monitor->uptime_offset_ms,
        .clock_id = monitor->id,
        .may_leap = monitor->phase != CLOCK_RUNNING};
    pthread_mutex_unlock(&monitor->mutex);
    return time;
}

struct age_clock
clock_monitor_age_clock(struct clock_monitor *monitor)
{
    return (struct age_clock){.read = read_clock, .context = monitor};
}

struct maintenance_config
maintenance_config_from_settings(const struct settings *settings)
{
    enum { FULL_POLICY_BLOCK, FULL_POLICY_DELETE }; /* as in broker.def */
    return (struct maintenance_config){
        .retention_check_ms = settings_int(settings, BROKER_LOG_RETENTION_CHECK_INTERVAL_MS),
        .retention_delay_ms = settings_int(settings, BROKER_LOG_INITIAL_TASK_DELAY_MS),
        .backoff_ms = settings_int(settings, BROKER_LOG_CLEANER_BACKOFF_MS),
        .producer_expiration_ms = settings_int(settings, BROKER_PRODUCER_ID_EXPIRATION_MS),
        .checkpoint_interval_ms = settings_int(settings, BROKER_CHECKPOINT_INTERVAL_MS),
        .dedupe_bytes = (size_t)settings_int(settings, BROKER_LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        .bytes_per_second_max = settings_int(settings, BROKER_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
        .busy_bytes_per_second =
            settings_int(settings, BROKER_LOG_CLEANER_IO_BUSY_BYTES_PER_SECOND),
        .data_max_bytes = settings_int(settings, BROKER_DATA_MAX_BYTES),
        .deletes_oldest = settings_int(settings, BROKER_DATA_FULL_POLICY) == FULL_POLICY_DELETE,
        .cleaner_enabled = settings_int(settings, BROKER_LOG_CLEANER_THREADS) > 0};
}
