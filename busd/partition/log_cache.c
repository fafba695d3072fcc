/* SPDX-License-Identifier: Apache-2.0
 * The cache of open logs: lookup, LRU eviction, configuration changes and flush scheduling.
 *
 * A struct cached_log is in one of three states:
 *
 *   live       It is in the table and the LRU list. Without pins, it can be evicted.
 *   deleting   Its topic or replica is deleted, and it has left the table, but the flusher still
 *              uses its `log`. end_flush() passes that on to the deletion.
 *   deleted    `log` is NULL. The last log_cache_unpin() frees the entry.
 *
 * At most one flush of a log runs, and it holds a pin. The requests that arrive meanwhile are
 * combined into the next one. See docs/design/storage.md.
 */
#include "partition/log_cache.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metadata/later_topic.h"
#include "metadata/offsets_topic.h"
#include "metadata/origin.h"
#include "metadata/pending_deletion.h"
#include "metrics/metrics.h"
#include "partition/append_watcher.h"
#include "partition/topic_stats.h"
#include "runtime/loop.h"
#include "runtime/worker.h"
#include "shm/control.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

static bool reap_flushes(struct log_cache *cache);

static void
on_flushed(void *context)
{
    reap_flushes(context);
}

/** Starts a new leader epoch in all unreplicated partitions. Returns 0 or an error. */
static int
start_epoch(struct log_cache *cache)
{
    int rc = controller_count_restart(cache->deletions.controller);
    if (rc < 0)
        return rc;

    log_cache_configure(cache, NULL);
    cache->is_epoch_new = true;
    cache->has_lost_shm = false;
    return 0;
}

int
log_cache_init(struct log_cache *cache)
{
    int rc = data_loss_init(cache);
    if (rc == 0)
        rc = task_init(&cache->flush_task, cache->tasks, TASK_SYSTEM, on_flushed, cache);
    if (rc == 0)
        rc = topic_deletions_init(&cache->deletions, cache->tasks);
    if (rc < 0) {
        data_loss_fini(cache);
        task_fini(&cache->flush_task);
        return rc;
    }

    pthread_mutex_init(&cache->lock, NULL);
    cache->initialized = true;

    /* If the shared memory has vanished without a reboot, a log may have lost records and yet seem
     * to be new. It would then reuse offsets, so start a new epoch as after a reboot. */
    cache->has_lost_shm = log_manager_has_lost_shm(cache->manager);

    /* The new shm directory is recorded only after that. So if the epoch cannot be started,
     * log_cache_count_loss() tries again, and so does the next start of busd. */
    if (!cache->has_lost_shm || start_epoch(cache) == 0)
        log_manager_record_shm(cache->manager);
    return 0;
}

/* ---- hash table ------------------------------------------------------------------------------ */

void
partition_key(const uint8_t *topic_id, int32_t partition, uint8_t key[PARTITION_KEY_BYTES])
{
    memcpy(key, topic_id, STORAGE_ID_BYTES);
    memcpy(key + STORAGE_ID_BYTES, &partition, sizeof partition);
}

unsigned
partition_hash(const uint8_t *topic_id, int32_t partition)
{
    static uint64_t secret;
    if (secret == 0)
        secret = hash_bytes(__func__, sizeof __func__);

    /* Brokers choose topic ids at random, so this sum differs for all existing partitions. */
    uint64_t word;
    memcpy(&word, topic_id, sizeof word);
    word += (uint32_t)partition;

    /* A client knows the ids, and could use only partitions that share a bucket. So let each bit of
     * the result depend on the secret. The constant is 2^64 divided by the golden ratio. */
    word = (word ^ secret) * UINT64_C(0x9e3779b97f4a7c15);
    word = (word ^ word >> 32) * UINT64_C(0x9e3779b97f4a7c15);
    return (unsigned)(word >> 32);
}

static void
remove_from_table(struct cached_log *log)
{
    HASH_DEL(log->cache->table, log);
    loop_timer_free(&log->flush.timer);
    wait_list_wake(&log->append_waiters);
    wait_list_wake(&log->flush_waiters);
    wait_list_wake(&log->commit_waiters);
    DL_DELETE2(log->cache->oldest, log, older, newer);
    log->cache->count--;
    log->cache->pinned_count -= log->pins > 0;
}

struct cached_log *
log_cache_find(struct log_cache *cache, const uint8_t *topic_id, int32_t partition)
{
    uint8_t key[PARTITION_KEY_BYTES];
    struct cached_log *log;
    partition_key(topic_id, partition, key);
    unsigned hash = partition_hash(topic_id, partition);
    HASH_FIND_BYHASHVALUE(hh, cache->table, key, sizeof key, hash, log);
    return log;
}

/* ---- opening and closing -------------------------------------------------------------------- */

static uint32_t
flags_of(const struct settings *settings)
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
    return flags;
}

static enum log_role
role_of(const struct metadata_image *image, const struct partition_info *partition)
{
    if (partition->replica_count == 1)
        return LOG_ROLE_UNREPLICATED;
    return partition->leader == image->local_node ? LOG_ROLE_LEADER : LOG_ROLE_FOLLOWER;
}

static struct cleanup_config
retention_config_of(const struct settings *settings)
{
    return (struct cleanup_config){
        .delete_enabled = settings_list_has(settings, TOPIC_CLEANUP_POLICY, "delete"),
        .compact = settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact"),
        .retention_ms = settings_retention_ms(settings),
        .has_queues = *settings_text(settings, TOPIC_RETENTION_QUEUES) != '\0',
        .retention_bytes = settings_int(settings, TOPIC_RETENTION_BYTES),
        .delete_retention_ms = settings_int(settings, TOPIC_DELETE_RETENTION_MS),
        .min_lag_ms = settings_int(settings, TOPIC_MIN_COMPACTION_LAG_MS),
        .max_lag_ms = settings_int(settings, TOPIC_MAX_COMPACTION_LAG_MS),
        .dirty_ratio = settings_real(settings, TOPIC_MIN_CLEANABLE_DIRTY_RATIO),
    };
}

enum { RETENTION_ROLL_MS_MIN = 60000 };
enum { INDEX_INTERVAL_BYTES_MAX = 1 << 20 }; /* each lookup scans this much on the event loop */

static struct log_options
options_of(const struct log_cache *cache, const struct topic_image *topic, int32_t index)
{
    const struct settings *settings = &topic->settings;
    const struct partition_info *partition = image_find_partition(topic, index);
    MUST(partition);

    int64_t batch_bytes = later_topic_max_batch_bytes(cache->image, topic);
    struct log_options options = {
        .topic = topic->name,
        .partition = index,
        .flags = flags_of(settings),
        .role = role_of(cache->image, partition),
        .leader_epoch = image_leader_epoch(cache->image, partition),
        .max_message_bytes = (uint32_t)(batch_bytes < 1 << 30 ? batch_bytes : 1 << 30),
        .segment_bytes = (uint32_t)settings_int(settings, TOPIC_SEGMENT_BYTES),
        .preallocate_bytes = (uint32_t)settings_int(settings, TOPIC_SEGMENT_PREALLOCATE_BYTES),
        .index_interval_bytes = (uint32_t)min_i64(
            settings_int(settings, TOPIC_INDEX_INTERVAL_BYTES), INDEX_INTERVAL_BYTES_MAX),
        .segment_ms = settings_int(settings, TOPIC_SEGMENT_MS),
        .segment_jitter_ms = settings_int(settings, TOPIC_SEGMENT_JITTER_MS),
        .is_state_log = strcmp(topic->name, OFFSETS_TOPIC) == 0,
    };
    if (origin_has_reply_name(topic->name))
        options.flags |= SHM_FLAG_CHANNELS;
    options.cleanup = retention_config_of(settings);
    options.cleanup.expects_leases = origin_belongs_to_service(cache->image, topic);

    /* Roll segments early enough for them to be compacted within the maximum lag. */
    if (options.cleanup.compact && options.cleanup.max_lag_ms < options.segment_ms)
        options.segment_ms = options.cleanup.max_lag_ms;

    /* Retention deletes whole segments, so also roll early enough for their first records to be
     * deleted soon after they expire. A memory topic that recycles by size is exempt. */
    bool recycles = options.flags & SHM_FLAG_MEMORY && options.cleanup.retention_bytes >= 0;
    if (options.cleanup.delete_enabled && options.cleanup.retention_ms >= 0 && !recycles)
        options.segment_ms = min_i64(
            options.segment_ms, max_i64(options.cleanup.retention_ms / 4, RETENTION_ROLL_MS_MIN));

    memcpy(options.topic_id, topic->id.b, STORAGE_ID_BYTES);
    return options;
}

bool
log_cache_needs_cleanup(
    const struct log_cache *cache, const struct topic_image *topic, int32_t partition)
{
    struct log_options options = options_of(cache, topic, partition);
    return log_cleanup_is_due(cache->manager, &options);
}

bool
log_cache_peek(const struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct partition_stats *stats)
{
    struct log_options options = options_of(cache, topic, partition);
    return !topic_deletions_contain(&cache->deletions, topic->name, partition) &&
           log_peek_stats(cache->manager, &options, stats);
}

bool
log_cache_peek_missing(
    const struct log_cache *cache, const struct topic_image *topic, int32_t partition)
{
    struct log_options options = options_of(cache, topic, partition);
    return log_peek_missing(cache->manager, &options);
}

enum { FLUSH_MS_MIN = 10 }; /* same minimum as flush.interval.ms */

static void
on_flush_timer(void *context)
{
    struct cached_log *log = context;
    struct log_bounds bounds;
    if (log_bounds(log->log, &bounds) == 0 && bounds.state == SHM_STATE_OPEN &&
        bounds.durable_offset < bounds.end_offset)
        log_cache_request_flush(log, bounds.end_offset);
}

/**
 * Sets up the log's flush timer. All logs are flushed every flush.interval.ms; a shorter flush.ms
 * needs a timer, because direct appends do not notify busd.
 */
static void
configure_flush_timer(struct cached_log *log, const struct topic_image *topic)
{
    struct log_cache *cache = log->cache;
    int64_t ms = settings_int(&topic->settings, TOPIC_FLUSH_MS);
    bool had_timer = log->flush.timer != NULL;
    loop_timer_free(&log->flush.timer);
    if (!cache->loop || ms >= settings_int(&cache->image->settings, BROKER_FLUSH_INTERVAL_MS))
        return;

    if (loop_timer_new(cache->loop, on_flush_timer, log, &log->flush.timer) < 0) {
        trace(TRACE_WARNING, "cannot enforce flush.ms for topic %s: %s", topic->name, err_text());
        return;
    }

    /* Any change of settings replaces the timer. Records may have waited for the old one, so the
     * new one begins with a flush. */
    ms = ms < FLUSH_MS_MIN ? FLUSH_MS_MIN : ms;
    loop_timer_start(log->flush.timer, had_timer ? 0 : ms, ms);
}

static void
close_log(struct cached_log *log)
{
    MUST(log->pins == 0 && !log->flush.running);
    remove_from_table(log);
    watch_item_free(&log->watch);
    log->cache->is_epoch_new = false;
    log_close(&log->log);
    free(log);
}

/**
 * Returns true if the log has nothing to flush. This matters because closed logs are not flushed.
 */
static bool
is_flushed(const struct cached_log *log)
{
    struct log_bounds bounds;
    return log_bounds(log->log, &bounds) < 0 || bounds.state != SHM_STATE_OPEN ||
           bounds.durable_offset >= bounds.end_offset;
}

/**
 * Returns the least recently used unpinned log, preferring a flushed one; NULL if all are pinned.
 */
static struct cached_log *
find_evictable(const struct log_cache *cache)
{
    struct cached_log *unflushed = NULL;
    for (struct cached_log *log = cache->oldest; log; log = log->newer) {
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
evict_if_full(struct log_cache *cache)
{
    int64_t limit = settings_int(&cache->image->settings, BROKER_MAX_OPEN_PARTITIONS);
    if (cache->count < limit)
        return 0;

    struct cached_log *log = find_evictable(cache);
    if (!log)
        return err_set(BUS_ERR_LIMIT_REACHED,
            "%d partitions are open and in use: raise max.open.partitions", cache->count);

    topic_stats_save(log);
    metrics_add(METRIC_PARTITION_EVICTIONS, 1);
    close_log(log);
    return 0;
}

static int
open_cached_log(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct cached_log **opened)
{
    struct log_options options = options_of(cache, topic, partition);
    struct cached_log *log = calloc(1, sizeof *log);
    if (!log)
        return err_no_memory();

    topic_stats_invalidate(cache, topic->id.b, partition);
    int rc = log_open(cache->manager, &options, &log->log);
    if (rc == -BUS_ERR_DISK_FULL && (options.flags & SHM_FLAG_MEMORY))
        rc = err_hint(rc, "this is a memory topic, so check /dev/shm");
    if (rc < 0) {
        free(log);
        return rc;
    }

    struct log_bounds bounds;
    log->undelivered_offset = log_bounds(log->log, &bounds) == 0 ? bounds.end_offset : INT64_MAX;

    /* A new /dev/shm affects all logs at once, and a new epoch for each would take quadratic time.
     * If no log was closed since the current epoch began, this one has not been used in it, so that
     * epoch covers its loss too. If clearing fails, the log just gets another epoch. */
    if (cache->is_epoch_new && options.role == LOG_ROLE_UNREPLICATED)
        (void)log_clear_loss(log->log);

    memcpy(log->topic_id, topic->id.b, STORAGE_ID_BYTES);
    log->partition = partition;
    log->cache = cache;
    log->truncated_to = INT64_MAX;
    partition_key(log->topic_id, partition, log->key);
    unsigned hash = partition_hash(log->topic_id, partition);
    HASH_ADD_BYHASHVALUE(hh, cache->table, key, sizeof log->key, hash, log);
    if (!hash_added(&log->hh)) {
        log_close(&log->log);
        free(log);
        return err_no_memory();
    }

    DL_APPEND2(cache->oldest, log, older, newer);
    cache->count++;
    configure_flush_timer(log, topic);
    *opened = log;
    return 0;
}

/* Remembers a failure to open a log, or forgets it once the same log has been opened. */
static void
note_open(struct open_failure *failure, const struct topic_image *topic, int32_t partition, int rc)
{
    uint8_t key[PARTITION_KEY_BYTES];
    partition_key(topic->id.b, partition, key);
    if (rc < 0) {
        memcpy(failure->key, key, sizeof key);
        failure->time_ms = clock_mono_ms();
        err_save(failure->reason, sizeof failure->reason);
    } else if (memcmp(failure->key, key, sizeof key) == 0) {
        failure->reason[0] = '\0';
    }
}

int
log_cache_get(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct cached_log **log)
{
    *log = log_cache_find(cache, topic->id.b, partition);
    if (*log) {
        DL_DELETE2(cache->oldest, *log, older, newer);
        DL_APPEND2(cache->oldest, *log, older, newer);
        return 0;
    }

    /* A topic has been recreated, or a replica has moved back, before its old files are deleted
     * here. The deleter would remove the new log's directory. The creation of a topic waits for the
     * old files only on the broker that handles that request. */
    if (topic_deletions_contain(&cache->deletions, topic->name, partition))
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "topic %s partition %d: the files of a previous topic or replica are still being "
            "deleted; try again",
            topic->name, partition);

    int rc = evict_if_full(cache);
    if (rc == 0)
        rc = open_cached_log(cache, topic, partition, log);
    rc = err_prefix(rc, "topic %s partition %d", topic->name, partition);
    note_open(&cache->open_failure, topic, partition, rc);
    return rc;
}

void
log_cache_pin(struct cached_log *log)
{
    if (log->pins++ == 0 && log_cache_is_live(log))
        log->cache->pinned_count++;
}

void
log_cache_unpin(struct cached_log *log)
{
    MUST(log->pins > 0);
    if (--log->pins == 0 && log_cache_is_live(log))
        log->cache->pinned_count--;
    if (log->pins == 0 && !log->log)
        free(log);
}

void
log_cache_fini(struct log_cache *cache)
{
    if (!cache->initialized)
        return;
    do /* the end of a flush may start the next one */
        worker_drain(cache->flusher);
    while (reap_flushes(cache));

    task_fini(&cache->flush_task);
    topic_deletions_fini(&cache->deletions);
    while (cache->oldest)
        close_log(cache->oldest); /* NOLINT(*.Malloc): unlinks the log */
    data_loss_fini(cache);
    topic_stats_drop(cache, NULL);
    pthread_mutex_destroy(&cache->lock);
    cache->initialized = false;
}

/* ---- metadata changes ------------------------------------------------------------------------ */

static void
configure_log(struct cached_log *log, const struct topic_image *topic)
{
    struct log_options options = options_of(log->cache, topic, log->partition);
    log_configure(log->log, &options);
    configure_flush_timer(log, topic);
}

void
log_cache_configure(struct log_cache *cache, const struct topic_image *topic)
{
    if (topic) {
        for (int32_t i = 0; i < topic->partition_count; i++) {
            struct cached_log *log = log_cache_find(cache, topic->id.b, i);
            if (log)
                configure_log(log, topic);
        }
        return;
    }

    for (struct cached_log *log = cache->oldest; log; log = log->newer) {
        struct uuid id;
        memcpy(id.b, log->topic_id, sizeof id.b);
        const struct topic_image *owner = image_find_topic_by_id(cache->image, &id);
        if (owner)
            configure_log(log, owner);
    }
}

int
log_cache_count_loss(struct cached_log *log)
{
    struct log_cache *cache = log->cache;
    if (!cache->has_lost_shm && !log_has_loss(log->log))
        return controller_check_boot_saved(cache->deletions.controller);

    int rc = start_epoch(cache);
    if (rc < 0)
        return err_prefix(rc,
            "topic %s partition %d may have lost records, and cannot start a new leader epoch",
            log_options(log->log)->topic, log->partition);

    /* If this fails, the loss is counted again, which does no harm. */
    (void)log_clear_loss(log->log);
    return 0;
}

bool
log_cache_is_live(const struct cached_log *log)
{
    return log->log && !log->deletion;
}

/** Hands the log and its files over to the topic deletion. */
static void
hand_over_to_deletion(struct cached_log *log)
{
    topic_deletion_add_log(log->deletion, log->partition, log->log);
    log->log = NULL;
}

static void
delete_cached_log(struct cached_log *log, struct topic_deletion *deletion, bool has_moved)
{
    remove_from_table(log);
    watch_item_free(&log->watch);
    log->deletion = deletion;
    log_mark_deleted(log->log, has_moved);

    /* The flusher still uses the log, so the deletion must wait for end_flush(). */
    if (log->flush.running) {
        topic_deletion_expect(deletion, 1);
        return;
    }

    hand_over_to_deletion(log);
    if (log->pins == 0)
        free(log);
}

void
log_cache_delete_topic(struct log_cache *cache, const struct topic_image *topic)
{
    struct pending_deletion pending = pending_deletion_from_topic(topic);
    struct topic_deletion *deletion = topic_deletion_new(&cache->deletions, &pending);
    MUST(deletion); /* preallocated by topic_deletions_prepare() */

    topic_stats_drop(cache, topic->id.b);
    for (int32_t i = 0; i < topic->partition_count; i++) {
        struct cached_log *log = log_cache_find(cache, topic->id.b, i);
        if (log)
            delete_cached_log(log, deletion, false);
    }

    topic_deletion_start(deletion);
    topic_deletions_reap(&cache->deletions, 0);
}

bool
log_cache_has_files(
    const struct log_cache *cache, const struct topic_image *topic, int32_t partition)
{
    struct log_options options = options_of(cache, topic, partition);
    return log_has_files(cache->manager, &options);
}

int
log_cache_delete_replica(
    struct log_cache *cache, const struct topic_image *topic, int32_t partition)
{
    struct topic_deletion *deletion = topic_deletion_new_moved(&cache->deletions, topic, partition);
    if (!deletion)
        return err_no_memory();

    struct cached_log *log = log_cache_find(cache, topic->id.b, partition);
    struct log_options options = options_of(cache, topic, partition);
    if (log)
        topic_stats_save(log);
    topic_stats_invalidate(cache, topic->id.b, partition);

    /* A closed log may have direct writers from an earlier run of busd. Fence them before the lease
     * is renewed. If that fails, the deletion tries again, and reports the error. */
    if (log)
        delete_cached_log(log, deletion, true);
    else
        (void)log_fence_moved(cache->manager, &options);

    topic_deletion_start(deletion);
    topic_deletions_reap(&cache->deletions, 0);
    return 0;
}

/* ---- flushes -------------------------------------------------------------------------------- */

enum { FLUSH_TIMEOUT_S = 60 }; /* a flush that times out is retried */

static void
run_flush(struct cached_log *log)
{
    int64_t deadline = clock_mono_ns() + FLUSH_TIMEOUT_S * INT64_C(1000000000);
    if (log_is_maintenance_error(log_flush(log->log, log->flush.offset, deadline)))
        trace(TRACE_ERROR, "cannot flush topic %s partition %d: %s", log_options(log->log)->topic,
            log->partition, err_text());
}

/** Runs a flush. The log is pinned while flush.running is set. Thread: flusher. */
static void
flush_job(void *context)
{
    struct cached_log *log = context;
    struct log_cache *cache = log->cache;
    run_flush(log);

    pthread_mutex_lock(&cache->lock);
    LL_PREPEND2(cache->flushed, log, flush.next);
    pthread_mutex_unlock(&cache->lock);
    task_wake(&cache->flush_task);
}

static void
start_flush(struct cached_log *log)
{
    log->flush.offset = log->flush.target;
    log->flush.target = 0;
    log->flush.is_truncated = false;
    if (worker_post(log->cache->flusher, flush_job, log) < 0) {
        log->flush.target = log->flush.offset; /* the waiting request retries when woken */
        return;
    }

    log->flush.running = true;
    log->flush.started_ms = clock_mono_ms();
    log_cache_pin(log);
}

static void
end_flush(struct cached_log *log)
{
    log->flush.running = false;
    wait_list_wake(&log->flush_waiters);
    wait_list_wake(&log->commit_waiters);

    if (log->deletion) {
        hand_over_to_deletion(log);
        topic_deletion_expect(log->deletion, -1);
        topic_deletion_start(log->deletion);
    } else if (log->flush.target > 0) {
        start_flush(log);
    }
    log_cache_unpin(log);
}

/** Completes the flushes that the flusher has finished. Returns true if there were any. */
static bool
reap_flushes(struct log_cache *cache)
{
    pthread_mutex_lock(&cache->lock);
    struct cached_log *log = cache->flushed;
    cache->flushed = NULL;
    pthread_mutex_unlock(&cache->lock);

    bool any = log != NULL;
    while (log) {
        struct cached_log *next = log->flush.next;
        end_flush(log);
        log = next;
    }
    return any;
}

bool
log_cache_flushes_on_ack(const struct cached_log *log)
{
    uint32_t flags = log_options(log->log)->flags;
    return (flags & SHM_FLAG_FLUSH_ON_ACK) && !(flags & SHM_FLAG_MEMORY);
}

void
log_cache_request_flush(struct cached_log *log, int64_t offset)
{
    /* After a truncation, the offsets of the running flush may hold records that it has missed. */
    bool covered = log->flush.running && !log->flush.is_truncated && offset <= log->flush.offset;
    if (!covered && offset > log->flush.target)
        log->flush.target = offset;
    if (log->flush.target == 0 || log->flush.running)
        return;

    start_flush(log);
    reap_flushes(log->cache); /* an inline worker has finished already */
}

void
log_cache_flush_directory(struct cached_log *log)
{
    if (log->flush.running || !log_writers_await_directory(log->log))
        return;
    start_flush(log);
    reap_flushes(log->cache); /* an inline worker has finished already */
}

/* ---- truncation ------------------------------------------------------------------------------ */

/** Takes the result of a truncation, which may have changed the log even if it failed. */
static int
end_truncation(struct cached_log *log, int64_t offset, int rc)
{
    if (rc != LOG_REPLICA_BUSY) {
        if (offset < log->truncated_to)
            log->truncated_to = offset;
        log->flush.is_truncated = true;
        wait_list_wake(&log->append_waiters);
    }
    return rc;
}

int
log_cache_truncate(struct cached_log *log, int64_t offset)
{
    struct log_bounds bounds;
    if (log_bounds(log->log, &bounds) == 0 && offset >= bounds.end_offset)
        return 0;
    return end_truncation(log, offset, log_truncate(log->log, offset));
}

int
log_cache_restart_at(struct cached_log *log, int64_t offset, const struct buf *producer_state)
{
    return end_truncation(log, -1, log_restart_at(log->log, offset, producer_state));
}

/* ---- waiting readers ------------------------------------------------------------------------ */

void
log_cache_wait_begin(struct cached_log *log)
{
    log->readers++;
    log_cache_pin(log);
}

bool
log_cache_ensure_watched(struct cached_log *log)
{
    struct log_bounds bounds;
    if (log->replica)
        return true; /* replication wakes the readers when the high watermark moves */

    if (!log->cache->watcher || !log_cache_is_live(log) || log_bounds(log->log, &bounds) < 0)
        return false;

    if (log->watch && watch_item_generation(log->watch) == bounds.generation)
        return watch_item_renew(log->watch);

    /* The shm generation has changed. The other waiters rely on the old watch, and creating the new
     * one may fail, so wake them in order that each checks for itself. */
    if (log->watch)
        wait_list_wake(&log->append_waiters);
    watch_item_free(&log->watch);

    /* busd's own appends wake the waiters directly. With a watch, each would also wake the watcher,
     * which would then have to sleep on the futexes of all its logs again. */
    if (!bounds.has_direct_writer)
        return true;
    return watch_item_new(log->cache->watcher, log->log, bounds.generation, &log->append_waiters,
               &log->watch) == 0;
}

void
log_cache_add_direct_writer(struct cached_log *log)
{
    /* The requests that are waiting already rely on a watch from now on. If there can be none, wake
     * them, so that they begin to poll. */
    if (log->readers > 0 && !log_cache_ensure_watched(log))
        wait_list_wake(&log->append_waiters);
}

void
log_cache_wait_end(struct cached_log *log)
{
    MUST(log->readers > 0);
    if (--log->readers == 0)
        watch_item_release(&log->watch);
    log_cache_unpin(log);
}
