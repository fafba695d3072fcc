/* SPDX-License-Identifier: Apache-2.0
 * Loads a share-partition from the coordinator of its group, stores its changes there, and unloads
 * it. Only this file changes the phase, and numbers the Stores. The head of leader.c explains both,
 * and docs/design/queues.md has the design.
 */
#include "base/backoff.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "coordinator/state_log/job.h"
#include "metadata/group_settings.h"
#include "partition/data_loss.h"
#include "partition/log_cache.h"
#include "share/epochs.h"
#include "share/layers.h"
#include "share/leader_state.h"
#include "share/page.h"
#include "share/reader.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS_MIN = 10,
    RETRY_MS_MAX = 500,
    REFUSAL_REPORT_MS = 60000,
};

/* ---- unloading ------------------------------------------------------------------------------- */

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

void
share_leader_unload(struct share_leader *l)
{
    share_page_close(l);

    /* Each session must report its unstored acknowledgements as lost. A worker that holds no
     * records has nothing to claim, so the next load need not wait for that worker. */
    for (struct share_handle *h = l->handles; h; h = h->next) {
        h->losses += h->ack_serial > l->stored_serial;
        if (l->phase == LOADED)
            h->has_returned = h->may_claim && !share_partition_is_held(&l->state, h->holder);
        h->first_serial = h->ack_serial = h->confirmed_serial = 0;
    }

    if (l->phase == LOADED)
        share_leader_save_progress(l);

    peer_call_end(&l->call);
    read_wait_end(&l->records);
    l->records.offset = l->done_offset = 0;
    dead_letters_cancel(&l->dead_letters);
    job_reasons_clear(&l->retry_reasons);
    share_partition_fini(&l->state);
    fair_quota_release(&l->table->memory, &l->memory);

    l->phase = UNLOADED;
    l->is_leaving = l->is_for_letters = false;
    l->store_ms = l->calling_since_ms = INT64_MAX;
    l->deferred = (struct deferred_store){0};
    l->lone = (struct lone_service){0};

    wait_list_wake(&l->record_waiters);
    wait_list_wake(&l->store_waiters);
    task_wake(&l->task);
}

void
share_leader_unload_if_deposed(struct share_leader *l)
{
    int32_t epoch = current_epoch(l);
    if (l->phase == UNLOADED || epoch == l->leader_epoch)
        return;

    if (l->phase == LOADED && epoch - 1 == l->leader_epoch &&
        partition_of(l)->truncation_epoch < epoch)
        l->leader_epoch = epoch;
    else
        share_leader_unload(l);
}

/* ---- loading --------------------------------------------------------------------------------- */

int
share_leader_start_load(struct share_leader *l, const struct share_origin *origin)
{
    /* After a rejection, requests get the same error until the backoff ends. Otherwise they would
     * wait for one failing Load after another, and never see the reason. */
    if (l->refusal && now_ms(l) < l->retry_ms)
        return err_restore(l->refusal, l->refusal_text ? l->refusal_text : "");

    free(l->user);
    if (!(l->user = strdup(origin->user)))
        return err_no_memory();
    fair_quota_charge(&l->table->memory, &l->memory, l->user, 0);

    l->refusal = 0;
    l->start = origin->start;
    l->leader_epoch = current_epoch(l);
    l->load_ms = now_ms(l);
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
        bounds.start_offset - share_deleted_offset(l->table->deps, &l->key, bounds.start_offset);
    bool has_missed_jobs =
        is_new && missed > 0 && starts_at_earliest(l) && share_leader_config(l).keeps_dead;
    if (has_missed_jobs)
        share_leader_report_expiry(l, missed);

    bool is_outdated = share_may_be_outdated(l->table->deps, &l->key, &l->state);
    l->outdated_end = is_outdated ? bounds.end_offset : 0;

    /* restore() may have forgotten the dead records. Without a Store, the coordinator would still
     * see them, and request one load after another. */
    l->state.has_changed |= l->is_for_letters;

    /* Locks are not stored, and workers of the previous load may still be running jobs. Deliver
     * nothing until those workers have claimed their jobs, or the grace period has ended. */
    l->awaited_workers = l->state.workers;
    l->awaited_sum = l->state.worker_sum;
    int64_t grace_ms = l->state.has_forwarded_worker ? SHARE_FORWARDED_GRACE_MS : SHARE_GRACE_MS;
    l->grace_end_ms = l->awaited_workers > 0 ? now_ms(l) + grace_ms : 0;

    l->token = l->call.response.share_load.token;
    l->progress_ms = now_ms(l);
    l->log_start_offset = 0; /* the state is not trimmed yet */
    return 0;
}

/* ---- storing --------------------------------------------------------------------------------- */

void
share_leader_hasten_store(struct share_leader *l, int64_t serial)
{
    if (serial <= l->sent_serial || l->store_ms == 0)
        return;
    l->store_ms = 0;
    task_wake(&l->task);
}

int
share_leader_check_stored(struct share_leader *l, int64_t serial)
{
    if (serial <= l->stored_serial)
        return 0;

    if (serial <= l->refused_serial)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "cannot store the share-partition, so a fail-over would repeat its records: %s",
            l->refusal_text ? l->refusal_text : "");

    share_leader_hasten_store(l, serial);
    return PEER_CALL_PENDING;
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
        job_reasons_remove_finished(&l->retry_reasons, &l->state);
        share_leader_end_deferral(l);
        start_flush(l);
        rc = peer_call_start(l->table->calls, &l->call, node, &request, &l->task);
    }

    buf_fini(&layer);
    return rc;
}

/* ---- the call in flight ---------------------------------------------------------------------- */

static int
start_call(struct share_leader *l)
{
    l->calling_since_ms = min_i64(l->calling_since_ms, now_ms(l));
    int32_t node = find_coordinator(l);
    if (node < 0)
        return node;
    if (l->phase == LOADED && l->token != 0)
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

    /* To the coordinator, the group of a service that was alone has had no members, so it may have
     * expired. Loading it again would repeat answered requests. Keep the state, and get a new
     * token. */
    if (rc == -BUS_ERR_FENCED_STATE_EPOCH && l->lone.is_ahead) {
        l->token = l->base_serial = 0;
        rc = -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    }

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
        /* A group that does not exist has no state to lose, so the operator needs no warning. */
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
     * records. All other failures are retried after the backoff: a Load is always due, and a Store
     * becomes due with a store_ms of 0. */
    bool must_unload = is_refusal(rc);
    if (l->phase != LOADING)
        must_unload = rc == -BUS_ERR_FENCED_STATE_EPOCH || (is_refusal(rc) && !l->handles);
    if (must_unload)
        share_leader_unload(l);
    else if (l->phase == LOADED)
        l->store_ms = 0;
}

static int
complete_call(struct share_leader *l)
{
    /* The state here is newer than that of the response, and the pending Store will store it. */
    if (l->phase == LOADED && l->token == 0) {
        l->token = l->call.response.share_load.token;
        peer_call_end(&l->call);
        return 0;
    }

    int rc = l->phase == LOADING ? complete_load(l) : 0;
    if (rc < 0)
        return rc;

    if (l->phase == LOADED)
        l->stored_serial = l->sent_serial;
    l->base_serial = l->phase == LOADED ? l->sent_serial : 0;
    l->phase = LOADED;
    l->lone.is_ahead = false;

    l->check_ms = max_i64(l->check_ms, now_ms(l) + CHECK_DELAY_MS);
    l->backoff_ms = 0;
    l->refusal = 0;
    l->calling_since_ms = INT64_MAX;
    peer_call_end(&l->call);

    wait_list_wake(&l->store_waiters);
    if (dead_letters_are_selected(&l->dead_letters) || l->state.has_changed)
        task_wake(&l->task);
    return 0;
}

/* Lets a service go on without a quorum; see leader_service.c. A call in flight continues. */
static void
run_alone(struct share_leader *l)
{
    if (l->phase == LOADING && share_leader_load_alone(l)) {
        l->phase = LOADED;
        l->token = l->base_serial = 0;
    }
    if (l->phase != LOADED)
        return;

    share_leader_go_ahead(l);
    l->calling_since_ms = INT64_MAX; /* the service works, so health must not report a stall */
}

int64_t
share_leader_run_call(struct share_leader *l)
{
    if (share_leader_is_alone(l))
        run_alone(l);

    /* Collect the response if a call is in flight, which `call.calls` shows. A Store is complete
     * only once its records are flushed too. */
    int rc = l->call.calls ? peer_call_check(&l->call, find_coordinator(l)) : 0;
    if (rc == 0 && l->call.calls) {
        if (read_wait_check(&l->records, l->table->calls, now_ms(l)) != 0)
            return l->records.retry_ms;
        rc = complete_call(l);
    }
    if (rc < 0)
        fail_call(l, rc);

    /* Start the next call when it is due. Sessions and reasons can outlast a reset of their group,
     * so while there are any, a Store also checks a token that the coordinator no longer confirms.
     */
    int64_t check_ms = l->phase == LOADED && is_in_use(l) ? l->check_ms : INT64_MAX;
    int64_t due_ms = max_i64(l->phase == LOADING ? 0 : min_i64(l->store_ms, check_ms), l->retry_ms);
    if (!l->call.calls && due_ms > now_ms(l))
        return due_ms;

    if (!l->call.calls && (rc = start_call(l)) < 0)
        fail_call(l, rc);
    return l->call.calls ? now_ms(l) + PEER_CALL_POLL_MS : l->retry_ms;
}
