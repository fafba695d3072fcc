/* SPDX-License-Identifier: Apache-2.0
 * The assignors of consumer groups, on examples and on random groups.
 */
#include "coordinator/group/consumer_internal.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TOPICS = 6, RANDOM_GROUPS = 300, RANDOM_STEPS = 12, PARTITIONS_MAX = 20 };

static const char *const names[TOPICS] = {"a", "b", "c", "d", "e", "f"};
static int32_t partition_counts[TOPICS]; /* 0 for a topic that does not exist */
static struct groups groups;
static struct consumer_group *group;

static bool
find_topic(void *context, const char *name, struct group_topic *topic)
{
    (void)context;
    *topic = (struct group_topic){{{(uint8_t)name[0]}}, partition_counts[name[0] - 'a']};
    return topic->partition_count > 0;
}

static int
open_entry(void *context, struct consumer_group *opened)
{
    (void)context;
    (void)opened;
    return 0;
}

static void
close_entry(void *entry)
{
    (void)entry;
}

static int
reserve_entry(void *entry, const char *user, size_t bytes)
{
    (void)entry;
    (void)user;
    (void)bytes;
    return 0;
}

static void
set_up(void)
{
    const struct group_ops ops = {.find_topic = find_topic,
        .open_entry = open_entry,
        .close_entry = close_entry,
        .reserve_entry = reserve_entry};

    memset(partition_counts, 0, sizeof partition_counts);
    groups_init(&groups, &ops, &(struct group_config){.bytes_max = INT32_MAX});
    struct group *base = groups_add(&groups, "g", NULL);
    CU_ASSERT_FATAL(base && consumer_attach(&groups, base) == 0);
    group = base->consumer;
}

static void
tear_down(void)
{
    groups_fini(&groups);
    CU_ASSERT_EQUAL(groups.memory.total, 0);
}

/** Adds a member that reads the topics whose bits are set. */
static void
add_member(unsigned topics, enum consumer_assignor assignor)
{
    static int last_id;
    char id[16];
    const char *items[TOPICS];
    struct consumer_interest interest = {.named = {items, 0}};
    for (int i = 0; i < TOPICS; i++)
        if (topics >> i & 1)
            items[interest.named.count++] = names[i];

    snprintf(id, sizeof id, "%d", ++last_id);
    struct consumer_member *member =
        consumer_add(group, &(struct member_identity){.id = id}, &interest, NULL);
    CU_ASSERT_PTR_NOT_NULL_FATAL(member);
    member->assignor = assignor;
}

/** Computes the target and makes it the ownership. Returns how many partitions change owners. */
static int
rebalance(void)
{
    int moves = 0;
    CU_ASSERT_FATAL(assignor_run(group));

    for (struct consumer_topic *topic = group->topics; topic; topic = topic->hh.next)
        for (struct consumer_partition *p = topic->partitions;
             p < topic->partitions + topic->partition_count; p++) {
            moves += p->owner && p->owner != p->target;
            p->owner = p->target;
        }

    consumer_link_partitions(group);
    return moves;
}

static int
load_of(const struct consumer_member *member)
{
    int load = 0;
    for (const struct consumer_partition *p = member->target; p; p = p->next_target)
        load++;
    return load;
}

static bool
subscribes(const struct consumer_member *member, const char *topic)
{
    const struct consumer_names *named = &member->subscription->interest.named;
    for (int32_t i = 0; i < named->count; i++)
        if (strcmp(named->items[i], topic) == 0)
            return true;
    return false;
}

/** Checks that each partition has a subscriber, and that no other one has two partitions fewer. */
static void
expect_balanced(void)
{
    for (const struct consumer_member *m = group->first; m; m = m->next)
        for (int i = 0; i < TOPICS; i++) {
            if (!subscribes(m, names[i]) || partition_counts[i] == 0)
                continue;

            const struct consumer_topic *topic =
                consumer_find_topic(group, &(struct uuid){{(uint8_t)names[i][0]}});
            CU_ASSERT_FATAL(topic && topic->partition_count == partition_counts[i]);
            for (int32_t j = 0; j < topic->partition_count; j++) {
                const struct consumer_member *target = topic->partitions[j].target;
                CU_ASSERT_FATAL(target && subscribes(target, names[i]));
                CU_ASSERT_FATAL(load_of(target) <= load_of(m) + 1);
            }
        }
}

static void
expect_owners(const char *topic_name, const char *expected)
{
    const struct consumer_topic *topic =
        consumer_find_topic(group, &(struct uuid){{(uint8_t)topic_name[0]}});
    CU_ASSERT_FATAL(topic && topic->partition_count == (int32_t)strlen(expected));
    for (int32_t i = 0; i < topic->partition_count; i++)
        CU_ASSERT_EQUAL(topic->partitions[i].owner->index, expected[i] - '0');
}

static void
test_range(void)
{
    set_up();
    partition_counts[0] = partition_counts[1] = 5;
    partition_counts[2] = 2;
    add_member(0x7, CONSUMER_ASSIGNOR_RANGE);
    add_member(0x7, CONSUMER_ASSIGNOR_ANY);
    add_member(0x7, CONSUMER_ASSIGNOR_ANY);

    rebalance();
    expect_owners("a", "00112");
    expect_owners("b", "00112");
    expect_owners("c", "01");

    add_member(0x1, CONSUMER_ASSIGNOR_UNIFORM);
    rebalance();
    CU_ASSERT_EQUAL(group->assignor, CONSUMER_ASSIGNOR_UNIFORM);
    tear_down();
}

static void
test_fewest_moves(void)
{
    set_up();
    partition_counts[0] = 7;
    partition_counts[1] = 53;
    add_member(0x3, CONSUMER_ASSIGNOR_ANY);
    rebalance();

    for (int members = 2; members < 70; members++) {
        add_member(0x3, CONSUMER_ASSIGNOR_ANY);
        CU_ASSERT_EQUAL(rebalance(), 60 / members);
        expect_balanced();
    }

    while (group->member_count > 1) {
        consumer_drop(group->first, BUS_ERR_UNKNOWN_MEMBER_ID);
        CU_ASSERT_EQUAL(rebalance(), 0);
        expect_balanced();
    }
    tear_down();
}

static void
change_randomly(unsigned *seed)
{
    int kind = rand_r(seed) % 4, topic = rand_r(seed) % TOPICS;
    if (kind == 0 && group->first)
        consumer_drop(group->first, BUS_ERR_UNKNOWN_MEMBER_ID);
    else if (kind == 1)
        partition_counts[topic] += rand_r(seed) % PARTITIONS_MAX;
    else
        add_member((unsigned)rand_r(seed), CONSUMER_ASSIGNOR_ANY);
}

static void
test_random(void)
{
    for (unsigned run = 0; run < RANDOM_GROUPS; run++) {
        unsigned seed = run;
        set_up();
        for (int i = 0; i < TOPICS; i++)
            partition_counts[i] = rand_r(&seed) % PARTITIONS_MAX;

        for (int step = 0; step < RANDOM_STEPS; step++) {
            change_randomly(&seed);
            rebalance();
            expect_balanced();

            /* A new coordinator computes the target again, which must move nothing. */
            CU_ASSERT_EQUAL_FATAL(rebalance(), 0);
        }
        tear_down();
    }
}

static const struct unit_case cases[] = {
    {"range gives a member the same numbers of equal topics, if most members want it", test_range},
    {"uniform moves only what a new member needs", test_fewest_moves},
    {"uniform balances any subscriptions, and keeps its own result", test_random},
    {NULL, NULL},
};

void
register_group_assignor(void)
{
    unit_register("group_assignor", cases);
}
