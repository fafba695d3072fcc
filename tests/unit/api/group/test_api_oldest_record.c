/* SPDX-License-Identifier: Apache-2.0
 * The oldest unread record of a partition.
 */
#include "api/group/oldest_record.h"
#include "metadata/image.h"
#include "storage/log/log_internal.h"
#include "unit/fixture/api.h"

static struct api_fixture f;

/** Returns the oldest offset in a partition of t. Fails the test if that would take a query. */
static int64_t
read_without_query(int32_t partition)
{
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    struct oldest_record record;
    CU_ASSERT_TRUE(oldest_record_read(f.api, topic, partition, 0, &record));
    return record.offset;
}

static void
test_no_leader_to_query(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, nullptr);
    CU_ASSERT_EQUAL(read_without_query(0), OLDEST_NONE);

    struct partition_info *info = (struct partition_info *)image_find_partition(
        image_find_topic(&f.controller.image, "t"), 0);
    info->leader = -1;
    CU_ASSERT_EQUAL(read_without_query(0), OLDEST_UNKNOWN);
    info->leader = API_FIXTURE_NODE;

    CU_ASSERT_EQUAL(read_without_query(1), OLDEST_UNKNOWN);
    api_fixture_fini(&f);
}

static void
test_reads_only_the_header(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, nullptr);
    struct batch_builder builder;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    for (int64_t first_ms = f.wall_ms - 2000; first_ms < f.wall_ms; first_ms += 1000) {
        struct bytes batch = api_fixture_batch(&builder, 100, first_ms, 0);
        CU_ASSERT_EQUAL_FATAL(api_fixture_produce(&f, 0, "t", batch, nullptr), 0);
    }
    builder_fini(&builder);

    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    struct segment *segment = log_cache_find(&f.broker.cache, topic->id.b, 0)->log->segments[0];
    segment->verified = (struct range_set){};

    struct oldest_record record;
    CU_ASSERT_TRUE(oldest_record_read(f.api, topic, 0, 100, &record));
    CU_ASSERT_EQUAL(record.offset, 100);
    CU_ASSERT_EQUAL(record.timestamp_ms, f.wall_ms - 1000);
    for (int64_t delta = 33; delta < 100; delta += 33) {
        CU_ASSERT_TRUE(oldest_record_read(f.api, topic, 0, 100 + delta, &record));
        CU_ASSERT_EQUAL(record.timestamp_ms, f.wall_ms - 1000 + delta);
    }
    CU_ASSERT_EQUAL(segment->verified.ranges[0].to, 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"takes its timestamp from a header, which is not verified", test_reads_only_the_header},
    {"is unknown at once for a missing partition, or one without a leader",
        test_no_leader_to_query},
    {nullptr, nullptr},
};

void
register_api_oldest_record(void)
{
    unit_register("api_oldest_record", cases);
}
