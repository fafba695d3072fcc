/* SPDX-License-Identifier: Apache-2.0
 * OffsetCommit, OffsetFetch, OffsetDelete.
 */
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/err.h"
#include "coordinator/group/group.h"
#include "coordinator/offsets/offsets.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

static struct api_fixture f;

static void
set_up(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 3, NULL);
    api_fixture_create_topic(&f, "u", 1, NULL);
}

/* ---- requests ------------------------------------------------------------------------------- */

/** The identity in a commit: a group member, or a client outside the group. */
struct committer {
    const char *group, *id;
    int32_t generation;
};

static const struct committer simple = {"g", "", -1};

static int16_t
commit(int client, int16_t version, const struct committer *as, const char *topic,
    int32_t partition, int64_t offset, const char *metadata)
{
    struct offset_commit_request_topic_partition entry = {
        .partition_index = partition,
        .committed_offset = offset,
        .committed_leader_epoch = 5,
        .committed_metadata = metadata,
    };
    struct offset_commit_request_topic requested = {
        .name = topic, .partitions = &entry, .partitions_count = 1};
    struct offset_commit_request request = {
        .group_id = as->group,
        .generation_id_or_member_epoch = as->generation,
        .member_id = as->id,
        .retention_time_ms = -1,
        .topics = &requested,
        .topics_count = 1,
    };

    if (api_fixture_send(&f, client, API_OFFSET_COMMIT, version, &request) == API_PARKED)
        api_fixture_advance(&f, 0);

    const struct offset_commit_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, 1);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].partition_index, partition);
    return response->topics[0].partitions[0].error_code;
}

static const struct offset_fetch_response *
fetch(int client, int16_t version, const char *group, const char *topic, int32_t partition)
{
    struct offset_fetch_request_topic requested = {topic, &partition, 1};
    struct offset_fetch_request_group_topic group_topic = {
        .name = topic, .partition_indexes = &partition, .partition_indexes_count = 1};
    struct offset_fetch_request_group group_entry = {
        .group_id = group, .member_epoch = -1, .topics = &group_topic, .topics_count = 1};
    struct offset_fetch_request request = {.group_id = group,
        .topics = &requested,
        .topics_count = 1,
        .groups = &group_entry,
        .groups_count = 1};
    if (!topic)
        request.topics_count = group_entry.topics_count = -1;

    return api_fixture_call(&f, client, API_OFFSET_FETCH, version, &request);
}

static int64_t
fetched(const char *topic, int32_t partition)
{
    const struct offset_fetch_response *response = fetch(0, 5, "g", topic, partition);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code, 0);
    return response->topics[0].partitions[0].committed_offset;
}

/** Returns the durable offset of t-0. */
static int64_t
durable(void)
{
    struct log_bounds bounds;
    struct cached_log *log = log_cache_find(&f.broker.cache, api_fixture_topic_id(&f, "t").b, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(log);
    CU_ASSERT_EQUAL(log_bounds(log->log, &bounds), 0);
    return bounds.durable_offset;
}

static const uint8_t reads_t[] = {0, 0, 0, 0, 0, 1, 0, 1, 't', 255, 255, 255, 255};

/** Joins group "g" with this subscription and returns the member's identity. */
static struct committer
become_member(const void *subscription, size_t n)
{
    static char id[128];
    struct join_group_request_protocol range = {"range", {subscription, (int32_t)n}};
    struct join_group_request join = {.group_id = "g",
        .session_timeout_ms = 1800000,
        .rebalance_timeout_ms = 60000,
        .member_id = "",
        .protocol_type = "consumer",
        .protocols = &range,
        .protocols_count = 1};

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_JOIN_GROUP, 3, &join), API_PARKED);
    api_fixture_advance(&f, 3000); /* group.initial.rebalance.delay.ms */
    const struct join_group_response *joined = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(joined);
    snprintf(id, sizeof id, "%s", joined->member_id);

    struct sync_group_request sync = {
        .group_id = "g", .generation_id = joined->generation_id, .member_id = id};
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_SYNC_GROUP, 3, &sync), API_PARKED);
    api_fixture_advance(&f, 0);
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 0));
    return (struct committer){"g", id, joined->generation_id};
}

/* ---- OffsetCommit, OffsetFetch -------------------------------------------------------------- */

static void
test_versions(void)
{
    set_up();
    for (int16_t version = 2; version <= 9; version++)
        CU_ASSERT_EQUAL(commit(0, version, &simple, "t", 1, version * 100, "note"), 0);

    for (int16_t version = 1; version <= 9; version++) {
        const struct offset_fetch_response *response = fetch(0, version, "g", "t", 1);
        if (version < 8) {
            CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
            const struct offset_fetch_response_topic_partition *entry =
                &response->topics[0].partitions[0];
            CU_ASSERT_EQUAL(entry->committed_offset, 900);
            CU_ASSERT_EQUAL(entry->committed_leader_epoch, version >= 5 ? 5 : -1);
            CU_ASSERT_STRING_EQUAL(entry->metadata, "note");
        } else {
            CU_ASSERT_EQUAL_FATAL(response->groups_count, 1);
            CU_ASSERT_STRING_EQUAL(response->groups[0].group_id, "g");
            CU_ASSERT_EQUAL(response->groups[0].error_code, 0);
            const struct offset_fetch_response_group_topic_partition *entry =
                &response->groups[0].topics[0].partitions[0];
            CU_ASSERT_EQUAL(entry->committed_offset, 900);
            CU_ASSERT_EQUAL(entry->committed_leader_epoch, 5);
            CU_ASSERT_STRING_EQUAL(entry->metadata, "note");
        }
    }
    api_fixture_fini(&f);
}

static void
test_nothing_committed(void)
{
    set_up();
    for (int16_t version = 1; version <= 7; version++) {
        const struct offset_fetch_response *response = fetch(0, version, "g", "t", 1);
        const struct offset_fetch_response_topic_partition *entry =
            &response->topics[0].partitions[0];
        CU_ASSERT_EQUAL(entry->committed_offset, -1);
        CU_ASSERT_EQUAL(entry->committed_leader_epoch, -1);
        CU_ASSERT_EQUAL(entry->error_code, 0);
        CU_ASSERT_STRING_EQUAL(entry->metadata, "");
    }

    CU_ASSERT_EQUAL(fetched("nope", 7), -1);
    CU_ASSERT_EQUAL(fetch(0, 8, "g", NULL, 0)->groups[0].topics_count, 0);
    api_fixture_fini(&f);
}

static void
test_fetch_all(void)
{
    set_up();
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 10, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "u", 0, 30, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 2, 12, NULL), 0);

    const struct offset_fetch_response *response = fetch(0, 2, "g", NULL, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 2);
    CU_ASSERT_STRING_EQUAL(response->topics[0].name, "t");
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, 2);
    CU_ASSERT_EQUAL(response->topics[0].partitions[1].partition_index, 2);
    CU_ASSERT_EQUAL(response->topics[0].partitions[1].committed_offset, 12);
    CU_ASSERT_EQUAL_FATAL(response->topics[1].partitions_count, 1);
    CU_ASSERT_EQUAL(response->topics[1].partitions[0].committed_offset, 30);

    api_fixture_restart(&f);
    response = fetch(0, 9, "g", NULL, 0);
    CU_ASSERT_EQUAL_FATAL(response->groups[0].topics_count, 2);
    CU_ASSERT_EQUAL(response->groups[0].topics[0].partitions[0].committed_offset, 10);
    api_fixture_fini(&f);
}

static void
test_commit_rejected(void)
{
    static char long_note[4098];
    memset(long_note, 'x', 4097);
    set_up();

    CU_ASSERT_EQUAL(commit(0, 8, &simple, "nope", 0, 1, NULL), BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 3, 1, NULL), BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", -1, 1, NULL), BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, long_note), BUS_ERR_OFFSET_METADATA_TOO_LARGE);
    long_note[4096] = '\0';
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, long_note), 0);

    struct committer ghost = {"h", "ghost", 3};
    CU_ASSERT_EQUAL(commit(0, 8, &ghost, "t", 0, 1, NULL), BUS_ERR_ILLEGAL_GENERATION);
    CU_ASSERT_EQUAL(commit(0, 9, &ghost, "t", 0, 1, NULL), BUS_ERR_GROUP_ID_NOT_FOUND);
    ghost.group = "g";
    CU_ASSERT_EQUAL(commit(0, 9, &ghost, "t", 0, 1, NULL), BUS_ERR_UNKNOWN_MEMBER_ID);
    api_fixture_fini(&f);
}

static void
test_commit_with_topic_id(void)
{
    set_up();
    struct offset_commit_request_topic_partition entry = {.committed_offset = 7};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &entry, .partitions_count = 1};
    struct offset_commit_request request = {.group_id = "g",
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};

    for (int is_same = 0; is_same < 2; is_same++) {
        entry.topic_id = api_fixture_topic_id(&f, is_same ? "t" : "u");
        if (api_fixture_send(&f, 0, API_OFFSET_COMMIT, 9, &request) == API_PARKED)
            api_fixture_advance(&f, 0);

        const struct offset_commit_response *response = api_fixture_response(&f, 0);
        CU_ASSERT_PTR_NOT_NULL_FATAL(response);
        CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code,
            is_same ? 0 : BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
        CU_ASSERT_EQUAL(fetched("t", 0), is_same ? 7 : -1);
    }
    api_fixture_fini(&f);
}

/* kafkajs does this to reset its position after OFFSET_OUT_OF_RANGE. */
static void
test_commit_negative_offset(void)
{
    set_up();
    for (int64_t offset = -2; offset < 0; offset++) {
        CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 7, NULL), 0);
        CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, offset, NULL), 0);
        CU_ASSERT_EQUAL(fetched("t", 0), offset);

        api_fixture_restart(&f);
        CU_ASSERT_EQUAL(fetched("t", 0), offset);
    }
    api_fixture_fini(&f);
}

static void
test_commit_of_members(void)
{
    set_up();
    struct committer member = become_member(reads_t, sizeof reads_t);
    CU_ASSERT_EQUAL(commit(0, 7, &member, "t", 0, 42, NULL), 0);
    CU_ASSERT_EQUAL(fetched("t", 0), 42);

    CU_ASSERT_EQUAL(commit(0, 7, &simple, "t", 0, 1, NULL), BUS_ERR_UNKNOWN_MEMBER_ID);
    member.generation++;
    CU_ASSERT_EQUAL(commit(0, 7, &member, "t", 0, 1, NULL), BUS_ERR_ILLEGAL_GENERATION);
    CU_ASSERT_EQUAL(fetched("t", 0), 42);
    api_fixture_fini(&f);
}

static void
test_disconnect_while_committing(void)
{
    set_up();
    struct offset_commit_request_topic_partition entry = {.committed_offset = 7};
    struct offset_commit_request_topic requested = {
        .name = "t", .partitions = &entry, .partitions_count = 1};
    struct offset_commit_request request = {.group_id = "g",
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &requested,
        .topics_count = 1};

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_COMMIT, 8, &request), API_PARKED);
    api_session_closed(f.api, &f.clients[0].session);
    api_fixture_advance(&f, 0);

    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 0));
    CU_ASSERT_EQUAL(fetched("t", 0), 7);
    api_fixture_fini(&f);
}

/** Produces three records to t-0 without flushing them. */
static void
produce_three(void)
{
    struct batch_builder builder;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 12, 1 << 16), 0);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 3, 1, 0), NULL), 0);
    builder_fini(&builder);
    CU_ASSERT_EQUAL(durable(), 0);
}

/** After a power loss, no group may be ahead of the surviving records. */
static void
test_records_first(void)
{
    set_up();
    produce_three();

    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 2, NULL), 0);
    CU_ASSERT(durable() >= 2);

    /* An offset past the log end waits only for the records that exist. */
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1000, NULL), 0);
    CU_ASSERT_EQUAL(durable(), 3);
    api_fixture_fini(&f);
}

static struct offset_commit_request_topic_partition partition_of_three = {.committed_offset = 3};
static struct offset_commit_request_topic topic_of_three = {
    .name = "t", .partitions = &partition_of_three, .partitions_count = 1};
static const struct offset_commit_request commit_of_three = {.group_id = "g",
    .generation_id_or_member_epoch = -1,
    .member_id = "",
    .topics = &topic_of_three,
    .topics_count = 1};

/** With a flusher thread, the commit is parked until the flush completes. */
static void
test_records_flushed_beside(void)
{
    api_fixture_init_threads(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    produce_three();

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_COMMIT, 8, &commit_of_three), API_PARKED);
    api_fixture_await(&f, 0);

    CU_ASSERT_EQUAL(durable(), 3);
    CU_ASSERT_EQUAL(fetched("t", 0), 3);
    api_fixture_fini(&f);
}

static void
wait_at(void *barrier)
{
    pthread_barrier_wait(barrier);
}

/** A commit times out on a stalled disk, so that it does not block the member's heartbeats. */
static void
test_records_not_flushed(void)
{
    pthread_barrier_t barrier;
    pthread_barrier_init(&barrier, NULL, 2);
    api_fixture_init_threads(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    produce_three();
    CU_ASSERT_EQUAL_FATAL(worker_post(f.flusher, wait_at, &barrier), 0);

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_COMMIT, 8, &commit_of_three), API_PARKED);
    api_fixture_advance(&f, 4999);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 0);

    api_fixture_advance(&f, 1);
    const struct offset_commit_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(
        response->topics[0].partitions[0].error_code, BUS_ERR_COORDINATOR_NOT_AVAILABLE);

    pthread_barrier_wait(&barrier);
    CU_ASSERT_EQUAL(fetched("t", 0), -1);
    api_fixture_fini(&f);
    pthread_barrier_destroy(&barrier);
}

static void
test_access(void)
{
    static const char *const closed[] = {"access.read=self", NULL};
    set_up();
    api_fixture_create_topic(&f, "secret", 1, closed);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "secret", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);

    CU_ASSERT_EQUAL(
        commit(1, 8, &simple, "secret", 0, 2, NULL), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(fetch(1, 5, "g", "secret", 0)->topics[0].partitions[0].error_code,
        BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    const struct offset_fetch_response *response = fetch(1, 5, "g", NULL, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_STRING_EQUAL(response->topics[0].name, "t");

    const char *name = "g";
    struct delete_groups_request request = {.groups_names = &name, .groups_names_count = 1};
    const struct delete_groups_response *deleted =
        api_fixture_call(&f, 1, API_DELETE_GROUPS, 1, &request);
    CU_ASSERT_EQUAL(deleted->results[0].error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    api_fixture_fini(&f);
}

static void
test_topic_deleted(void)
{
    set_up();
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "u", 0, 2, NULL), 0);

    const char *name = "t";
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};
    api_fixture_call(&f, 0, API_DELETE_TOPICS, 4, &request);
    api_fixture_advance(&f, 0);
    api_fixture_advance(&f, 0);

    CU_ASSERT_EQUAL(fetched("t", 0), -1);
    CU_ASSERT_EQUAL(fetched("u", 0), 2);
    api_fixture_fini(&f);
}

/** In an active group, offsets of unsubscribed topics expire relative to their commit time. */
static void
test_expiry_beside_members(void)
{
    set_up();
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&f.static_settings, "offsets.retention.minutes", "5"), 0);
    CU_ASSERT_EQUAL_FATAL(settings_set_named(&f.static_settings, "log.retention.ms", "1m"), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "u", 0, 2, NULL), 0);
    const struct committer member = become_member(reads_t, sizeof reads_t);

    api_fixture_advance(&f, 600000); /* offsets.retention.check.interval.ms */
    api_fixture_advance(&f, 0);

    CU_ASSERT_EQUAL(fetched("t", 0), 1);
    CU_ASSERT_EQUAL(fetched("u", 0), -1);
    CU_ASSERT_EQUAL(commit(0, 7, &member, "t", 0, 3, NULL), 0);
    api_fixture_fini(&f);
}

/* ---- OffsetDelete --------------------------------------------------------------------------- */

static const struct offset_delete_response *
delete_offset(const char *group, const char *topic, int32_t partition)
{
    struct offset_delete_request_topic_partition entry = {partition};
    struct offset_delete_request_topic requested = {topic, &entry, 1};
    struct offset_delete_request request = {group, &requested, 1};
    if (api_fixture_send(&f, 0, API_OFFSET_DELETE, 0, &request) == API_PARKED)
        api_fixture_advance(&f, 0);
    const struct offset_delete_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    return response;
}

static void
test_delete(void)
{
    set_up();
    CU_ASSERT_EQUAL(delete_offset("g", "t", 0)->error_code, BUS_ERR_GROUP_ID_NOT_FOUND);

    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 1, 1, NULL), 0);

    const struct offset_delete_response *response = delete_offset("g", "t", 0);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(fetched("t", 0), -1);
    CU_ASSERT_EQUAL(fetched("t", 1), 1);

    response = delete_offset("g", "nope", 0);
    CU_ASSERT_EQUAL(
        response->topics[0].partitions[0].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    api_fixture_fini(&f);
}

static void
test_delete_of_members(void)
{
    set_up();
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "u", 0, 1, NULL), 0);
    become_member(reads_t, sizeof reads_t);

    CU_ASSERT_EQUAL(delete_offset("g", "t", 0)->topics[0].partitions[0].error_code,
        BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC);
    CU_ASSERT_EQUAL(delete_offset("g", "u", 0)->topics[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(fetched("t", 0), 1);
    CU_ASSERT_EQUAL(fetched("u", 0), -1);
    api_fixture_fini(&f);
}

/** An unparsable subscription might include any topic. */
static void
test_delete_unreadable(void)
{
    static const char *const prefixes[] = {"", "\0\0\0\0\0", "\0\0\0\0\0\1", "\0\0\0\0\0\1\0",
        "\0\0\0\0\0\1\0\2t", "\0\0\0\0\0\1\377\377", "\0\0\177\377\377\377\0\1t"};
    static const size_t bytes[] = {0, 5, 6, 7, 9, 8, 9};

    for (size_t i = 0; i < sizeof bytes / sizeof bytes[0]; i++) {
        set_up();
        become_member(prefixes[i], bytes[i]);
        CU_ASSERT_EQUAL(delete_offset("g", "u", 0)->topics[0].partitions[0].error_code,
            BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC);
        api_fixture_fini(&f);
    }
}

/** Comparing all pairs of names would block the event loop for many seconds. */
static void
test_delete_of_many_names(void)
{
    enum { READ = 65000, REQUESTED = 65000 };
    static uint8_t subscription[6 + 2 * READ + 1];
    static struct offset_delete_request_topic requested[REQUESTED];
    struct offset_delete_request_topic_partition entry = {0};
    struct offset_delete_request request = {"g", requested, REQUESTED};

    bytes_put_i32(subscription + 2, READ);
    memcpy(subscription + sizeof subscription - 3, "\0\1t", 3); /* the others are "" */
    for (int i = 0; i < REQUESTED; i++)
        requested[i] = (struct offset_delete_request_topic){i % 2 ? "u" : "t", &entry, i < 4};
    set_up();
    become_member(subscription, sizeof subscription);

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_DELETE, 0, &request), API_PARKED);
    api_fixture_advance(&f, 0);

    const struct offset_delete_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    for (int i = 0; i < 4; i++)
        CU_ASSERT_EQUAL(response->topics[i].partitions[0].error_code,
            i % 2 ? 0 : BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC);
    api_fixture_fini(&f);
}

static void
test_delete_groups_yields(void)
{
    const char *names[] = {"g", "h", "g"};
    const struct committer other = {"h", "", -1};
    struct delete_groups_request request = {.groups_names = names, .groups_names_count = 3};

    set_up();
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(commit(0, 8, &other, "t", 0, 1, NULL), 0);

    /* The request yields after its first group. */
    f.mono_step_ms = REQUEST_TIME_SLICE_MS;
    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 1, API_DELETE_GROUPS, 2, &request), API_PARKED);
    f.mono_step_ms = 0;
    state_log_run(f.broker.state_log);
    CU_ASSERT_TRUE(offsets_has_group(f.broker.offsets, "h"));

    api_fixture_advance(&f, 0);
    api_fixture_advance(&f, 0);
    const struct delete_groups_response *response = api_fixture_response(&f, 1);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL_FATAL(response->results_count, 3);
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(response->results[i].error_code, i < 2 ? 0 : BUS_ERR_GROUP_ID_NOT_FOUND);
    CU_ASSERT_FALSE(offsets_has_group(f.broker.offsets, "h"));
    api_fixture_fini(&f);
}

/**
 * If a group could be repeated, a small request could fetch all offsets of a large group many times
 * over.
 */
static void
test_fetch_all_duplicate(void)
{
    const struct offset_fetch_request_group all = {
        .group_id = "g", .member_epoch = -1, .topics_count = -1};
    struct offset_fetch_request_group entries[] = {all, all};
    struct offset_fetch_request request = {.groups = entries, .groups_count = 2};

    set_up();
    CU_ASSERT_EQUAL(commit(0, 8, &simple, "t", 0, 1, NULL), 0);

    const struct offset_fetch_response *response =
        api_fixture_call(&f, 0, API_OFFSET_FETCH, 8, &request);
    CU_ASSERT_EQUAL_FATAL(response->groups_count, 2);
    CU_ASSERT_EQUAL(response->groups[1].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(response->groups[1].topics_count, 0);
    api_fixture_fini(&f);
}

/**
 * A topic is created after its partition was rejected. The commit has not waited for the records of
 * that partition, so it must not store that offset.
 */
static void
test_rejection_is_final(void)
{
    struct offset_commit_request_topic topics[] = {topic_of_three, topic_of_three};
    struct offset_commit_request request = commit_of_three;
    topics[1].name = "late";
    request.topics = topics;
    request.topics_count = 2;
    set_up();

    f.mono_step_ms = REQUEST_TIME_SLICE_MS;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_OFFSET_COMMIT, 8, &request), API_PARKED);
    f.mono_step_ms = 0;
    const struct metadata_record creation = {.type = METADATA_TOPIC_CREATE,
        .name = "late",
        .id = {{9}},
        .topic.partition_count = 1,
        .replicas = {{API_FIXTURE_NODE}, 1}};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &creation), 0);

    const struct offset_commit_response *response = api_fixture_settle(&f, 1);
    CU_ASSERT_EQUAL(
        response->topics[1].partitions[0].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(fetched("t", 0), 3);
    CU_ASSERT_EQUAL(fetched("late", 0), -1);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"offsets round-trip between all versions", test_versions},
    {"an uncommitted offset is -1, not an error", test_nothing_committed},
    {"fetches all offsets of a group, also after a restart", test_fetch_all},
    {"rejects invalid commits per partition", test_commit_rejected},
    {"rejects an offset that names another topic id", test_commit_with_topic_id},
    {"stores negative offsets as given", test_commit_negative_offset},
    {"only members can commit to an active group", test_commit_of_members},
    {"a commit completes after its client disconnects", test_disconnect_while_committing},
    {"records below a committed offset are flushed first", test_records_first},
    {"a commit waits for an asynchronous flush", test_records_flushed_beside},
    {"a commit times out if the flush stalls", test_records_not_flushed},
    {"offsets require read access to their topic", test_access},
    {"deleting a topic deletes its offsets", test_topic_deleted},
    {"an active group expires only offsets of unsubscribed topics", test_expiry_beside_members},
    {"deletes offsets", test_delete},
    {"does not delete offsets of subscribed topics", test_delete_of_members},
    {"does not delete offsets if a subscription is unparsable", test_delete_unreadable},
    {"handles long topic lists in both request and subscription", test_delete_of_many_names},
    {"yields while deleting groups", test_delete_groups_yields},
    {"rejects a repeated request for all offsets of a group", test_fetch_all_duplicate},
    {"a rejected partition stays rejected while others wait", test_rejection_is_final},
    {NULL, NULL},
};

void
register_api_offset_commit(void)
{
    unit_register("api_offset_commit", cases);
}
