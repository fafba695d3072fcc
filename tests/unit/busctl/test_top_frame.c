/* SPDX-License-Identifier: Apache-2.0
 * Tests the screen layout of `top`.
 */
#include "busctl/top/frame.h"

#include "busctl/output/text.h"
#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

enum { TOPICS = 30, GROUPS = 8 };

static struct top_topic_row topics[TOPICS];
static struct top_group_row groups[GROUPS];
static char names[TOPICS + GROUPS][48];
static struct top_view view;
static struct bus_status status;

static struct top_frame_input
make_input(size_t topic_count, size_t group_count, int width, int height)
{
    for (size_t i = 0; i < TOPICS; i++) {
        snprintf(names[i], sizeof names[i], "topic-%02zu", i);
        topics[i] = (struct top_topic_row){names[i], 3, 1234567, 5 << 20, 12.4, 1536, NULL, 61000};
    }
    for (size_t i = 0; i < GROUPS; i++) {
        snprintf(names[TOPICS + i], sizeof names[0], "group-%02zu", i);
        groups[i] = (struct top_group_row){names[TOPICS + i], "Stable", 2, 3, 987, 0.25};
    }

    view = (struct top_view){topics, topic_count, groups, group_count, 3 << 20, 4000, 2048, 987};
    status = (struct bus_status){.version = "1.2.3",
        .data_dir = "/data",
        .uptime_ms = 61000,
        .partitions = 90,
        .open_partitions = 12,
        .connections = 4,
        .memory_bytes = 3 << 20};
    return (struct top_frame_input){.view = &view,
        .status = &status,
        .disk_bytes = INT64_C(5) << 30,
        .time_ms = 1785585600000,
        .help = "the help",
        .width = width,
        .height = height};
}

/** Returns the first line that contains `words`, or NULL. */
static const char *
line_with(const struct top_frame *frame, const char *words)
{
    for (size_t i = 0; i < frame->count; i++)
        if (strstr(frame->lines[i].text, words))
            return frame->lines[i].text;
    return NULL;
}

static bool
all_words(const char *line, const char *const *words)
{
    for (; line && *words; words++)
        if (!strstr(line, *words))
            return false;
    return line != NULL;
}

static void
test_whole(void)
{
    struct top_frame_input s = make_input(2, 1, 90, 20);
    struct top_frame frame;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_EQUAL(frame.count, 20);
    CU_ASSERT(all_words(frame.lines[0].text,
        (const char *const[]){"busd 1.2.3", "up 1m 01s", "memory 3.0 MiB", "/data", NULL}));
    CU_ASSERT(all_words(
        frame.lines[1].text, (const char *const[]){"topics 2", "partitions 90 (open 12)",
                                 "groups 1", "connections 4", "disk 5.0 GiB free", NULL}));
    CU_ASSERT(all_words(frame.lines[2].text,
        (const char *const[]){"4000 records/s", "2.0 KiB/s", "3.0 MiB", "lag 987", NULL}));

    CU_ASSERT(all_words(line_with(&frame, "topic-01"),
        (const char *const[]){" 3 ", "1234567", "5.0 MiB", "1m 01s", " 12 ", "1.5 KiB", NULL}));
    CU_ASSERT(all_words(line_with(&frame, "group-00"),
        (const char *const[]){"Stable", " 2 ", " 3 ", " 987 ", "0.2", NULL}));

    CU_ASSERT_EQUAL(frame.lines[4].style, TOP_TITLE);
    CU_ASSERT_STRING_EQUAL(frame.lines[19].text, "the help");
    CU_ASSERT_PTR_NULL(line_with(&frame, "more"));
    top_frame_fini(&frame);
}

static void
test_cluster(void)
{
    const struct replica_summary few = {
        .factor = 3, .smallest_isr = 2, .leader_count = 2, .leaders = {1, 3}};
    const struct replica_summary many = {.leader_count = 4, .leaders = {10, 20, 30, 40}};
    const struct bus_cluster_state cluster = {
        .node_id = 1, .controller = -1, .brokers = 3, .under_replicated_partitions = 5};
    struct top_frame_input s = make_input(2, 0, 110, 20);
    struct top_frame frame;
    s.cluster = &cluster;
    topics[0].replicas = &few;
    topics[1].replicas = &many;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT(all_words(frame.lines[2].text, (const char *const[]){"brokers 3", "controller none",
                                                 "under-replicated partitions 5", NULL}));
    CU_ASSERT_EQUAL(frame.lines[2].style, TOP_ALERT);
    CU_ASSERT(all_words(line_with(&frame, "topic-00"), (const char *const[]){" 2/3 1,3", NULL}));
    CU_ASSERT(all_words(line_with(&frame, "topic-01"), (const char *const[]){" 10,20,...", NULL}));
    top_frame_fini(&frame);
}

static void
test_every_size(void)
{
    for (int height = 0; height < 45; height++)
        for (int width = 0; width < 120; width += 7) {
            struct top_frame_input s = make_input(TOPICS, GROUPS, width, height);
            struct top_frame frame;
            CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
            CU_ASSERT_EQUAL(frame.count, (size_t)height);
            for (size_t i = 0; i < frame.count; i++)
                CU_ASSERT(text_columns(frame.lines[i].text) <= (size_t)width);
            top_frame_fini(&frame);
        }
}

static void
test_narrow(void)
{
    struct top_frame_input s = make_input(1, 0, 40, 10);
    struct top_frame frame;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    const char *title = line_with(&frame, "TOPIC");
    /* The most important columns remain. */
    CU_ASSERT(all_words(title, (const char *const[]){"RECORDS/S", "BYTES/S", NULL}));
    CU_ASSERT_PTR_NULL(strstr(title, "PARTITIONS"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "topic-00"));
    top_frame_fini(&frame);
}

static void
test_long_name(void)
{
    struct top_frame_input s = make_input(1, 0, 89, 10);
    struct top_frame frame;
    topics[0].name = "warehouse.incoming.orders.dead";

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "warehouse....rders.dead "));
    top_frame_fini(&frame);
}

static void
test_scrolls(void)
{
    /* 12 lines: 3 header lines, an empty line, the table header, 6 table lines, and the help. */
    struct top_frame_input s = make_input(TOPICS, GROUPS, 100, 12);
    struct top_frame frame;
    s.show = TOP_SHOW_TOPICS;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "topic-04"));
    CU_ASSERT_PTR_NULL(line_with(&frame, "topic-05"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "... 25 more topics"));
    CU_ASSERT_PTR_NULL(line_with(&frame, "group-00"));
    top_frame_fini(&frame);

    s.scroll = 1000;
    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_EQUAL(frame.scroll, TOPICS - 6);
    CU_ASSERT_PTR_NULL(line_with(&frame, "topic-23"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "topic-24"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "topic-29"));
    CU_ASSERT_PTR_NULL(line_with(&frame, "more"));
    top_frame_fini(&frame);

    s.show = TOP_SHOW_GROUPS;
    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_EQUAL(frame.scroll, GROUPS - 6);
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "group-07"));
    top_frame_fini(&frame);
}

static void
test_groups_get_space(void)
{
    struct top_frame_input s = make_input(TOPICS, GROUPS, 100, 24);
    struct top_frame frame;
    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "group-02"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "more groups"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "more topics"));
    top_frame_fini(&frame);

    /* The groups get the lines that the topics do not need. */
    s = make_input(1, GROUPS, 100, 24);
    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "group-07"));
    CU_ASSERT_PTR_NULL(line_with(&frame, "more"));
    top_frame_fini(&frame);
}

static void
test_readers_get_space(void)
{
    struct top_reader readers[20];
    for (int i = 0; i < 20; i++)
        readers[i] = (struct top_reader){"viewer", "warehouse.incoming.orders.dead", 700 + i, 42};

    struct top_frame_input s = make_input(TOPICS, GROUPS, 80, 24);
    struct top_frame frame;
    s.readers = readers;
    s.reader_count = 20;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT(all_words(
        line_with(&frame, "viewer"), (const char *const[]){".dead ", " 700 ", " 42", NULL}));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "topic-05"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "group-00"));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "more readers"));
    CU_ASSERT_STRING_EQUAL(frame.lines[23].text, "the help");
    top_frame_fini(&frame);
}

static void
test_unavailable(void)
{
    struct top_frame_input s = make_input(1, 0, 100, 10);
    struct top_frame frame;
    s.error = "connection lost";
    view.records_per_s = TOP_UNKNOWN;
    topics[0].records_per_s = topics[0].bytes_per_s = TOP_UNKNOWN;

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    CU_ASSERT_EQUAL(frame.lines[0].style, TOP_ALERT);
    CU_ASSERT_PTR_NOT_NULL(strstr(frame.lines[0].text, "no update since"));
    CU_ASSERT_PTR_NOT_NULL(strstr(frame.lines[0].text, "connection lost"));
    CU_ASSERT_PTR_NOT_NULL(strstr(frame.lines[2].text, "total: - records/s"));
    CU_ASSERT_PTR_NOT_NULL(strstr(line_with(&frame, "topic-00"), "         -          -"));
    top_frame_fini(&frame);
}

static void
test_strange_names(void)
{
    struct top_frame_input s = make_input(0, 1, 100, 12);
    struct top_frame frame;
    snprintf(names[TOPICS], sizeof names[0],
        "\x1b[2Jm\xc3\xbc"
        "de\n");

    CU_ASSERT_TRUE_FATAL(top_frame_init(&frame, &s));
    const char *line = line_with(&frame, "m\xc3\xbc"
                                         "de");
    CU_ASSERT_PTR_NOT_NULL_FATAL(line);
    CU_ASSERT_PTR_NULL(strchr(line, '\x1b'));
    CU_ASSERT_PTR_NULL(strchr(line, '\n'));
    CU_ASSERT_PTR_NOT_NULL(line_with(&frame, "no topics yet"));
    top_frame_fini(&frame);
}

static const struct unit_case cases[] = {
    {"shows everything in a large window", test_whole},
    {"shows leaders and ISRs in a cluster", test_cluster},
    {"fills a window of any size exactly", test_every_size},
    {"a narrow window keeps the most important columns", test_narrow},
    {"a long name keeps both ends", test_long_name},
    {"scrolling stops at the last row", test_scrolls},
    {"groups remain visible below many topics", test_groups_get_space},
    {"readers remain visible below many topics and groups", test_readers_get_space},
    {"reports that the data is stale", test_unavailable},
    {"escapes control characters in names", test_strange_names},
    {NULL, NULL},
};

void
register_top_frame(void)
{
    unit_register("top_frame", cases);
}
