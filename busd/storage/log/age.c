/* SPDX-License-Identifier: Apache-2.0
 * The age of records. Writers do not report their appends, so a record is dated when busd first
 * sees it, which is never too early.
 */
#include "storage/log/age.h"

#include "base/lock_check.h"
#include "storage/log/replica.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"

enum { SCALE_MS_MIN = 60000 };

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

/* Records that every record below the end of the log is at least `age_ms` old. */
static void
add_arrival(struct log *log, int64_t age_ms)
{
    const struct cleanup_config *rules = &log->options.cleanup;
    struct age_time now = age_now(&log->manager->options.clock);
    struct arrival added = {.end_offset = log->end_offset};

    /* After a reboot, the age clock may still leap forward by the downtime. A record that was dated
     * before the leap would seem older than it is, so it stays undated for now. */
    if (now.may_leap || log->count == 0 ||
        __builtin_sub_overflow(now.now_ms, age_ms, &added.time_ms))
        return;

    /* The table is small, so it merges entries, and the scale says how coarse the result may be.
     * Retention needs precision only at the age of retention.ms. Compaction has limits of several
     * sizes, so it gets the finest scale. */
    int64_t scale_ms =
        !rules->compact && rules->retention_ms > SCALE_MS_MIN ? rules->retention_ms : SCALE_MS_MIN;
    arrivals_add(&log->arrivals, added, segments_active(log)->base_offset, scale_ms);
    log_trim_arrivals(log);
}

void
log_record_arrivals(struct log *log)
{
    MUST_HOLD(&log->mutex);
    add_arrival(log, 0);
}

int64_t
log_min_age_ms(struct log *log, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    int64_t age_ms, time_ms = arrivals_time_ms(&log->arrivals, offset);
    pthread_mutex_unlock(&log->mutex);

    int64_t now_ms = age_now(&log->manager->options.clock).now_ms;
    return time_ms < now_ms && !__builtin_sub_overflow(now_ms, time_ms, &age_ms) ? age_ms : 0;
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
