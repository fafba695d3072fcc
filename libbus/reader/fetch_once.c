/* SPDX-License-Identifier: Apache-2.0
 * One synchronous Fetch; see fetch_once.h.
 */
#include "reader/fetch_once.h"

#include "base/err.h"
#include "client/router.h"
#include "protocol/wire.h"

static int16_t
fetch_error(const void *response)
{
    const struct fetch_response *body = response;
    if (body->error_code != 0)
        return body->error_code;
    if (body->responses_count != 1 || body->responses[0].partitions_count != 1)
        return err_to_wire(-BUS_ERR_UNKNOWN_SERVER_ERROR);
    return body->responses[0].partitions[0].error_code;
}

int
fetch_once(const struct fetch_source *source, const struct reader_context *context,
    int64_t deadline_ns, struct fetch_state *fetch)
{
    struct fetch_request_topic_partition partition;
    wire_init(&fetch_request_topic_partition_schema, &partition);
    partition.partition = source->partition;
    partition.fetch_offset = fetch->offset;
    partition.partition_max_bytes = (int32_t)context->settings->max_partition_fetch_bytes;
    struct fetch_request_topic topic = {.topic = source->topic,
        .topic_id = source->topic_id,
        .partitions = &partition,
        .partitions_count = 1};

    struct fetch_request request;
    wire_init(&fetch_request_schema, &request);
    request.isolation_level = (int8_t)reader_isolation_level(context);
    request.topics = &topic;
    request.topics_count = 1;

    const struct routed_call call = {
        API_FETCH, &request, CONN_WAIT_RESTART | CONN_RETRY, fetch_error};
    struct conn_response *response;
    int rc = router_call_leader(
        context->bus, source->topic, source->partition, &call, deadline_ns, &response);
    if (rc < 0)
        return rc;

    const struct fetch_response *body = response->message;
    rc = conn_server_error(fetch_error(body), NULL);
    if (rc == 0) {
        fetch->high_watermark = body->responses[0].partitions->high_watermark;
        rc = fetch_state_store(fetch, body->responses[0].partitions);
    }
    conn_response_free(&response);
    return rc;
}
