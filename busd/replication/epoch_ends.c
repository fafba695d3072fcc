/* SPDX-License-Identifier: Apache-2.0
 * Queries for the end offsets of leader epochs, and the cache of their results.
 */
#include "replication/epoch_ends.h"

#include "base/check.h"
#include "base/err.h"
#include "replication/component.h"
#include "storage/log/log.h"
#include "transport/transport.h"

#include <stdlib.h>
#include <string.h>

enum { RETRY_MS = 100, KEY_BYTES = PARTITION_KEY_BYTES + sizeof(int32_t) };

struct epoch_query {
    struct log_epoch_end end;
    int32_t current_epoch;  /* in which the leader found `end`; -1 until it has */
    int64_t retry_ms;       /* the query is not repeated before this time */
    uint8_t key[KEY_BYTES]; /* the partition and the queried epoch */
    UT_hash_handle hh;      /* in replication.epoch_queries */
};

static void
make_key(const struct peer_epoch_end_request *request, uint8_t key[KEY_BYTES])
{
    partition_key(request->topic_id.b, request->partition, key);
    memcpy(key + PARTITION_KEY_BYTES, &request->leader_epoch, sizeof request->leader_epoch);
}

static struct epoch_query *
find_query(const struct replication *r, const struct peer_epoch_end_request *request)
{
    uint8_t key[KEY_BYTES];
    struct epoch_query *query;
    make_key(request, key);
    HASH_FIND(hh, r->epoch_queries, key, sizeof key, query);
    return query;
}

static struct epoch_query *
add_query(struct replication *r, const struct peer_epoch_end_request *request)
{
    struct epoch_query *query = malloc(sizeof *query);
    if (!query)
        return NULL;
    *query = (struct epoch_query){.current_epoch = -1};
    make_key(request, query->key);
    HASH_ADD(hh, r->epoch_queries, key, sizeof query->key, query);
    if (hash_added(&query->hh))
        return query;
    free(query);
    return NULL;
}

/* Returns true and fills in `response` if this broker leads the partition in a later epoch. */
static bool
read_local_log(struct replication *r, const struct peer_epoch_end_request *request,
    struct peer_epoch_end_response *response)
{
    const struct topic_image *topic = image_find_topic_by_id(r->image, &request->topic_id);
    struct cached_log *log;
    struct log_epoch_end end;
    if (!topic || !image_find_partition(topic, request->partition) ||
        replication_get_leader_log(r, topic, request->partition, &log) < 0 ||
        log_options(log->log)->leader_epoch <= request->leader_epoch ||
        log_find_epoch_end(log->log, request->leader_epoch, &end) < 0)
        return false;

    *response = (struct peer_epoch_end_response){.topic_id = request->topic_id,
        .partition = request->partition,
        .leader_epoch = request->leader_epoch,
        .current_epoch = log_options(log->log)->leader_epoch,
        .found_epoch = end.leader_epoch,
        .end_offset = end.end_offset};
    return true;
}

void
epoch_ends_on_request(
    struct replication *r, uint64_t connection, const struct peer_epoch_end_request *request)
{
    struct peer_epoch_end_response response;
    if (read_local_log(r, request, &response))
        transport_send(r->transport, connection, PEER_EPOCH_END_RESPONSE, &response);
}

void
epoch_ends_on_response(struct replication *r, const struct peer_epoch_end_response *response)
{
    const struct peer_epoch_end_request request = {.topic_id = response->topic_id,
        .partition = response->partition,
        .leader_epoch = response->leader_epoch};
    struct epoch_query *query = find_query(r, &request);
    /* Queries are repeated, so a former leader's response may arrive after its successor's. */
    if (!query || response->current_epoch <= query->current_epoch || response->end_offset < 0)
        return;

    query->current_epoch = response->current_epoch;
    query->end = (struct log_epoch_end){response->found_epoch, response->end_offset};
    query->retry_ms = 0;
}

static void
query_leader(struct replication *r, int32_t leader, const struct peer_epoch_end_request *request)
{
    const struct replication_peer *peer = replication_find_peer(r, leader);
    struct peer_epoch_end_response response;
    if (leader == r->image->local_node && read_local_log(r, request, &response))
        epoch_ends_on_response(r, &response);
    else if (peer && peer->outbound)
        transport_send(r->transport, peer->outbound, PEER_EPOCH_END_REQUEST, request);
}

int
epoch_ends_find(struct replication *r, const struct topic_image *topic, int32_t partition,
    int32_t leader_epoch, struct log_epoch_end *end)
{
    const struct partition_info *p = image_find_partition(topic, partition);
    MUST(p && leader_epoch >= 0 && leader_epoch < image_truncation_epoch(r->image, p));

    const struct peer_epoch_end_request request = {
        .topic_id = topic->id, .partition = partition, .leader_epoch = leader_epoch};
    struct epoch_query *query = find_query(r, &request);
    if (!query && !(query = add_query(r, &request)))
        return err_no_memory();

    /* A result from before the last possible truncation is outdated. A broker that cannot answer
     * sends no response, so the query is repeated until one arrives. */
    int32_t leader = image_leader(r->image, p);
    int32_t required_epoch = image_truncation_epoch(r->image, p);
    int64_t now_ms = replication_now_ms(r);
    if (query->current_epoch < required_epoch && leader >= 0 && now_ms >= query->retry_ms) {
        query->retry_ms = now_ms + RETRY_MS;
        query_leader(r, leader, &request);
    }

    if (query->current_epoch < required_epoch)
        return leader >= 0 ? EPOCH_END_PENDING : EPOCH_END_NO_LEADER;
    *end = query->end;
    return EPOCH_END_FOUND;
}

void
epoch_ends_drop(struct replication *r, const struct topic_image *topic)
{
    for (struct epoch_query *query = r->epoch_queries, *next; query; query = next) {
        next = query->hh.next;
        if (topic && memcmp(query->key, topic->id.b, sizeof topic->id.b) != 0)
            continue;
        HASH_DEL(r->epoch_queries, query);
        free(query);
    }
}
