/* SPDX-License-Identifier: Apache-2.0
 * The scan for open transactions. It skips closed logs, for which no reader can be waiting.
 */
#include "coordinator/txn/orphans.h"

#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/txn/pending_offsets.h"
#include "partition/log_cache.h"
#include "storage/log/transactions.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static void
forget_txn(struct txn_orphans *o, struct scanned_txn *txn)
{
    HASH_DEL(o->open, txn);
    txn_question_end(&txn->question);
    free(txn);
}

/** If memory runs out, a later scan adds the transaction. */
static void
record_txn(struct txn_orphans *o, struct txn_partition partition, struct txn_producer producer,
    int64_t first_offset)
{
    const struct scanned_txn_key key = {partition, producer.epoch, producer.id, first_offset};
    struct scanned_txn *txn;
    HASH_FIND(hh, o->open, &key, sizeof key, txn);
    if (txn) {
        txn->last_seen_ms = o->scan_ms;
        txn->is_querying = true;
    } else if ((txn = malloc(sizeof *txn))) {
        *txn = (struct scanned_txn){.key = key,
            .first_seen_ms = o->scan_ms,
            .last_seen_ms = o->scan_ms,
            .question = {.partition = partition, .producer = producer, .task = &o->task}};
        txn->question.owner = txn->owner;
        HASH_ADD(hh, o->open, key, sizeof key, txn);
        if (!hash_added(&txn->hh))
            free(txn);
    }
}

struct log_scan {
    struct txn_orphans *orphans;
    struct txn_partition partition;
};

static void
on_open_txn(void *context, const struct open_txn *txn)
{
    const struct log_scan *scan = context;
    const struct txn_deps *deps = scan->orphans->participant->deps;
    const struct partition_info *info = txn_partition_info(deps, &scan->partition);
    if (info && info->leader == deps->controller->image.local_node)
        record_txn(scan->orphans, scan->partition,
            (struct txn_producer){txn->producer_id, txn->producer_epoch}, txn->first_offset);
}

static void
on_pending_offsets(void *context, const char *group, struct txn_producer producer, uint64_t serial)
{
    struct txn_orphans *o = context;
    record_txn(o, txn_partition_of_group(o->participant->deps, group), producer, -(int64_t)serial);
}

static void
scan_partitions(struct txn_orphans *o)
{
    for (struct cached_log *log = o->participant->deps->cache->oldest; log; log = log->newer) {
        struct log_scan scan = {o, {.index = log->partition}};
        memcpy(scan.partition.topic_id.b, log->topic_id, sizeof log->topic_id);
        log_each_open_txn(log->log, on_open_txn, &scan);
    }
    pending_offsets_each(o->participant->offsets, on_pending_offsets, o);
}

/** Starts or continues the query. After a failure or a void answer, the next scan repeats it. */
static void
query_coordinator(struct txn_orphans *o, struct scanned_txn *txn)
{
    const struct txn_deps *deps = o->participant->deps;
    int rc = txn_participant_abort_orphan(o->participant, &txn->question);
    txn->is_querying = rc == TXN_WAIT;
    if (rc != 0)
        return;

    trace(TRACE_WARNING,
        "%s-%" PRId32 ": ended an open transaction of producer %" PRId64
        ", because no coordinator knows it as open",
        image_find_topic_by_id(&deps->controller->image, &txn->key.partition.topic_id)->name,
        txn->key.partition.index, txn->key.producer_id);
    forget_txn(o, txn);
}

static void
run_orphans(void *context)
{
    struct txn_orphans *o = context;
    int64_t now_ms = txn_now_ms(o->participant->deps);
    if (now_ms >= o->scan_ms + TXN_SCAN_INTERVAL_MS) {
        o->scan_ms = now_ms;
        scan_partitions(o);
    }

    for (struct scanned_txn *txn = o->open, *next; txn; txn = next) {
        next = txn->hh.next;
        if (txn->last_seen_ms != o->scan_ms)
            forget_txn(o, txn);
        else if (txn->is_querying)
            query_coordinator(o, txn);
    }

    task_set_deadline(&o->task,
        o->participant->queries ? now_ms + PEER_CALL_POLL_MS : o->scan_ms + TXN_SCAN_INTERVAL_MS);
}

int
txn_orphans_init(struct txn_orphans *o, struct txn_participant *participant)
{
    *o = (struct txn_orphans){.participant = participant, .scan_ms = txn_now_ms(participant->deps)};
    int rc = task_init(&o->task, participant->deps->tasks, TASK_REQUEST, run_orphans, o);
    if (rc == 0)
        task_set_deadline(&o->task, o->scan_ms + TXN_SCAN_INTERVAL_MS);
    return rc;
}

void
txn_orphans_fini(struct txn_orphans *o)
{
    while (o->open)
        forget_txn(o, o->open);
    task_fini(&o->task);
}
