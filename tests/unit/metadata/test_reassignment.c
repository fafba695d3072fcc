/* SPDX-License-Identifier: Apache-2.0
 * Tests of reassignments in the metadata, and of the planner.
 */
#include "base/err.h"
#include "lib/metadata_apply.h"
#include "metadata/planner.h"
#include "metadata/reassignment.h"
#include "metadata/space_budget.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { BROKERS_MAX = 9 };

static struct metadata_image image;
static struct space_budget budget, *space; /* the latter is NULL unless a test has reports */

static int
apply(struct metadata_record record)
{
    struct metadata_delta delta;
    int rc = image_apply(&image, &record, &delta);
    if (rc == 0)
        metadata_delta_fini(&delta);
    return rc;
}

#define APPLY(kind, ...) apply((struct metadata_record){.type = METADATA_##kind, __VA_ARGS__})
#define MUST_APPLY(kind, ...) CU_ASSERT_EQUAL_FATAL(APPLY(kind, __VA_ARGS__), 0)

/** Adds one broker for each character, which names its rack; a space stands for none. */
static void
add_brokers(const char *racks)
{
    for (; *racks; racks++) {
        uint8_t node = (uint8_t)(image.node_count + 1);
        struct node_addresses addresses = {
            .key = {node}, .host = "host", .port = node, .rack = {*racks == ' ' ? '\0' : *racks}};
        if (node == 1) {
            MUST_APPLY(NODE_REGISTER, .node = 1, .addresses = &addresses);
            MUST_APPLY(NODE_INVITE, .invite.uses = BROKERS_MAX, .invitation = {1});
        } else {
            MUST_APPLY(NODE_JOIN, .addresses = &addresses, .invitation = {1});
            MUST_APPLY(NODE_UNFENCE, .node = node);
        }
    }
}

static void
start(const char *racks)
{
    image_init(&image, NULL);
    space = NULL;
    add_brokers(racks);
}

static const struct topic_image *
create(const char *name, int32_t partitions, int32_t factor)
{
    MUST_APPLY(TOPIC_CREATE, .name = name, .id = {{(uint8_t)(image.topic_count + 1)}},
        .topic.partition_count = partitions, .factor = factor);
    return image_find_topic(&image, name);
}

/* ---- one partition --------------------------------------------------------------------------- */

static const struct partition_info *
partition(void)
{
    return image.by_name[0]->partitions;
}

static struct replica_assignment
nodes_of(const char *digits)
{
    struct replica_assignment list = {0};
    while (*digits)
        list.nodes[list.count++] = *digits++ - '0';
    return list;
}

static void
start_with(const char *replicas)
{
    start("        ");
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = {{1}}, .topic.partition_count = 1,
        .replicas = nodes_of(replicas));
}

static char *
put_digits(char *at, char prefix, const int32_t *nodes, int32_t count)
{
    *at++ = prefix;
    for (int32_t i = 0; i < count; i++)
        *at++ = (char)('0' + nodes[i]);
    *at = '\0';
    return at;
}

/** Describes the partition as "LEADER@EPOCH REPLICAS/ISR>TARGET". */
static const char *
state(void)
{
    static char text[64];
    const struct partition_info *p = partition();
    char *at = text + snprintf(text, sizeof text, "%d@%d", p->leader, p->leader_epoch);
    at = put_digits(at, ' ', p->replicas, p->replica_count);
    at = put_digits(at, '/', p->isr, p->isr_count);
    put_digits(at, '>', p->target.nodes, p->target.count);
    return text;
}

#define EXPECT(text) CU_ASSERT_STRING_EQUAL(state(), text)

static int
reassign(const char *target)
{
    struct partition_change move = {.partition_epoch = -1, .isr = nodes_of(target)};
    return APPLY(PARTITION_REASSIGN, .id = {{1}}, .partitions = &move, .partition_count = 1);
}

static void
change(int32_t leader, const char *isr)
{
    struct partition_change c = {
        {{1}}, 0, partition()->partition_epoch, leader, nodes_of(isr), {0}};
    MUST_APPLY(
        PARTITION_CHANGE, .node = partition()->leader, .partitions = &c, .partition_count = 1);
}

static int64_t
min_isr(void)
{
    char buffer[SETTING_FORMAT_BYTES];
    return strtol(
        topic_format_setting(image.by_name[0], TOPIC_MIN_INSYNC_REPLICAS, buffer), NULL, 10);
}

static int
load_entry(void *copy, const struct image_entry *entry)
{
    return image_load_entry(copy, entry);
}

static void
test_move(void)
{
    struct metadata_image copy;
    start_with("123");

    CU_ASSERT_EQUAL(reassign("423"), 0);
    EXPECT("1@0 1234/123>423");

    image_init(&copy, NULL);
    CU_ASSERT_EQUAL_FATAL(image_encode(&image, load_entry, &copy), 0);
    CU_ASSERT(memcmp(copy.by_name[0]->partitions, partition(), sizeof *partition()) == 0);
    CU_ASSERT(copy.nodes[1].is_new && !copy.nodes[0].is_new);
    image_fini(&copy);

    change(2, "123"); /* a handover before the new replica is in sync */
    EXPECT("2@1 1234/123>423");

    change(2, "1234");
    EXPECT("2@1 1234/1234>423");
    change(4, "1234");
    EXPECT("4@2 423/423>");
    image_fini(&image);
}

static void
test_safety(void)
{
    start_with("123");

    MUST_APPLY(NODE_FENCE, .node = 2);
    CU_ASSERT_EQUAL(reassign("12"), 0); /* would trade a live replica for a dead one */
    CU_ASSERT_EQUAL(reassignment_next_leader(partition(), 1), -1);

    CU_ASSERT_EQUAL(reassign("124"), 0);
    change(1, "134");
    CU_ASSERT_EQUAL(reassignment_next_leader(partition(), 2), 1);
    MUST_APPLY(NODE_FENCE, .node = 4);
    CU_ASSERT_EQUAL(reassignment_next_leader(partition(), 2), -1);

    CU_ASSERT_EQUAL(reassign("129"), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    CU_ASSERT_EQUAL(reassign("5678"), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    image_fini(&image);
}

static void
test_cancel(void)
{
    start_with("1");

    CU_ASSERT(reassign("234") == 0 && min_isr() == 2);
    EXPECT("1@1 1234/1>234");

    MUST_APPLY(NODE_FENCE, .node = 1);
    CU_ASSERT(reassign("") == 0 && min_isr() == 1);
    EXPECT("1@3 1/1>");

    MUST_APPLY(NODE_UNFENCE, .node = 1);
    CU_ASSERT_EQUAL(reassign("23"), 0);
    change(1, "12");
    CU_ASSERT_EQUAL(reassign(""), 0); /* broker 2 might have been elected, so it leaves later */
    EXPECT("1@5 12/12>1");

    change(1, "12");
    EXPECT("1@6 1/1>");
    image_fini(&image);
}

static void
test_unclean_election(void)
{
    start_with("12");
    MUST_APPLY(NODE_FENCE, .node = 2);
    MUST_APPLY(NODE_FENCE, .node = 1);
    MUST_APPLY(NODE_UNFENCE, .node = 2);
    EXPECT("-1@1 12/1>");

    MUST_APPLY(PARTITION_ELECT, .id = {{1}},
        .partitions = &(struct partition_change){.partition = 0}, .partition_count = 1);
    EXPECT("2@2 12/2>");
    image_fini(&image);
}

/* ---- the planner ----------------------------------------------------------------------------- */

struct loads {
    int replicas[BROKERS_MAX + 1], leaders[BROKERS_MAX + 1];
};

static struct loads
count_loads(void)
{
    struct loads loads = {0};
    for (size_t t = 0; t < image.topic_count; t++)
        for (int32_t i = 0; i < image.by_name[t]->partition_count; i++) {
            struct replica_assignment all = reassignment_result(&image.by_name[t]->partitions[i]);
            loads.leaders[all.nodes[0]]++;
            for (int32_t j = 0; j < all.count; j++)
                loads.replicas[all.nodes[j]]++;
        }
    return loads;
}

static int
spread(const int *counts)
{
    int low = INT32_MAX, high = 0;
    for (size_t node = 1; node <= image.node_count; node++) {
        low = counts[node] < low ? counts[node] : low;
        high = counts[node] > high ? counts[node] : high;
    }
    return high - low;
}

/** Starts the moves of a plan, and returns the number of replicas that they copy. */
static int
run_plan(const struct plan_goal *goal)
{
    struct metadata_record record;
    struct plan plan;
    int copies = 0;
    CU_ASSERT_EQUAL_FATAL(
        goal ? planner_run(&image, goal, &plan) : planner_run_automatic(&image, space, &plan), 0);

    for (size_t at = 0; at < (size_t)plan.count; at++) {
        const struct partition_change *m = &plan.moves[at];
        const struct partition_info *p =
            &image_find_topic_by_id(&image, &m->topic_id)->partitions[m->partition];
        for (int32_t i = 0; i < m->isr.count; i++)
            copies += !nodes_contain(p->replicas, p->replica_count, m->isr.nodes[i]);
    }

    for (size_t at = 0; at < plan.count;) {
        at = plan_record(&plan, at, &record);
        CU_ASSERT_EQUAL(apply(record), 0);
    }
    plan_fini(&plan);
    return copies;
}

static size_t
count_moves(const struct plan_goal *goal)
{
    struct plan plan;
    CU_ASSERT_EQUAL_FATAL(planner_run(&image, goal, &plan), 0);
    size_t count = plan.count;
    plan_fini(&plan);
    return count;
}

/** Returns the fewest copies after which the counts of replicas differ by at most one. */
static int
fewest_copies(const struct loads *loads)
{
    int brokers = (int)image.node_count, total = 0, surplus = 0, shortage = 0;
    for (int node = 1; node <= brokers; node++)
        total += loads->replicas[node];

    int low = total / brokers, high = (total + brokers - 1) / brokers;
    for (int node = 1; node <= brokers; node++) {
        surplus += loads->replicas[node] > high ? loads->replicas[node] - high : 0;
        shortage += loads->replicas[node] < low ? low - loads->replicas[node] : 0;
    }
    return surplus > shortage ? surplus : shortage;
}

static void
test_balance(void)
{
    static const struct plan_goal balance = {.balances = true, .moves_unreplicated = true};
    for (unsigned round = 0, seed = 1; round < 500; round++) {
        bool is_mixed = round % 2;
        /* The random index shortens the string, and so chooses the number of brokers. */
        start(&"     "[rand_r(&seed) % 5]);
        int32_t factor = 1 + rand_r(&seed) % (int)image.node_count;
        for (char name[] = "a"; name[0] < 'e'; name[0]++)
            create(name, 1 + rand_r(&seed) % 12,
                is_mixed ? 1 + rand_r(&seed) % (int)image.node_count : factor);
        add_brokers(&"  "[rand_r(&seed) % 2]);

        struct loads before = count_loads();
        int copies = run_plan(&balance);
        struct loads after = count_loads();

        CU_ASSERT(spread(after.replicas) <= 1 && spread(after.leaders) <= 1);
        /* With different factors, even leaders can take further copies. */
        CU_ASSERT(is_mixed || copies == fewest_copies(&before));
        CU_ASSERT_EQUAL(count_moves(&balance), 0);
        image_fini(&image);
    }
}

static void
test_topics_are_spread(void)
{
    start(" ");
    create("a", 12, 1);
    const struct topic_image *topic = create("b", 12, 1);
    add_brokers(" ");

    CU_ASSERT_EQUAL(
        run_plan(&(struct plan_goal){.balances = true, .moves_unreplicated = true}), 12);

    int moved = 0;
    for (int32_t i = 0; i < topic->partition_count; i++)
        moved += topic->partitions[i].target.count;
    CU_ASSERT_EQUAL(moved, 6);
    image_fini(&image);
}

static void
test_unreplicated_stay(void)
{
    for (unsigned round = 0, seed = 1; round < 100; round++) {
        start(&"aab"[rand_r(&seed) % 2]);
        const struct topic_image *own = create("own", 1 + rand_r(&seed) % 12, 1);
        create("shared", 6 + rand_r(&seed) % 12, 2);
        add_brokers(&"cb"[rand_r(&seed) % 2]);

        CU_ASSERT(run_plan(round % 2 ? NULL : &(struct plan_goal){.balances = true}) > 0);
        for (int32_t i = 0; i < own->partition_count; i++)
            CU_ASSERT_EQUAL(own->partitions[i].target.count, 0);
        CU_ASSERT_EQUAL(run_plan(NULL), 0);
        image_fini(&image);
    }
}

static void
expect_three_racks(const struct topic_image *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        struct replica_assignment all = reassignment_result(&topic->partitions[i]);
        unsigned racks = 0;
        for (int32_t j = 0; j < all.count; j++)
            racks |= 1U << (image_find_node(&image, all.nodes[j])->addresses.rack[0] - 'a');
        CU_ASSERT_EQUAL(racks, 7);
    }
}

static void
test_racks(void)
{
    start("aab");
    const struct topic_image *old = create("old", 12, 3);
    add_brokers("bcc");

    expect_three_racks(create("new", 12, 3));

    run_plan(NULL);
    expect_three_racks(old);
    struct loads loads = count_loads();
    CU_ASSERT(spread(loads.replicas) <= 1 && spread(loads.leaders) <= 1);
    CU_ASSERT_EQUAL(count_moves(&(struct plan_goal){.balances = true}), 0);
    image_fini(&image);
}

static void
test_automatic(void)
{
    struct setting_change off = {"cluster.auto.rebalance", "false", SETTING_OP_SET};
    start(" ");
    const struct topic_image *offsets = create("__consumer_offsets", 2, 1);
    create("t", 6, 1);
    MUST_APPLY(BROKER_ALTER, .node = -1, .settings = &off, .setting_count = 1);
    add_brokers("  ");

    /* Only the internal topic changes: each of its two partitions gains two replicas. */
    CU_ASSERT(run_plan(NULL) == 4 && offsets->partitions->target.count == 3);
    CU_ASSERT(run_plan(NULL) == 0 && count_loads().leaders[1] == 8);

    /* The drain copies the six partitions of "t". */
    MUST_APPLY(NODE_DRAIN, .node = 1, .drain.mode = DRAIN_START_REDUCING);
    CU_ASSERT_EQUAL(run_plan(NULL), 6);
    struct loads loads = count_loads();
    CU_ASSERT(loads.replicas[1] == 0 && loads.replicas[2] == 5 && loads.leaders[2] == 4);
    CU_ASSERT_EQUAL(settings_int(&offsets->settings, TOPIC_MIN_INSYNC_REPLICAS), 1);
    image_fini(&image);
}

static void
test_factor(void)
{
    struct plan plan;
    start("    ");
    struct plan_goal goal = {.topic = create("t", 12, 3), .factor = 5};
    CU_ASSERT_EQUAL(planner_run(&image, &goal, &plan), -BUS_ERR_INVALID_REPLICATION_FACTOR);

    for (goal.factor = 2; goal.factor >= 1; goal.factor--) {
        CU_ASSERT_EQUAL(run_plan(&goal), 0);
        struct loads loads = count_loads();
        CU_ASSERT(spread(loads.replicas) == 0 && spread(loads.leaders) == 0);
        CU_ASSERT_EQUAL(min_isr(), 1);
    }
    image_fini(&image);
}

static void
test_factor_of_one(void)
{
    start("   ");
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = {{1}}, .topic.partition_count = 6,
        .replicas = nodes_of("213"));

    struct plan_goal goal = {.topic = image.by_name[0], .factor = 1};
    CU_ASSERT_EQUAL(run_plan(&goal), 0);

    for (int32_t i = 0; i < goal.topic->partition_count; i++) {
        struct replica_assignment result = reassignment_result(&goal.topic->partitions[i]);
        CU_ASSERT(result.count == 1 && result.nodes[0] == 2);
    }
    image_fini(&image);
}

/* ---- space ----------------------------------------------------------------------------------- */

enum { MIB = 1 << 20, RESERVE_MIB = 5, REPORTED_MAX = 16, SILENT = -1 };

/*
 * Lets each broker report its free disk space in MiB, unless that is SILENT. In every topic,
 * partition i has partition_mib[i], of which a replica outside the ISR has nothing yet.
 */
static void
report_space(const int *free_mib, const int *partition_mib)
{
    static struct broker_space_result_replica replicas[BROKERS_MAX][REPORTED_MAX];
    budget = (struct space_budget){0};
    space = &budget;

    for (int32_t node = 1; node <= (int32_t)image.node_count; node++) {
        struct broker_space_result report = {.disk_free = (int64_t)free_mib[node - 1] * MIB,
            .disk_reserve = RESERVE_MIB * MIB,
            .replicas = replicas[node - 1]};
        for (size_t t = 0; t < image.topic_count; t++) {
            const struct topic_image *topic = image.by_name[t];
            for (int32_t i = topic->partition_count; i-- > 0;)
                if (nodes_contain(topic->partitions[i].isr, topic->partitions[i].isr_count, node))
                    report.replicas[report.replicas_count++] = (struct broker_space_result_replica){
                        topic->id, i, (int64_t)partition_mib[i] * MIB};
        }
        if (free_mib[node - 1] != SILENT)
            space_budget_add_report(space, node, &report);
    }
    space_budget_claim_copies(space, &image);
}

static void
expect_no_space(const struct plan_goal *goal, const char *words)
{
    struct plan plan;
    CU_ASSERT_EQUAL(planner_run(&image, goal, &plan), -BUS_ERR_DISK_FULL);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), words));
}

static void
test_factor_fits(void)
{
    static const int sizes[] = {30, 60};
    start(" ");
    const struct topic_image *first = create("a", 2, 1), *second = create("b", 1, 1);
    add_brokers("  ");

    /* Besides twice the reserve, broker 2 has the space for either partition, and 3 for one. */
    report_space((int[]){0, 80, 50}, sizes);
    struct plan_goal goal = {.topic = first, .factor = 3, .space = space};
    expect_no_space(&goal, "broker 2 would need 90 MiB of disk space");
    goal.factor = 2;
    CU_ASSERT_EQUAL(run_plan(&goal), 2);
    CU_ASSERT(first->partitions[0].target.nodes[1] == 3);
    CU_ASSERT(first->partitions[1].target.nodes[1] == 2);

    /* Those moves have copied nothing yet, but their space is taken. */
    report_space((int[]){0, 80, 50}, sizes);
    goal.topic = second;
    expect_no_space(&goal, "can spare only 10 MiB besides the");

    /* A broker whose space is unknown gets nothing. */
    report_space((int[]){0, SILENT, SILENT}, sizes);
    expect_no_space(&goal, "has not reported");
    image_fini(&image);
}

static void
test_memory_fits(void)
{
    struct setting_change memory = {"storage.type", "memory", SETTING_OP_SET};
    start(" ");
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = {{1}}, .topic.partition_count = 1, .factor = 1,
        .settings = &memory, .setting_count = 1);
    add_brokers(" ");

    /* The broker has disk space, but no shared memory. */
    report_space((int[]){0, 99}, (int[]){1});
    struct plan_goal goal = {.topic = image.by_name[0], .factor = 2, .space = space};
    expect_no_space(&goal, "1 MiB of shared memory");

    report_space((int[]){0, 99}, (int[]){0});
    CU_ASSERT_EQUAL(run_plan(&goal), 1);
    image_fini(&image);
}

static void
test_explicit_moves_fit(void)
{
    start(" ");
    const struct topic_image *topic = create("t", 3, 1);
    add_brokers("  ");
    report_space((int[]){0, 70, 40}, (int[]){40, 30, 30});

    /* The move that fails claims nothing, not even on the broker that has the space. */
    struct replica_assignment both = nodes_of("123"), one = nodes_of("2");
    CU_ASSERT_EQUAL(space_budget_claim_move(space, topic, 0, &both), -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(space_budget_claim_move(space, topic, 1, &both), 0);
    CU_ASSERT_EQUAL(space_budget_claim_move(space, topic, 0, &one), -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(space_budget_claim_move(space, topic, 2, &one), 0);
    image_fini(&image);
}

static void
test_balance_fits(void)
{
    static const int sizes[] = {10, 10, 10, 10, 10, 10, 10, 10};
    struct plan plan;
    start("   ");
    create("t", 8, 3);
    add_brokers(" ");

    report_space((int[]){99, 99, 99, SILENT}, sizes);
    CU_ASSERT_EQUAL(run_plan(NULL), 0);

    /* Its part would be six replicas. It keeps four times the reserve. */
    report_space((int[]){0, 0, 0, 45}, sizes);
    CU_ASSERT(run_plan(NULL) == 2 && count_loads().replicas[4] == 2);

    report_space((int[]){0, 0, 0, 45}, sizes);
    CU_ASSERT_EQUAL(planner_run_automatic(&image, space, &plan), 0);
    CU_ASSERT(!plan.needs_space && plan.lacks_space == 1 << 3);
    plan_fini(&plan);
    image_fini(&image);
}

static void
test_drain_fits(void)
{
    static const int sizes[] = {50, 10};
    struct plan plan;
    start(" ");
    create("t", 2, 1);
    create("__consumer_offsets", 1, 1);
    add_brokers("  ");

    /* Together they have the space, but neither has it for the large partition. */
    report_space((int[]){0, 55, 55}, sizes);
    expect_no_space(
        &(struct plan_goal){.drained = &image.nodes[0], .space = space}, "can spare only 45 MiB");

    /* A broker that is down does not prevent the drain. */
    report_space((int[]){0, 55, SILENT}, sizes);
    CU_ASSERT(count_moves(&(struct plan_goal){.drained = &image.nodes[0], .space = space}) > 0);

    /* The large partition then waits until that broker reports. The internal one does not. */
    MUST_APPLY(NODE_DRAIN, .node = 1, .drain.mode = DRAIN_START_REDUCING);
    CU_ASSERT_EQUAL(planner_run_automatic(&image, space, &plan), 0);
    CU_ASSERT(plan.awaits_space);
    plan_fini(&plan);
    CU_ASSERT(run_plan(NULL) == 3 && count_loads().replicas[1] == 1);

    report_space((int[]){0, 55, 200}, sizes);
    CU_ASSERT(run_plan(NULL) == 1 && count_loads().replicas[1] == 0);
    image_fini(&image);
}

static const struct unit_case cases[] = {
    {"old replicas leave with a handover, after the new ones are in sync", test_move},
    {"a move does not end with fewer replicas in sync", test_safety},
    {"a cancellation restores the replicas and min.insync.replicas", test_cancel},
    {"an unclean election can be requested", test_unclean_election},
    {"a plan evens out replicas and leaders with the fewest copies", test_balance},
    {"each topic gives a part of its partitions to a new broker", test_topics_are_spread},
    {"a partition with a single replica moves only on request", test_unreplicated_stay},
    {"placement and plans put replicas in different racks", test_racks},
    {"drains and internal topics do not depend on cluster.auto.rebalance", test_automatic},
    {"a lower factor copies nothing and stays even", test_factor},
    {"a factor that returns to one leaves the partitions on their host", test_factor_of_one},
    {"a higher factor must fit, together with the moves in progress", test_factor_fits},
    {"a memory topic needs shared memory, unless it is empty", test_memory_fits},
    {"the moves of one request must fit together", test_explicit_moves_fit},
    {"a new broker gets only the replicas that fit", test_balance_fits},
    {"a drain moves only the replicas that fit", test_drain_fits},
    {NULL, NULL},
};

void
register_reassignment(void)
{
    unit_register("reassignment", cases);
}
