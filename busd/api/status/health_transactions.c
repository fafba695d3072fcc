/* SPDX-License-Identifier: Apache-2.0
 * The health checks of transactions. A leader reports the symptom, whatever its cause: a
 * transaction that stays open. A coordinator reports the markers that it cannot get written.
 */
#include "api/status/health_survey.h"
#include "coordinator/txn/txns.h"
#include "metadata/later_topic.h"
#include "partition/log_cache.h"
#include "record/transactions.h"
#include "storage/log/log.h"

#include <inttypes.h>

enum {
    MARKER_STALL_MS = 10000,
    /* By then, a transaction with the default transaction.timeout.ms has been aborted. */
    OLD_TRANSACTION_MS = 60000 + MARKER_STALL_MS,
    /* Shorter, since one writer could stop a queue for ever with transactions of that length. */
    QUEUE_DELAY_MS = 10000,
    SCAN_BYTES_MAX = 256 << 10,
};

/** Returns the name of a partition's topic, or NULL if that is deleted or hidden. */
static const char *
visible_topic(const struct survey *s, const struct txn_partition *partition)
{
    const struct topic_image *topic = image_find_topic_by_id(s->image, &partition->topic_id);
    return topic && viewer_sees_topic(&s->viewer, topic) ? topic->name : NULL;
}

/** Returns a producer's transactional id, or NULL if it is hidden or has another coordinator. */
static const char *
visible_id(const struct survey *s, int64_t producer_id)
{
    for (const struct txn_entry *e = s->api->deps.txns->coordinator.active; e; e = e->next)
        if (e->txn.producer.id == producer_id)
            return viewer_sees_transactional_id(&s->viewer, e->id) ? e->id : NULL;
    return NULL;
}

static void
add_old(const struct survey *s, struct subjects *old, const struct scanned_txn_key *txn)
{
    const char *topic = visible_topic(s, &txn->partition);
    if (!topic)
        return;

    const char *id = old->count < SUBJECTS_NAMED_MAX ? visible_id(s, txn->producer_id) : NULL;
    subjects_add(old, "%.100s%sproducer %" PRId64 "%s in %.160s-%" PRId32, id ? id : "",
        id ? " (" : "", txn->producer_id, id ? ")" : "", topic, txn->partition.index);
}

/** The context of is_own_batch(). */
struct batch_scan {
    int64_t producer_id;
    bool has_other;
};

static bool
is_own_batch(void *context, const struct batch_header *batch)
{
    struct batch_scan *scan = context;
    scan->has_other = batch_has_data(batch) && batch->producer_id != scan->producer_id;
    return !scan->has_other;
}

/** Returns true if the records of another producer may be waiting for a transaction. */
static bool
delays_others(const struct survey *s, const struct scanned_txn_key *txn)
{
    struct cached_log *log =
        log_cache_find(s->api->deps.cache, txn->partition.topic_id.b, txn->partition.index);
    struct log_bounds bounds;
    if (!log || log_bounds(log->log, &bounds) < 0 || bounds.stable_offset != txn->first_offset)
        return false;

    /* The read is short, so a transaction with more than that may hide any record after it. */
    struct batch_scan scan = {.producer_id = txn->producer_id};
    const struct log_read_options options = {.offset = txn->first_offset,
        .max_bytes = SCAN_BYTES_MAX,
        .isolation = LOG_READ_VISIBLE,
        .on_batch = is_own_batch,
        .context = &scan};
    struct log_slice slice = {.fd = -1};
    int rc = log_read(log->log, &options, &slice);
    bool has_more = rc >= 0 && slice.next_offset < bounds.visible_offset;
    log_slice_release(&slice);
    return scan.has_other || has_more;
}

/** Adds a transaction if it holds up a queue, or the jobs that are scheduled for one. */
static bool
add_if_in_queue(
    const struct survey *s, struct subjects *blocking, const struct scanned_txn *txn, bool is_old)
{
    const char *name = visible_topic(s, &txn->key.partition);
    if (!name)
        return false;

    const struct topic_image *parent = later_topic_find_parent(s->image, name);
    const struct topic_image *jobs = parent ? parent : image_find_topic(s->image, name);
    if (!*settings_text(&jobs->settings, TOPIC_RETENTION_QUEUES))
        return false;
    if (!is_old && !delays_others(s, &txn->key))
        return false;

    const char *id = visible_id(s, txn->key.producer_id);
    subjects_add(blocking, "%s (%.60s%sproducer %" PRId64 ") in %.110s-%" PRId32,
        *txn->owner ? txn->owner : "an unknown user", id ? id : "", id ? ", " : "",
        txn->key.producer_id, name, txn->key.partition.index);
    return true;
}

/** Names one partition that lacks its marker. */
static void
add_stalled(const struct survey *s, struct subjects *stalled, const struct txn_entry *e)
{
    bool is_named = viewer_sees_transactional_id(&s->viewer, e->id);
    for (const struct txn_registration *p = e->txn.partitions; p; p = p->hh.next) {
        const char *topic = p->marker == TXN_MARKER_NONE ? NULL : visible_topic(s, &p->partition);
        if (topic) {
            subjects_add(stalled, "%.100s in %.200s-%" PRId32, is_named ? e->id : "a hidden id",
                topic, p->partition.index);
            return;
        }
    }
}

void
health_check_transactions(struct survey *s)
{
    const struct txns *txns = s->api->deps.txns;
    int64_t now_ms = request_now_ms(&s->viewer.request);
    struct subjects old = {0}, blocking = {0}, stalled = {0};

    for (const struct txn_entry *e = txns->coordinator.active; e; e = e->next)
        if (e->txn.marker_count > 0 && now_ms - e->decided_ms >= MARKER_STALL_MS)
            add_stalled(s, &stalled, e);

    for (const struct scanned_txn *txn = txns->orphans.open; txn; txn = txn->hh.next) {
        bool is_old = txn->last_seen_ms - txn->first_seen_ms >= OLD_TRANSACTION_MS;
        if (now_ms - txn->first_seen_ms < QUEUE_DELAY_MS)
            continue;
        if (!add_if_in_queue(s, &blocking, txn, is_old) && is_old)
            add_old(s, &old, &txn->key);
    }

    /* Never critical, since a single user's producer or topic can cause each. */
    survey_add_subjects(s, &stalled,
        "decided transactions whose marker could not be written for 10 s or more, so that their "
        "producers and read_committed consumers wait",
        health_warning(CHECK_COORDINATOR_STALLED));
    survey_add_subjects(s, &blocking,
        "users whose open transaction has held up a queue for 10 s or more",
        health_warning(CHECK_OLD_TRANSACTIONS));
    survey_add_subjects(s, &old,
        "transactions that have been open for over a minute, so that read_committed consumers wait",
        health_warning(CHECK_OLD_TRANSACTIONS));
}
