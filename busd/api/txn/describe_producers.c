/* SPDX-License-Identifier: Apache-2.0
 * DescribeProducers (KIP-664): the idempotent producers of a partition, and its open transactions.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/request_job.h"
#include "base/err.h"
#include "coordinator/txn/txns.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/producer_state.h"
#include "partition/producer_tracker.h"
#include "protocol/wire.h"
#include "storage/log/log.h"
#include "storage/log/transactions.h"

/** The next partition to describe. */
struct listing_cursor {
    int32_t topic, partition;
};

struct listing {
    struct api_request *r;
    struct describe_producers_response_topic_partition *entry;
    struct log *log;
    const struct producer_state *state;
    size_t capacity; /* of the entry's producers */
};

static void
describe_transaction(const struct listing *l, const struct open_txn *txn,
    struct describe_producers_response_topic_partition_producer *out)
{
    out->producer_id = txn->producer_id;
    out->producer_epoch = txn->producer_epoch;
    out->coordinator_epoch = txn_route_of(&l->r->api->deps.txns->deps, txn->producer_id).epoch;
    out->current_txn_start_offset = txn->first_offset;
}

static void
count_transaction(void *context, const struct open_txn *txn)
{
    struct listing *l = context;
    (void)txn;
    l->capacity++;
}

/** Adds an open transaction whose producer's state has expired or was evicted. */
static void
add_transaction(void *context, const struct open_txn *txn)
{
    struct listing *l = context;
    if (!producer_state_has(l->state, txn->producer_id) &&
        (size_t)l->entry->active_producers_count < l->capacity)
        describe_transaction(
            l, txn, &l->entry->active_producers[l->entry->active_producers_count++]);
}

static void
add_producer(void *context, const struct producer_info *producer)
{
    struct listing *l = context;
    struct describe_producers_response_topic_partition_producer *out =
        &l->entry->active_producers[l->entry->active_producers_count++];
    out->producer_id = producer->producer_id;
    out->producer_epoch = producer->epoch;
    out->last_sequence = producer->last_sequence;
    out->last_timestamp = request_wall_ms(l->r) - producer->idle_ms;

    struct open_txn txn;
    if (log_find_open_txn(l->log, producer->producer_id, &txn))
        describe_transaction(l, &txn, out);
}

static int
add_producers(void *context, const struct producer_state *state)
{
    struct listing *l = context;
    l->state = state;
    l->capacity = state->count;
    log_each_open_txn(l->log, count_transaction, l);
    l->entry->active_producers = wire_array(
        &describe_producers_response_topic_partition_producer_schema, &l->r->arena, l->capacity);
    if (!l->entry->active_producers)
        return -BUS_ERR_NO_MEMORY;

    producer_state_each(state, request_now_ms(l->r), add_producer, l);
    log_each_open_txn(l->log, add_transaction, l);
    return 0;
}

/** Finds the log of any replica: `kafka-transactions find-hanging` also queries followers. */
static int
find_log(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct cached_log **log)
{
    const struct partition_info *p = image_find_partition(topic, partition);
    int32_t node = request_cluster(r)->local_node;
    bool is_follower = p && p->leader != node && nodes_contain(p->replicas, p->replica_count, node);
    *log = is_follower ? log_cache_find(r->api->deps.cache, topic->id.b, partition) : NULL;
    return *log && (*log)->replica ? 0 : request_get_log(r, topic, partition, log);
}

/** Lists the producers of a partition. Returns 0, TRACKER_CATCHING_UP or a negative error. */
static int
list_producers(struct api_request *r, const char *name, int32_t partition,
    struct describe_producers_response_topic_partition *entry)
{
    const struct topic_image *topic = request_find_topic(r, name);
    struct cached_log *log;
    if (!topic)
        return request_missing_topic(r, name);

    /* An internal topic has no producers, so the response reveals nothing. */
    bool is_internal = topic_name_is_internal(name);
    int rc = is_internal ? check_topic_visible(r, topic) : check_topic_read(r, topic);
    if (rc == 0)
        rc = find_log(r, topic, partition, &log);
    if (rc == 0 && !is_internal)
        rc = trackers_inspect(r->api->deps.trackers, log, add_producers,
            &(struct listing){.r = r, .entry = entry, .log = log->log});
    return rc;
}

static int
list_partition(struct api_request *r, const struct describe_producers_request_topic *requested,
    struct describe_producers_response_topic *out)
{
    struct listing_cursor *cursor = r->state;
    struct describe_producers_response_topic_partition *entry = out->partitions + cursor->partition;
    entry->partition_index = requested->partition_indexes[cursor->partition];
    int rc = list_producers(r, requested->name, entry->partition_index, entry);
    if (rc == TRACKER_CATCHING_UP) {
        r->deadline_ms = request_now_ms(r) + LOG_RETRY_MS;
        return HANDLED_PARKED;
    }

    entry->error_code = request_error_code(r, rc);
    entry->error_message = rc < 0 ? request_error_text(r) : NULL;
    out->partitions_count = ++cursor->partition;
    return HANDLED_DONE;
}

static int
continue_listing(struct api_request *r)
{
    const struct describe_producers_request *request = r->message;
    struct describe_producers_response *out = r->response;
    struct listing_cursor *cursor = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_listing;

    for (; cursor->topic < request->topics_count; cursor->topic++, cursor->partition = 0) {
        const struct describe_producers_request_topic *requested = &request->topics[cursor->topic];
        while (cursor->partition < requested->partition_indexes_count) {
            int rc = list_partition(r, requested, &out->topics[cursor->topic]);
            if (rc == HANDLED_PARKED || request_yields(r, since_ms))
                return HANDLED_PARKED;
        }
    }
    return request_job_respond(r);
}

int
handle_describe_producers(struct api_request *r)
{
    const struct describe_producers_request *request = r->message;
    struct describe_producers_response *out = r->response;
    size_t partitions = 0;
    r->state = arena_alloc(&r->arena, sizeof(struct listing_cursor));
    out->topics = wire_array(
        &describe_producers_response_topic_schema, &r->arena, (size_t)request->topics_count);
    if (!r->state || !out->topics)
        return -BUS_ERR_NO_MEMORY;

    out->topics_count = request->topics_count;
    for (int32_t i = 0; i < request->topics_count; i++) {
        const struct describe_producers_request_topic *requested = &request->topics[i];
        partitions += (size_t)requested->partition_indexes_count;
        out->topics[i].name = requested->name;
        out->topics[i].partitions = wire_array(&describe_producers_response_topic_partition_schema,
            &r->arena, (size_t)requested->partition_indexes_count);
        if (!out->topics[i].partitions)
            return -BUS_ERR_NO_MEMORY;
    }

    int rc = check_partition_count(r, partitions);
    return rc < 0 ? rc : continue_listing(r);
}
