/* SPDX-License-Identifier: Apache-2.0
 * The caller of TXN_CALL_MARK. Each partition has a task, so that many do not block the loop.
 */
#include "coordinator/txn/marker_sender.h"

#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/state_log/state_log.h"
#include "coordinator/txn/history.h"
#include "runtime/task.h"

#include <stdlib.h>

enum { BACKOFF_MIN_MS = 5, BACKOFF_MAX_MS = 500 };

struct marker_sender {
    struct marker_senders *senders;
    struct marker_sender *prev, *next;
    struct txn_registration *registration;
    struct task task;
    struct peer_call call;
    int64_t backoff_ms, retry_ms;
};

static void
free_sender(struct marker_sender *s)
{
    DL_DELETE(s->senders->list, s);
    s->senders->count--;
    peer_call_end(&s->call);
    task_fini(&s->task);
    free(s);
}

/* Returns true if the markers may wait for the flush of the next transaction of their chain. */
static bool
is_lazy(const struct marker_senders *senders)
{
    return senders->txn->ending == TXN_ENDING_CHAINED &&
           senders->urgent_version != senders->txn->decision_version;
}

static int
start_call(struct marker_sender *s, int32_t node, int32_t leader_epoch)
{
    const struct txn_deps *deps = s->senders->deps;
    const struct txn *txn = s->senders->txn;
    /* The epoch in the image must be the one in which this state was loaded. */
    int rc = state_log_ready(deps->state_log, s->senders->transactional_id);
    if (rc < 0)
        return rc;

    const struct txn_partition *partition = &s->registration->partition;
    const struct call_request request = {.type = TXN_CALL_MARK,
        .as.txn_mark = {.topic_id = partition->topic_id,
            .partition = partition->index,
            .producer_id = txn->decided.id,
            .producer_epoch = txn->decided.epoch,
            .leader_epoch = leader_epoch,
            .coordinator_epoch = txn_route_of(deps, txn->decided.id).epoch,
            .commits = txn->state == TXN_PREPARE_COMMIT,
            .raises_epoch = txn->ending != TXN_ENDING_V1,
            .is_lazy = is_lazy(s->senders),
            .is_loaded = txn->decision_version == 0,
            .history = txn_history_find(&txn->history, partition)}};
    return peer_call_start(deps->calls, &s->call, node, &request, &s->task);
}

/** Returns like peer_call_check(). */
static int
send_marker(struct marker_sender *s)
{
    const struct txn_deps *deps = s->senders->deps;
    const struct partition_info *info = txn_partition_info(deps, &s->registration->partition);
    /* A deleted topic needs no marker. But just after a restart, the image may merely be too old to
     * have the topic. */
    if (!info)
        return txn_check_image(deps);

    int32_t node = image_leader(&deps->controller->image, info);
    int rc = s->call.calls ? 0 : start_call(s, node, info->leader_epoch);
    return rc < 0 ? rc : peer_call_check(&s->call, node);
}

static void
record_history(const struct marker_sender *s)
{
    struct txn *txn = s->senders->txn;
    struct txn_history ended = txn_history_decode(s->call.response.txn_mark.history);
    /* After txn_abandon(), an abort follows this commit. If the commit were recorded, a later one
     * would extend its range over the aborted transaction. */
    bool commits = txn->state == TXN_PREPARE_COMMIT && txn->ending != TXN_ENDING_FORCED;
    if (!commits)
        ended.committed_end = (struct txn_position){0};

    if (ended.end.offset > 0 || !commits)
        txn_history_add(&txn->history, &s->registration->partition, &ended);
}

static void
run_sender(void *context)
{
    struct marker_sender *s = context;
    struct marker_senders *senders = s->senders;
    int64_t now_ms = txn_now_ms(senders->deps);
    int rc = now_ms < s->retry_ms ? PEER_CALL_PENDING : send_marker(s);
    if (rc == 0) {
        /* If the next transaction is open there, the owner must start its time-out. */
        bool has_next = s->call.response.txn_mark.has_next;
        record_history(s);
        txn_on_marker_committed(senders->txn, s->registration, has_next);
        free_sender(s);
        if (senders->count == 0 || has_next)
            task_wake(senders->owner);
        return;
    }

    /* A marker is retried for ever. Only the first sender logs, and only a lasting failure. */
    if (rc < 0) {
        int64_t backoff_ms = min_i64(max_i64(2 * s->backoff_ms, BACKOFF_MIN_MS), BACKOFF_MAX_MS);
        if (backoff_ms == BACKOFF_MAX_MS && s == senders->list)
            trace_failure("", "transactional id %.100s: cannot write a marker; retrying: %s",
                senders->transactional_id, err_text());
        peer_call_end(&s->call);
        s->backoff_ms = backoff_ms;
        s->retry_ms = now_ms + backoff_ms;
    }
    task_set_deadline(&s->task, now_ms < s->retry_ms ? s->retry_ms : now_ms + PEER_CALL_POLL_MS);
}

int
marker_senders_start(struct marker_senders *senders)
{
    const struct txn *txn = senders->txn;
    for (struct txn_registration *p = txn->partitions; senders->count < txn->marker_count;
         p = p->hh.next) {
        if (p->marker != TXN_MARKER_DUE)
            continue;
        struct marker_sender *s = calloc(1, sizeof *s);
        if (!s || task_init(&s->task, senders->deps->tasks, TASK_REQUEST, run_sender, s) < 0) {
            free(s);
            return err_no_memory();
        }

        s->senders = senders;
        s->registration = p;
        p->marker = TXN_MARKER_SENDING;
        DL_APPEND(senders->list, s);
        senders->count++;
        task_wake(&s->task);
    }
    return 0;
}

void
marker_senders_request_flush(struct marker_senders *senders)
{
    if (!is_lazy(senders))
        return;

    senders->urgent_version = senders->txn->decision_version;
    for (struct marker_sender *s = senders->list; s; s = s->next) {
        const struct call_request request = {
            .type = TXN_CALL_FLUSH, .as.txn_flush = {.producer_id = senders->txn->decided.id}};
        struct peer_call call = {0};
        /* If this fails, the leader flushes a little later. */
        if (s->call.calls)
            (void)peer_call_start(senders->deps->calls, &call, s->call.node, &request, &s->task);
        peer_call_end(&call);
    }
}

void
marker_senders_fini(struct marker_senders *senders)
{
    for (struct marker_sender *s = senders->list, *next; s; s = next) {
        next = s->next;
        free_sender(s);
    }
}
