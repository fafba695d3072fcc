/* SPDX-License-Identifier: Apache-2.0
 * ListTransactions and DescribeTransactions (KIP-664).
 */
#include "api/group/pattern.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/request_job.h"
#include "api/txn/txn_request.h"
#include "coordinator/txn/txns.h"
#include "metadata/image.h"
#include "protocol/wire.h"

#include <stdlib.h>
#include <string.h>

/* ---- ListTransactions ----------------------------------------------------------------------- */

/** The response first has all candidates. Rights and the pattern are applied in time slices. */
struct listing {
    struct pattern *pattern; /* may be NULL */
    struct list_transactions_response_state *states; /* the array of the response */
    int32_t candidates, checked;
};

/** Returns the bit mask of the requested states, and lists the unknown ones in the response. */
static unsigned
parse_states(
    const struct list_transactions_request *request, struct list_transactions_response *out)
{
    unsigned mask = request->state_filters_count > 0 ? 0 : ~0U;
    for (int32_t i = 0; i < request->state_filters_count; i++) {
        const char *name = request->state_filters[i];
        unsigned state = TXN_EMPTY;
        while (state <= TXN_DEAD && strcmp(txn_state_name((enum txn_state)state), name) != 0)
            state++;
        mask |= 1U << state;
        /* Kafka has this state, although busd never enters it. */
        if (state > TXN_DEAD && strcmp(name, "PrepareEpochFence") != 0)
            out->unknown_state_filters[out->unknown_state_filters_count++] = name;
    }
    return mask & ~(1U << TXN_DEAD);
}

static int
compare_ids(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static int
list_candidates(struct api_request *r, struct listing *listing)
{
    const struct list_transactions_request *request = r->message;
    struct list_transactions_response *out = r->response;
    const struct txn_entry *e = r->api->deps.txns->coordinator.entries;
    int64_t *ids = request->producer_id_filters, wall_ms = request_wall_ms(r);
    size_t id_count = (size_t)request->producer_id_filters_count;
    out->unknown_state_filters =
        arena_array(&r->arena, (size_t)request->state_filters_count, sizeof(char *));
    out->transaction_states = listing->states =
        wire_array(&list_transactions_response_state_schema, &r->arena, HASH_COUNT(e));
    if (!out->unknown_state_filters || !out->transaction_states)
        return -BUS_ERR_NO_MEMORY;

    if (id_count > 0)
        qsort(ids, id_count, sizeof *ids, compare_ids);
    for (unsigned states = parse_states(request, out); e; e = e->hh.next) {
        enum txn_state state = txn_visible_state(&e->txn);
        if (!(states & 1U << state) ||
            (id_count > 0 &&
                !bsearch(&e->txn.producer.id, ids, id_count, sizeof *ids, compare_ids)) ||
            (request->duration_filter >= 0 &&
                wall_ms - e->start_time_ms < request->duration_filter))
            continue;

        const char *id = arena_string(&r->arena, e->id, strlen(e->id));
        if (!id)
            return -BUS_ERR_NO_MEMORY;
        listing->states[listing->candidates++] = (struct list_transactions_response_state){
            id, e->txn.producer.id, txn_state_name(state)};
    }
    return 0;
}

static int
filter_candidates(struct api_request *r)
{
    struct list_transactions_response *out = r->response;
    struct listing *listing = r->state;
    int64_t since_ms = request_now_ms(r);
    while (listing->checked < listing->candidates) {
        struct list_transactions_response_state entry = listing->states[listing->checked++];
        /* The id may have expired while the request yielded, and then has no owner to check. */
        int rc = txn_coordinator_find(&r->api->deps.txns->coordinator, entry.transactional_id) &&
                 txn_request_may_describe(r, entry.transactional_id);
        if (rc == 1 && listing->pattern)
            rc = pattern_match(listing->pattern, entry.transactional_id);
        if (rc < 0) {
            *out = (struct list_transactions_response){.error_code = request_error_code(r, rc)};
            return HANDLED_DONE;
        }

        if (rc == 1)
            out->transaction_states[out->transaction_states_count++] = entry;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }

    pattern_free(&listing->pattern);
    r->end = NULL;
    return request_job_respond(r);
}

static void
end_listing(struct api_request *r)
{
    struct listing *listing = r->state;
    pattern_free(&listing->pattern);
}

int
handle_list_transactions(struct api_request *r)
{
    const struct list_transactions_request *request = r->message;
    struct list_transactions_response *out = r->response;
    struct listing *listing = r->state = arena_alloc(&r->arena, sizeof *listing);
    if (!listing)
        return -BUS_ERR_NO_MEMORY;
    r->end = end_listing;
    r->wake = filter_candidates;

    const char *pattern = request->transactional_id_pattern;
    int rc = pattern && *pattern ? pattern_new(pattern, &listing->pattern) : 0;
    if (rc == 0 && state_log_is_loading(r->api->deps.state_log))
        rc = -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    if (rc == 0)
        rc = list_candidates(r, listing);
    out->error_code = txn_request_error_code(r, rc);
    return rc < 0 ? HANDLED_DONE : filter_candidates(r);
}

/* ---- DescribeTransactions ------------------------------------------------------------------- */

static int
compare_partitions(const void *a, const void *b)
{
    const struct txn_partition *x = a, *y = b;
    int order = memcmp(&x->topic_id, &y->topic_id, sizeof x->topic_id);
    return order ? order : (x->index > y->index) - (x->index < y->index);
}

/** Lists the partitions that lack a marker of the decided transaction, or else of the open one. */
static int
describe_partitions(
    struct api_request *r, const struct txn *txn, struct describe_transactions_response_state *out)
{
    size_t max = txn->marker_count > 0 ? txn->marker_count : txn->admitted_count, count = 0;
    struct txn_partition *sorted = arena_array(&r->arena, max, sizeof *sorted);
    int32_t *indexes = arena_array(&r->arena, max, sizeof *indexes);
    out->topics = wire_array(&describe_transactions_response_state_topic_schema, &r->arena, max);
    if (!sorted || !indexes || !out->topics)
        return -BUS_ERR_NO_MEMORY;

    for (const struct txn_registration *p = txn->partitions; p; p = p->hh.next)
        if (txn->marker_count > 0 ? p->marker != TXN_MARKER_NONE : p->is_admitted)
            sorted[count++] = p->partition;
    qsort(sorted, count, sizeof *sorted, compare_partitions);

    for (size_t first = 0, end = 0; first < count; first = end) {
        const struct uuid *id = &sorted[first].topic_id;
        for (; end < count && memcmp(&sorted[end].topic_id, id, sizeof *id) == 0; end++)
            indexes[end] = sorted[end].index;
        const struct topic_image *topic = image_find_topic_by_id(request_cluster(r), id);
        if (!topic || !request_may_describe(r, topic))
            continue;

        struct describe_transactions_response_state_topic *entry =
            &out->topics[out->topics_count++];
        entry->partitions = &indexes[first];
        entry->partitions_count = (int32_t)(end - first);
        if (request_copy_topic_name(r, id, &entry->topic) < 0)
            return -BUS_ERR_NO_MEMORY;
    }
    return 0;
}

static int
describe_transaction(
    struct api_request *r, const char *id, struct describe_transactions_response_state *out)
{
    const struct txn_entry *e = txn_coordinator_find(&r->api->deps.txns->coordinator, id);
    int rc = txn_request_authorize(r, ACL_DESCRIBE, id);
    if (rc < 0 || (rc = state_log_ready(r->api->deps.state_log, id)) < 0)
        return rc;
    if (!e)
        return -BUS_ERR_TRANSACTIONAL_ID_NOT_FOUND;

    out->transaction_state = txn_state_name(txn_visible_state(&e->txn));
    out->transaction_timeout_ms = e->timeout_ms;
    out->transaction_start_time_ms = e->txn.state == TXN_EMPTY ? -1 : e->start_time_ms;
    out->producer_id = e->txn.producer.id;
    out->producer_epoch = e->txn.producer.epoch;
    return describe_partitions(r, &e->txn, out);
}

int
handle_describe_transactions(struct api_request *r)
{
    const struct describe_transactions_request *request = r->message;
    struct describe_transactions_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    if (!out->transaction_states)
        out->transaction_states = wire_array(&describe_transactions_response_state_schema,
            &r->arena, (size_t)request->transactional_ids_count);
    if (!out->transaction_states)
        return -BUS_ERR_NO_MEMORY;

    r->wake = handle_describe_transactions;
    while (out->transaction_states_count < request->transactional_ids_count) {
        struct describe_transactions_response_state *entry =
            out->transaction_states + out->transaction_states_count;
        entry->transactional_id = request->transactional_ids[out->transaction_states_count++];
        int rc = describe_transaction(r, entry->transactional_id, entry);
        if (rc == -BUS_ERR_NO_MEMORY)
            return rc;
        entry->error_code = request_error_code(r, rc);
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return request_job_respond(r);
}
