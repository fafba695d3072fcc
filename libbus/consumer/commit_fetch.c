/* SPDX-License-Identifier: Apache-2.0
 * Asking what a group has committed.
 */
#include "base/err.h"
#include "client/bus.h"
#include "consumer/commit.h"

#include <string.h>

enum { FIND_BYTES_MAX = 64 << 20 };

/* Runs of one topic after each other make one entry; a topic may have several, that is no harm. */
static int
fill_group(struct offset_fetch_request_group *group, const struct bus_assignment *wanted,
    size_t count, struct arena *arena)
{
    struct offset_fetch_request_group_topic *topics = arena_array(arena, count, sizeof *topics);
    int32_t *numbers = arena_array(arena, count, sizeof *numbers);
    if (!topics || !numbers)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < count; i++) {
        numbers[i] = wanted[i].partition;
        if (i == 0 || strcmp(wanted[i].topic, wanted[i - 1].topic) != 0)
            topics[group->topics_count++] = (struct offset_fetch_request_group_topic){
                .name = wanted[i].topic, .partition_indexes = &numbers[i]};
        topics[group->topics_count - 1].partition_indexes_count++;
    }
    group->topics = topics;
    return 0;
}

static int
unexpected(void)
{
    return err_set(
        BUS_ERR_UNKNOWN_SERVER_ERROR, "busd's answer does not speak of what it was asked for");
}

/* The answer has the order of the request. */
static int
read_found(const struct offset_fetch_response *answer, struct bus_assignment *wanted,
    int32_t *epochs, size_t count)
{
    if (answer->groups_count != 1)
        return unexpected();
    const struct offset_fetch_response_group *group = &answer->groups[0];
    int rc = conn_refused(group->error_code, NULL);
    size_t at = 0;
    for (int32_t i = 0; rc == 0 && i < group->topics_count; i++) {
        const struct offset_fetch_response_group_topic *topic = &group->topics[i];
        for (int32_t j = 0; rc == 0 && j < topic->partitions_count; j++, at++) {
            const struct offset_fetch_response_group_topic_partition *one = &topic->partitions[j];
            if (at >= count || one->partition_index != wanted[at].partition ||
                strcmp(topic->name, wanted[at].topic) != 0)
                return unexpected();
            rc = err_prefix(conn_refused(one->error_code, NULL), "%s-%d", wanted[at].topic,
                wanted[at].partition);
            /* Other clients commit -1 and -2 for "wherever auto.offset.reset says". */
            wanted[at].offset = one->committed_offset < 0 ? -1 : one->committed_offset;
            epochs[at] = one->committed_offset < 0 ? -1 : one->committed_leader_epoch;
        }
    }
    return rc < 0 || at == count ? rc : unexpected();
}

static int
ask(struct bus_consumer *consumer, const struct offset_fetch_request *request,
    struct bus_assignment *wanted, int32_t *epochs, size_t count, int64_t deadline_ns)
{
    struct conn_reply *reply;
    int rc = conn_call(consumer->bus->conn, API_OFFSET_FETCH, request, CONN_RESTART | CONN_AGAIN,
        deadline_ns, &reply);
    if (rc < 0)
        return rc;
    rc = read_found(reply->message, wanted, epochs, count);
    conn_reply_free(&reply);
    return rc;
}

/* ---- logs that have lost their ends ---------------------------------------------------------- */

/*
 * When a machine went down, records that were committed as read may be gone, and others take their
 * places: the group has not read those. Leader epochs rise with each start of a machine, so the end
 * of the older epoch is where it has to go on (KIP-320).
 */
static int
fill_epochs(struct offset_for_leader_epoch_request *request, const struct bus_assignment *wanted,
    const int32_t *epochs, size_t count, bool is_first, struct arena *arena)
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
        /* busd refuses an epoch that has passed: so the first question tells whether there is need
         * for a second one. */
        partitions[i] = (struct offset_for_leader_epoch_request_topic_partition){
            .partition = wanted[i].partition,
            .current_leader_epoch = is_first ? epochs[i] : -1,
            .leader_epoch = epochs[i]};
        topics[request->topics_count++] = (struct offset_for_leader_epoch_request_topic){
            .topic = wanted[i].topic, .partitions = &partitions[i], .partitions_count = 1};
    }
    request->topics = topics;
    return 0;
}

/* Leaves the epochs of those that are to be asked about once more. */
static int
read_ends(const struct offset_for_leader_epoch_response *answer, struct bus_assignment *wanted,
    int32_t *epochs, size_t count, bool is_first)
{
    int32_t at = 0;
    for (size_t i = 0; i < count; i++) {
        if (epochs[i] < 0)
            continue;
        if (at == answer->topics_count || answer->topics[at].partitions_count != 1)
            return unexpected();
        const struct offset_for_leader_epoch_response_topic_partition *one =
            &answer->topics[at++].partitions[0];
        if (!is_first && one->error_code == 0 && one->end_offset >= 0 &&
            one->end_offset < wanted[i].offset)
            wanted[i].offset = one->end_offset;
        if (one->error_code != BUS_ERR_FENCED_LEADER_EPOCH)
            epochs[i] = -1;
    }
    return 0;
}

static int
look_at_ends(struct bus_consumer *consumer, struct bus_assignment *wanted, int32_t *epochs,
    size_t count, bool is_first, int64_t deadline_ns)
{
    struct offset_for_leader_epoch_request request = {.replica_id = -1};
    struct conn_reply *reply = NULL;
    struct arena arena;
    arena_init(&arena, FIND_BYTES_MAX);
    int rc = fill_epochs(&request, wanted, epochs, count, is_first, &arena);
    if (rc == 0 && request.topics_count > 0) {
        rc = conn_call(consumer->bus->conn, API_OFFSET_FOR_LEADER_EPOCH, &request,
            CONN_RESTART | CONN_AGAIN, deadline_ns, &reply);
        if (rc == 0)
            rc = read_ends(reply->message, wanted, epochs, count, is_first);
        conn_reply_free(&reply);
    }
    arena_fini(&arena);
    return rc;
}

int
commit_find(
    struct bus_consumer *consumer, struct bus_assignment *wanted, size_t count, int64_t deadline_ns)
{
    struct offset_fetch_request_group group = {
        .group_id = consumer->settings.group_id, .member_epoch = -1};
    struct offset_fetch_request request = {.groups = &group, .groups_count = 1};
    struct arena arena;
    if (count == 0)
        return 0;
    arena_init(&arena, FIND_BYTES_MAX);
    int32_t *epochs = arena_array(&arena, count, sizeof *epochs);
    int rc = epochs ? fill_group(&group, wanted, count, &arena) : -BUS_ERR_NO_MEMORY;
    if (rc == 0)
        rc = ask(consumer, &request, wanted, epochs, count, deadline_ns);
    for (int look = 0; look < 2 && rc == 0; look++)
        rc = look_at_ends(consumer, wanted, epochs, count, look == 0, deadline_ns);
    arena_fini(&arena);
    return err_prefix(rc, "group %s", group.group_id);
}

int
bus_committed(struct bus_consumer *consumer, const char *topic, int32_t partition, int64_t *offset)
{
    struct bus_assignment wanted = {topic, partition, -1};
    if (!*consumer->settings.group_id)
        return err_set(BUS_ERR_INVALID_GROUP_ID, "the consumer has no group: set group.id");
    int rc = commit_find(consumer, &wanted, 1, consumer_deadline_ns(consumer));
    if (rc == 0)
        *offset = wanted.offset;
    return rc;
}
