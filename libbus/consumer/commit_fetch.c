/* SPDX-License-Identifier: Apache-2.0
 * OffsetFetch requests; see commit_fetch.h.
 */
#include "consumer/commit_fetch.h"

#include "base/array.h"
#include "base/err.h"
#include "client/bus.h"
#include "client/router.h"
#include "consumer/commit.h"
#include "consumer/consumer.h"
#include "consumer/membership.h"
#include "consumer/reader_array.h"
#include "reader/partition_reader.h"
#include "reader/reader_source.h"

#include <stdlib.h>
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

/* Stores the offsets and epochs of a response, which must be in the order of the request. */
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

            /* One unstable offset must not keep the caller from using the others. */
            if (result->error_code == BUS_ERR_UNSTABLE_OFFSET_COMMIT) {
                offsets[at].offset = COMMIT_UNSTABLE;
                continue;
            }

            rc = err_prefix(conn_server_error(result->error_code, NULL), "%s-%d", offsets[at].topic,
                offsets[at].partition);
            /* Other clients commit -1 or -2 to mean "use auto.offset.reset". */
            offsets[at].offset = result->committed_offset < 0 ? -1 : result->committed_offset;
            epochs[at] = result->committed_offset < 0 ? -1 : result->committed_leader_epoch;
        }
    }

    return rc < 0 || at == count ? rc : unexpected_response();
}

static int16_t
group_error(const void *response)
{
    const struct offset_fetch_response *body = response;
    return body->groups_count == 1 ? body->groups[0].error_code : 0;
}

static int
fetch_offsets(struct bus_consumer *consumer, int32_t member_epoch, bool require_stable,
    struct bus_assignment *offsets, int32_t *epochs, size_t count, int64_t deadline_ns)
{
    struct offset_fetch_request_group group = {.group_id = consumer->settings.group_id,
        .member_id = member_epoch < 0 ? NULL : consumer->membership->id,
        .member_epoch = member_epoch};
    /* A member starts at the beginning of an added partition, unless the program has reserved all
     * such decisions for itself. Any other caller needs to know what was really committed. */
    struct offset_fetch_request request = {.groups = &group,
        .groups_count = 1,
        .require_stable = require_stable,
        .only_committed =
            member_epoch < 0 || consumer->settings.auto_offset_reset == SETTING_RESET_NONE};
    struct routed_call call = {
        API_OFFSET_FETCH, &request, CONN_WAIT_RESTART | CONN_RETRY, group_error};
    struct conn_response *response = NULL;
    struct arena arena;
    if (count == 0)
        return 0;

    arena_init(&arena, FETCH_BYTES_MAX);
    int rc = fill_group(&group, offsets, count, &arena);
    if (rc == 0)
        rc = router_call_coordinator(consumer->bus, group.group_id, &call, deadline_ns, &response);
    if (rc == 0)
        rc = parse_offsets(response->message, offsets, epochs, count);

    conn_response_free(&response);
    arena_fini(&arena);
    return err_prefix(rc, "group %s", group.group_id);
}

int
commit_fetch(struct bus_consumer *consumer, int32_t member_epoch, struct bus_assignment *offsets,
    int32_t *epochs, size_t count, int64_t deadline_ns)
{
    bool require_stable = consumer->settings.isolation_level == SETTING_READ_COMMITTED;
    return fetch_offsets(
        consumer, member_epoch, require_stable, offsets, epochs, count, deadline_ns);
}

/* ---- offsets that the application fetches ---------------------------------------------------- */

/* Keeps the first offset that bus_committed() gets for a partition, for commit_check_fetched(). */
static int
keep_fetched(struct bus_consumer *consumer, struct bus_assignment offset)
{
    size_t count = consumer->fetched.count;
    size_t i = array_lower_bound(
        &offset, consumer->fetched.items, count, sizeof offset, compare_assignments);
    if (i < count && compare_assignments(&offset, &consumer->fetched.items[i]) == 0)
        return 0;

    if (!ARRAY_RESERVE(consumer->fetched.items, consumer->fetched.capacity, count + 1) ||
        !(offset.topic = strdup(offset.topic)))
        return err_no_memory();
    struct bus_assignment *at = &consumer->fetched.items[i];
    memmove(at + 1, at, (count - i) * sizeof *at);
    *at = offset;
    consumer->fetched.count++;
    return 0;
}

/*
 * Fetches the reader's committed offset again. Returns 1 if another producer has processed records
 * from the reader's start on, and makes the next abort continue after those. Otherwise returns 0 or
 * an error.
 */
static int
check_reader(struct bus_consumer *consumer, struct partition_reader *reader,
    const struct bus_assignment *fetched, int64_t deadline_ns)
{
    /* A request for a stable offset would wait for the caller's own transaction. It is not needed,
     * because the transaction of the fenced producer has ended. */
    struct bus_assignment now = *fetched;
    int32_t epoch = -1;
    int rc = fetch_offsets(consumer, -1, false, &now, &epoch, 1, deadline_ns);
    if (rc < 0)
        return rc;

    if (now.offset == COMMIT_UNSTABLE)
        return err_set(
            BUS_ERR_LEADER_NOT_AVAILABLE, "%s-%d has no leader", now.topic, now.partition);

    /* If the offset is unchanged, an earlier position is a deliberate replay. A change does no harm
     * if the reader began at or after the new offset, or if this consumer has made it. */
    bool has_own_commit = reader->commit_seq != 0;
    if (now.offset == fetched->offset || now.offset <= reader->rewind_offset || has_own_commit)
        return 0;

    reader->committed = reader->rewind_offset = now.offset;
    reader->epoch = epoch;
    return 1;
}

int
commit_check_fetched(struct bus_consumer *consumer, int64_t deadline_ns)
{
    size_t kept = 0;
    int rc = 0;
    /* An entry is removed once it has been checked. It stays for the next call if its partition is
     * not assigned, or if a request has failed. */
    for (size_t i = 0; i < consumer->fetched.count; i++) {
        struct bus_assignment item = consumer->fetched.items[i];
        struct partition_reader *reader;
        if (rc >= 0 && consumer_find_reader(consumer, item.topic, item.partition, &reader) == 0 &&
            (rc = check_reader(consumer, reader, &item, deadline_ns)) >= 0) {
            consumer->rewind.is_outdated |= rc == 1;
            free((char *)item.topic);
        } else {
            consumer->fetched.items[kept++] = item;
        }
    }

    consumer->fetched.count = kept;
    return rc < 0 ? rc : rewind_check(consumer);
}

void
commit_free_fetched(struct bus_consumer *consumer)
{
    while (consumer->fetched.count > 0)
        free((char *)consumer->fetched.items[--consumer->fetched.count].topic);
    free(consumer->fetched.items);
}

/* Sets and returns the error for a committed offset that has stayed unstable until the deadline. */
static int
unstable_offset_error(const struct bus_consumer *consumer, const char *topic, int32_t partition)
{
    /* Only read_committed waits for transactions. At the other levels, the offset can be unstable
     * only because the coordinator waits for the partition's leader. */
    if (consumer->settings.isolation_level == SETTING_READ_COMMITTED)
        return err_set(BUS_ERR_UNSTABLE_OFFSET_COMMIT,
            "%s-%d has an offset in an open transaction, or has no leader: retry later", topic,
            partition);

    return err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
        "%s-%d may have lost records after the commit, and has no leader that can report how "
        "many: start a broker that has an in-sync replica of it",
        topic, partition);
}

int
bus_committed(struct bus_consumer *consumer, const char *topic, int32_t partition, int64_t *offset)
{
    int rc = commit_check_group(consumer);
    if (rc < 0)
        return rc;

    struct bus_assignment committed = {.topic = topic, .partition = partition, .offset = -1};
    int32_t epoch = -1;
    int64_t epoch_end = -1, deadline_ns = consumer_deadline_ns(consumer);
    /* The offset is unstable while an open transaction may still replace it. Wait for that
     * transaction, or the caller could process its records again. */
    do
        rc = commit_fetch(consumer, -1, &committed, &epoch, 1, deadline_ns);
    while (rc == 0 && committed.offset == COMMIT_UNSTABLE && router_pause(deadline_ns));
    if (rc == 0 && committed.offset == COMMIT_UNSTABLE)
        return unstable_offset_error(consumer, topic, partition);

    /* A crash or an unclean election can lose records that the group had consumed, and new records
     * then reuse their offsets. The group resumes where the epoch of its commit ends (KIP-320). A
     * commit without an epoch cannot be checked, and leaves `epoch_end` at -1. */
    if (rc == 0 && epoch >= 0)
        rc = reader_find_epoch_end(consumer->bus, topic, partition, epoch, deadline_ns, &epoch_end);

    /* The coordinator validates a member's commits. Any other consumer must check in its first
     * transaction that this offset is still current. */
    if (rc == 0 && !consumer->membership)
        rc = keep_fetched(consumer, committed);
    if (rc == 0)
        *offset = epoch_end >= 0 && epoch_end < committed.offset ? epoch_end : committed.offset;
    return rc;
}
