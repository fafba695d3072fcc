/* SPDX-License-Identifier: Apache-2.0
 * Admin API: listing, describing and aborting transactions (KIP-664).
 */
#include "admin/fan_out.h"
#include "admin/group_request.h"
#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/reserved.h"

#include <bus/transactions.h>
#include <stdlib.h>
#include <string.h>

enum { IDS_PER_REQUEST = 200, CALL_FLAGS = CONN_WAIT_RESTART | CONN_RETRY };

struct bus_transactions {
    struct response_list responses;                     /* the items point into these */
    struct describe_transactions_response_state *items; /* owned */
    size_t count, capacity;
};

static int
add_item(struct bus_transactions *all, const struct describe_transactions_response_state *item)
{
    if (!ARRAY_RESERVE(all->items, all->capacity, all->count + 1))
        return err_no_memory();
    all->items[all->count++] = *item;
    return 0;
}

/* ---- all transactional ids ------------------------------------------------------------------- */

static int
describe_chunk(struct bus_transactions *all, struct bus *bus, int32_t node,
    const struct describe_transactions_request *request, int64_t deadline_ns)
{
    void *message = NULL;
    int rc = response_list_call(
        &all->responses, bus, node, API_DESCRIBE_TRANSACTIONS, request, deadline_ns, &message);
    const struct describe_transactions_response *response = message;
    for (int32_t i = 0; rc == 0 && i < response->transaction_states_count; i++) {
        const struct describe_transactions_response_state *item = &response->transaction_states[i];
        /* An id may have expired since it was listed. */
        if (item->error_code != BUS_ERR_TRANSACTIONAL_ID_NOT_FOUND)
            rc = item->error_code ? conn_server_error(item->error_code, NULL) : add_item(all, item);
    }
    return rc;
}

static int
list_broker(void *context, struct bus *bus, int32_t node, bool is_first, int64_t deadline_ns)
{
    struct bus_transactions *all = context;
    if (is_first) {
        response_list_fini(&all->responses);
        all->count = 0;
    }

    void *message;
    int rc = response_list_call(&all->responses, bus, node, API_LIST_TRANSACTIONS,
        &(struct list_transactions_request){.duration_filter = -1}, deadline_ns, &message);
    if (rc < 0)
        return rc;

    const struct list_transactions_response *listed = message;
    rc = conn_server_error(listed->error_code, NULL);
    for (int32_t at = 0; rc == 0 && at < listed->transaction_states_count;) {
        const char *ids[IDS_PER_REQUEST];
        int32_t count = 0;
        while (count < IDS_PER_REQUEST && at < listed->transaction_states_count)
            ids[count++] = listed->transaction_states[at++].transactional_id;
        const struct describe_transactions_request request = {
            .transactional_ids = ids, .transactional_ids_count = count};
        rc = describe_chunk(all, bus, node, &request, deadline_ns);
    }
    return rc;
}

static int
by_id(const void *a, const void *b)
{
    const struct describe_transactions_response_state *left = a, *right = b;
    return strcmp(left->transactional_id, right->transactional_id);
}

static int
describe_all(struct bus *bus, struct bus_transactions *all)
{
    int rc = fan_out_brokers(bus, list_broker, all, bus_request_deadline_ns(bus));
    if (rc < 0 || all->count == 0)
        return err_prefix(rc, "cannot list the transactions");

    /* An id whose coordinator has just changed may be listed twice. */
    qsort(all->items, all->count, sizeof *all->items, by_id);
    size_t distinct = 1;
    for (size_t i = 1; i < all->count; i++)
        if (by_id(&all->items[distinct - 1], &all->items[i]) != 0)
            all->items[distinct++] = all->items[i];
    all->count = distinct;
    return 0;
}

/* ---- one transactional id -------------------------------------------------------------------- */

/** Calls the coordinator of an id, and retries while it loads its state or writes markers. */
static int
call_coordinator(struct bus *bus, const char *id, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    /* Stop early, so that the caller gets busd's reason and not a time-out. */
    int64_t retry_until_ns = (clock_mono_ns() + deadline_ns) / 2;
    int rc;
    while ((rc = router_call_txn_coordinator(bus, id, call, deadline_ns, response)) == 0) {
        rc = conn_server_error(call->error_of((*response)->message), NULL);
        if (rc == 0)
            return 0;
        conn_response_free(response);
        bool is_busy =
            rc == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS || rc == -BUS_ERR_CONCURRENT_TRANSACTIONS;
        if (!is_busy || !router_pause(retry_until_ns))
            break;
    }

    if (rc == -BUS_ERR_TRANSACTIONAL_ID_NOT_FOUND)
        return err_set(BUS_ERR_TRANSACTIONAL_ID_NOT_FOUND,
            "transactional id %.200s does not exist: see " BUSCTL " transaction list", id);
    if (rc == -BUS_ERR_CONCURRENT_TRANSACTIONS)
        err_set(BUS_ERR_CONCURRENT_TRANSACTIONS,
            "its transaction is decided, but a marker is not written yet: see " BUSCTL " health");
    return err_prefix(rc, "transactional id %.200s", id);
}

static int16_t
describe_error(const void *message)
{
    const struct describe_transactions_response *response = message;
    if (response->transaction_states_count != 1)
        return BUS_ERR_UNKNOWN_SERVER_ERROR;
    return response->transaction_states[0].error_code;
}

static int
describe_one(struct bus *bus, const char *id, struct bus_transactions *all)
{
    const struct describe_transactions_request request = {
        .transactional_ids = &id, .transactional_ids_count = 1};
    const struct routed_call call = {
        API_DESCRIBE_TRANSACTIONS, &request, CALL_FLAGS, describe_error};
    struct conn_response *response;
    int rc = call_coordinator(bus, id, &call, bus_request_deadline_ns(bus), &response);
    if (rc < 0 || (rc = response_list_add(&all->responses, response)) < 0)
        return rc;
    const struct describe_transactions_response *body = response->message;
    return add_item(all, body->transaction_states);
}

static int16_t
init_error(const void *message)
{
    return ((const struct init_producer_id_response *)message)->error_code;
}

int
bus_transactional_id_fence(struct bus *bus, const char *transactional_id)
{
    if (!transactional_id)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the transactional id is NULL");
    int64_t deadline_ns = bus_request_deadline_ns(bus);

    /* InitProducerId creates an id that does not exist, so check first that the id is not
     * misspelled. An id whose state is unusable does exist, and the request removes that state. */
    struct bus_transactions *found;
    int rc = bus_transactions_fetch(bus, transactional_id, &found);
    bus_transactions_free(&found);
    if (rc < 0 && rc != -BUS_ERR_UNUSABLE_STATE)
        return rc;

    /* No transaction follows, and every transaction.max.timeout.ms allows this time-out. */
    const struct init_producer_id_request request = {.transactional_id = transactional_id,
        .transaction_timeout_ms = 1,
        .producer_id = -1,
        .producer_epoch = -1,
        .remove_unusable = rc == -BUS_ERR_UNUSABLE_STATE};
    const struct routed_call call = {API_INIT_PRODUCER_ID, &request, CALL_FLAGS, init_error};
    struct conn_response *response;
    rc = call_coordinator(bus, transactional_id, &call, deadline_ns, &response);
    if (rc == 0)
        conn_response_free(&response);
    return rc;
}

/* ---- snapshots ------------------------------------------------------------------------------- */

int
bus_transactions_fetch(
    struct bus *bus, const char *transactional_id, struct bus_transactions **transactions)
{
    struct bus_transactions *all = *transactions = calloc(1, sizeof *all);
    if (!all)
        return err_no_memory();
    int rc = transactional_id ? describe_one(bus, transactional_id, all) : describe_all(bus, all);
    if (rc < 0)
        bus_transactions_free(transactions);
    return rc;
}

void
bus_transactions_free(struct bus_transactions **transactions)
{
    struct bus_transactions *old = *transactions;
    *transactions = NULL;
    if (!old)
        return;
    response_list_fini(&old->responses);
    free(old->items);
    free(old);
}

size_t
bus_transactions_count(const struct bus_transactions *transactions)
{
    return transactions->count;
}

int
bus_transactions_get(
    const struct bus_transactions *transactions, size_t index, struct bus_transaction_state *state)
{
    if (index >= transactions->count)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "index out of range: there are %zu transactional ids", transactions->count);
    const struct describe_transactions_response_state *item = &transactions->items[index];
    *state = (struct bus_transaction_state){.transactional_id = item->transactional_id,
        .state = item->transaction_state,
        .producer_id = item->producer_id,
        .start_ms = item->transaction_start_time_ms,
        .producer_epoch = item->producer_epoch,
        .timeout_ms = item->transaction_timeout_ms};
    for (int32_t i = 0; i < item->topics_count; i++)
        state->partitions += item->topics[i].partitions_count;
    return 0;
}

int
bus_transactions_partition(const struct bus_transactions *transactions, size_t transaction,
    size_t index, struct bus_topic_partition *partition)
{
    const struct describe_transactions_response_state *item =
        transaction < transactions->count ? &transactions->items[transaction] : NULL;
    for (int32_t i = 0; item && i < item->topics_count; i++) {
        const struct describe_transactions_response_state_topic *topic = &item->topics[i];
        if (index < (size_t)topic->partitions_count) {
            *partition = (struct bus_topic_partition){topic->topic, topic->partitions[index]};
            return 0;
        }
        index -= (size_t)topic->partitions_count;
    }
    return err_set(
        BUS_ERR_INVALID_ARGUMENT, "index out of range: no such transaction or partition");
}

/* ---- partitions ------------------------------------------------------------------------------ */

static int
call_leader(struct bus *bus, const char *topic, int32_t partition, const struct routed_call *call,
    struct conn_response **response)
{
    if (!topic)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the topic is NULL");
    int rc =
        router_call_leader(bus, topic, partition, call, bus_request_deadline_ns(bus), response);
    return err_prefix(rc, "%s-%d", topic, partition);
}

static const struct describe_producers_response_topic_partition *
producers_result(const struct describe_producers_response *response)
{
    static const struct describe_producers_response_topic_partition missing = {
        .error_code = BUS_ERR_UNKNOWN_SERVER_ERROR};
    bool has_one = response->topics_count == 1 && response->topics->partitions_count == 1;
    return has_one ? response->topics->partitions : &missing;
}

static int16_t
producers_error(const void *message)
{
    return producers_result(message)->error_code;
}

static int
by_first_offset(const void *a, const void *b)
{
    const struct describe_producers_response_topic_partition_producer *left = a, *right = b;
    return (left->current_txn_start_offset > right->current_txn_start_offset) -
           (left->current_txn_start_offset < right->current_txn_start_offset);
}

int
bus_open_transactions_find(struct bus *bus, const char *topic, int32_t partition,
    struct bus_open_transaction *open, size_t capacity)
{
    struct describe_producers_request_topic entry = {
        .name = topic, .partition_indexes = &partition, .partition_indexes_count = 1};
    const struct describe_producers_request request = {.topics = &entry, .topics_count = 1};
    const struct routed_call call = {API_DESCRIBE_PRODUCERS, &request, CALL_FLAGS, producers_error};
    struct conn_response *response = NULL;
    int rc = call_leader(bus, topic, partition, &call, &response);
    if (rc < 0)
        return rc;

    const struct describe_producers_response_topic_partition *result =
        producers_result(response->message);
    struct describe_producers_response_topic_partition_producer *p = result->active_producers;
    if (result->active_producers_count > 0)
        qsort(p, (size_t)result->active_producers_count, sizeof *p, by_first_offset);

    /* Count all open transactions, also those for which the caller's array has no space. */
    size_t count = 0;
    for (int32_t i = 0; i < result->active_producers_count; i++, p++) {
        if (p->current_txn_start_offset < 0)
            continue;
        if (count < capacity)
            open[count] = (struct bus_open_transaction){.producer_id = p->producer_id,
                .first_offset = p->current_txn_start_offset,
                .producer_epoch = p->producer_epoch,
                .coordinator_epoch = p->coordinator_epoch};
        count++;
    }

    rc = conn_server_error(result->error_code, result->error_message);
    conn_response_free(&response);
    return rc < 0 ? err_prefix(rc, "%s-%d", topic, partition) : (int)count;
}

static const struct write_txn_markers_response_marker_topic_partition *
marker_result(const struct write_txn_markers_response *response)
{
    static const struct write_txn_markers_response_marker_topic_partition missing = {
        .error_code = BUS_ERR_UNKNOWN_SERVER_ERROR};
    bool has_one = response->markers_count == 1 && response->markers->topics_count == 1 &&
                   response->markers->topics->partitions_count == 1;
    return has_one ? response->markers->topics->partitions : &missing;
}

static int16_t
marker_error(const void *message)
{
    return marker_result(message)->error_code;
}

static int
write_marker(struct bus *bus, const char *topic, int32_t partition,
    struct write_txn_markers_request_marker marker)
{
    struct write_txn_markers_request_marker_topic entry = {
        .name = topic, .partition_indexes = &partition, .partition_indexes_count = 1};
    marker.topics = &entry;
    marker.topics_count = 1;
    const struct write_txn_markers_request request = {.markers = &marker, .markers_count = 1};
    const struct routed_call call = {API_WRITE_TXN_MARKERS, &request, CALL_FLAGS, marker_error};
    struct conn_response *response = NULL;
    int rc = call_leader(bus, topic, partition, &call, &response);
    if (rc < 0)
        return rc;

    const struct write_txn_markers_response_marker_topic_partition *result =
        marker_result(response->message);
    rc = conn_server_error(result->error_code, result->error_message);
    conn_response_free(&response);
    return err_prefix(rc, "%s-%d", topic, partition);
}

int
bus_open_transaction_abort(
    struct bus *bus, const char *topic, int32_t partition, const struct bus_open_transaction *open)
{
    const struct write_txn_markers_request_marker marker = {.producer_id = open->producer_id,
        .producer_epoch = (int16_t)open->producer_epoch,
        .coordinator_epoch = open->coordinator_epoch,
        .resolved_offset = -1};
    int rc = CHECK_RESERVED(open);
    return rc < 0 ? rc : write_marker(bus, topic, partition, marker);
}

int
bus_open_transaction_resolve(
    struct bus *bus, const char *topic, int32_t partition, int64_t first_offset, bool commits)
{
    const struct write_txn_markers_request_marker marker = {
        .producer_id = -1, .transaction_result = commits, .resolved_offset = first_offset};
    return write_marker(bus, topic, partition, marker);
}
