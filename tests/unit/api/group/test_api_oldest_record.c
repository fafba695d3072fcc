/* SPDX-License-Identifier: Apache-2.0
 * The oldest unread record of a partition, where there is no log to read it from.
 */
#include "api/group/oldest_record.h"
#include "metadata/image.h"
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

static const struct unit_case cases[] = {
    {"is unknown at once for a missing partition, or one without a leader",
        test_no_leader_to_query},
    {nullptr, nullptr},
};

void
register_api_oldest_record(void)
{
    unit_register("api_oldest_record", cases);
}
