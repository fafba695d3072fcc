/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of a share-partition. Requests change the state and wake its task, which makes
 * the calls to the coordinator, runs the timers, and wakes the next request.
 *
 *     leader.c           the table, the task of each share-partition, and its handles
 *     leader_requests.c  acquiring and acknowledging
 *     leader_store.c     the calls to the coordinator
 *     leader_service.c   a service in memory: deferred Stores, and serving without a quorum
 *     leader_memory.c    the charge for the state
 *     leader_problems.c  what health reports
 *     page.c             the page from which local servers take requests
 *     jobs/leader_jobs.c listing and cancelling jobs
 *
 * The durable copy of the state is at the coordinator of the group (entry.h). The leader fetches
 * that copy with a Load, and writes its changes back with Stores.
 *
 *     UNLOADED -> LOADING    a worker fetches, or the coordinator reports dead records
 *     LOADING  -> LOADED     the Load has succeeded, or a service is alone
 *     LOADING  -> UNLOADED   the Load was rejected, or the leader epoch has changed
 *     LOADED   -> UNLOADED   the leadership has ended; a Store was fenced; or a Store was rejected
 *                            and no session is left
 *
 * At most one call is in flight. Stores are numbered, and each includes all changes made before it
 * was sent. A change made now is therefore durable once stored_serial reaches the present
 * sent_serial + 1. The numbers continue across loads.
 *
 * Invariants:
 * - An acknowledgement is confirmed only after a Store that includes it, unless the receipt in a
 *   reply stands for it.
 * - A Store counts only once the records that it shows as acknowledged or dead are durable.
 * - In each load, a session waits for one Store before it acquires records.
 * - A record is stored as dead before its dead letter is written.
 *
 * The servers of a service without a quorum are exempt from both waits; see leader_service.c.
 * invariants.c asserts those that the state in memory shows. See docs/design/queues.md.
 */
#include "share/leader.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/group_settings.h"
#include "metadata/origin.h"
#include "metrics/metrics.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "partition/topic_stats.h"
#include "replication/replica.h"
#include "runtime/clock_source.h"
#include "share/confirmation.h"
#include "share/dead_letter.h"
#include "share/layers.h"
#include "share/leader_state.h"
#include "share/page.h"
#include "share/reader.h"
#include "share/stats.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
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
            share_leader_hasten_store(l, l->final_serial);
        }
    }

    /* Select the next records, and first store them as dead. Otherwise a fail-over could deliver a
     * job that already has a dead letter. */
    if (!dead_letters_are_selected(letters) && dead_letters_select(letters, &l->state)) {
        l->done_offset = max_i64(l->done_offset, l->state.next);
        l->dead_serial = l->sent_serial + 1;
        share_leader_hasten_store(l, l->dead_serial);
    }
    return due_ms;
}

void
share_leader_report_expiry(struct share_leader *l, int64_t count)
{
    trace(TRACE_WARNING,
        "share group %s: up to %" PRId64 " records of partition %" PRId32
        " were deleted before the group had finished them",
        l->key.group, count, l->key.partition);
    l->report_expiry_until_ms = now_ms(l) + LOSS_REPORT_MS;
}

int64_t
share_deleted_offset(
    const struct share_deps *deps, const struct share_key *key, int64_t start_offset)
{
    return loss_marks_deleted_offset(deps->cache, &key->topic_id, key->partition, start_offset);
}

void
share_leader_trim(struct share_leader *l, const struct log_bounds *bounds)
{
    share_page_absorb(l);
    if (bounds->start_offset > l->state.next)
        share_page_close(l);
    l->log_start_offset = bounds->start_offset;

    /* The jobs that an operator has deleted, or whose loss was acknowledged, do not count. Nor do
     * the requests that the servers have probably answered before this load. */
    const struct loss_key key = {LOSS_MARK_ACKNOWLEDGED, &l->key.topic_id, l->key.partition, ""};
    int64_t known_offset = max_i64(loss_marks_get(l->table->deps->cache, key),
        share_deleted_offset(l->table->deps, &l->key, bounds->start_offset));
    known_offset = max_i64(known_offset, l->outdated_end);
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

    /* This absorbs the take page, and may close it, which wakes all requests. */
    share_leader_trim(l, &bounds);
    if (!l->record_waiters.head)
        return;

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
    bool has_slow_worker = false;
    for (const struct share_handle *h = l->handles; h; h = h->next) {
        has_slow_worker |= h->has_slow_link;
        workers += h->may_claim;
        sum += h->may_claim ? h->member_crc : 0;
        missing -= h->has_returned;
        missing_sum -= h->has_returned ? h->member_crc : 0;
    }

    /* The count alone is not enough: a worker that was not stored, or one that returns twice, would
     * take the place of another. The sum of the ids' checksums must match too. */
    bool have_all_returned = missing == 0 && missing_sum == 0;
    if (l->grace_end_ms != 0 && (have_all_returned || now_ms(l) >= l->grace_end_ms)) {
        if (!have_all_returned)
            trace(TRACE_INFO,
                "share group %s: partition %" PRId32
                " no longer waits for a worker that has not returned",
                l->key.group, l->key.partition);
        l->grace_end_ms = 0;
        wait_list_wake(&l->store_waiters);
    }

    /* If this load ends during its grace period, the next must await the missing workers too. At
     * least one is missing, even if only the sum shows that. */
    if (l->grace_end_ms != 0) {
        workers += (int32_t)max_i64(missing, 1);
        sum += missing_sum;
        has_slow_worker |= l->state.has_forwarded_worker;
    }

    /* During a stop or a handover, an idle worker drops the partition here, but returns to the
     * successor. It must therefore stay in the stored count. */
    if (l->is_leaving && workers < l->state.workers)
        return;

    l->state.has_changed |= workers != l->state.workers || sum != l->state.worker_sum ||
                            has_slow_worker != l->state.has_forwarded_worker;
    l->state.has_forwarded_worker = has_slow_worker;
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

    int64_t now = now_ms(l);
    share_leader_explain_expiry(l, &config, now);
    share_partition_tick(p, &config, now);
    share_leader_charge_state(l);
    int64_t due_ms = run_dead_letters(l, &config);
    due_ms = min_i64(due_ms, share_page_run(l));
    if (l->record_waiters.head)
        wake_next_request(l, &config);

    metrics_add(METRIC_SHARE_DROPPED, p->dropped);
    metrics_add(METRIC_SHARE_EXPIRED, p->expired);
    if (p->expired > 0)
        share_leader_report_expiry(l, p->expired);
    if (p->dropped > 0)
        l->report_drop_until_ms = now_ms(l) + LOSS_REPORT_MS;

    count_workers(l);
    if (p->has_changed)
        l->store_ms = min_i64(l->store_ms, now_ms(l) + STORE_DELAY_MS);
    p->dropped = p->expired = 0;
    p->has_changed = false;
    due_ms = min_i64(due_ms, share_leader_run_deferred(l));

    if (l->grace_end_ms != 0)
        due_ms = min_i64(due_ms, l->grace_end_ms);
    return min_i64(due_ms, share_partition_deadline_ms(p));
}

static void
free_leader(struct share_leader *l)
{
    MUST(!l->handles);
    share_leader_unload(l);
    wait_list_remove(&l->apply_waiter);
    wait_list_remove(&l->append_waiter);
    task_fini(&l->task);
    HASH_DEL(l->table->by_key, l);
    free(l->user);
    free(l->refusal_text);
    free(l);
}

/** Returns true if the state has changes that no Store has been sent for. */
static bool
has_unsent_changes(const struct share_leader *l)
{
    return l->state.has_changed || l->store_ms != INT64_MAX || l->deferred.records > 0;
}

/** Returns true if the share-partition has something to finish, even without sessions. */
static bool
has_work(const struct share_leader *l)
{
    if (l->phase != LOADED)
        return l->is_for_letters;

    bool is_unstored = has_unsent_changes(l) || l->call.calls;
    bool awaits_workers = l->grace_end_ms != 0 || l->state.counts[SHARE_ACQUIRED] > 0;
    return is_unstored || awaits_workers || dead_letters_are_selected(&l->dead_letters);
}

static void
run_leader(void *context)
{
    struct share_leader *l = context;
    share_leader_unload_if_deposed(l);
    int64_t due_ms = l->phase == LOADED ? run_state(l) : INT64_MAX;
    if (l->phase != UNLOADED)
        due_ms = min_i64(due_ms, share_leader_run_call(l));

    /* The report of lost records must outlast the last worker. */
    int64_t report_until_ms = max_i64(l->report_expiry_until_ms, l->report_drop_until_ms);
    bool is_reported = l->phase == LOADED && now_ms(l) < report_until_ms;
    /* While the age clock may leap, a Store cannot record when its delays began. Keep them running
     * in memory until run_state() can store them with a date. */
    bool has_undated_delays = l->awaits_age_clock && l->state.counts[SHARE_DELAYED] > 0;

    if (!is_in_use(l) && !has_work(l) && !is_reported && !has_undated_delays) {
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

struct share_leader *
share_leaders_find(const struct share_leaders *leaders, const struct share_key *key)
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
        free_leader(leaders->by_key); /* NOLINT(*.Malloc): unlinks the leader */
}

/**
 * Prepares for a stop or a handover. Returns true once the next load would repeat no acknowledged
 * job and no letter in flight, or if the Store was rejected or lacks a quorum.
 */
static bool
prepare_to_leave(struct share_leader *l)
{
    if (l->phase != LOADED)
        return true;

    share_page_close(l);
    if (share_leader_is_alone(l))
        return true;

    /* Only the changes so far need this wait. From now on, each request waits for the Store of its
     * own acknowledgements; see share_must_confirm(). */
    if (!l->is_leaving)
        l->final_serial = l->sent_serial + has_unsent_changes(l);
    l->is_leaving = true;

    /* A write that is known to fail must not delay the stop or the handover. */
    bool is_writing_letters = l->dead_letters.job && !l->dead_letters.failure;
    return share_leader_check_stored(l, l->final_serial) != PEER_CALL_PENDING &&
           !is_writing_letters;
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
    struct share_leader *l = share_leaders_find(leaders, key);
    if (l && l->phase != UNLOADED)
        return;

    struct cached_log *log;
    struct log_bounds bounds;
    if (share_open_log(leaders->deps, key, &log, &bounds) < 0 ||
        replica_check_append(log, false) < 0)
        return;
    if (!l && !(l = add_leader(leaders, key)))
        return;

    l->is_for_letters =
        share_leader_start_load(l, &(struct share_origin){.user = user}) == PEER_CALL_PENDING;
    task_wake(&l->task);
}

void
share_leaders_describe(struct share_leaders *leaders, struct peer_caller caller,
    const struct share_describe_call *request)
{
    const struct share_key key = {request->group_id, request->topic_id, request->partition};
    if (request->has_dead)
        load_for_letters(leaders, &key, request->user);

    struct share_leader *l = share_leaders_find(leaders, &key);
    if (l)
        share_page_absorb(l);

    struct partition_stats log = {0};
    int rc = share_read_offsets(leaders->deps, &key, &log);
    struct share_describe_result response = {.start_offset = log.start_offset,
        .end_offset = log.high_watermark,
        .deleted_offset = share_deleted_offset(leaders->deps, &key, log.start_offset),
        .is_loaded = l && l->phase == LOADED,
        .timestamp = request->timestamp};

    /* Normally a fetch notices deleted records. If all workers hang, only this call does. */
    if (rc == 0 && response.is_loaded && log.start_offset > l->log_start_offset) {
        share_leader_trim(l, &(struct log_bounds){.start_offset = log.start_offset});
        task_wake(&l->task);
    }

    /* The coordinator still has this load's token, so the group was not reset. Postpone the Store
     * that would check the token until after the next poll is due. */
    bool is_current = response.is_loaded && request->token == l->token;
    if (is_current)
        l->check_ms = now_ms(l) + request->interval_ms + CHECK_DELAY_MS;

    int64_t offset = request->offset;
    if (is_current && l->deferred.has_begun) {
        share_leader_describe_progress(l, &response);
        offset = response.first_unfinished;
    }
    if (offset != request->offset)
        response.timestamp = -1;

    response.acquired = l ? l->state.counts[SHARE_ACQUIRED] : 0;
    if (rc == 0)
        share_describe_log(leaders->deps, &key, max_i64(offset, log.start_offset), &response);
    peer_call_respond(leaders->calls, caller, rc, &response);
}

/* ---- handles --------------------------------------------------------------------------------- */

int
share_handle_open(
    struct share_leaders *leaders, const struct share_key *key, struct share_handle *handle)
{
    if (handle->leader)
        return 0;

    struct share_leader *l = share_leaders_find(leaders, key);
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
    if (handle->take_row != 0)
        share_page_close(l);

    const struct share_config config = share_leader_config(l);
    share_leader_explain_release(l, &config, handle->holder);
    share_partition_release(&l->state, &config, now_ms(l), handle->holder);
    task_wake(&l->task);
}

void
share_await_claims(struct share_handle *handle)
{
    struct share_leader *l = handle->leader;
    if (!l || !handle->may_claim)
        return;
    if (handle->take_row != 0)
        share_page_close(l);

    int64_t grace_ms = handle->has_slow_link ? SHARE_FORWARDED_GRACE_MS : SHARE_GRACE_MS;
    share_partition_await_claims(&l->state, handle->holder, now_ms(l) + grace_ms);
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
    return !l || (handle->take_row == 0 && share_acks_are_stored(handle) &&
                     !share_partition_is_held(&l->state, handle->holder));
}
