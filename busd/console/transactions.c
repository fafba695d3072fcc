/* SPDX-License-Identifier: Apache-2.0
 * The view of the transactional ids. It follows the rules of DescribeTransactions.
 */
#include "api/request/checks.h"
#include "api/txn/txn_request.h"
#include "console/view.h"
#include "coordinator/txn/txns.h"
#include "metadata/image.h"

#include <inttypes.h>

static void
describe_transaction(struct view *view, json_t *transactions, const struct txn_entry *e)
{
    const struct api_request *r = &view->request;
    /* The producer id is a string, because JavaScript would round so large a number. */
    json_t *entry = view_append(view, transactions,
        json_pack("{so ss so si}", "id", view_text(e->id), "state",
            txn_state_name(txn_visible_state(&e->txn)), "producer_id",
            json_sprintf("%" PRId64, e->txn.producer.id), "timeout_ms", e->timeout_ms));
    if (txn_is_unfinished(&e->txn))
        view_set(view, entry, "age_ms", json_integer(request_now_ms(r) - e->opened_ms));

    json_t *partitions = view_set(view, entry, "partitions", json_array());
    for (const struct txn_registration *p = e->txn.partitions; p && !view->is_full;
         p = p->hh.next) {
        const struct topic_image *topic =
            image_find_topic_by_id(request_cluster(r), &p->partition.topic_id);
        if ((p->is_admitted || p->marker != TXN_MARKER_NONE) && topic &&
            request_may_describe(r, topic) && view_next_item(view))
            view_append(view, partitions,
                json_pack("{ss si}", "topic", topic->name, "partition", p->partition.index));
    }
}

int
view_transactions(struct view *view)
{
    const struct api_request *r = &view->request;
    json_t *transactions = view_set(view, view->page, "transactions", json_array());
    for (const struct txn_entry *e = r->api->deps.txns->coordinator.entries; e && !view->is_full;
         e = e->hh.next)
        if (e->txn.state != TXN_DEAD && txn_request_may_describe(r, e->id) && view_next_entry(view))
            describe_transaction(view, transactions, e);
    return 0;
}
