/* SPDX-License-Identifier: Apache-2.0
 * Fetching a group's committed offsets, and correcting them after log truncation.
 */
#include "base/err.h"
#include "client/bus.h"
#include "consumer/commit.h"
#include "process/fork.h"

#include <string.h>

enum { FETCH_BYTES_MAX = 64 << 20 };

/* Merges consecutive partitions of a topic into one entry. A topic may appear more than once. */
static int
fill_group(struct offset_fetch_request_group *group, const struct bus_assignment *offsets,
    size_t count, struct arena *arena)
{
    struct offset_fetch_request_group_topic *topics = arena_array(arena, count, sizeof *topics);
    int32_t *numbers = arena_array(arena, count, sizeof *numbers);
    if (!topics || !numbers)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < count; i++) {
        numbers[i] = offsets[i].partition;
        if (i == 0 || strcmp(offsets[i].topic, offsets[i - 1].topic) != 0)
            topics[group->topics_count++] = (struct offset_fetch_request_group_topic){
                .name = offsets[i].topic, .partition_indexes = &numbers[i]};
        topics[group->topics_count - 1].partition_indexes_count++;
    }
    group->topics = topics;
    return 0;
}

static int
unexpected_response(void)
{
    return err_set(
        BUS_ERR_UNKNOWN_SERVER_ERROR, "the response from busd does not match the request");
}

/* The response is in the same order as the request. */
static int
parse_offsets(const struct offset_fetch_response *response, struct bus_assignment *offsets,
    int32_t *epochs, size_t count)
{
    if (response->groups_count != 1)
        return unexpected_response();
    const struct offset_fetch_response_group *group = &response->groups[0];
    int rc = conn_server_error(group->error_code, NULL);
    size_t at = 0;
    for (int32_t i = 0; rc == 0 && i < group->topics_count; i++) {
        const struct offset_fetch_response_group_topic *topic = &group->topics[i];
        for (int32_t j = 0; rc == 0 && j < topic->partitions_count; j++, at++) {
            const struct offset_fetch_response_group_topic_partition *result =
                &topic->partitions[j];
            if (at >= count || result->partition_index != offsets[at].partition ||
                strcmp(topic->name, offsets[at].topic) != 0)
                return unexpected_response();
            rc = err_prefix(conn_server_error(result->error_code, NULL), "%s-%d", offsets[at].topic,
                offsets[at].partition);
            /* Other clients commit -1 or -2 to mean "use auto.offset.reset". */
            offsets[at].offset = result->committed_offset < 0 ? -1 : result->committed_offset;
            epochs[at] = result->committed_offset < 0 ? -1 : result->committed_leader_epoch;
        }
    }
    return rc < 0 || at == count ? rc : unexpected_response();
}

static int
fetch_offsets(struct bus_consumer *consumer, const struct offset_fetch_request *request,
    struct bus_assignment *offsets, int32_t *epochs, size_t count, int64_t deadline_ns)
{
    struct conn_response *response;
    int rc = conn_call(consumer->bus->conn, API_OFFSET_FETCH, request,
        CONN_WAIT_RESTART | CONN_RETRY, deadline_ns, &response);
    if (rc < 0)
        return rc;
    rc = parse_offsets(response->message, offsets, epochs, count);
    conn_response_free(&response);
    return rc;
}

/* ---- truncated logs -------------------------------------------------------------------------- */

/*
 * A machine crash can lose records that the group had already committed as consumed, and new
 * records then reuse their offsets. The leader epoch increases with each boot, so the group must
 * resume at the end of the epoch in which it committed (KIP-320).
 */
static int
fill_epochs(struct offset_for_leader_epoch_request *request, const struct bus_assignment *offsets,
    const int32_t *epochs, size_t count, bool first_pass, struct arena *arena)
{
    struct offset_for_leader_epoch_request_topic *topics =
        arena_array(arena, count, sizeof *topics);
    struct offset_for_leader_epoch_request_topic_partition *partitions =
        arena_array(arena, count, sizeof *partitions);
    if (!topics || !partitions)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < count; i++) {
        if (epochs[i] < 0)
            continue;
        /* busd rejects a stale current_leader_epoch, so the first pass shows whether a second one
         * is needed. */
        partitions[i] = (struct offset_for_leader_epoch_request_topic_partition){
            .partition = offsets[i].partition,
            .current_leader_epoch = first_pass ? epochs[i] : -1,
            .leader_epoch = epochs[i]};
        topics[request->topics_count++] = (struct offset_for_leader_epoch_request_topic){
            .topic = offsets[i].topic, .partitions = &partitions[i], .partitions_count = 1};
    }
    request->topics = topics;
    return 0;
}

/* Applies the response. Keeps `epochs[i]` only for partitions that need the second pass. */
static int
parse_epoch_ends(const struct offset_for_leader_epoch_response *response,
    struct bus_assignment *offsets, int32_t *epochs, size_t count, bool first_pass)
{
    int32_t at = 0;
    for (size_t i = 0; i < count; i++) {
        if (epochs[i] < 0)
            continue;
        if (at == response->topics_count || response->topics[at].partitions_count != 1)
            return unexpected_response();
        const struct offset_for_leader_epoch_response_topic_partition *result =
            &response->topics[at++].partitions[0];
        if (!first_pass && result->error_code == 0 && result->end_offset >= 0 &&
            result->end_offset < offsets[i].offset)
            offsets[i].offset = result->end_offset;
        if (result->error_code != BUS_ERR_FENCED_LEADER_EPOCH)
            epochs[i] = -1;
    }
    return 0;
}

static int
check_truncation(struct bus_consumer *consumer, struct bus_assignment *offsets, int32_t *epochs,
    size_t count, bool first_pass, int64_t deadline_ns)
{
    struct offset_for_leader_epoch_request request = {.replica_id = -1};
    struct conn_response *response = NULL;
    struct arena arena;
    arena_init(&arena, FETCH_BYTES_MAX);
    int rc = fill_epochs(&request, offsets, epochs, count, first_pass, &arena);
    if (rc == 0 && request.topics_count > 0) {
        rc = conn_call(consumer->bus->conn, API_OFFSET_FOR_LEADER_EPOCH, &request,
            CONN_WAIT_RESTART | CONN_RETRY, deadline_ns, &response);
        if (rc == 0)
            rc = parse_epoch_ends(response->message, offsets, epochs, count, first_pass);
        conn_response_free(&response);
    }
    arena_fini(&arena);
    return rc;
}

int
commit_fetch(struct bus_consumer *consumer, struct bus_assignment *offsets, size_t count,
    int64_t deadline_ns)
{
    struct offset_fetch_request_group group = {
        .group_id = consumer->settings.group_id, .member_epoch = -1};
    struct offset_fetch_request request = {.groups = &group, .groups_count = 1};
    struct arena arena;
    if (count == 0)
        return 0;
    arena_init(&arena, FETCH_BYTES_MAX);
    int32_t *epochs = arena_array(&arena, count, sizeof *epochs);
    int rc = epochs ? fill_group(&group, offsets, count, &arena) : -BUS_ERR_NO_MEMORY;
    if (rc == 0)
        rc = fetch_offsets(consumer, &request, offsets, epochs, count, deadline_ns);
    for (int pass = 0; pass < 2 && rc == 0; pass++)
        rc = check_truncation(consumer, offsets, epochs, count, pass == 0, deadline_ns);
    arena_fini(&arena);
    return err_prefix(rc, "group %s", group.group_id);
}

int
bus_committed(struct bus_consumer *consumer, const char *topic, int32_t partition, int64_t *offset)
{
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();
    struct bus_assignment committed = {topic, partition, -1};
    if (!*consumer->settings.group_id)
        return err_set(BUS_ERR_INVALID_GROUP_ID, "the consumer has no group: set group.id");
    int rc = commit_fetch(consumer, &committed, 1, consumer_deadline_ns(consumer));
    if (rc == 0)
        *offset = committed.offset;
    return rc;
}
