/* SPDX-License-Identifier: Apache-2.0
 * Admin API: reassignments (Rebalance), and their progress (DescribeLogDirs).
 */
#include "admin/group_request.h"
#include "base/clock.h"
#include "base/err.h"

#include <bus/cluster.h>
#include <stdlib.h>
#include <string.h>

enum { SIZES_WAIT_MS = 2000 }; /* for each broker; one that is slower counts as having nothing */

struct move_sizes {
    int64_t leader_bytes; /* of the leader's replica */
    int64_t copied_bytes; /* of the new replicas together */
};

struct bus_moves {
    struct conn_response *response; /* owned */
    struct move_sizes *sizes;       /* owned; indexed like the moves */
};

static bool
contains(const int32_t *nodes, int32_t count, int32_t node)
{
    for (int32_t i = 0; i < count; i++)
        if (nodes[i] == node)
            return true;
    return false;
}

static bool
is_added(const struct rebalance_response_move *move, int32_t node)
{
    return contains(move->new_replicas, move->new_replicas_count, node) &&
           !contains(move->old_replicas, move->old_replicas_count, node);
}

static int32_t
count_added(const struct rebalance_response_move *move)
{
    int32_t count = 0;
    for (int32_t i = 0; i < move->new_replicas_count; i++)
        count += is_added(move, move->new_replicas[i]);
    return count;
}

static int
by_partition(const void *key, const void *item)
{
    const struct rebalance_response_move *left = key, *right = item;
    int order = strcmp(left->topic, right->topic);
    return order ? order
                 : (left->partition > right->partition) - (left->partition < right->partition);
}

static void
add_sizes(
    struct bus_moves *moves, int32_t node, const struct describe_log_dirs_response_result *result)
{
    const struct rebalance_response *body = moves->response->message;
    for (int32_t i = 0; i < result->topics_count; i++) {
        const struct describe_log_dirs_response_result_topic *topic = &result->topics[i];
        for (int32_t j = 0; j < topic->partitions_count; j++) {
            struct rebalance_response_move key = {
                .topic = topic->name, .partition = topic->partitions[j].partition_index};
            const struct rebalance_response_move *move =
                bsearch(&key, body->moves, (size_t)body->moves_count, sizeof key, by_partition);
            int64_t bytes = topic->partitions[j].partition_size;
            if (move && move->leader == node)
                moves->sizes[move - body->moves].leader_bytes = bytes;
            if (move && is_added(move, node))
                moves->sizes[move - body->moves].copied_bytes += bytes;
        }
    }
}

/*
 * Queries a broker for the sizes of the replicas that it sends or receives, and ignores a failure.
 * `topics` and `partitions` are scratch arrays with an entry for each move.
 */
static void
ask_broker(struct bus *bus, struct bus_moves *moves, int32_t node,
    struct describe_log_dirs_request_topic *topics, int32_t *partitions)
{
    const struct rebalance_response *body = moves->response->message;
    struct describe_log_dirs_request request = {.topics = topics};
    for (int32_t i = 0; i < body->moves_count; i++) {
        const struct rebalance_response_move *move = &body->moves[i];
        if (!is_added(move, node) && (move->leader != node || count_added(move) == 0))
            continue;

        /* The moves are sorted by topic, so the partitions of a topic are adjacent. */
        if (request.topics_count == 0 ||
            strcmp(topics[request.topics_count - 1].topic, move->topic) != 0)
            topics[request.topics_count++] = (struct describe_log_dirs_request_topic){
                .topic = move->topic, .partitions = partitions};
        topics[request.topics_count - 1].partitions_count++;
        *partitions++ = move->partition;
    }

    struct response_list responses = {0};
    void *message;
    if (request.topics_count > 0 &&
        response_list_call(&responses, bus, node, API_DESCRIBE_LOG_DIRS, &request,
            clock_mono_ns() + SIZES_WAIT_MS * NS_PER_MS, &message) == 0) {
        const struct describe_log_dirs_response *response = message;
        for (int32_t i = 0; i < response->results_count; i++)
            add_sizes(moves, node, &response->results[i]);
    }
    response_list_fini(&responses);
}

static int
fetch_sizes(struct bus *bus, struct bus_moves *moves)
{
    const struct rebalance_response *body = moves->response->message;
    size_t count = (size_t)body->moves_count + 1;
    struct describe_log_dirs_request_topic *topics = calloc(count, sizeof *topics);
    int32_t *partitions = calloc(count, sizeof *partitions);
    moves->sizes = calloc(count, sizeof *moves->sizes);
    int rc = topics && partitions && moves->sizes ? 0 : err_no_memory();

    for (int32_t i = 0; rc == 0 && i < body->brokers_count; i++)
        if (!body->brokers[i].is_fenced)
            ask_broker(bus, moves, body->brokers[i].node_id, topics, partitions);

    free(topics);
    free(partitions);
    return rc;
}

int
bus_cluster_rebalance(struct bus *bus, enum bus_rebalance_action action, const char *topic,
    int32_t factor, struct bus_moves **moves)
{
    static const char *const verbs[] = {"list", "plan", "start", "cancel", "plan", "start"};
    struct rebalance_request request = {.action = (int8_t)action, .topic = topic, .factor = factor};
    *moves = NULL;
    if ((unsigned)action > BUS_REBALANCE_START_ALL)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid action %d", (int)action);

    struct bus_moves *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();

    /* Repeating any action does no harm. */
    int rc = conn_call(bus->conn, API_REBALANCE, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &snapshot->response);
    if (rc == 0) {
        const struct rebalance_response *body = snapshot->response->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }

    if (rc == 0)
        rc = fetch_sizes(bus, snapshot);

    if (rc == 0)
        *moves = snapshot;
    else
        bus_moves_free(&snapshot);
    return err_prefix(rc, "cannot %s the reassignments", verbs[action]);
}

void
bus_moves_free(struct bus_moves **moves)
{
    struct bus_moves *old = *moves;
    *moves = NULL;
    if (!old)
        return;
    conn_response_free(&old->response);
    free(old->sizes);
    free(old);
}

int
bus_moves_get(const struct bus_moves *moves, size_t index, struct bus_move *move)
{
    const struct rebalance_response *body = moves->response->message;
    if (index >= (size_t)body->moves_count)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d moves", body->moves_count);

    const struct rebalance_response_move *from = &body->moves[index];
    const struct move_sizes *sizes = &moves->sizes[index];
    int64_t bytes = sizes->leader_bytes * count_added(from);
    *move = (struct bus_move){.topic = from->topic,
        .partition = from->partition,
        .old_count = from->old_replicas_count,
        .new_count = from->new_replicas_count,
        .old_replicas = from->old_replicas,
        .new_replicas = from->new_replicas,
        .bytes = bytes,
        .copied_bytes = sizes->copied_bytes < bytes ? sizes->copied_bytes : bytes};
    return 0;
}

int
bus_moves_get_broker(const struct bus_moves *moves, size_t index, struct bus_broker_load *load)
{
    const struct rebalance_response *body = moves->response->message;
    if (index >= (size_t)body->brokers_count)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d brokers",
            body->brokers_count);
    const struct rebalance_response_broker *from = &body->brokers[index];
    *load = (struct bus_broker_load){.id = from->node_id,
        .rack = from->rack,
        .is_fenced = from->is_fenced,
        .lacks_space = from->lacks_space,
        .old_replicas = from->old_replicas,
        .new_replicas = from->new_replicas,
        .old_leaders = from->old_leaders,
        .new_leaders = from->new_leaders};
    return 0;
}
