/* SPDX-License-Identifier: Apache-2.0
 * Tests the rates, totals and sort order of `top`.
 */
#include "busctl/top/rates.h"

#include "unit/unit.h"

#include <string.h>

#define SECOND_NS INT64_C(1000000000)

/** A snapshot with two topics, "a" with two partitions and "b" with one, and two groups. */
struct fixture {
    struct top_partition parts[3];
    struct top_topic topics[2];
    struct top_group groups[2];
    struct top_snapshot snapshot;
};

static void
init_fixture(struct fixture *api_fixture, int64_t at_ns)
{
    *api_fixture = (struct fixture){
        .parts = {{0, 100, 1000}, {50, 150, 2000}, {0, 10, 500}},
        .topics = {{.name = "a", .id = "1", .first = 0, .partitions = 2},
            {.name = "b", .id = "2", .first = 2, .partitions = 1}},
        .groups = {{"g", "Stable", 2, 3, 200, 60}, {"h", "Empty", 0, 1, 10, 0}},
    };
    api_fixture->snapshot = (struct top_snapshot){
        at_ns, api_fixture->parts, api_fixture->topics, 2, api_fixture->groups, 2};
}

static const struct top_topic_row *
topic(const struct top_view *view, const char *name)
{
    for (size_t i = 0; i < view->topic_count; i++)
        if (strcmp(view->topics[i].name, name) == 0)
            return &view->topics[i];
    CU_FAIL_FATAL("no such topic");
    return NULL;
}

static void
view(struct top_view *view, const struct fixture *now, const struct fixture *before)
{
    bool made =
        top_view_init(view, &now->snapshot, before ? &before->snapshot : NULL, TOP_BY_NAME, false);
    CU_ASSERT_TRUE_FATAL(made);
}

static void
test_sums(void)
{
    struct fixture now;
    struct top_view v;
    init_fixture(&now, SECOND_NS);

    view(&v, &now, NULL);
    CU_ASSERT_EQUAL(v.topic_count, 2);
    CU_ASSERT_EQUAL(topic(&v, "a")->partitions, 2);
    CU_ASSERT_EQUAL(topic(&v, "a")->records, 200);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes, 3000);
    CU_ASSERT_EQUAL(v.bytes, 3500);
    CU_ASSERT_EQUAL(v.lag, 60);

    /* Without a previous snapshot there are no rates. */
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, TOP_UNKNOWN);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, TOP_UNKNOWN);
    CU_ASSERT_EQUAL(v.groups[0].records_per_s, TOP_UNKNOWN);
    CU_ASSERT_EQUAL(v.records_per_s, TOP_UNKNOWN);
    top_view_fini(&v);
}

static void
test_real_time(void)
{
    struct fixture before, now;
    struct top_view v;
    init_fixture(&before, SECOND_NS);
    /* The sample is late: 2.5 seconds instead of one. */
    init_fixture(&now, SECOND_NS * 7 / 2);
    now.parts[0].end += 200;
    now.parts[0].bytes += 4000;
    now.parts[1].end += 50;
    now.parts[1].bytes += 1000;
    now.groups[0].committed += 25;

    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, 100);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, 2000);
    CU_ASSERT_EQUAL(topic(&v, "b")->records_per_s, 0);
    CU_ASSERT_EQUAL(v.records_per_s, 100);
    CU_ASSERT_EQUAL(v.bytes_per_s, 2000);
    CU_ASSERT_EQUAL(v.groups[0].records_per_s, 10);
    CU_ASSERT_EQUAL(v.groups[1].records_per_s, 0);
    top_view_fini(&v);

    /* If no time has passed, the rates are unknown; nothing is divided by zero. */
    now.snapshot.at_ns = before.snapshot.at_ns;
    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, TOP_UNKNOWN);
    top_view_fini(&v);
}

static void
test_retention(void)
{
    struct fixture before, now;
    struct top_view v;
    init_fixture(&before, 0);
    init_fixture(&now, SECOND_NS);

    /* 100 records were deleted and 100 appended, estimated at the average of 10 bytes each. */
    now.parts[0] = (struct top_partition){100, 200, 1000};
    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->records, 200);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, 100);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, 1000);
    top_view_fini(&v);

    /* Compaction shrank the log without moving its start. No records were appended. */
    now.parts[0] = (struct top_partition){0, 100, 200};
    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, 0);
    top_view_fini(&v);

    /* Everything deleted. */
    now.parts[0] = (struct top_partition){100, 100, 0};
    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, 0);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, 0);
    top_view_fini(&v);
}

static void
test_new_topics(void)
{
    struct fixture before, now;
    struct top_view v;
    init_fixture(&before, 0);
    init_fixture(&now, SECOND_NS);

    /* Deleted and recreated: a different topic, which started out empty. */
    now.topics[1].id[0] = 'x';
    /* A partition was added. */
    before.topics[0].partitions = 1;

    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "b")->records_per_s, 10);
    CU_ASSERT_EQUAL(topic(&v, "b")->bytes_per_s, 500);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, 150);
    top_view_fini(&v);

    before.snapshot.topic_count = before.snapshot.group_count = 0;
    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "b")->records_per_s, 10);
    CU_ASSERT_EQUAL(v.groups[0].records_per_s, TOP_UNKNOWN);
    top_view_fini(&v);
}

static void
test_unknown(void)
{
    struct fixture before, now;
    struct top_view v;
    init_fixture(&before, 0);
    init_fixture(&now, SECOND_NS);

    now.parts[0] = (struct top_partition){-1, -1, -1};
    before.parts[1] = (struct top_partition){-1, -1, -1};
    /* One group was reset to earlier offsets, and the other now reads different partitions. */
    now.groups[0].committed = 5;
    now.groups[1].partitions = 2;

    view(&v, &now, &before);
    CU_ASSERT_EQUAL(topic(&v, "a")->records, 100);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes, 2000);
    CU_ASSERT_EQUAL(topic(&v, "a")->records_per_s, 0);
    CU_ASSERT_EQUAL(topic(&v, "a")->bytes_per_s, 0);
    CU_ASSERT_EQUAL(v.groups[0].records_per_s, 0);
    CU_ASSERT_EQUAL(v.groups[1].records_per_s, TOP_UNKNOWN);
    top_view_fini(&v);
}

static void
test_order(void)
{
    static const struct {
        enum top_sort sort;
        const char *topic;
        const char *group;
    } samples[] = {{TOP_BY_NAME, "a", "g"}, {TOP_BY_RECORDS_PER_S, "b", "h"},
        {TOP_BY_BYTES_PER_S, "a", "g"}, {TOP_BY_BYTES, "a", "g"}, {TOP_BY_PARTITIONS, "a", "g"},
        {TOP_BY_LAG, "a", "h"}};
    struct fixture before, now;
    struct top_view v;

    init_fixture(&before, 0);
    init_fixture(&now, SECOND_NS);
    now.parts[2].end += 10;
    now.parts[0].bytes += 1;
    now.groups[1].committed += 1;
    now.groups[1].lag = 100;

    for (size_t i = 0; i < 2 * sizeof samples / sizeof samples[0]; i++) {
        bool reversed = i % 2;
        CU_ASSERT_TRUE_FATAL(
            top_view_init(&v, &now.snapshot, &before.snapshot, samples[i / 2].sort, reversed));
        CU_ASSERT_STRING_EQUAL(v.topics[reversed].name, samples[i / 2].topic);
        CU_ASSERT_STRING_EQUAL(v.groups[reversed].name, samples[i / 2].group);
        top_view_fini(&v);
    }
}

static const struct unit_case cases[] = {
    {"sums over partitions", test_sums},
    {"rates use the actual elapsed time", test_real_time},
    {"retention and compaction do not distort rates", test_retention},
    {"new topics and partitions start out empty", test_new_topics},
    {"unknown values are ignored", test_unknown},
    {"sorts by every key, in both directions", test_order},
    {NULL, NULL},
};

void
register_top_rates(void)
{
    unit_register("top_rates", cases);
}
