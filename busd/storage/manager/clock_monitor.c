/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/manager/clock_monitor.h"

#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/hex.h"
#include "base/trace.h"
#include "shm/control.h"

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
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* ---- <data>/clock --------------------------------------------------------------------------- */

/* One line; false when it is none of ours. The clocks of an earlier boot tell nothing. */
static bool
take_line(struct upkeep *upkeep, const char *line)
{
    struct walltime *time = &upkeep->time;
    char hex[HEX_BYTES(UPKEEP_ID_BYTES)], own[HEX_BYTES(UPKEEP_ID_BYTES)];
    int64_t a, b;
    hex_format(own, upkeep->boot_id, UPKEEP_ID_BYTES);
    if (sscanf(line, "boot %32s %" SCNd64 " %" SCNd64, hex, &a, &b) == 3) {
        if (strcmp(hex, own) == 0) {
            time->boot_ms = a;
            time->wall_ms = b;
        }
        return a >= 0;
    }
    if (sscanf(line, "jump %" SCNd64 " %" SCNd64, &a, &b) != 2 || a < 0 || b <= a ||
        time->count == WALLTIME_JUMPS_MAX)
        return false;
    time->jumps[time->count++] = (struct walltime_jump){.before_ms = a, .after_ms = b};
    return true;
}

static int
load(struct upkeep *upkeep)
{
    char line[LINE_BYTES];
    FILE *file = fopen(upkeep->path, "re");
    if (!file)
        return errno == ENOENT ? 0 : err_sys(errno, "open %s", upkeep->path);
    bool good = fgets(line, sizeof line, file) && strcmp(line, "0\n") == 0;
    while (good && fgets(line, sizeof line, file))
        good = take_line(upkeep, line);
    fclose(file);
    if (!good) {
        trace(
            TRACE_WARNING, "%s is damaged: earlier jumps of the clock are forgotten", upkeep->path);
        walltime_init(&upkeep->time);
    }
    return 0;
}

static int
save(const struct upkeep *upkeep)
{
    const struct walltime *time = &upkeep->time;
    char hex[HEX_BYTES(UPKEEP_ID_BYTES)];
    struct buf text;
    buf_init(&text);
    buf_printf(&text, "0\nboot %s %" PRId64 " %" PRId64 "\n",
        hex_format(hex, upkeep->boot_id, UPKEEP_ID_BYTES), time->boot_ms, time->wall_ms);
    for (size_t i = 0; i < time->count; i++)
        buf_printf(&text, "jump %" PRId64 " %" PRId64 "\n", time->jumps[i].before_ms,
            time->jumps[i].after_ms);
    int rc = buf_failed(&text) ? err_no_memory()
                               : file_replace(upkeep->path, text.data, text.length, FILE_SYNC_ALL);
    buf_fini(&text);
    return rc;
}

/* ---- life ----------------------------------------------------------------------------------- */

int
upkeep_init(struct upkeep *upkeep, const char *data_folder)
{
    *upkeep = (struct upkeep){0};
    pthread_mutex_init(&upkeep->mutex, NULL);
    walltime_init(&upkeep->time);
    if (asprintf(&upkeep->path, "%s/clock", data_folder) < 0) {
        upkeep->path = NULL;
        return err_no_memory();
    }
    int rc = shm_boot_id(upkeep->boot_id);
    return rc < 0 ? rc : load(upkeep);
}

void
upkeep_fini(struct upkeep *upkeep)
{
    if (upkeep->path)
        pthread_mutex_destroy(&upkeep->mutex);
    free(upkeep->path);
    upkeep->path = NULL;
}

static void
tell(enum walltime_outcome outcome, int64_t jump_ms)
{
    if (outcome == WALLTIME_FORWARD)
        trace(TRACE_WARNING,
            "the wall clock has jumped forward by %" PRId64
            " s: records from before count as younger by so much, nothing is removed early",
            jump_ms / 1000);
    else
        trace(TRACE_WARNING, "the wall clock has jumped back by %" PRId64 " s", -jump_ms / 1000);
}

/* Looks at both clocks and notes a jump; returns what the wall clock showed. Under the mutex. */
static int64_t
look(struct upkeep *upkeep)
{
    int64_t jump_ms, wall_ms = clock_wall_ms();
    bool first = upkeep->time.boot_ms < 0;
    enum walltime_outcome outcome = walltime_note(&upkeep->time, wall_ms, boot_ms(), &jump_ms);
    if (outcome != WALLTIME_STEADY)
        tell(outcome, jump_ms);
    if ((first || outcome != WALLTIME_STEADY) && save(upkeep) < 0)
        trace(TRACE_WARNING, "a restart will not know of the clock: %s", err_text());
    return wall_ms;
}

void
upkeep_look(struct upkeep *upkeep)
{
    pthread_mutex_lock(&upkeep->mutex);
    (void)look(upkeep);
    pthread_mutex_unlock(&upkeep->mutex);
}

/* ---- the rules ------------------------------------------------------------------------------ */

/* What is older than `span_ms` has a time below the result. No time is believed that was not
 * compared with the other clock: between two looks a jump would count as age. */
static int64_t
past(void *context, int64_t span_ms)
{
    struct upkeep *upkeep = context;
    pthread_mutex_lock(&upkeep->mutex);
    int64_t border = walltime_past(&upkeep->time, look(upkeep), span_ms);
    pthread_mutex_unlock(&upkeep->mutex);
    return border;
}

struct age_clock
clock_monitor_age_clock(struct upkeep *upkeep)
{
    return (struct age_clock){.cutoff = past, .context = upkeep};
}

struct store_upkeep
upkeep_settings(const struct settings *settings)
{
    return (struct store_upkeep){
        .retention_check_ms = settings_int(settings, BROKER_LOG_RETENTION_CHECK_INTERVAL_MS),
        .retention_delay_ms = settings_int(settings, BROKER_LOG_INITIAL_TASK_DELAY_MS),
        .backoff_ms = settings_int(settings, BROKER_LOG_CLEANER_BACKOFF_MS),
        .producer_ms = settings_int(settings, BROKER_PRODUCER_ID_EXPIRATION_MS),
        .dedupe_bytes = (size_t)settings_int(settings, BROKER_LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        .bytes_per_second_max = settings_int(settings, BROKER_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
        .busy_bytes_per_second =
            settings_int(settings, BROKER_LOG_CLEANER_IO_BUSY_BYTES_PER_SECOND),
        .clean = settings_int(settings, BROKER_LOG_CLEANER_THREADS) > 0};
}
