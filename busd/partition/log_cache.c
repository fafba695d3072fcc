/* SPDX-License-Identifier: Apache-2.0 */
#include "partition/log_cache.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "metadata/image.h"
#include "metadata/pending_deletion.h"
#include "partition/append_watcher.h"
#include "runtime/loop.h"
#include "runtime/worker.h"
#include "shm/control.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

static bool reap_flushes(struct logs *logs);

static void
on_flushed(void *context)
{
    reap_flushes(context);
}

int
logs_init(struct logs *logs)
{
    int rc = task_init(&logs->flush_task, logs->tasks, TASK_SYSTEM, on_flushed, logs);
    if (rc == 0)
        rc = removals_init(&logs->removals, logs->tasks);
    if (rc < 0) {
        task_fini(&logs->flush_task);
        return rc;
    }
    pthread_mutex_init(&logs->lock, NULL);
    logs->initialized = true;
    return 0;
}

/* ---- the table ------------------------------------------------------------------------------ */

void
partition_key(const uint8_t *topic_id, int32_t partition, uint8_t key[PARTITION_KEY_BYTES])
{
    memcpy(key, topic_id, STORE_ID_BYTES);
    memcpy(key + STORE_ID_BYTES, &partition, sizeof partition);
}

static void
remove_from_table(struct open_log *log)
{
    HASH_DEL(log->logs->table, log);
    loop_timer_free(&log->flush.timer);
    wait_list_wake(&log->append_waiters);
    wait_list_wake(&log->flush_waiters);
    DL_DELETE2(log->logs->oldest, log, older, newer);
    log->logs->count--;
}

struct open_log *
logs_find(struct logs *logs, const uint8_t *topic_id, int32_t partition)
{
    uint8_t key[PARTITION_KEY_BYTES];
    struct open_log *log;
    partition_key(topic_id, partition, key);
    HASH_FIND(hh, logs->table, key, sizeof key, log);
    return log;
}

/* ---- opening and closing -------------------------------------------------------------------- */

static uint32_t
flags_of(const struct settings *settings, const struct cluster_partition *partition)
{
    uint32_t flags = 0;
    if (settings_int(settings, TOPIC_MESSAGE_TIMESTAMP_TYPE) == TOPIC_LOG_APPEND_TIME)
        flags |= SHM_FLAG_LOG_APPEND_TIME;
    if (settings_int(settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY)
        flags |= SHM_FLAG_MEMORY;
    if (settings_bool(settings, TOPIC_FLUSH_ON_ACK))
        flags |= SHM_FLAG_FLUSH_ON_ACK;
    if (settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact"))
        flags |= SHM_FLAG_COMPACTED;
    if (partition->replica_count > 1)
        flags |= SHM_FLAG_REPLICATED;
    return flags;
}

static struct log_rules
rules_of(const struct settings *settings)
{
    return (struct log_rules){
        .remove = settings_list_has(settings, TOPIC_CLEANUP_POLICY, "delete"),
        .compact = settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact"),
        .retention_ms = settings_int(settings, TOPIC_RETENTION_MS),
        .retention_bytes = settings_int(settings, TOPIC_RETENTION_BYTES),
        .delete_retention_ms = settings_int(settings, TOPIC_DELETE_RETENTION_MS),
        .min_lag_ms = settings_int(settings, TOPIC_MIN_COMPACTION_LAG_MS),
        .max_lag_ms = settings_int(settings, TOPIC_MAX_COMPACTION_LAG_MS),
        .dirty_ratio = settings_real(settings, TOPIC_MIN_CLEANABLE_DIRTY_RATIO),
    };
}

static struct log_options
options_of(const struct logs *logs, const struct cluster_topic *topic, int32_t index)
{
    const struct settings *settings = &topic->settings;
    const struct cluster_partition *partition = cluster_partition(topic, index);
    MUST(partition);
    struct log_options options = {
        .topic = topic->name,
        .partition = index,
        .flags = flags_of(settings, partition),
        .leader_epoch = cluster_leader_epoch(logs->cluster, partition),
        .max_message_bytes = (uint32_t)settings_int(settings, TOPIC_MAX_MESSAGE_BYTES),
        .segment_bytes = (uint32_t)settings_int(settings, TOPIC_SEGMENT_BYTES),
        .preallocate_bytes = (uint32_t)settings_int(settings, TOPIC_SEGMENT_PREALLOCATE_BYTES),
        .index_interval_bytes = (uint32_t)settings_int(settings, TOPIC_INDEX_INTERVAL_BYTES),
        .segment_ms = settings_int(settings, TOPIC_SEGMENT_MS),
        .segment_jitter_ms = settings_int(settings, TOPIC_SEGMENT_JITTER_MS),
    };
    options.rules = rules_of(settings);
    /* What waits for compaction is closed in time for it. */
    if (options.rules.compact && options.rules.max_lag_ms < options.segment_ms)
        options.segment_ms = options.rules.max_lag_ms;
    memcpy(options.topic_id, topic->id.b, STORE_ID_BYTES);
    return options;
}

bool
logs_is_due(const struct logs *logs, const struct cluster_topic *topic, int32_t partition)
{
    struct log_options options = options_of(logs, topic, partition);
    return log_is_due(logs->store, &options);
}

enum { FLUSH_MS_MIN = 10 }; /* as of flush.interval.ms */

static void
flush_in_time(void *context)
{
    struct open_log *log = context;
    struct log_bounds bounds;
    if (log_bounds(log->log, &bounds) == 0 && bounds.state == SHM_STATE_OPEN &&
        bounds.durable_offset < bounds.end_offset)
        logs_flush(log, bounds.end_offset);
}

/** Every flush.interval.ms all logs are flushed. One that wants it more often has a timer, since
 * appends in place tell nobody. */
static void
time_flushes(struct open_log *log, const struct cluster_topic *topic)
{
    struct logs *logs = log->logs;
    int64_t ms = settings_int(&topic->settings, TOPIC_FLUSH_MS);
    loop_timer_free(&log->flush.timer);
    if (!logs->loop || ms >= settings_int(&logs->cluster->settings, BROKER_FLUSH_INTERVAL_MS))
        return;
    if (loop_timer_new(logs->loop, flush_in_time, log, &log->flush.timer) < 0) {
        trace(TRACE_WARNING, "flush.ms of topic %s: %s", topic->name, err_text());
        return;
    }
    ms = ms < FLUSH_MS_MIN ? FLUSH_MS_MIN : ms;
    loop_timer_start(log->flush.timer, ms, ms);
}

static void
close_log(struct open_log *log)
{
    MUST(log->pins == 0 && !log->flush.running);
    remove_from_table(log);
    watch_item_free(&log->watch);
    log_close(&log->log);
    free(log);
}

/** Whether the disk has all that it is to have: nobody flushes a log that is closed. */
static bool
is_flushed(const struct open_log *log)
{
    struct log_bounds bounds;
    return log_bounds(log->log, &bounds) < 0 || bounds.state != SHM_STATE_OPEN ||
           bounds.durable_offset >= bounds.end_offset;
}

/** The log that was not used for longest, of those that nobody needs; NULL: all are needed. */
static struct open_log *
least_needed(const struct logs *logs)
{
    struct open_log *unflushed = NULL;
    for (struct open_log *log = logs->oldest; log; log = log->newer) {
        if (log->pins > 0)
            continue;
        if (is_flushed(log))
            return log;
        if (!unflushed)
            unflushed = log;
    }
    return unflushed;
}

static int
make_place(struct logs *logs)
{
    int64_t limit = settings_int(&logs->cluster->settings, BROKER_MAX_OPEN_PARTITIONS);
    if (logs->count < limit)
        return 0;
    struct open_log *log = least_needed(logs);
    if (!log)
        return err_set(BUS_ERR_LIMIT_REACHED,
            "%d partitions are open and in use: raise max.open.partitions", logs->count);
    close_log(log);
    return 0;
}

static int
open_log(struct logs *logs, const struct cluster_topic *topic, int32_t partition,
    struct open_log **opened)
{
    struct log_options options = options_of(logs, topic, partition);
    struct open_log *log = calloc(1, sizeof *log);
    if (!log)
        return err_no_memory();
    int rc = log_open(logs->store, &options, &log->log);
    if (rc < 0) {
        free(log);
        return rc;
    }
    memcpy(log->topic_id, topic->id.b, STORE_ID_BYTES);
    log->partition = partition;
    log->logs = logs;
    partition_key(log->topic_id, partition, log->key);
    HASH_ADD(hh, logs->table, key, sizeof log->key, log);
    if (!hash_added(&log->hh)) {
        log_close(&log->log);
        free(log);
        return err_no_memory();
    }
    DL_APPEND2(logs->oldest, log, older, newer);
    logs->count++;
    time_flushes(log, topic);
    *opened = log;
    return 0;
}

int
logs_get(
    struct logs *logs, const struct cluster_topic *topic, int32_t partition, struct open_log **log)
{
    *log = logs_find(logs, topic->id.b, partition);
    if (*log) {
        DL_DELETE2(logs->oldest, *log, older, newer);
        DL_APPEND2(logs->oldest, *log, older, newer);
        return 0;
    }
    int rc = make_place(logs);
    if (rc == 0)
        rc = open_log(logs, topic, partition, log);
    return err_prefix(rc, "topic %s partition %d", topic->name, partition);
}

void
logs_pin(struct open_log *log)
{
    log->pins++;
}

void
logs_unpin(struct open_log *log)
{
    MUST(log->pins > 0);
    if (--log->pins == 0 && !log->log)
        free(log);
}

void
logs_fini(struct logs *logs)
{
    if (!logs->initialized)
        return;
    do /* the end of a flush may start the next one */
        worker_drain(logs->flusher);
    while (reap_flushes(logs));
    task_fini(&logs->flush_task);
    removals_fini(&logs->removals);
    while (logs->oldest)
        close_log(logs->oldest);
    pthread_mutex_destroy(&logs->lock);
    logs->initialized = false;
}

/* ---- changes of the cluster ----------------------------------------------------------------- */

void
logs_configure(struct logs *logs, const struct cluster_topic *topic)
{
    for (struct open_log *log = logs->oldest; log; log = log->newer) {
        struct uuid id;
        memcpy(id.b, log->topic_id, sizeof id.b);
        if (topic && memcmp(topic->id.b, id.b, sizeof id.b) != 0)
            continue;
        const struct cluster_topic *its = topic ? topic : cluster_topic_of_id(logs->cluster, &id);
        if (!its)
            continue;
        struct log_options options = options_of(logs, its, log->partition);
        log_configure(log->log, &options);
        time_flushes(log, its);
    }
}

bool
logs_alive(const struct open_log *log)
{
    return log->log && !log->removal;
}

/** Leaves the files to the removal. */
static void
give_up(struct open_log *log)
{
    removal_take(log->removal, log->partition, log->log);
    log->log = NULL;
}

static void
delete_open(struct open_log *log, struct removal *removal)
{
    remove_from_table(log);
    watch_item_free(&log->watch);
    log->removal = removal;
    log_end(log->log);
    if (log->flush.running) {
        removal_expect(removal, 1);
        return;
    }
    give_up(log);
    if (log->pins == 0)
        free(log);
}

void
logs_delete(struct logs *logs, const struct cluster_topic *topic)
{
    struct removal_note note = removal_note_of(topic);
    struct removal *removal = removal_new(&logs->removals, &note);
    MUST(removal); /* see removals_prepare() */
    for (int32_t i = 0; i < topic->partition_count; i++) {
        struct open_log *log = logs_find(logs, topic->id.b, i);
        if (log)
            delete_open(log, removal);
    }
    removal_start(removal);
    removals_reap(&logs->removals, 0);
}

/* ---- flushes -------------------------------------------------------------------------------- */

enum { FLUSH_PATIENCE_S = 60 }; /* a disk slower than this is asked again */

static void
run_flush(struct open_log *log)
{
    int64_t deadline = clock_mono_ns() + FLUSH_PATIENCE_S * INT64_C(1000000000);
    if (log_flush(log->log, log->flush.offset, deadline) < 0)
        trace(TRACE_ERROR, "flush of topic %s partition %d: %s", log_options(log->log)->topic,
            log->partition, err_text());
}

/** On the flusher's thread; the log is pinned by `running`. */
static void
flush_job(void *context)
{
    struct open_log *log = context;
    struct logs *logs = log->logs;
    run_flush(log);
    pthread_mutex_lock(&logs->lock);
    LL_PREPEND2(logs->flushed, log, flush.next);
    pthread_mutex_unlock(&logs->lock);
    task_wake(&logs->flush_task);
}

static void
start_flush(struct open_log *log)
{
    log->flush.offset = log->flush.wanted;
    log->flush.wanted = 0;
    if (worker_post(log->logs->flusher, flush_job, log) < 0) {
        log->flush.wanted = log->flush.offset; /* whoever waits asks again at its next look */
        return;
    }
    log->flush.running = true;
    logs_pin(log);
}

static void
end_flush(struct open_log *log)
{
    log->flush.running = false;
    wait_list_wake(&log->flush_waiters);
    if (log->removal) {
        give_up(log);
        removal_expect(log->removal, -1);
        removal_start(log->removal);
    } else if (log->flush.wanted > 0) {
        start_flush(log);
    }
    logs_unpin(log);
}

/** Completes the flushes that the flusher has finished. Returns true if there were any. */
static bool
reap_flushes(struct logs *logs)
{
    pthread_mutex_lock(&logs->lock);
    struct open_log *log = logs->flushed;
    logs->flushed = NULL;
    pthread_mutex_unlock(&logs->lock);
    bool any = log != NULL;
    while (log) {
        struct open_log *next = log->flush.next;
        end_flush(log);
        log = next;
    }
    return any;
}

bool
logs_flushes(const struct open_log *log)
{
    uint32_t flags = log_options(log->log)->flags;
    return (flags & SHM_FLAG_FLUSH_ON_ACK) && !(flags & SHM_FLAG_MEMORY);
}

void
logs_flush(struct open_log *log, int64_t offset)
{
    bool covered = log->flush.running && offset <= log->flush.offset;
    if (!covered && offset > log->flush.wanted)
        log->flush.wanted = offset;
    if (log->flush.wanted == 0 || log->flush.running)
        return;
    start_flush(log);
    reap_flushes(log->logs); /* an inline worker has finished already */
}

/* ---- waiting readers ------------------------------------------------------------------------ */

void
logs_wait_begin(struct open_log *log)
{
    log->readers++;
    logs_pin(log);
}

bool
logs_wait_watched(struct open_log *log)
{
    struct log_bounds bounds;
    if (!log->logs->watcher || !logs_alive(log) || log_bounds(log->log, &bounds) < 0)
        return false;
    if (log->watch && watch_item_generation(log->watch) == bounds.generation)
        return true;
    /* The other waiters rely on the old watch, and creating the new one may fail. */
    if (log->watch)
        wait_list_wake(&log->append_waiters);
    watch_item_free(&log->watch);
    return watch_item_new(log->logs->watcher, log->log, bounds.generation, &log->append_waiters,
               &log->watch) == 0;
}

void
logs_wait_end(struct open_log *log)
{
    MUST(log->readers > 0);
    if (--log->readers == 0)
        watch_item_free(&log->watch);
    logs_unpin(log);
}
