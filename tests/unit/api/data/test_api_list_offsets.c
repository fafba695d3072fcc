/* SPDX-License-Identifier: Apache-2.0
 * ListOffsets, OffsetForLeaderEpoch, DeleteRecords, ResolveAppends.
 */
#include "api/data/isolation.h"
#include "api/request/request.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "storage/manager/manager.h"
#include "unit/fixture/api.h"

static struct api_fixture f;
static struct batch_builder builder;

/* Ten records with timestamps 1000 … 1009, then five with 500 … 504. */
static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    CU_ASSERT_EQUAL(
        api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 10, 1000, 0), NULL), 0);
    CU_ASSERT_EQUAL(
        api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 5, 500, 0), NULL), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

/* ---- ListOffsets ---------------------------------------------------------------------------- */

struct query {
    const char *topic;
    int32_t partition;
    int64_t timestamp;
    int32_t epoch;
    int8_t isolation;
};

static const struct list_offsets_response_topic_partition *
list(int client, int16_t version, const struct query *q)
{
    struct list_offsets_request_topic_partition partition = {.partition_index = q->partition,
        .current_leader_epoch = q->epoch,
        .timestamp = q->timestamp};
    struct list_offsets_request_topic topic = {q->topic, &partition, 1};
    struct list_offsets_request request = {
        .replica_id = -1, .isolation_level = q->isolation, .topics = &topic, .topics_count = 1};

    const struct list_offsets_response *response =
        api_fixture_call(&f, client, API_LIST_OFFSETS, version, &request);

    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_STRING_EQUAL(response->topics[0].name, q->topic);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, 1);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].partition_index, q->partition);
    return &response->topics[0].partitions[0];
}

/**
 * Looks up a time in t-0. The special values are -1 (latest), -2 (earliest), -3 (highest
 * timestamp), -4 (earliest local) and -5 (latest tiered).
 */
static const struct list_offsets_response_topic_partition *
at(int16_t version, int64_t timestamp)
{
    struct query q = {"t", 0, timestamp, -1, 0};
    return list(0, version, &q);
}

static void
test_ends(void)
{
    set_up(NULL);
    for (int16_t version = 1; version <= 10; version++) {
        const struct list_offsets_response_topic_partition *p = at(version, -1);
        CU_ASSERT_EQUAL(p->error_code, 0);
        CU_ASSERT_EQUAL(p->offset, 15);
        CU_ASSERT_EQUAL(p->timestamp, -1);
        CU_ASSERT_EQUAL(p->leader_epoch, version >= 4 ? 0 : -1);

        p = at(version, -2);
        CU_ASSERT_EQUAL(p->error_code, 0);
        CU_ASSERT_EQUAL(p->offset, 0);
        CU_ASSERT_EQUAL(p->timestamp, -1);
    }

    CU_ASSERT_EQUAL(at(8, -4)->offset, 0);
    CU_ASSERT_EQUAL(at(9, -5)->error_code, 0);
    CU_ASSERT_EQUAL(at(9, -5)->offset, -1);
    tear_down();
}

static void
test_times(void)
{
    static const struct {
        int64_t timestamp, offset, found;
    } entries[] = {{0, 0, 1000}, {1000, 0, 1000}, {1001, 1, 1001}, {1009, 9, 1009}, {1010, -1, -1},
        {INT64_MAX, -1, -1}};

    set_up(NULL);
    for (size_t i = 0; i < sizeof entries / sizeof entries[0]; i++) {
        const struct list_offsets_response_topic_partition *p = at(5, entries[i].timestamp);
        CU_ASSERT_EQUAL(p->error_code, 0);
        CU_ASSERT_EQUAL(p->offset, entries[i].offset);
        CU_ASSERT_EQUAL(p->timestamp, entries[i].found);
        CU_ASSERT_EQUAL(p->leader_epoch, entries[i].offset < 0 ? -1 : 0);
    }

    CU_ASSERT_EQUAL(at(7, -3)->offset, 9);
    CU_ASSERT_EQUAL(at(7, -3)->timestamp, 1009);
    tear_down();
}

static const struct list_offsets_response_topic_partition *
in_history(int64_t timestamp)
{
    const struct query q = {"__cluster_metadata", 0, timestamp, -1, 0};
    const struct list_offsets_response_topic_partition *found = list(0, 7, &q);
    CU_ASSERT_EQUAL(found->error_code, 0);
    return found;
}

static void
test_history_times(void)
{
    set_up(NULL);
    int64_t start_offset = in_history(-2)->offset, first_ms = in_history(0)->timestamp;
    CU_ASSERT(start_offset >= 0 && first_ms > 0);

    CU_ASSERT_EQUAL(in_history(0)->offset, start_offset);
    CU_ASSERT_EQUAL(in_history(first_ms)->offset, start_offset);
    CU_ASSERT_NOT_EQUAL(in_history(first_ms + 1)->offset, start_offset);
    CU_ASSERT_EQUAL(in_history(INT64_MAX)->offset, -1);
    tear_down();
}

static void
test_old_versions_know_less(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(at(6, -3)->error_code, BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(at(7, -4)->error_code, BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(at(8, -5)->error_code, BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(at(10, -6)->error_code, BUS_ERR_UNSUPPORTED_VERSION);
    tear_down();
}

static void
test_durable_end(void)
{
    set_up(NULL);
    struct query q = {"t", 0, -1, -1, ISOLATION_READ_COMMITTED};
    CU_ASSERT_EQUAL(list(0, 5, &q)->offset, 15);

    q.isolation = ISOLATION_READ_DURABLE;
    CU_ASSERT_EQUAL(list(0, 5, &q)->offset, 0);

    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    CU_ASSERT_EQUAL(list(0, 5, &q)->offset, 15);

    q.isolation = 3;
    CU_ASSERT_EQUAL(list(0, 5, &q)->error_code, BUS_ERR_INVALID_REQUEST);
    tear_down();
}

static void
test_list_rejects(void)
{
    static const char *const closed[] = {"access.read=self", NULL};
    set_up(closed);

    struct query q = {"nope", 0, -1, -1, 0};
    CU_ASSERT_EQUAL(list(0, 5, &q)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    q = (struct query){"t", 1, -1, -1, 0};
    CU_ASSERT_EQUAL(list(0, 5, &q)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    q = (struct query){"t", 0, -1, 1, 0};
    CU_ASSERT_EQUAL(list(0, 5, &q)->error_code, BUS_ERR_UNKNOWN_LEADER_EPOCH);
    q.epoch = 0;
    CU_ASSERT_EQUAL(list(0, 5, &q)->error_code, 0);

    CU_ASSERT_EQUAL(list(1, 5, &q)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(list(1, 5, &q)->offset, -1);
    tear_down();
}

/* ---- OffsetForLeaderEpoch ------------------------------------------------------------------- */

static const struct offset_for_leader_epoch_response_topic_partition *
epoch_end(int client, int16_t version, int32_t current, int32_t epoch)
{
    struct offset_for_leader_epoch_request_topic_partition partition = {0, current, epoch};
    struct offset_for_leader_epoch_request_topic topic = {"t", &partition, 1};
    struct offset_for_leader_epoch_request request = {.topics = &topic, .topics_count = 1};
    const struct offset_for_leader_epoch_response *response =
        api_fixture_call(&f, client, API_OFFSET_FOR_LEADER_EPOCH, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, 1);
    return &response->topics[0].partitions[0];
}

static void
test_epochs(void)
{
    static const char *const closed[] = {"access.read=self", NULL};
    set_up(closed);
    for (int16_t version = 2; version <= 4; version++) {
        CU_ASSERT_EQUAL(epoch_end(0, version, -1, 0)->error_code, 0);
        CU_ASSERT_EQUAL(epoch_end(0, version, 0, 0)->leader_epoch, 0);
        CU_ASSERT_EQUAL(epoch_end(0, version, -1, 0)->end_offset, 15);
        CU_ASSERT_EQUAL(epoch_end(0, version, -1, 9)->end_offset, -1);
        CU_ASSERT_EQUAL(epoch_end(0, version, -1, 9)->leader_epoch, -1);
        CU_ASSERT_EQUAL(epoch_end(0, version, 5, 0)->error_code, BUS_ERR_UNKNOWN_LEADER_EPOCH);
        CU_ASSERT_EQUAL(
            epoch_end(1, version, -1, 0)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    }
    tear_down();
}

/* ---- DeleteRecords -------------------------------------------------------------------------- */

static const struct delete_records_response_topic_partition *
delete_below(int client, int16_t version, int32_t partition, int64_t offset)
{
    struct delete_records_request_topic_partition entry = {partition, offset};
    struct delete_records_request_topic topic = {"t", &entry, 1};
    struct delete_records_request request = {&topic, 1, 1000};
    const struct delete_records_response *response =
        api_fixture_call(&f, client, API_DELETE_RECORDS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, 1);
    return &response->topics[0].partitions[0];
}

static void
test_deletes(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(delete_below(0, 0, 0, 3)->low_watermark, 3);
    CU_ASSERT_EQUAL(at(5, -2)->offset, 3);

    CU_ASSERT_EQUAL(delete_below(0, 1, 0, 2)->error_code, 0);
    CU_ASSERT_EQUAL(at(5, -2)->offset, 3);

    CU_ASSERT_EQUAL(delete_below(0, 1, 0, 16)->error_code, BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(delete_below(0, 1, 0, -2)->error_code, BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(delete_below(0, 1, 1, 0)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    CU_ASSERT_EQUAL(delete_below(0, 2, 0, -1)->low_watermark, 15);
    CU_ASSERT_EQUAL(at(5, -2)->offset, 15);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(at(5, -2)->offset, 15);
    CU_ASSERT_EQUAL(at(5, -1)->offset, 15);
    tear_down();
}

static void
test_delete_rejects(void)
{
    static const char *const compacted[] = {"cleanup.policy=compact", NULL};
    set_up(compacted);
    CU_ASSERT_EQUAL(delete_below(0, 2, 0, 1)->error_code, BUS_ERR_POLICY_VIOLATION);
    CU_ASSERT_EQUAL(delete_below(1, 2, 0, 1)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(at(5, -2)->offset, 0);
    tear_down();
}

/* ---- ResolveAppends -------------------------------------------------------------------------- */

static const struct resolve_appends_response *
resolve(int client, int32_t epoch, int64_t end_offset)
{
    struct resolve_appends_request request = {
        .topic_id = api_fixture_topic_id(&f, "t"), .leader_epoch = epoch, .end_offset = end_offset};
    return api_fixture_call(&f, client, API_RESOLVE_APPENDS, 0, &request);
}

static void
expect_resolution(int32_t epoch, int64_t end_offset, int32_t last_epoch)
{
    const struct resolve_appends_response *response = resolve(0, epoch, 15);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->end_offset, end_offset);
    CU_ASSERT_EQUAL(response->last_epoch, last_epoch);
}

static void
test_resolves_appends(void)
{
    static const char *const closed[] = {"access.read=self", "access.write=self", NULL};
    set_up(closed);
    CU_ASSERT_EQUAL(resolve(1, 0, 15)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(resolve(0, -1, 15)->error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(resolve(0, 1, 15)->error_code, BUS_ERR_UNKNOWN_LEADER_EPOCH);
    CU_ASSERT_EQUAL(resolve(0, 0, 16)->error_code, BUS_ERR_OFFSET_OUT_OF_RANGE);

    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    expect_resolution(0, 15, 0);

    struct cached_log *log;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(f.api->deps.cache, topic, 0, &log), 0);
    log_set_leader_epoch(log->log, 2);
    CU_ASSERT_EQUAL(
        api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 5, 500, 0), NULL), 0);
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);

    expect_resolution(0, 15, 0);
    expect_resolution(1, 15, 0); /* this log has nothing of that epoch */

    CU_ASSERT_EQUAL(delete_below(0, 0, 0, 15)->low_watermark, 15);
    expect_resolution(0, 15, -1);
    tear_down();
}

static const struct unit_case cases[] = {
    {"returns the start and end offsets in every version", test_ends},
    {"finds offsets by timestamp", test_times},
    {"finds offsets by timestamp in __cluster_metadata", test_history_times},
    {"rejects special timestamps that the version lacks", test_old_versions_know_less},
    {"returns the durable end offset with read_durable", test_durable_end},
    {"rejects missing and unauthorized partitions", test_list_rejects},
    {"returns the end offsets of leader epochs", test_epochs},
    {"deleted records stay deleted after a restart", test_deletes},
    {"rejects unauthorized deletion and compacted topics", test_delete_rejects},
    {"tells a direct writer where its epoch ends", test_resolves_appends},
    {NULL, NULL},
};

void
register_api_list_offsets(void)
{
    unit_register("api_list_offsets", cases);
}
