/* SPDX-License-Identifier: Apache-2.0
 * The health checks of transactions. A leader reports the symptom, whatever its cause: a
 * transaction that stays open. A coordinator reports the markers that it cannot get written.
 */
#include "api/status/health_survey.h"
#include "coordinator/txn/txns.h"

#include <inttypes.h>

enum {
    MARKER_STALL_MS = 10000,
    /* By then, a transaction with the default transaction.timeout.ms has been aborted. */
    OLD_TRANSACTION_MS = 60000 + MARKER_STALL_MS,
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
    struct subjects old = {0}, stalled = {0};

    for (const struct txn_entry *e = txns->coordinator.active; e; e = e->next)
        if (e->txn.marker_count > 0 && now_ms - e->decided_ms >= MARKER_STALL_MS)
            add_stalled(s, &stalled, e);

    for (const struct scanned_txn *txn = txns->orphans.open; txn; txn = txn->hh.next)
        if (txn->last_seen_ms - txn->first_seen_ms >= OLD_TRANSACTION_MS)
            add_old(s, &old, &txn->key);

    /* Never critical, since a single user's producer or topic can cause each. */
    survey_add_subjects(s, &stalled,
        "decided transactions whose marker could not be written for 10 s or more, so that their "
        "producers and read_committed consumers wait",
        health_warning(CHECK_COORDINATOR_STALLED));
    survey_add_subjects(s, &old,
        "transactions that have been open for over a minute, so that read_committed consumers wait",
        health_warning(CHECK_OLD_TRANSACTIONS));
}
