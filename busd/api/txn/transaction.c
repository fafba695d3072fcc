/* SPDX-License-Identifier: Apache-2.0
 * AddPartitionsToTxn, AddOffsetsToTxn and EndTxn.
 */
#include "api/group/group_authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/txn/offsets_watch.h"
#include "api/txn/txn_request.h"
#include "coordinator/txn/txns.h"
#include "metadata/image.h"
#include "protocol/wire.h"

enum { END_TXN_V2_FROM_VERSION = 5 };

/* ---- AddPartitionsToTxn ---------------------------------------------------------------------- */

static void
respond_add_partitions(struct api_request *r, int rc, struct txn_producer producer)
{
    const struct add_partitions_to_txn_response *out = r->response;
    int16_t code = txn_request_error_code(r, rc);
    (void)producer;

    /* If invalid partitions have stopped the request, they keep their own errors. */
    for (int32_t i = 0; i < out->topics_count; i++)
        for (int32_t k = 0; k < out->topics[i].partitions_count; k++)
            if (rc != -BUS_ERR_OPERATION_NOT_ATTEMPTED || !out->topics[i].partitions[k].error_code)
                out->topics[i].partitions[k].error_code = code;
}

/** Lists a topic's partitions in the response. Copies the valid ones to `to`; returns how many. */
static size_t
collect_partitions(struct api_request *r,
    const struct add_partitions_to_txn_request_topic *requested,
    struct add_partitions_to_txn_response_topic *out, struct txn_partition *to)
{
    const struct topic_image *topic = request_find_topic(r, requested->name);
    int rc = topic ? check_topic_write(r, topic) : request_missing_topic(r, requested->name);
    size_t count = 0;
    if (rc == 0 && topic_name_is_internal(requested->name))
        rc = deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "cannot write to topic %s: it is internal to busd", requested->name);

    out->name = requested->name;
    out->partitions_count = requested->partitions_count;
    for (int32_t i = 0; i < requested->partitions_count; i++) {
        int32_t index = out->partitions[i].partition_index = requested->partitions[i];
        if (rc == 0 && topic && image_find_partition(topic, index))
            to[count++] = (struct txn_partition){topic->id, index};
        else
            out->partitions[i].error_code =
                request_error_code(r, rc < 0 ? rc : -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    }
    return count;
}

int
handle_add_partitions_to_txn(struct api_request *r)
{
    const struct add_partitions_to_txn_request *request = r->message;
    struct add_partitions_to_txn_response *out = r->response;
    size_t count = 0;
    for (int32_t i = 0; i < request->topics_count; i++)
        count += (size_t)request->topics[i].partitions_count;
    int rc = check_partition_count(r, count);
    if (rc < 0)
        return rc;

    struct txn_partition *partitions = arena_array(&r->arena, count, sizeof *partitions);
    out->topics = wire_array(
        &add_partitions_to_txn_response_topic_schema, &r->arena, (size_t)request->topics_count);
    if (!partitions || !out->topics)
        return -BUS_ERR_NO_MEMORY;

    struct txn_op op = {.type = TXN_OP_ADD,
        .producer = {request->producer_id, request->producer_epoch},
        .partitions = partitions,
        .may_add = true};
    out->topics_count = request->topics_count;
    for (int32_t i = 0; i < request->topics_count; i++) {
        out->topics[i].partitions =
            wire_array(&add_partitions_to_txn_response_topic_partition_schema, &r->arena,
                (size_t)request->topics[i].partitions_count);
        if (!out->topics[i].partitions)
            return -BUS_ERR_NO_MEMORY;
        op.partition_count += collect_partitions(
            r, &request->topics[i], &out->topics[i], partitions + op.partition_count);
    }

    rc = txn_request_authorize(r, ACL_WRITE, request->transactional_id);
    if (rc == 0 && op.partition_count < count)
        rc = -BUS_ERR_OPERATION_NOT_ATTEMPTED;
    return txn_request_submit(r, rc, request->transactional_id, &op, respond_add_partitions);
}

/* ---- AddOffsetsToTxn ------------------------------------------------------------------------- */

static void
respond_add_offsets(struct api_request *r, int rc, struct txn_producer producer)
{
    struct add_offsets_to_txn_response *out = r->response;
    (void)producer;
    out->error_code = txn_request_error_code(r, rc);
    if (rc == 0)
        offsets_watch_start(r);
}

int
handle_add_offsets_to_txn(struct api_request *r)
{
    const struct add_offsets_to_txn_request *request = r->message;
    struct txn_partition *partition = arena_alloc(&r->arena, sizeof *partition);
    if (!partition)
        return -BUS_ERR_NO_MEMORY;

    *partition = txn_partition_of_group(&r->api->deps.txns->deps, request->group_id);
    const struct txn_op op = {.type = TXN_OP_ADD,
        .producer = {request->producer_id, request->producer_epoch},
        .partitions = partition,
        .partition_count = 1,
        .may_add = true};

    int rc = txn_request_authorize(r, ACL_WRITE, request->transactional_id);
    if (rc == 0)
        rc = -(int)coordinator_check_acls(r, request->group_id, ACL_READ);
    return txn_request_submit(r, rc, request->transactional_id, &op, respond_add_offsets);
}

/* ---- EndTxn ---------------------------------------------------------------------------------- */

static void
respond_end(struct api_request *r, int rc, struct txn_producer producer)
{
    struct end_txn_response *out = r->response;
    out->error_message = request_private_error_text(r, rc);
    out->error_code = txn_request_error_code(r, rc);
    out->producer_id = producer.id;
    out->producer_epoch = producer.epoch;
}

int
handle_end_txn(struct api_request *r)
{
    const struct end_txn_request *request = r->message;
    struct txn_op op = {.type = TXN_OP_END,
        .producer = {request->producer_id, request->producer_epoch},
        .commits = request->committed,
        .ending = r->header.api_version < END_TXN_V2_FROM_VERSION ? TXN_ENDING_V1 : TXN_ENDING_V2};
    offsets_watch_end(r->session);
    if (request->chain && r->session->listener_kind == API_LISTENER_UNIX)
        op.ending = TXN_ENDING_CHAINED;

    int rc = txn_request_authorize(r, ACL_WRITE, request->transactional_id);
    if (rc == 0 && request->abort_on_disconnect)
        rc = txn_request_abort_on_disconnect(r->session, request->transactional_id);
    return txn_request_submit(r, rc, request->transactional_id, &op, respond_end);
}
