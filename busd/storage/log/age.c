/* SPDX-License-Identifier: Apache-2.0
 * The age of records. Writers do not report their appends, so a record is dated when busd first
 * sees it, which is never too early.
 */
#include "storage/log/age.h"

#include "base/err.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "protocol/messages.h"
#include "storage/log/replica/replica.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/segment/stored_file.h"

#include <stdlib.h>

enum { SCALE_MS_MIN = 60000 };

static const char restored_file_name[] = "ages";

struct arrivals
log_saved_arrivals(const struct log_manager *manager, const struct log_checkpoint *checkpoint)
{
    const struct arrivals *saved = &checkpoint->arrivals;
    uint32_t clock_id = age_now(&manager->options.clock).clock_id;
    return saved->clock_id == clock_id && saved->count <= ARRIVALS_MAX
               ? *saved
               : (struct arrivals){.clock_id = clock_id};
}

void
log_trim_arrivals(struct log *log)
{
    MUST_HOLD(&log->mutex);
    if (log->count > 0)
        arrivals_trim(&log->arrivals, log->segments[0]->base_offset, log->end_offset);
}

/*
 * The table is small, so it merges entries, and the scale says how coarse the result may be.
 * Retention needs precision only at the age of retention.ms. Compaction has limits of several
 * sizes, so it gets the finest scale.
 */
static int64_t
merge_scale_ms(const struct log *log)
{
    const struct cleanup_config *rules = &log->options.cleanup;
    return !rules->compact && rules->retention_ms > SCALE_MS_MIN ? rules->retention_ms
                                                                 : SCALE_MS_MIN;
}

/* Records that every record below the end of the log is at least `age_ms` old. */
static void
add_arrival(struct log *log, int64_t age_ms)
{
    struct age_time now = age_now(&log->manager->options.clock);
    struct arrival added = {.end_offset = log->end_offset};

    /* After a reboot, the age clock may still leap forward by the downtime. A record that was dated
     * before the leap would seem older than it is, so it stays undated for now. */
    if (now.may_leap || log->count == 0 ||
        __builtin_sub_overflow(now.now_ms, age_ms, &added.time_ms))
        return;

    arrivals_add(&log->arrivals, added, segments_active(log)->base_offset, merge_scale_ms(log));
    log_trim_arrivals(log);
}

void
log_record_arrivals(struct log *log)
{
    MUST_HOLD(&log->mutex);
    add_arrival(log, 0);
}

int64_t
log_age_since(const struct log_manager *manager, int64_t time_ms)
{
    int64_t age_ms, now_ms = age_now(&manager->options.clock).now_ms;
    return time_ms < now_ms && !__builtin_sub_overflow(now_ms, time_ms, &age_ms) ? age_ms : 0;
}

int64_t
log_min_age_ms(struct log *log, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    int64_t time_ms = arrivals_time_ms(&log->arrivals, offset);
    pthread_mutex_unlock(&log->mutex);

    return log_age_since(log->manager, time_ms);
}

void
log_set_min_age(struct log *log, int64_t age_ms)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    if (log->options.role == LOG_ROLE_FOLLOWER && log_tail(log, &tail) == 0)
        add_arrival(log, age_ms);
    pthread_mutex_unlock(&log->mutex);
}

/* ---- restored logs --------------------------------------------------------------------------- */

/*
 * The ages count from now, so the time between the backup and this call adds nothing. Unlike in
 * add_arrival(), a leap of the age clock does no harm: these records did exist during that
 * downtime.
 */
static void
add_restored_ages(struct log *log, const struct stored_ages *ages)
{
    int64_t now_ms = age_now(&log->manager->options.clock).now_ms, end_offset = 0;
    for (int32_t i = 0; i < ages->rows_count; i++) {
        const struct stored_ages_row *row = &ages->rows[i];
        struct arrival added = {.end_offset = row->end_offset};
        if (row->end_offset <= end_offset || row->age_ms < 0 ||
            __builtin_sub_overflow(now_ms, row->age_ms, &added.time_ms))
            continue;

        /* Each row ends a closed segment, so none belongs to the active one. */
        arrivals_add(&log->arrivals, added, INT64_MAX, merge_scale_ms(log));
        end_offset = row->end_offset;
    }
}

int
log_load_restored_ages(struct log *log)
{
    MUST_HOLD(&log->mutex);

    /* Generations count from 1, so this log has its checkpoint, and the arrivals in that. */
    if (log->checkpoint.generation > 0 || log->arrivals.count > 0)
        return 0;

    char *path = files_path(log->dir, restored_file_name);
    if (!path)
        return err_no_memory();

    struct stored_ages ages;
    struct arena arena;
    arena_init(&arena, STORED_FILE_ARENA_BYTES);
    int rc = stored_file_read(path, &stored_ages_schema, &ages, &arena);
    if (rc == 0)
        add_restored_ages(log, &ages);
    arena_fini(&arena);
    free(path);

    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        trace(TRACE_WARNING, "%s: the restored records count as new: %s", log->name, err_text());
    else if (rc < 0)
        return rc == -BUS_ERR_RESOURCE_NOT_FOUND ? 0 : rc;
    return 1;
}

/* If the file stayed, it could later date other records that have reused its offsets. */
void
log_remove_restored_ages(const struct log *log)
{
    if (files_remove(log->dir, restored_file_name) < 0)
        trace(TRACE_WARNING, "%s: %s", log->name, err_text());
}
