/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of a share-partition. Requests change the state and wake its task, which makes
 * the calls to the coordinator, runs the timers, and wakes the next request.
 *
 * The durable copy of the state is at the coordinator of the group (entry.h). The leader fetches
 * that copy with a Load, and writes its changes back with Stores.
 *
 *     UNLOADED -> LOADING    a worker fetches, or the coordinator reports dead records
 *     LOADING  -> LOADED     the Load has succeeded
 *     LOADING  -> UNLOADED   the Load was rejected, or the leader epoch has changed
 *     LOADED   -> UNLOADED   the leadership has ended; a Store was fenced; or a Store was rejected
 *                            and no session is left
 *
 * At most one call is in flight. Stores are numbered, and each includes all changes made before it
 * was sent. A change made now is therefore durable once stored_serial reaches the present
 * sent_serial + 1. The numbers continue across loads.
 *
 * Invariants:
 * - An acknowledgement is confirmed only after a Store that includes it.
 * - A Store counts only once the records that it shows as acknowledged or dead are durable.
 * - In each load, a session waits for one Store before it acquires records.
 * - A record is stored as dead before its dead letter is written.
 *
 * See docs/design/queues.md.
 */
#include "share/leader.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/state_log/job.h"
#include "metadata/group_settings.h"
#include "metadata/origin.h"
#include "metrics/metrics.h"
#include "partition/data_loss.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "partition/topic_stats.h"
#include "record/batch_header.h"
#include "record/crc32c.h"
#include "replication/read_wait.h"
#include "replication/replica.h"
#include "runtime/clock_source.h"
#include "share/confirmation.h"
#include "share/dead_letter.h"
#include "share/epochs.h"
#include "share/layers.h"
#include "share/leader_state.h"
#include "share/reader.h"
#include "share/stats.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    STORE_DELAY_MS = 100,  /* of changes for which no request waits */
    CHECK_DELAY_MS = 5000, /* of the Store that checks an unconfirmed token */
    RETRY_MS_MIN = 10,
    RETRY_MS_MAX = 500,
    REFUSAL_REPORT_MS = 60000,
    JITTER_PERCENT = 25,
    AGE_CLOCK_POLL_MS = 1000,
    LOSS_REPORT_MS = 3600000,
    KEY_BYTES_MAX = PARTITION_KEY_BYTES + SHARE_GROUP_ID_BYTES_MAX,
};

struct share_config
share_leader_config(const struct share_leader *l)
{
    struct settings s = image_group_layer(image_of(l), l->key.group);
    return (struct share_config){
        .acquired_max = settings_int(&s, GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS),
        .unfinished_max = min_i64(settings_int(&s, GROUP_SHARE_PARTITION_MAX_UNFINISHED),
            share_leader_unfinished_quota(l)),
        .deliveries_max = (int32_t)settings_int(&s, GROUP_SHARE_DELIVERY_COUNT_LIMIT),
        .lock_ms = settings_int(&s, GROUP_SHARE_RECORD_LOCK_DURATION_MS),
        .backoff_ms = settings_int(&s, GROUP_SHARE_RETRY_BACKOFF_MS),
        .backoff_max_ms = settings_int(&s, GROUP_SHARE_RETRY_BACKOFF_MAX_MS),
        .jitter_percent = JITTER_PERCENT,
        .keeps_dead = *settings_text(&s, GROUP_DEAD_LETTER_TOPIC_NAME) != '\0',
    };
}

static const struct partition_info *
partition_of(const struct share_leader *l)
{
    const struct topic_image *topic = image_find_topic_by_id(image_of(l), &l->key.topic_id);
    return topic ? image_find_partition(topic, l->key.partition) : NULL;
}

/** Returns the epoch in which this broker leads the partition, or -1. */
static int32_t
current_epoch(const struct share_leader *l)
{
    const struct partition_info *p = partition_of(l);
    return p && p->leader == image_of(l)->local_node ? image_leader_epoch(image_of(l), p) : -1;
}

/* ---- loading and storing --------------------------------------------------------------------- */

/* Drops the state, with all locks and unstored changes. The handles stay open. */
static void
unload(struct share_leader *l)
{
    /* Each session must report its unstored acknowledgements as lost. A worker that holds no
     * records has nothing to claim, so the next load need not wait for that worker. */
    for (struct share_handle *h = l->handles; h; h = h->next) {
        h->losses += h->ack_serial > l->stored_serial;
        if (l->phase == LOADED)
            h->has_returned = h->may_claim && !share_partition_is_held(&l->state, h->holder);
        h->first_serial = h->ack_serial = h->confirmed_serial = 0;
    }

    peer_call_end(&l->call);
    read_wait_end(&l->records);
    l->records.offset = l->done_offset = 0;
    dead_letters_cancel(&l->dead_letters);
    share_partition_fini(&l->state);
    fair_quota_release(&l->table->memory, &l->memory);

    l->phase = UNLOADED;
    l->is_leaving = l->is_for_letters = false;
    l->store_ms = l->calling_since_ms = INT64_MAX;

    wait_list_wake(&l->record_waiters);
    wait_list_wake(&l->store_waiters);
    task_wake(&l->task);
}

/** Keeps the state in a new epoch only if no other broker has led, and the log is unchanged. */
static void
unload_if_deposed(struct share_leader *l)
{
    int32_t epoch = current_epoch(l);
    if (l->phase == UNLOADED || epoch == l->leader_epoch)
        return;

    if (l->phase == LOADED && epoch - 1 == l->leader_epoch &&
        partition_of(l)->truncation_epoch < epoch)
        l->leader_epoch = epoch;
    else
        unload(l);
}

/** Makes the next Store start as soon as possible, unless `serial` is already on its way. */
static void
hasten_store(struct share_leader *l, int64_t serial)
{
    if (serial <= l->sent_serial || l->store_ms == 0)
        return;
    l->store_ms = 0;
    task_wake(&l->task);
}

/**
 * Returns 0 once the Store `serial` or a later one has succeeded, or an error if the coordinator
 * has rejected it. Otherwise hastens that Store, and returns PEER_CALL_PENDING.
 */
static int
check_stored(struct share_leader *l, int64_t serial)
{
    if (serial <= l->stored_serial)
        return 0;

    if (serial <= l->refused_serial)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "cannot store the share-partition, so a fail-over would repeat its records: %s",
            l->refusal_text ? l->refusal_text : "");

    hasten_store(l, serial);
    return PEER_CALL_PENDING;
}

static int
start_load(struct share_leader *l, const struct share_origin *origin)
{
    /* After a rejection, requests get the same error until the backoff ends. Otherwise they would
     * wait for one failing Load after another, and never see the reason. */
    if (l->refusal && now_ms(l) < l->retry_ms)
        return err_set((enum bus_err) - l->refusal, "%s", l->refusal_text ? l->refusal_text : "");

    free(l->user);
    if (!(l->user = strdup(origin->user)))
        return err_no_memory();
    fair_quota_charge(&l->table->memory, &l->memory, l->user, 0);

    l->refusal = 0;
    l->start = origin->start;
    l->leader_epoch = current_epoch(l);
    l->phase = LOADING;
    task_wake(&l->task);
    return PEER_CALL_PENDING;
}

/**
 * Returns true if a new share-partition starts at the beginning of its log. The group's setting
 * takes precedence over the worker's request. A partition that was added after the group first read
 * the topic always starts there, so that no job is skipped.
 */
static bool
starts_at_earliest(const struct share_leader *l)
{
    struct settings s = image_group_layer(image_of(l), l->key.group);
    int64_t start = settings_source(&s, GROUP_SHARE_AUTO_OFFSET_RESET) == SETTING_FROM_DEFAULT
                        ? l->start
                        : settings_int(&s, GROUP_SHARE_AUTO_OFFSET_RESET);
    return start == SHARE_START_EARLIEST || l->call.response.share_load.is_added;
}

static void
report_expiry(struct share_leader *l, int64_t count)
{
    trace(TRACE_WARNING,
        "share group %s: up to %" PRId64 " records of partition %" PRId32
        " were deleted before the group had finished them",
        l->key.group, count, l->key.partition);
    l->report_expiry_until_ms = now_ms(l) + LOSS_REPORT_MS;
}

/** Returns the offset before which an operator has deleted the jobs, which is no loss. */
static int64_t
deleted_offset(const struct share_deps *deps, const struct share_key *key, int64_t start_offset)
{
    return loss_marks_deleted_offset(deps->cache, &key->topic_id, key->partition, start_offset);
}

/**
 * Restores the state from the response to the Load. The log may have lost its end since the Store,
 * and have new records at offsets that count as finished. Those offsets are forgotten.
 */
static int
restore(struct share_leader *l, struct log *log, const struct log_bounds *bounds)
{
    const struct share_load_result *loaded = &l->call.response.share_load;
    if (loaded->layers_count > SHARE_LAYERS_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the stored state has too many layers");
    struct share_layers layers = {.count = loaded->layers_count};
    memcpy(layers.items, loaded->layers, (size_t)layers.count * sizeof *layers.items);

    int32_t epoch;
    int rc = share_layers_decode(&l->state, share_now(l->table->deps), &layers, &epoch);
    if (rc == 0)
        rc = share_epochs_truncate(&l->state, epoch, log, bounds->start_offset);
    if (rc == SHARE_EPOCHS_NONE_COMMON) {
        trace(TRACE_WARNING,
            "share group %s: delivering partition %" PRId32 " again from offset %" PRId64
            ", because its log has lost the last %d leader epochs that the group has read",
            l->key.group, l->key.partition, bounds->start_offset, SHARE_EPOCHS_MAX);
        data_loss_report(
            l->table->deps->cache, l->key.topic_id.b, l->key.partition, DATA_LOSS_QUEUE_STATE);
    }

    if (rc < 0)
        share_partition_fini(&l->state);
    return rc < 0 ? rc : 0;
}

/* Builds the state from the response to the Load. Returns 0 or an error. */
static int
complete_load(struct share_leader *l)
{
    struct cached_log *log;
    struct log_bounds bounds;
    int rc = share_open_log(l->table->deps, &l->key, &log, &bounds);
    if (rc < 0)
        return rc;

    bool is_new = l->call.response.share_load.layers_count == 0;
    /* The entry was deleted after the coordinator had reported its dead records. Only a worker may
     * choose where the share-partition starts again. */
    if (l->is_for_letters && is_new)
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND, "the offsets of the group were deleted");

    l->awaits_age_clock = age_now(l->table->deps->age_clock).may_leap;
    if (is_new)
        l->state.next = starts_at_earliest(l) ? bounds.start_offset
                                              : share_visible_end(l->table->deps, &l->key, &bounds);
    else if ((rc = restore(l, log->log, &bounds)) < 0)
        return rc;

    /* A group that starts at the beginning and keeps its dead records expects every job. Report the
     * jobs that were deleted before its first worker came, unless an operator deleted them. */
    int64_t missed =
        bounds.start_offset - deleted_offset(l->table->deps, &l->key, bounds.start_offset);
    bool has_missed_jobs =
        is_new && missed > 0 && starts_at_earliest(l) && share_leader_config(l).keeps_dead;
    if (has_missed_jobs)
        report_expiry(l, missed);

    /* restore() may have forgotten the dead records. Without a Store, the coordinator would still
     * see them, and request one load after another. */
    l->state.has_changed |= l->is_for_letters;

    /* Locks are not stored, and workers of the previous load may still be running jobs. Deliver
     * nothing until those workers have claimed their jobs, or the grace period has ended. */
    l->awaited_workers = l->state.workers;
    l->awaited_sum = l->state.worker_sum;
    l->grace_end_ms = l->awaited_workers > 0 ? now_ms(l) + SHARE_GRACE_MS : 0;

    l->token = l->call.response.share_load.token;
    l->progress_ms = now_ms(l);
    l->log_start_offset = 0; /* the state is not trimmed yet */
    return 0;
}

static int
encode_state(struct share_leader *l, struct buf *out)
{
    /* The stored epochs detect records that this log has dropped and an election brings back. Only
     * another replica can have such records, so an unreplicated log stores no epochs. */
    const struct cached_log *log =
        log_cache_find(l->table->deps->cache, l->key.topic_id.b, l->key.partition);
    share_epochs_update(&l->state, log && log->replica ? log->log : NULL);
    return share_layers_encode(&l->state, share_now(l->table->deps), l->leader_epoch, out);
}

static int32_t
find_coordinator(const struct share_leader *l)
{
    return state_log_find_coordinator(l->table->deps->state_log, l->key.group);
}

/**
 * Starts to flush the acknowledged and dead records. If a power loss took them, their producer
 * would send a confirmed job again. The Store need not wait for the flush, because restore()
 * forgets the offsets that the log has lost.
 */
static void
start_flush(struct share_leader *l)
{
    read_wait_end(&l->records);
    l->records = (struct read_wait){.task = &l->task,
        .topic_id = l->key.topic_id,
        .partition = l->key.partition,
        .offset = l->done_offset};
    (void)read_wait_check(&l->records, l->table->calls, now_ms(l));
}

static int
call_store(struct share_leader *l, int32_t node)
{
    struct buf layer = {0};
    int rc = encode_state(l, &layer);
    if (rc == 0) {
        const struct call_request request = {.type = SHARE_CALL_STORE,
            .as.share_store = {.group_id = l->key.group,
                .topic_id = l->key.topic_id,
                .partition = l->key.partition,
                .user = l->user,
                .token = l->token,
                .serial = ++l->sent_serial,
                .base_serial = l->base_serial,
                .kept_layers = l->state.layer_count - 1,
                .layer = {layer.data, (int32_t)layer.length}}};
        l->store_ms = INT64_MAX;
        start_flush(l);
        rc = peer_call_start(l->table->calls, &l->call, node, &request, &l->task);
    }

    buf_fini(&layer);
    return rc;
}

static int
start_call(struct share_leader *l)
{
    l->calling_since_ms = min_i64(l->calling_since_ms, now_ms(l));
    int32_t node = find_coordinator(l);
    if (node < 0)
        return node;
    if (l->phase == LOADED)
        return call_store(l, node);

    const struct call_request request = {.type = SHARE_CALL_LOAD,
        .as.share_load = {.group_id = l->key.group,
            .topic_id = l->key.topic_id,
            .partition = l->key.partition,
            .leader_epoch = l->leader_epoch,
            .user = l->user}};
    return peer_call_start(l->table->calls, &l->call, node, &request, &l->task);
}

/** Returns true for the errors that a client should see, since they may last. */
static bool
is_refusal(int rc)
{
    return rc == -BUS_ERR_GROUP_ID_NOT_FOUND || rc == -BUS_ERR_CORRUPT_MESSAGE ||
           rc == -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE;
}

static void
report_refusal(struct share_leader *l)
{
    trace(TRACE_WARNING, "share group %s: cannot load or store partition %" PRId32 ": %s",
        l->key.group, l->key.partition, err_text());
    l->report_refusal_until_ms = now_ms(l) + REFUSAL_REPORT_MS;
}

/* Handles a failed Load or Store: schedules another attempt, or unloads the share-partition. */
static void
fail_call(struct share_leader *l, int rc)
{
    trace(TRACE_DEBUG, "share group %s: cannot load or store partition %" PRId32 ": %s",
        l->key.group, l->key.partition, err_text());
    peer_call_end(&l->call);

    if (l->phase == LOADED && rc == -BUS_ERR_FENCED_STATE_EPOCH)
        l->backoff_ms = 0; /* the coordinator is back, and the workers wait for the Load */
    l->backoff_ms = backoff_next(l->backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
    l->retry_ms = now_ms(l) + l->backoff_ms;

    /* After a failure, the coordinator's layers are unknown, so the next Store has the whole state.
     * That also frees the space of outdated layers. If only a partial Store has lacked space, the
     * next may therefore fit, and the error counts as temporary. */
    if (rc == -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE && l->state.layer_count > 1)
        rc = -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    l->state.layer_count = 0;

    /* An error that may last is passed to the waiting requests. */
    if (is_refusal(rc)) {
        if (rc != -BUS_ERR_GROUP_ID_NOT_FOUND)
            report_refusal(l);
        l->refusal = rc;
        free(l->refusal_text);
        l->refusal_text = strdup(err_text());
        l->refused_serial = l->sent_serial;
        wait_list_wake(&l->store_waiters);
    }

    /* A rejected Load ends here. A fenced Store means that the state is outdated. A state that is
     * too large to store is kept while it has sessions, since it shrinks as workers finish its
     * records. All other failures are retried after the backoff. */
    bool must_unload = is_refusal(rc);
    if (l->phase != LOADING)
        must_unload = rc == -BUS_ERR_FENCED_STATE_EPOCH || (is_refusal(rc) && !l->handles);
    if (must_unload)
        unload(l);
    else if (l->phase == LOADED)
        l->store_ms = 0;
}

static int
complete_call(struct share_leader *l)
{
    int rc = l->phase == LOADING ? complete_load(l) : 0;
    if (rc < 0)
        return rc;

    if (l->phase == LOADED)
        l->stored_serial = l->sent_serial;
    l->base_serial = l->phase == LOADED ? l->sent_serial : 0;
    l->phase = LOADED;

    l->check_ms = max_i64(l->check_ms, now_ms(l) + CHECK_DELAY_MS);
    l->backoff_ms = 0;
    l->calling_since_ms = INT64_MAX;
    peer_call_end(&l->call);

    wait_list_wake(&l->store_waiters);
    if (dead_letters_are_selected(&l->dead_letters) || l->state.has_changed)
        task_wake(&l->task);
    return 0;
}

/** Advances the Load or the Store. Returns when to do so again, or INT64_MAX. */
static int64_t
run_call(struct share_leader *l)
{
    /* Collect the response. A Store is complete only once its records are flushed too. */
    int rc = l->call.calls ? peer_call_check(&l->call, find_coordinator(l)) : 0;
    if (rc == 0 && l->call.calls) {
        if (read_wait_check(&l->records, l->table->calls, now_ms(l)) != 0)
            return l->records.retry_ms;
        rc = complete_call(l);
    }
    if (rc < 0)
        fail_call(l, rc);

    /* Start the next call when it is due. A session can outlast a reset of its group, so while
     * there are sessions, a Store also checks a token that the coordinator no longer confirms. */
    int64_t check_ms = l->phase == LOADED && l->handles ? l->check_ms : INT64_MAX;
    int64_t due_ms = max_i64(l->phase == LOADING ? 0 : min_i64(l->store_ms, check_ms), l->retry_ms);
    if (!l->call.calls && due_ms > now_ms(l))
        return due_ms;

    if (!l->call.calls && (rc = start_call(l)) < 0)
        fail_call(l, rc);
    return l->call.calls ? now_ms(l) + PEER_CALL_POLL_MS : l->retry_ms;
}

/* ---- the task -------------------------------------------------------------------------------- */

/** Writes dead records once they are stored as such. Returns when to continue, or INT64_MAX. */
static int64_t
run_dead_letters(struct share_leader *l, const struct share_config *config)
{
    struct dead_letters *letters = &l->dead_letters;
    if (!config->keeps_dead) {
        dead_letters_cancel(letters);
        return INT64_MAX;
    }

    /* A stopping broker completes the write in flight, but starts no other. */
    int64_t due_ms = INT64_MAX;
    bool may_write = l->stored_serial >= l->dead_serial && (letters->job || !l->table->is_stopping);
    if (dead_letters_are_selected(letters) && may_write) {
        due_ms = dead_letters_run(letters, &l->state);
        /* The letters are written. Until that is stored, the next load would write them again. */
        if (!dead_letters_are_selected(letters)) {
            l->final_serial = l->sent_serial + 1;
            hasten_store(l, l->final_serial);
        }
    }

    /* Select the next records, and first store them as dead. Otherwise a fail-over could deliver a
     * job that already has a dead letter. */
    if (!dead_letters_are_selected(letters) && dead_letters_select(letters, &l->state)) {
        l->done_offset = max_i64(l->done_offset, l->state.next);
        l->dead_serial = l->sent_serial + 1;
        hasten_store(l, l->dead_serial);
    }
    return due_ms;
}

/* Finishes the records before the start of the log, and counts the lost ones as expired. */
static void
trim(struct share_leader *l, const struct log_bounds *bounds)
{
    l->log_start_offset = bounds->start_offset;

    /* The jobs that an operator has deleted, or whose loss was acknowledged, do not count. */
    const struct loss_key key = {LOSS_MARK_ACKNOWLEDGED, &l->key.topic_id, l->key.partition, ""};
    int64_t known_offset = max_i64(loss_marks_get(l->table->deps->cache, key),
        deleted_offset(l->table->deps, &l->key, bounds->start_offset));
    int64_t expired = l->state.expired;
    share_partition_trim(&l->state, min_i64(known_offset, bounds->start_offset));
    l->state.expired = expired;

    int64_t running = l->state.counts[SHARE_ACQUIRED];
    share_partition_trim(&l->state, bounds->start_offset);
    running -= l->state.counts[SHARE_ACQUIRED];

    /* A service overwrites the requests that its servers have taken. They are not lost. */
    const struct topic_image *topic =
        running > 0 ? image_find_topic_by_id(image_of(l), &l->key.topic_id) : NULL;
    if (topic && origin_is_service(image_of(l), topic))
        l->state.expired -= running;
}

/* Wakes the request that has waited longest, if there is a record for it to acquire. */
static void
wake_next_request(struct share_leader *l, const struct share_config *config)
{
    struct cached_log *log;
    struct log_bounds bounds;
    if (share_open_log(l->table->deps, &l->key, &log, &bounds) < 0) {
        /* Each request meets the error itself, and reports it. */
        wait_list_wake(&l->record_waiters);
        return;
    }

    trim(l, &bounds);
    if (share_partition_peek(&l->state, config) <
        share_visible_end(l->table->deps, &l->key, &bounds))
        task_wake(l->record_waiters.head->task);
    else if (log->readers > 0)
        (void)log_cache_ensure_watched(log);
    wait_list_add(&log->append_waiters, &l->append_waiter, &l->task);
}

/**
 * Updates the stored count of the workers that may claim jobs after the next load. Ends the grace
 * period of this load once the workers of the previous one have returned.
 */
static void
count_workers(struct share_leader *l)
{
    int32_t workers = 0, missing = l->awaited_workers;
    uint32_t sum = 0, missing_sum = l->awaited_sum;
    for (const struct share_handle *h = l->handles; h; h = h->next) {
        workers += h->may_claim;
        sum += h->may_claim ? h->member_crc : 0;
        missing -= h->has_returned;
        missing_sum -= h->has_returned ? h->member_crc : 0;
    }

    /* The count alone is not enough: a worker that was not stored, or one that returns twice, would
     * take the place of another. The sum of the ids' checksums must match too. */
    bool have_all_returned = missing == 0 && missing_sum == 0;
    if (l->grace_end_ms != 0 && (have_all_returned || now_ms(l) >= l->grace_end_ms)) {
        l->grace_end_ms = 0;
        wait_list_wake(&l->store_waiters);
    }

    /* If this load ends during its grace period, the next must await the missing workers too. */
    if (l->grace_end_ms != 0) {
        workers += (int32_t)max_i64(missing, 1);
        sum += missing_sum;
    }

    /* During a stop or a handover, an idle worker drops the partition here, but returns to the
     * successor. It must therefore stay in the stored count. */
    if (l->is_leaving && workers < l->state.workers)
        return;

    l->state.has_changed |= workers != l->state.workers || sum != l->state.worker_sum;
    l->state.workers = workers;
    l->state.worker_sum = sum;
}

/** Runs a loaded share-partition. Returns when to continue, or INT64_MAX. */
static int64_t
run_state(struct share_leader *l)
{
    struct share_partition *p = &l->state;
    const struct share_config config = share_leader_config(l);

    /* After a boot, the age clock may add the downtime of the host only later. The restored delays
     * are then shortened by that time. */
    if (l->awaits_age_clock && !age_now(l->table->deps->age_clock).may_leap) {
        l->awaits_age_clock = false;
        share_layers_add_downtime(p, share_now(l->table->deps));
    }

    share_partition_tick(p, &config, now_ms(l));
    share_leader_charge_state(l);
    int64_t due_ms = run_dead_letters(l, &config);
    if (l->record_waiters.head)
        wake_next_request(l, &config);

    metrics_add(METRIC_SHARE_DROPPED, p->dropped);
    metrics_add(METRIC_SHARE_EXPIRED, p->expired);
    if (p->expired > 0)
        report_expiry(l, p->expired);
    if (p->dropped > 0)
        l->report_drop_until_ms = now_ms(l) + LOSS_REPORT_MS;

    count_workers(l);
    if (p->has_changed)
        l->store_ms = min_i64(l->store_ms, now_ms(l) + STORE_DELAY_MS);
    p->dropped = p->expired = 0;
    p->has_changed = false;

    if (l->grace_end_ms != 0)
        due_ms = min_i64(due_ms, l->grace_end_ms);
    return min_i64(due_ms, share_partition_deadline_ms(p));
}

static void
free_leader(struct share_leader *l)
{
    MUST(!l->handles);
    unload(l);
    wait_list_remove(&l->apply_waiter);
    wait_list_remove(&l->append_waiter);
    task_fini(&l->task);
    HASH_DEL(l->table->by_key, l);
    free(l->user);
    free(l->refusal_text);
    free(l);
}

/** Returns true if the share-partition has something to finish, even without sessions. */
static bool
has_work(const struct share_leader *l)
{
    if (l->phase != LOADED)
        return l->is_for_letters;

    bool is_unstored = l->state.has_changed || l->call.calls || l->store_ms != INT64_MAX;
    bool awaits_workers = l->grace_end_ms != 0 || l->state.counts[SHARE_ACQUIRED] > 0;
    return is_unstored || awaits_workers || dead_letters_are_selected(&l->dead_letters);
}

static void
run_leader(void *context)
{
    struct share_leader *l = context;
    unload_if_deposed(l);
    int64_t due_ms = l->phase == LOADED ? run_state(l) : INT64_MAX;
    if (l->phase != UNLOADED)
        due_ms = min_i64(due_ms, run_call(l));

    /* The report of lost records must outlast the last worker. */
    int64_t report_until_ms = max_i64(l->report_expiry_until_ms, l->report_drop_until_ms);
    bool is_reported = l->phase == LOADED && now_ms(l) < report_until_ms;
    /* While the age clock may leap, a Store cannot record when its delays began. Keep them running
     * in memory until run_state() can store them with a date. */
    bool has_undated_delays = l->awaits_age_clock && l->state.counts[SHARE_DELAYED] > 0;

    if (!l->handles && !has_work(l) && !is_reported && !has_undated_delays) {
        free_leader(l);
        return;
    }

    if (has_undated_delays)
        due_ms = min_i64(due_ms, now_ms(l) + AGE_CLOCK_POLL_MS);
    if (is_reported)
        due_ms = min_i64(due_ms, report_until_ms);
    task_set_deadline(&l->task, due_ms == INT64_MAX ? -1 : due_ms);
    /* Any change of the metadata may end the leadership or alter the settings. */
    if (l->phase != UNLOADED)
        wait_list_add(&l->table->deps->controller->apply_waiters, &l->apply_waiter, &l->task);
}

/* ---- the table ------------------------------------------------------------------------------- */

/** Builds the key of the hash table in `out`, without the NUL. Returns its length. */
static size_t
make_hash_key(const struct share_key *key, uint8_t *out)
{
    size_t group_bytes = strlen(key->group);
    MUST(group_bytes <= SHARE_GROUP_ID_BYTES_MAX);
    partition_key(key->topic_id.b, key->partition, out);
    memcpy(out + PARTITION_KEY_BYTES, key->group, group_bytes);
    return PARTITION_KEY_BYTES + group_bytes;
}

static struct share_leader *
find_leader(const struct share_leaders *leaders, const struct share_key *key)
{
    uint8_t bytes[KEY_BYTES_MAX];
    size_t count = make_hash_key(key, bytes);
    struct share_leader *l;
    HASH_FIND(hh, leaders->by_key, bytes, count, l);
    return l;
}

size_t
share_handle_bytes(const struct share_key *key)
{
    return sizeof(struct share_leader) + PARTITION_KEY_BYTES + strlen(key->group) + 1;
}

static struct share_leader *
add_leader(struct share_leaders *leaders, const struct share_key *key)
{
    struct share_leader *l = calloc(1, share_handle_bytes(key));
    if (!l)
        return NULL;

    size_t key_bytes = make_hash_key(key, l->hash_key);
    l->table = leaders;
    l->key = *key;
    l->key.group = (const char *)l->hash_key + PARTITION_KEY_BYTES;
    l->store_ms = l->calling_since_ms = INT64_MAX;
    l->dead_letters = (struct dead_letters){
        .deps = leaders->deps, .calls = leaders->calls, .source = &l->key, .task = &l->task};

    if (task_init(&l->task, leaders->deps->tasks, TASK_REQUEST, run_leader, l) == 0)
        HASH_ADD_KEYPTR(hh, leaders->by_key, l->hash_key, key_bytes, l);
    if (hash_added(&l->hh))
        return l;

    task_fini(&l->task);
    free(l);
    return NULL;
}

void
share_leaders_fini(struct share_leaders *leaders)
{
    while (leaders->by_key)
        free_leader(leaders->by_key);
}

/**
 * Prepares for a stop or a handover. Returns true once the next load would repeat no acknowledged
 * job and no letter in flight, or if the Store was rejected.
 */
static bool
prepare_to_leave(struct share_leader *l)
{
    if (l->phase != LOADED)
        return true;

    /* Only the changes so far need this wait. From now on, each request waits for the Store of its
     * own acknowledgements; see share_must_confirm(). */
    if (!l->is_leaving)
        l->final_serial = l->sent_serial + (l->state.has_changed || l->store_ms != INT64_MAX);
    l->is_leaving = true;

    /* A write that is known to fail must not delay the stop or the handover. */
    bool is_writing_letters = l->dead_letters.job && !l->dead_letters.failure;
    return check_stored(l, l->final_serial) != PEER_CALL_PENDING && !is_writing_letters;
}

bool
share_leaders_prepare_stop(struct share_leaders *leaders)
{
    bool is_done = leaders->is_stopping = true;
    for (struct share_leader *l = leaders->by_key; l; l = l->hh.next)
        is_done &= prepare_to_leave(l);
    return is_done;
}

bool
share_leaders_prepare_handover(
    struct share_leaders *leaders, const struct uuid *topic_id, int32_t partition)
{
    bool is_done = true;
    for (struct share_leader *l = leaders->by_key; l; l = l->hh.next)
        if (l->key.partition == partition && uuid_equal(&l->key.topic_id, topic_id))
            is_done &= prepare_to_leave(l);
    return is_done;
}

/** Loads a share-partition whose dead records an earlier leader has left without letters. */
static void
load_for_letters(struct share_leaders *leaders, const struct share_key *key, const char *user)
{
    struct share_leader *l = find_leader(leaders, key);
    if (l && l->phase != UNLOADED)
        return;

    struct cached_log *log;
    struct log_bounds bounds;
    if (share_open_log(leaders->deps, key, &log, &bounds) < 0 ||
        replica_check_append(log, false) < 0)
        return;
    if (!l && !(l = add_leader(leaders, key)))
        return;

    l->is_for_letters = start_load(l, &(struct share_origin){.user = user}) == PEER_CALL_PENDING;
    task_wake(&l->task);
}

void
share_leaders_describe(struct share_leaders *leaders, struct peer_caller caller,
    const struct share_describe_call *request)
{
    const struct share_key key = {request->group_id, request->topic_id, request->partition};
    if (request->has_dead)
        load_for_letters(leaders, &key, request->user);

    struct share_leader *l = find_leader(leaders, &key);
    struct partition_stats log = {0};
    int rc = share_read_offsets(leaders->deps, &key, &log);
    struct share_describe_result response = {.start_offset = log.start_offset,
        .end_offset = log.high_watermark,
        .deleted_offset = deleted_offset(leaders->deps, &key, log.start_offset),
        .is_loaded = l && l->phase == LOADED,
        .timestamp = request->timestamp};

    /* Normally a fetch notices deleted records. If all workers hang, only this call does. */
    if (rc == 0 && response.is_loaded && log.start_offset > l->log_start_offset) {
        trim(l, &(struct log_bounds){.start_offset = log.start_offset});
        task_wake(&l->task);
    }

    /* The coordinator still has this load's token, so the group was not reset. Postpone the Store
     * that would check the token until after the next poll is due. */
    if (response.is_loaded && request->token == l->token)
        l->check_ms = now_ms(l) + request->interval_ms + CHECK_DELAY_MS;

    response.acquired = l ? l->state.counts[SHARE_ACQUIRED] : 0;
    if (rc == 0)
        share_describe_log(
            leaders->deps, &key, max_i64(request->offset, log.start_offset), &response);
    peer_call_respond(leaders->calls, caller, rc, &response);
}

/* ---- handles --------------------------------------------------------------------------------- */

int
share_handle_open(
    struct share_leaders *leaders, const struct share_key *key, struct share_handle *handle)
{
    if (handle->leader)
        return 0;

    struct share_leader *l = find_leader(leaders, key);
    if (!l && !(l = add_leader(leaders, key)))
        return err_no_memory();

    *handle = (struct share_handle){.leader = l, .holder = ++leaders->last_holder};
    DL_APPEND(l->handles, handle);
    return 0;
}

void
share_release(struct share_handle *handle)
{
    struct share_leader *l = handle->leader;
    if (!l)
        return;
    const struct share_config config = share_leader_config(l);
    share_partition_release(&l->state, &config, now_ms(l), handle->holder);
    task_wake(&l->task);
}

void
share_await_claims(struct share_handle *handle)
{
    struct share_leader *l = handle->leader;
    if (!l || !handle->may_claim)
        return;
    share_partition_await_claims(&l->state, handle->holder, now_ms(l) + SHARE_GRACE_MS);
    task_wake(&l->task);
}

void
share_handle_close(struct share_handle *handle)
{
    share_release(handle);
    if (handle->leader) {
        /* count_workers() sees only open handles, and would miss this worker again. */
        handle->leader->awaited_workers -= handle->has_returned;
        handle->leader->awaited_sum -= handle->has_returned ? handle->member_crc : 0;
        DL_DELETE(handle->leader->handles, handle);
    }
    *handle = (struct share_handle){0};
}

bool
share_handle_is_idle(const struct share_handle *handle)
{
    const struct share_leader *l = handle->leader;
    return !l ||
           (share_acks_are_stored(handle) && !share_partition_is_held(&l->state, handle->holder));
}

/* ---- acquiring ------------------------------------------------------------------------------- */

int
share_prepare(
    struct share_handle *handle, struct cached_log *log, const struct share_origin *origin)
{
    struct share_leader *l = handle->leader;
    int rc = replica_check_append(log, false);
    if (rc < 0)
        return rc;

    unload_if_deposed(l);
    if (l->phase != LOADED)
        return l->phase == LOADING ? PEER_CALL_PENDING : start_load(l, origin);

    handle->may_claim = origin->may_claim;
    l->is_leaving &= l->table->is_stopping; /* any handover has ended */

    /* The group may have been reset or deleted since the load, which only a fenced Store reveals. A
     * new session therefore waits for a Store. The same wait makes the start of a new
     * share-partition durable before its first delivery. */
    if (handle->first_serial == 0) {
        handle->first_serial = l->sent_serial + 1;
        handle->member_crc = crc32c_extend(0, origin->member_id, strlen(origin->member_id));
    }
    return check_stored(l, handle->first_serial);
}

int32_t
share_leader_epoch(const struct share_handle *handle)
{
    return handle->leader->leader_epoch;
}

bool
share_claim(struct share_handle *handle, struct cached_log *log, struct share_claim *claim,
    int32_t leader_epoch)
{
    struct share_leader *l = handle->leader;
    const struct share_config config = share_leader_config(l);
    struct log_bounds bounds;
    struct log_epoch_end end;
    if (leader_epoch < 0 || log_bounds(log->log, &bounds) < 0 ||
        log_find_epoch_end(log->log, leader_epoch, &end) < 0)
        return false;

    trim(l, &bounds);
    task_wake(&l->task);
    claim->holder = handle->holder;

    /* An offset after the end of the worker's epoch may now have another record. */
    return claim->offset <
               min_i64(end.end_offset, share_visible_end(l->table->deps, &l->key, &bounds)) &&
           share_partition_claim(&l->state, &config, now_ms(l), claim);
}

void
share_end_claims(struct share_handle *handle)
{
    handle->has_returned = true;
    task_wake(&handle->leader->task);
}

/** Returns true if the handle's worker keeps failing, and can leave the records to another. */
static bool
is_slowed(const struct share_handle *handle)
{
    const struct share_leader *l = handle->leader;
    if (!share_holder_is_failing(&handle->worker))
        return false;

    const struct share_config config = share_leader_config(l);
    for (const struct share_handle *h = l->handles; h && config.backoff_ms > 0; h = h->next)
        if (share_holder_is_healthy(&h->worker, &config, now_ms(l)))
            return true;
    return false;
}

int64_t
share_resume_ms(struct share_handle *handle)
{
    handle->worker.active_ms = now_ms(handle->leader);
    return max_i64(handle->leader->grace_end_ms, is_slowed(handle) ? handle->worker.resume_ms : 0);
}

/** The context of acquire_batch(). */
struct scan {
    struct share_partition *state;
    struct share_config config;
    struct share_acquisition *acquisition;
};

/*
 * Acquires the records of one batch. Returns true if the read should continue, which requires that
 * the next offset to acquire follows this batch directly: a slice has no gaps.
 */
static bool
acquire_batch(void *context, const struct batch_header *batch)
{
    struct scan *scan = context;
    int64_t end = batch_next_offset(batch);
    if (batch_is_loss(batch))
        share_partition_expire(scan->state, end);
    return share_partition_acquire(scan->state, &scan->config, scan->acquisition,
               batch->count > 0 ? batch->base_offset : end, end) == 0 &&
           scan->acquisition->remaining > 0 &&
           share_partition_peek(scan->state, &scan->config) == end;
}

/** Rejects the records of a corrupt range, which would otherwise stop the partition for good. */
static void
reject_corrupt(struct share_leader *l, const struct share_config *config, int64_t end)
{
    /* Only acquired records can be rejected, so a temporary holder acquires them first. */
    struct share_acquisition a = {
        .holder = ++l->table->last_holder, .now_ms = now_ms(l), .remaining = INT64_MAX};
    (void)share_partition_acquire(&l->state, config, &a, 0, end);
    if (a.item_count > 0)
        trace(
            TRACE_WARNING, "share group %s rejects corrupt records: %s", l->key.group, err_text());

    for (size_t i = 0; i < a.item_count; i++) {
        struct share_ack ack = {a.items[i].first, a.items[i].end, .type = SHARE_ACK_REJECT};
        (void)share_partition_acknowledge(
            &l->state, config, a.now_ms, &(struct share_acks){&ack, 1, a.holder, 0});
    }
    free(a.items);
}

/**
 * Gives up the corrupt offsets [first, end), unless a replica is expected to repair them. Returns
 * the error for the fetch.
 */
static int
handle_corruption(struct share_leader *l, const struct share_config *config, struct cached_log *log,
    int64_t first, int64_t end)
{
    if (replica_expects_repair(log, first))
        return err_set(BUS_ERR_PARTITION_OFFLINE, "the batch is being repaired");

    reject_corrupt(l, config, end);
    return -BUS_ERR_CORRUPT_MESSAGE;
}

int
share_acquire(struct share_handle *handle, struct cached_log *log,
    struct share_acquisition *acquisition, const struct log_read_options *limits,
    struct log_slice *slice)
{
    struct share_leader *l = handle->leader;
    struct scan scan = {&l->state, share_leader_config(l), acquisition};
    struct log_bounds bounds;
    MUST(l->phase == LOADED);
    *slice = (struct log_slice){.fd = -1};

    int rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;
    trim(l, &bounds);

    /* At the limit of locks, a fetch is no progress. Otherwise a worker that fetches but never
     * acknowledges would hide from the health check that it has stopped the queue. */
    if (!is_at_lock_limit(l, &scan.config))
        l->progress_ms = acquisition->now_ms;

    /* Read from the first available offset. acquire_batch() locks the records on the way. A worker
     * that keeps failing gets as few as possible. */
    struct log_read_options options = *limits;
    options.offset = share_partition_peek(&l->state, &scan.config);
    options.on_batch = acquire_batch;
    options.context = &scan;
    int64_t record_count = acquisition->record_count;
    acquisition->holder = handle->holder;
    if (is_slowed(handle))
        acquisition->remaining = 1;
    if (options.offset < share_visible_end(l->table->deps, &l->key, &bounds))
        rc = share_read(l->table->deps, &l->key, log->log, &options,
            min_i64(acquisition->remaining, scan.config.unfinished_max), slice);

    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        rc = handle_corruption(l, &scan.config, log, options.offset, slice->next_offset);

    share_leader_charge_state(l);
    bool has_acquired = acquisition->record_count > record_count;
    if (has_acquired)
        handle->worker.resume_ms = acquisition->now_ms + handle->worker.pause_ms;
    /* The task times the new locks, and stores any change. */
    if (has_acquired || l->state.has_changed)
        task_wake(&l->task);

    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE) /* retention has just deleted it */
        return PEER_CALL_PENDING;
    if (rc < 0)
        return rc;
    if (has_acquired)
        return 0;

    /* Nothing was acquired. If the read has passed offsets without records, such as markers,
     * records may follow them, and the caller should try again. */
    log_slice_release(slice);
    return share_partition_peek(&l->state, &scan.config) > options.offset ? PEER_CALL_PENDING : 0;
}

void
share_await_records(struct share_handle *handle, struct waiter *waiter, struct task *task)
{
    struct share_leader *l = handle->leader;
    /* The task waits for appends only while a request waits for records. */
    if (!l->record_waiters.head)
        task_wake(&l->task);
    wait_list_add(&l->record_waiters, waiter, task);
}

void
share_await_store(struct share_handle *handle, struct waiter *waiter, struct task *task)
{
    share_end_wait(handle, waiter);
    wait_list_add(&handle->leader->store_waiters, waiter, task);
}

void
share_end_wait(struct share_handle *handle, struct waiter *waiter)
{
    struct share_leader *l = handle->leader;
    /* Only the first waiter is ever woken, so the task must pass the turn to the next. */
    if (l && l->record_waiters.head == waiter)
        task_wake(&l->task);
    wait_list_remove(waiter);
}

/* ---- acknowledging --------------------------------------------------------------------------- */

int
share_acknowledge(struct share_handle *handle, struct share_ack *items, size_t count)
{
    struct share_leader *l = handle->leader;
    if (l)
        unload_if_deposed(l);
    /* The handle is closed, or has not fetched since the last load. */
    if (handle->first_serial == 0)
        return err_set(BUS_ERR_INVALID_RECORD_STATE,
            "this session holds no records of the partition; a new leader ends all locks");

    const struct share_config config = share_leader_config(l);
    const struct share_acks acks = {items, count, handle->holder, l->log_start_offset};
    int rc = share_partition_acknowledge(&l->state, &config, now_ms(l), &acks);
    if (rc < 0)
        return rc;

    share_holder_add_acks(&handle->worker, &acks, is_slowed(handle), now_ms(l));
    if (!is_at_lock_limit(l, &config))
        l->progress_ms = now_ms(l);

    /* A renewal changes only a lock, and locks are not stored. Any other acknowledgement is
     * confirmed by the next Store. */
    for (size_t i = 0; i < count; i++)
        if (items[i].type != SHARE_ACK_RENEW) {
            handle->ack_serial = l->sent_serial + 1;
            l->done_offset = max_i64(l->done_offset, items[i].end);
            l->state.has_changed = true;
            if (items[i].reason)
                share_leader_keep_reason(l, &items[i]);
        }

    task_wake(&l->task);
    return 0;
}

bool
share_must_confirm(const struct share_handle *handle)
{
    const struct share_leader *l = handle->leader;
    return l && (l->is_leaving || l->table->is_stopping);
}

uint64_t
share_begin_confirm(const struct share_handle *handle)
{
    return handle->reported_losses;
}

int
share_confirm(struct share_handle *handle, uint64_t begun)
{
    struct share_leader *l = handle->leader;
    if (handle->losses != begun) {
        handle->reported_losses = handle->losses;
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "the share-partition has moved or was reset before the acknowledgements were stored; "
            "the records may be delivered again");
    }
    return l ? check_stored(l, handle->ack_serial) : 0;
}
