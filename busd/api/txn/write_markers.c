/* SPDX-License-Identifier: Apache-2.0
 * WriteTxnMarkers, with which an administrator aborts a transaction (KIP-664). Unlike in Kafka, a
 * transaction that its coordinator knows is aborted there, and so in all its partitions.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "coordinator/txn/txns.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "security/topic_access.h"
#include "storage/log/transactions.h"

#include <inttypes.h>

struct abort_item {
    const struct write_txn_markers_request_marker *marker;
    const char *topic;
    struct write_txn_markers_response_marker_topic_partition *out;
};

/** The partitions are handled one after the other. */
struct aborts {
    struct abort_item *items;
    size_t count, done;
    struct txn_question question; /* about the next item; its `task` is NULL before the start */
    int64_t first_offset;         /* of that item's transaction; -1 if the log knows none */
    int64_t expires_ms;
};

/* Authorizes and validates an item, and finds its partition and its log. */
static int
find_log(struct api_request *r, const struct abort_item *item, struct txn_partition *partition,
    struct cached_log **log)
{
    /* For an abort, Kafka requires either of these ACLs, and none on the topic. Resolving a
     * transaction whose marker is corrupt can also commit it, and is left to administrators. */
    bool has_acl =
        item->marker->resolved_offset < 0 &&
        (request_has_cluster_acl(r, ACL_ALTER) || request_has_cluster_acl(r, ACL_CLUSTER_ACTION));
    int rc = has_acl ? 0 : check_cluster_admin(r, "abort transactions");
    if (rc < 0)
        return rc;

    /* Only a coordinator may commit an open transaction. A resolution names its transaction by
     * resolved_offset, which is negative otherwise, and so needs no producer. */
    bool is_abort = !item->marker->transaction_result && item->marker->producer_id >= 0 &&
                    item->marker->producer_epoch >= 0;
    if ((!is_abort && item->marker->resolved_offset < 0) || topic_name_is_internal(item->topic))
        return err_set(BUS_ERR_INVALID_REQUEST, "expected an ABORT marker with a producer id and "
                                                "epoch, for a topic that is not internal");

    /* A client with the ACL on the cluster needs none on the topic, and so may learn that the topic
     * does not exist. */
    const struct topic_image *topic = request_find_topic(r, item->topic);
    if (!topic)
        return has_acl ? request_unknown_topic(r, item->topic)
                       : request_missing_topic(r, item->topic);
    *partition = (struct txn_partition){topic->id, item->out->partition_index};

    /* The ACL on the cluster does not override a topic whose settings exclude the client. */
    if (!has_acl || !authorize_by_settings(r->api, r->session, topic).via_broker)
        rc = check_topic_write(r, topic);
    return rc < 0 ? rc : request_get_log(r, topic, partition->index, log);
}

/** Returns 0 once the transaction has a marker, TXN_WAIT or a negative error. */
static int
abort_transaction(struct api_request *r, const struct abort_item *item)
{
    struct aborts *a = r->state;
    const struct txn_producer producer = {item->marker->producer_id, item->marker->producer_epoch};
    struct txn_partition partition = {0};
    struct cached_log *log = NULL;
    struct open_txn open;
    int rc = find_log(r, item, &partition, &log);
    if (rc < 0)
        return rc;

    /* A request with an offset does not abort an open transaction. It decides one whose status the
     * log does not know; see log_find_unresolved_txn(). */
    if (item->marker->resolved_offset >= 0)
        return log_resolve_txn(
            log->log, item->marker->resolved_offset, item->marker->transaction_result);

    /* The first call remembers which transaction is meant. Once another or none is open, its marker
     * has arrived, and the producer's next transaction must not be aborted too. */
    bool is_open = log_find_open_txn(log->log, producer.id, &open);
    if (!a->question.task) {
        if (is_open && open.producer_epoch != producer.epoch)
            return err_set(BUS_ERR_INVALID_PRODUCER_EPOCH,
                "the open transaction of producer %" PRId64 " has epoch %d, not %d", producer.id,
                open.producer_epoch, producer.epoch);
        a->first_offset = is_open ? open.first_offset : -1;
        a->question = (struct txn_question){.partition = partition,
            .producer = producer,
            .flags = TXN_FLAG_ABORT,
            .task = &r->task};
    } else if (a->first_offset != (is_open ? open.first_offset : -1)) {
        return 0;
    }

    /* A positive result means that the query is pending, or that the transaction is no orphan and
     * gets its marker from the coordinator. Both require a wait. */
    rc = txn_participant_abort_orphan(&r->api->deps.txns->participant, &a->question);
    if (rc > 0 && request_now_ms(r) >= a->expires_ms)
        return err_set(BUS_ERR_REQUEST_TIMED_OUT, "the coordinator has not sent the marker yet");
    return rc > 0 ? TXN_WAIT : rc;
}

static void
end_question(struct api_request *r)
{
    struct aborts *a = r->state;
    txn_question_end(&a->question);
    a->question.task = NULL;
}

static int
continue_aborts(struct api_request *r)
{
    struct aborts *a = r->state;
    int64_t since_ms = request_now_ms(r);
    while (a->done < a->count) {
        const struct abort_item *item = &a->items[a->done];
        int rc = abort_transaction(r, item);
        if (rc == TXN_WAIT) {
            r->deadline_ms = request_now_ms(r) + TXN_RETRY_MS;
            return HANDLED_PARKED;
        }

        item->out->error_message = request_private_error_text(r, rc);
        item->out->error_code = request_error_code(r, rc);
        end_question(r);
        if (++a->done < a->count && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

static int
add_items(struct api_request *r, const struct write_txn_markers_request_marker *marker,
    struct write_txn_markers_response_marker *out)
{
    struct aborts *a = r->state;
    out->producer_id = marker->producer_id;
    out->topics_count = marker->topics_count;
    out->topics = wire_array(
        &write_txn_markers_response_marker_topic_schema, &r->arena, (size_t)marker->topics_count);
    for (int32_t i = 0; out->topics && i < marker->topics_count; i++) {
        struct write_txn_markers_response_marker_topic *topic = &out->topics[i];
        topic->name = marker->topics[i].name;
        topic->partitions_count = marker->topics[i].partition_indexes_count;
        topic->partitions = wire_array(&write_txn_markers_response_marker_topic_partition_schema,
            &r->arena, (size_t)topic->partitions_count);
        if (!topic->partitions)
            return -BUS_ERR_NO_MEMORY;
        for (int32_t k = 0; k < topic->partitions_count; k++) {
            topic->partitions[k].partition_index = marker->topics[i].partition_indexes[k];
            a->items[a->count++] = (struct abort_item){marker, topic->name, &topic->partitions[k]};
        }
    }
    return out->topics ? 0 : -BUS_ERR_NO_MEMORY;
}

int
handle_write_txn_markers(struct api_request *r)
{
    const struct write_txn_markers_request *request = r->message;
    struct write_txn_markers_response *out = r->response;
    size_t count = 0;
    for (int32_t i = 0; i < request->markers_count; i++)
        for (int32_t k = 0; k < request->markers[i].topics_count; k++)
            count += (size_t)request->markers[i].topics[k].partition_indexes_count;
    int rc = check_partition_count(r, count);
    if (rc < 0)
        return rc;

    struct aborts *a = r->state = arena_alloc(&r->arena, sizeof *a);
    out->markers_count = request->markers_count;
    out->markers = wire_array(
        &write_txn_markers_response_marker_schema, &r->arena, (size_t)request->markers_count);
    if (!a || !out->markers || !(a->items = arena_array(&r->arena, count, sizeof *a->items)))
        return -BUS_ERR_NO_MEMORY;
    a->expires_ms = request_now_ms(r) +
                    settings_int(&request_cluster(r)->settings, BROKER_OFFSETS_COMMIT_TIMEOUT_MS);
    r->wake = continue_aborts;
    r->end = end_question;

    for (int32_t i = 0; rc == 0 && i < request->markers_count; i++)
        rc = add_items(r, &request->markers[i], &out->markers[i]);
    return rc < 0 ? rc : continue_aborts(r);
}
