/* SPDX-License-Identifier: Apache-2.0
 * Tests for the assignors: the examples in Kafka's documentation, Kafka's wire format, and
 * invariants of random groups.
 */
#include "base/bytes.h"
#include "group/assignor.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MEMBERS_MAX = 8, TOPICS_MAX = 6, ROUNDS = 300 };

struct fixture {
    struct arena arena;
    struct assign_topic topics[TOPICS_MAX];
    size_t topic_count;
    struct assign_member members[MEMBERS_MAX];
    size_t member_count;
    const char *names[MEMBERS_MAX][TOPICS_MAX];
    bool seen[TOPICS_MAX][32];
};

static bool
assign_has(const struct assign_list *list, const char *topic, int32_t partition)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->items[i].partition == partition && strcmp(list->items[i].topic, topic) == 0)
            return true;
    return false;
}

static const char *const topic_names[TOPICS_MAX] = {"t0", "t1", "t2", "t3", "t4", "t5"};
static const char *const member_names[MEMBERS_MAX] = {
    "C0", "C1", "C2", "C3", "C4", "C5", "C6", "C7"};

static void
set_up(struct fixture *fixture, size_t topics, int32_t partitions, size_t members)
{
    memset(fixture, 0, sizeof *fixture);
    arena_init(&fixture->arena, 1 << 24);
    fixture->topic_count = topics;
    fixture->member_count = members;
    for (size_t t = 0; t < topics; t++)
        fixture->topics[t] = (struct assign_topic){topic_names[t], partitions};
    for (size_t m = 0; m < members; m++) {
        for (size_t t = 0; t < topics; t++)
            fixture->names[m][t] = topic_names[t];
        fixture->members[m] = (struct assign_member){.id = member_names[m],
            .topics = fixture->names[m],
            .topic_count = topics,
            .generation = -1};
    }
}

static void
solve(struct fixture *fixture, enum assign_strategy strategy)
{
    CU_ASSERT_EQUAL_FATAL(assign_solve(strategy, fixture->members, fixture->member_count,
                              fixture->topics, fixture->topic_count, &fixture->arena),
        0);
}

/* Compares the assignment with text such as "t0-0 t0-1", in topic order. */
static void
expect(const struct assign_member *member, const char *text)
{
    char out[512] = "";
    size_t used = 0;
    for (size_t i = 0; i < member->assignment.count; i++)
        used += (size_t)snprintf(out + used, sizeof out - used, "%s%s-%d", i > 0 ? " " : "",
            member->assignment.items[i].topic, member->assignment.items[i].partition);
    CU_ASSERT_STRING_EQUAL(out, text);
}

/* Makes each member own its current assignment. */
static void
next_generation(struct fixture *fixture, int32_t generation)
{
    for (size_t m = 0; m < fixture->member_count; m++) {
        fixture->members[m].owned = fixture->members[m].assignment;
        fixture->members[m].generation = generation;
    }
}

static void
test_range(void)
{
    struct fixture fixture;
    set_up(&fixture, 2, 3, 2);
    solve(&fixture, ASSIGN_RANGE);
    expect(&fixture.members[0], "t0-0 t0-1 t1-0 t1-1");
    expect(&fixture.members[1], "t0-2 t1-2");
    arena_fini(&fixture.arena);
}

static void
test_round_robin(void)
{
    struct fixture fixture;
    set_up(&fixture, 2, 3, 2);
    solve(&fixture, ASSIGN_ROUNDROBIN);
    expect(&fixture.members[0], "t0-0 t0-2 t1-1");
    expect(&fixture.members[1], "t0-1 t1-0 t1-2");
    arena_fini(&fixture.arena);
    /* Topics with 1, 2 and 3 partitions. C0 subscribes to the first, C1 to two, C2 to all. */
    set_up(&fixture, 3, 1, 3);
    fixture.topics[1].partitions = 2;
    fixture.topics[2].partitions = 3;
    fixture.members[0].topic_count = 1;
    fixture.members[1].topic_count = 2;
    solve(&fixture, ASSIGN_ROUNDROBIN);
    expect(&fixture.members[0], "t0-0");
    expect(&fixture.members[1], "t1-0");
    expect(&fixture.members[2], "t1-1 t2-0 t2-1 t2-2");
    arena_fini(&fixture.arena);
}

static void
test_sticky(void)
{
    struct fixture fixture;
    set_up(&fixture, 3, 1, 3);
    fixture.topics[1].partitions = 2;
    fixture.topics[2].partitions = 3;
    fixture.members[0].topic_count = 1;
    fixture.members[1].topic_count = 2;
    solve(&fixture, ASSIGN_STICKY);
    expect(&fixture.members[0], "t0-0");
    expect(&fixture.members[1], "t1-0 t1-1");
    expect(&fixture.members[2], "t2-0 t2-1 t2-2");
    next_generation(&fixture, 1);
    fixture.members[0] = fixture.members[1];
    fixture.members[1] = fixture.members[2];
    fixture.member_count = 2;
    solve(&fixture, ASSIGN_STICKY);
    expect(&fixture.members[0], "t0-0 t1-0 t1-1");
    expect(&fixture.members[1], "t2-0 t2-1 t2-2");
    arena_fini(&fixture.arena);
}

static void
test_sticky_keeps(void)
{
    static struct assign_partition first[] = {{"t0", 0}, {"t1", 1}, {"t3", 0}};
    static struct assign_partition third[] = {{"t1", 0}, {"t2", 1}};
    struct fixture fixture;
    set_up(&fixture, 4, 2, 2);
    fixture.members[0].owned = (struct assign_list){first, 3};
    fixture.members[1].owned = (struct assign_list){third, 2};
    solve(&fixture, ASSIGN_STICKY);
    CU_ASSERT_EQUAL(fixture.members[0].assignment.count, 4);
    CU_ASSERT_EQUAL(fixture.members[1].assignment.count, 4);
    for (size_t i = 0; i < 3; i++)
        CU_ASSERT_TRUE(
            assign_has(&fixture.members[0].assignment, first[i].topic, first[i].partition));
    for (size_t i = 0; i < 2; i++)
        CU_ASSERT_TRUE(
            assign_has(&fixture.members[1].assignment, third[i].topic, third[i].partition));
    arena_fini(&fixture.arena);
}

static void
test_old_claims(void)
{
    static struct assign_partition both[] = {{"t0", 0}, {"t0", 1}};
    struct fixture fixture;
    set_up(&fixture, 1, 2, 2);
    fixture.members[0].owned = fixture.members[1].owned = (struct assign_list){both, 2};
    fixture.members[0].generation = 3;
    fixture.members[1].generation = 4;
    solve(&fixture, ASSIGN_STICKY);
    CU_ASSERT_EQUAL(fixture.members[0].assignment.count, 1);
    CU_ASSERT_EQUAL(fixture.members[1].assignment.count, 1);
    arena_fini(&fixture.arena);
}

/* Claiming a partition does not take it from a member that owns it or may own it. */
static void
test_disputed_claims(void)
{
    static struct assign_partition both[] = {{"t0", 0}, {"t0", 1}};
    for (int32_t generation = 3; generation <= 4; generation++) {
        struct fixture fixture;
        set_up(&fixture, 1, 2, 2);
        fixture.members[0].owned = fixture.members[1].owned = (struct assign_list){both, 2};
        fixture.members[0].generation = generation;
        fixture.members[1].generation = 4;
        solve(&fixture, ASSIGN_COOPERATIVE);
        expect(&fixture.members[0], "");
        expect(&fixture.members[1], generation < 4 ? "t0-0" : "");
        next_generation(&fixture, 5);
        solve(&fixture, ASSIGN_COOPERATIVE);
        CU_ASSERT_EQUAL(fixture.members[0].assignment.count, 1);
        CU_ASSERT_EQUAL(fixture.members[1].assignment.count, 1);
        arena_fini(&fixture.arena);
    }
}

static void
test_cooperative(void)
{
    struct fixture fixture;
    set_up(&fixture, 1, 4, 2);
    fixture.member_count = 1;
    solve(&fixture, ASSIGN_COOPERATIVE);
    expect(&fixture.members[0], "t0-0 t0-1 t0-2 t0-3");
    next_generation(&fixture, 1);
    fixture.member_count = 2;
    solve(&fixture, ASSIGN_COOPERATIVE);
    CU_ASSERT_EQUAL(fixture.members[0].assignment.count, 2);
    CU_ASSERT_EQUAL(fixture.members[1].assignment.count, 0);
    next_generation(&fixture, 2);
    solve(&fixture, ASSIGN_COOPERATIVE);
    CU_ASSERT_EQUAL(fixture.members[0].assignment.count, 2);
    CU_ASSERT_EQUAL(fixture.members[1].assignment.count, 2);
    arena_fini(&fixture.arena);
}

static void
test_static_first(void)
{
    struct fixture fixture;
    set_up(&fixture, 1, 1, 2);
    fixture.members[1].instance_id = "z";
    solve(&fixture, ASSIGN_RANGE);
    expect(&fixture.members[0], "");
    expect(&fixture.members[1], "t0-0");
    arena_fini(&fixture.arena);
}

static void
check_assigned_once(struct fixture *fixture, size_t m)
{
    const struct assign_list *assignment = &fixture->members[m].assignment;
    for (size_t i = 0; i < assignment->count; i++) {
        size_t topic = (size_t)(assignment->items[i].topic[1] - '0');
        CU_ASSERT_FALSE(fixture->seen[topic][assignment->items[i].partition]);
        fixture->seen[topic][assignment->items[i].partition] = true;
        bool subscribed = false;
        for (size_t t = 0; t < fixture->members[m].topic_count; t++)
            subscribed =
                subscribed || strcmp(fixture->names[m][t], assignment->items[i].topic) == 0;
        CU_ASSERT_TRUE(subscribed);
    }
}

/* Each partition of a subscribed topic is assigned to exactly one of its subscribers. */
static void
check_complete(struct fixture *fixture)
{
    memset(fixture->seen, 0, sizeof fixture->seen);
    for (size_t m = 0; m < fixture->member_count; m++)
        check_assigned_once(fixture, m);
    for (size_t t = 0; t < fixture->topic_count; t++) {
        bool subscribed = false;
        for (size_t m = 0; m < fixture->member_count; m++)
            for (size_t i = 0; i < fixture->members[m].topic_count; i++)
                subscribed = subscribed || fixture->names[m][i] == topic_names[t];
        for (int32_t p = 0; p < fixture->topics[t].partitions; p++)
            CU_ASSERT_EQUAL(fixture->seen[t][p], subscribed);
    }
}

static void
random_fixture(struct fixture *fixture)
{
    set_up(fixture, 1 + (size_t)(rand() % TOPICS_MAX), 0, 1 + (size_t)(rand() % MEMBERS_MAX));
    for (size_t t = 0; t < fixture->topic_count; t++)
        fixture->topics[t].partitions = rand() % 16;
    for (size_t m = 0; m < fixture->member_count; m++) {
        fixture->members[m].topic_count = 0;
        for (size_t t = 0; t < fixture->topic_count; t++)
            if (rand() % 3 > 0)
                fixture->names[m][fixture->members[m].topic_count++] = topic_names[t];
    }
}

static void
test_random(void)
{
    srand(7);
    for (int round = 0; round < ROUNDS; round++) {
        struct fixture fixture;
        random_fixture(&fixture);
        for (int strategy = ASSIGN_RANGE; strategy <= ASSIGN_STICKY; strategy++) {
            solve(&fixture, (enum assign_strategy)strategy);
            check_complete(&fixture);
        }
        next_generation(&fixture, 1);
        solve(&fixture, ASSIGN_COOPERATIVE);
        for (size_t m = 0; m < fixture.member_count; m++) /* nothing has changed */
            CU_ASSERT_EQUAL(fixture.members[m].assignment.count, fixture.members[m].owned.count);
        fixture.members[0] = fixture.members[--fixture.member_count];
        memcpy(fixture.names[0], fixture.names[fixture.member_count], sizeof fixture.names[0]);
        fixture.members[0].topics = fixture.names[0];
        solve(&fixture, ASSIGN_COOPERATIVE);
        next_generation(&fixture, 2);
        solve(&fixture, ASSIGN_COOPERATIVE);
        check_complete(&fixture);
        arena_fini(&fixture.arena);
    }
}

static void
test_subscription_bytes(void)
{
    static const uint8_t expected[] = {0, 3, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 4, 0, 0, 0, 5, 0, 0, 0,
        1, 0, 1, 't', 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 5, 0xff, 0xff};
    static struct assign_partition previous[] = {{"t", 2}, {"t", 1}};
    static const char *const topics[] = {"t"};
    struct assign_list owned = {previous, 2};
    struct buf out;
    buf_init(&out);
    CU_ASSERT_EQUAL_FATAL(
        assign_encode_subscription(ASSIGN_COOPERATIVE, topics, 1, &owned, 5, &out), 0);
    CU_ASSERT_EQUAL_FATAL(out.length, sizeof expected);
    CU_ASSERT_EQUAL(memcmp(out.data, expected, sizeof expected), 0);
    buf_fini(&out);
}

/* As in Kafka's StickyAssignor: the previous assignment by topic, then the generation. */
static void
test_sticky_bytes(void)
{
    static const uint8_t expected[] = {0, 3, 0, 0, 0, 2, 0, 1, 'a', 0, 1, 'b', 0, 0, 0, 34, 0, 0, 0,
        2, 0, 1, 'a', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 1, 'b', 0, 0, 0, 1, 0, 0, 0, 1, 0, 0,
        0, 7, 0, 0, 0, 0, 0, 0, 0, 7, 0xff, 0xff};
    static const uint8_t nothing[] = {0, 3, 0, 0, 0, 1, 0, 1, 'a', 0xff, 0xff, 0xff, 0xff, 0, 0, 0,
        0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff};
    static struct assign_partition previous[] = {{"b", 1}, {"a", 3}, {"a", 0}};
    static const char *const topics[] = {"a", "b"};
    struct assign_list owned = {previous, 3}, none = {NULL, 0};
    struct buf out;
    buf_init(&out);
    CU_ASSERT_EQUAL(assign_encode_subscription(ASSIGN_STICKY, topics, 2, &owned, 7, &out), 0);
    CU_ASSERT_EQUAL_FATAL(out.length, sizeof expected);
    CU_ASSERT_EQUAL(memcmp(out.data, expected, sizeof expected), 0);
    buf_clear(&out);
    for (int strategy = ASSIGN_RANGE; strategy <= ASSIGN_STICKY; strategy++) {
        buf_clear(&out);
        CU_ASSERT_EQUAL(
            assign_encode_subscription((enum assign_strategy)strategy, topics, 1, &none, -1, &out),
            0);
        CU_ASSERT_EQUAL_FATAL(out.length, sizeof nothing);
        CU_ASSERT_EQUAL(memcmp(out.data, nothing, sizeof nothing), 0);
    }
    buf_fini(&out);
}

/* Subscriptions as written by Kafka clients of each version. */
static void
test_versions_read(void)
{
    static const uint8_t v1[] = {0, 1, 0, 0, 0, 1, 0, 1, 't', 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1, 0,
        1, 't', 0, 0, 0, 1, 0, 0, 0, 2};
    static const uint8_t v2[] = {0, 2, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, 't', 0,
        0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 6};
    static const uint8_t v3[] = {0, 3, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, 't', 0,
        0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 6, 0, 2, 'e', 'u'};
    static const uint8_t sticky_v0[] = {
        0, 0, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 15, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 1, 0, 0, 0, 2};
    static const struct {
        const uint8_t *bytes;
        size_t size;
        enum assign_strategy strategy;
        int32_t generation;
    } items[] = {{v1, sizeof v1, ASSIGN_COOPERATIVE, -1}, {v2, sizeof v2, ASSIGN_COOPERATIVE, 6},
        {v3, sizeof v3, ASSIGN_COOPERATIVE, 6}, {sticky_v0, sizeof sticky_v0, ASSIGN_STICKY, -1}};
    for (size_t i = 0; i < sizeof items / sizeof items[0]; i++) {
        struct assign_member member = {0};
        struct arena arena;
        arena_init(&arena, 1 << 16);
        struct bytes data = {items[i].bytes, (int32_t)items[i].size};
        CU_ASSERT_EQUAL(assign_decode_subscription(items[i].strategy, data, &arena, &member), 0);
        CU_ASSERT_EQUAL_FATAL(member.owned.count, 1);
        CU_ASSERT_TRUE(assign_has(&member.owned, "t", 2));
        CU_ASSERT_EQUAL(member.generation, items[i].generation);
        arena_fini(&arena);
    }
}

static void
test_subscription_read(void)
{
    static const uint8_t old[] = {0, 0, 0, 0, 0, 1, 0, 1, 't', 0xff, 0xff, 0xff, 0xff};
    static struct assign_partition previous[] = {{"t", 1}, {"t", 2}};
    static const char *const topics[] = {"t"};
    struct assign_list owned = {previous, 2};
    struct assign_member member = {0};
    struct arena arena;
    struct buf out;
    arena_init(&arena, 1 << 16);
    buf_init(&out);
    struct bytes data = {old, sizeof old};
    CU_ASSERT_EQUAL(assign_decode_subscription(ASSIGN_RANGE, data, &arena, &member), 0);
    CU_ASSERT_STRING_EQUAL(member.topics[0], "t");
    CU_ASSERT_EQUAL(member.owned.count, 0);
    CU_ASSERT_EQUAL(member.generation, -1);
    CU_ASSERT_EQUAL(assign_encode_subscription(ASSIGN_STICKY, topics, 1, &owned, 9, &out), 0);
    data = (struct bytes){out.data, (int32_t)out.length};
    CU_ASSERT_EQUAL(assign_decode_subscription(ASSIGN_STICKY, data, &arena, &member), 0);
    CU_ASSERT_EQUAL(member.owned.count, 2);
    CU_ASSERT_EQUAL(member.generation, 9);
    for (int32_t n = 0; n < data.len; n++) {
        struct bytes truncated = {out.data, n};
        CU_ASSERT_TRUE(assign_decode_subscription(ASSIGN_STICKY, truncated, &arena, &member) < 0);
    }
    /* A future version with extra trailing fields. */
    bytes_put_i16(out.data, 9);
    buf_put(&out, "more", 4);
    data = (struct bytes){out.data, (int32_t)out.length};
    CU_ASSERT_EQUAL(assign_decode_subscription(ASSIGN_STICKY, data, &arena, &member), 0);
    CU_ASSERT_EQUAL(member.owned.count, 2);
    buf_fini(&out);
    arena_fini(&arena);
}

static void
test_assignment_bytes(void)
{
    static const uint8_t expected[] = {
        0, 3, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 1, 0, 0, 0, 7, 0xff, 0xff, 0xff, 0xff};
    static struct assign_partition items[] = {{"t", 7}};
    struct assign_list assignment = {items, 1}, decoded;
    struct arena arena;
    struct buf out;
    arena_init(&arena, 1 << 16);
    buf_init(&out);
    CU_ASSERT_EQUAL(assign_encode_assignment(&assignment, &out), 0);
    CU_ASSERT_EQUAL_FATAL(out.length, sizeof expected);
    CU_ASSERT_EQUAL(memcmp(out.data, expected, sizeof expected), 0);
    struct bytes data = {out.data, (int32_t)out.length};
    CU_ASSERT_EQUAL(assign_decode_assignment(data, &arena, &decoded), 0);
    CU_ASSERT_TRUE(decoded.count == 1 && assign_has(&decoded, "t", 7));
    CU_ASSERT_EQUAL(assign_decode_assignment((struct bytes){NULL, 0}, &arena, &decoded), 0);
    CU_ASSERT_EQUAL(decoded.count, 0);
    buf_fini(&out);
    arena_fini(&arena);
}

static void
test_names(void)
{
    enum assign_strategy found[ASSIGN_STRATEGIES];
    CU_ASSERT_EQUAL(assign_parse("range,cooperative-sticky", found), 2);
    CU_ASSERT_EQUAL(found[1], ASSIGN_COOPERATIVE);
    CU_ASSERT_TRUE(assign_parse("range,range", found) < 0);
    CU_ASSERT_TRUE(assign_parse("", found) < 0);
    CU_ASSERT_TRUE(assign_parse("range,", found) < 0);
    CU_ASSERT_TRUE(assign_parse("Range", found) < 0);
}

static const struct unit_case cases[] = {
    {"range: assigns contiguous ranges", test_range},
    {"roundrobin: alternates, even with different subscriptions", test_round_robin},
    {"sticky: unowned partitions go to their subscribers", test_sticky},
    {"sticky: members keep their partitions", test_sticky_keeps},
    {"sticky: the newer generation's claim wins", test_old_claims},
    {"cooperative: a disputed partition is revoked before it moves", test_disputed_claims},
    {"cooperative: revokes in one generation and assigns in the next", test_cooperative},
    {"static members come first", test_static_first},
    {"each partition has exactly one owner in random groups", test_random},
    {"a subscription matches Kafka's encoding", test_subscription_bytes},
    {"sticky user data matches Kafka's encoding", test_sticky_bytes},
    {"decodes subscriptions of all versions", test_versions_read},
    {"handles old, truncated and future subscriptions", test_subscription_read},
    {"an assignment matches Kafka's encoding", test_assignment_bytes},
    {"parses strategy names", test_names},
    {NULL, NULL},
};

void
register_assignor(void)
{
    unit_register("assignor", cases);
}
