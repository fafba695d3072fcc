/* SPDX-License-Identifier: Apache-2.0
 * Samples the clocks, persists wall-clock jumps, and computes cutoff timestamps from them.
 */
#include "storage/manager/clock_monitor.h"

#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/hex.h"
#include "base/trace.h"
#include "config/settings.h"
#include "shm/control.h"
#include "storage/cleaner/policy.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    LINE_BYTES = 128,
};

static int64_t
boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/* ---- <data>/clock --------------------------------------------------------------------------- */

/* Parses one line; returns false if it is malformed. A sample from an earlier boot is ignored. */
static bool
parse_line(struct clock_monitor *monitor, const char *line)
{
    struct clock_history *history = &monitor->history;
    char hex[HEX_BYTES(BOOT_ID_BYTES)], own[HEX_BYTES(BOOT_ID_BYTES)];
    int64_t a, b;
    hex_format(own, monitor->boot_id, BOOT_ID_BYTES);
    if (sscanf(line, "boot %32s %" SCNd64 " %" SCNd64, hex, &a, &b) == 3) {
        if (strcmp(hex, own) == 0) {
            history->boot_ms = a;
            history->wall_ms = b;
        }
        return a >= 0;
    }
    if (sscanf(line, "jump %" SCNd64 " %" SCNd64, &a, &b) != 2 || a < 0 || b <= a ||
        history->count == CLOCK_JUMPS_MAX)
        return false;
    history->jumps[history->count++] = (struct clock_jump){.before_ms = a, .after_ms = b};
    return true;
}

static int
load_history(struct clock_monitor *monitor)
{
    char line[LINE_BYTES];
    FILE *file = fopen(monitor->path, "re");
    if (!file)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open %s", monitor->path);
    bool ok = fgets(line, sizeof line, file) && strcmp(line, "0\n") == 0;
    while (ok && fgets(line, sizeof line, file))
        ok = parse_line(monitor, line);
    fclose(file);
    if (!ok) {
        trace(TRACE_WARNING, "%s is corrupt; ignoring previously recorded clock jumps",
            monitor->path);
        clock_history_init(&monitor->history);
    }
    return 0;
}

static int
save_history(const struct clock_monitor *monitor)
{
    const struct clock_history *history = &monitor->history;
    char hex[HEX_BYTES(BOOT_ID_BYTES)];
    struct buf text;
    buf_init(&text);
    buf_printf(&text, "0\nboot %s %" PRId64 " %" PRId64 "\n",
        hex_format(hex, monitor->boot_id, BOOT_ID_BYTES), history->boot_ms, history->wall_ms);
    for (size_t i = 0; i < history->count; i++)
        buf_printf(&text, "jump %" PRId64 " %" PRId64 "\n", history->jumps[i].before_ms,
            history->jumps[i].after_ms);
    int rc = buf_failed(&text) ? err_no_memory()
                               : file_replace(monitor->path, text.data, text.length, FILE_SYNC_ALL);
    buf_fini(&text);
    return rc;
}

/* ---- monitoring ------------------------------------------------------------------------------ */

int
clock_monitor_init(struct clock_monitor *monitor, const char *data_dir)
{
    *monitor = (struct clock_monitor){0};
    pthread_mutex_init(&monitor->mutex, NULL);
    clock_history_init(&monitor->history);
    if (asprintf(&monitor->path, "%s/clock", data_dir) < 0) {
        monitor->path = NULL;
        return err_no_memory();
    }
    int rc = shm_boot_id(monitor->boot_id);
    if (rc == 0)
        rc = load_history(monitor);
    /* A clock is most likely to be set just after a boot. The first poll saves this sample, because
     * a flush here would delay the start. */
    int64_t jump_ms;
    monitor->is_unsaved = rc == 0 && monitor->history.boot_ms < 0;
    if (monitor->is_unsaved)
        clock_history_update(&monitor->history, clock_wall_ms(), boot_ms(), &jump_ms);
    return rc;
}

void
clock_monitor_fini(struct clock_monitor *monitor)
{
    if (monitor->path)
        pthread_mutex_destroy(&monitor->mutex);
    free(monitor->path);
    monitor->path = NULL;
}

static void
report_jump(enum clock_change change, int64_t jump_ms)
{
    if (change == CLOCK_JUMP_FORWARD)
        trace(TRACE_WARNING,
            "the wall clock jumped forward by %" PRId64
            " s; the jump does not count toward the age of existing records, so none are deleted "
            "early",
            jump_ms / 1000);
    else
        trace(TRACE_WARNING, "the wall clock jumped backward by %" PRId64 " s", -jump_ms / 1000);
}

/* Samples both clocks, records any jump, and returns the wall-clock time. Requires the mutex. */
static int64_t
poll_locked(struct clock_monitor *monitor)
{
    int64_t jump_ms, wall_ms = clock_wall_ms();
    bool first = monitor->is_unsaved;
    monitor->is_unsaved = false;
    enum clock_change change =
        clock_history_update(&monitor->history, wall_ms, boot_ms(), &jump_ms);
    if (change != CLOCK_JUMP_NONE)
        report_jump(change, jump_ms);
    if ((first || change != CLOCK_JUMP_NONE) && save_history(monitor) < 0)
        trace(TRACE_WARNING,
            "cannot save the clock history; a restart may not compensate for clock jumps: %s",
            err_text());
    return wall_ms;
}

void
clock_monitor_poll(struct clock_monitor *monitor)
{
    pthread_mutex_lock(&monitor->mutex);
    (void)poll_locked(monitor);
    pthread_mutex_unlock(&monitor->mutex);
}

/* ---- policies -------------------------------------------------------------------------------- */

/*
 * Returns the timestamp below which data is older than `age_ms`. It always takes a new sample,
 * because a jump since the last one would otherwise count as age.
 */
static int64_t
cutoff_ms(void *context, int64_t age_ms)
{
    struct clock_monitor *monitor = context;
    pthread_mutex_lock(&monitor->mutex);
    int64_t cutoff = clock_history_cutoff(&monitor->history, poll_locked(monitor), age_ms);
    pthread_mutex_unlock(&monitor->mutex);
    return cutoff;
}

struct age_clock
clock_monitor_age_clock(struct clock_monitor *monitor)
{
    return (struct age_clock){.cutoff = cutoff_ms, .context = monitor};
}

struct maintenance_config
maintenance_config_from_settings(const struct settings *settings)
{
    return (struct maintenance_config){
        .retention_check_ms = settings_int(settings, BROKER_LOG_RETENTION_CHECK_INTERVAL_MS),
        .retention_delay_ms = settings_int(settings, BROKER_LOG_INITIAL_TASK_DELAY_MS),
        .backoff_ms = settings_int(settings, BROKER_LOG_CLEANER_BACKOFF_MS),
        .producer_expiration_ms = settings_int(settings, BROKER_PRODUCER_ID_EXPIRATION_MS),
        .dedupe_bytes = (size_t)settings_int(settings, BROKER_LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        .bytes_per_second_max = settings_int(settings, BROKER_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
        .busy_bytes_per_second =
            settings_int(settings, BROKER_LOG_CLEANER_IO_BUSY_BYTES_PER_SECOND),
        .cleaner_enabled = settings_int(settings, BROKER_LOG_CLEANER_THREADS) > 0};
}
