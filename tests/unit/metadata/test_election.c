/* SPDX-License-Identifier: Apache-2.0
 * Tests of the metadata of a cluster: joining, placement, elections and snapshots.
 */
#include "base/err.h"
#include "lib/metadata_apply.h"
#include "metadata/comparison.h"
#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

static struct metadata_image image;
static struct settings file;
static const struct uuid topic_id = {{1}};
static int unclean_count; /* the elections that no EXPECT_UNCLEAN() has taken yet */

static int
apply(struct metadata_record record)
{
    struct metadata_delta delta;
    int rc = image_apply(&image, &record, &delta);
    if (rc < 0)
        return rc;

    for (size_t i = 0; i < delta.change_count; i++)
        unclean_count +=
            comparison_is_unclean(delta.changes[i].partitions, delta.changes[i].topic->partitions);
    metadata_delta_fini(&delta);
    return 0;
}

#define APPLY(kind, ...) apply((struct metadata_record){.type = METADATA_##kind, __VA_ARGS__})
#define MUST_APPLY(kind, ...) CU_ASSERT_EQUAL_FATAL(APPLY(kind, __VA_ARGS__), 0)

#define EXPECT_UNCLEAN(count)                                                                      \
    do {                                                                                           \
        CU_ASSERT_EQUAL(unclean_count, count);                                                     \
        unclean_count = 0;                                                                         \
    } while (0)

static int
join(uint8_t key, int64_t time_ms)
{
    struct node_addresses addresses = {.key = {key}, .host = "host", .port = key};
    return APPLY(NODE_JOIN, .addresses = &addresses, .invitation = {1}, .time_ms = time_ms);
}

static void
start_cluster(uint8_t brokers)
{
    settings_init(&file, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    image_init(&image, &file);
    MUST_APPLY(NODE_REGISTER, .node = 1, .id = {{1}});
    MUST_APPLY(NODE_INVITE, .invite.uses = brokers, .invitation = {1}, .time_ms = 100);
    for (uint8_t node = 2; node <= brokers; node++) {
        CU_ASSERT_EQUAL_FATAL(join(node, 0), 0);
        MUST_APPLY(NODE_REGISTER, .node = node, .id = {{1}});
        MUST_APPLY(NODE_UNFENCE, .node = node);
    }
}

static void
stop_cluster(void)
{
    EXPECT_UNCLEAN(0);
    image_fini(&image);
    settings_fini(&file);
}

static void
set(const char *name, const char *value)
{
    struct setting_change setting = {name, value, SETTING_OP_SET};
    MUST_APPLY(TOPIC_ALTER, .id = topic_id, .settings = &setting, .setting_count = 1);
}

static void
start_with_topic(void)
{
    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1,
        .replicas = {{1, 2, 3}, 3});
}

static const struct partition_info *
partition(void)
{
    return image_find_topic(&image, "t")->partitions;
}

/** Describes the partition as "LEADER@EPOCH ISR/ELIGIBLE". */
static const char *
state(void)
{
    static char text[64];
    const struct partition_info *p = partition();
    int n = snprintf(text, sizeof text, "%d@%d ", p->leader, p->leader_epoch);
    for (int32_t i = 0; i < p->isr_count; i++)
        text[n++] = (char)('0' + p->isr[i]);
    text[n++] = '/';
    for (int32_t i = 0; i < p->eligible_count; i++)
        text[n++] = (char)('0' + p->eligible[i]);
    text[n] = '\0';
    return text;
}

#define EXPECT(text) CU_ASSERT_STRING_EQUAL(state(), text)

/* Applies a change twice. The repetition has an outdated epoch, and must have no effect. */
static void
change(int32_t leader, struct replica_assignment isr, int32_t node_epoch)
{
    struct partition_change c = {topic_id, 0, partition()->partition_epoch, leader, isr,
        {node_epoch, node_epoch, node_epoch}};
    int32_t proposer = partition()->leader;
    for (int repetition = 0; repetition < 2; repetition++) {
        MUST_APPLY(PARTITION_CHANGE, .node = proposer, .partitions = &c, .partition_count = 1);
        CU_ASSERT_EQUAL(partition()->partition_epoch, c.partition_epoch + 1);
    }
}

static void
reboot(int32_t node)
{
    int32_t boots = image_find_node(&image, node)->boots + 1;
    MUST_APPLY(
        NODE_REGISTER, .node = node, .id = {{2, (uint8_t)boots}}, .registration.boots = boots);
}

static void
test_join(void)
{
    start_cluster(2);

    /* The token admits two brokers until time 100, and broker 2 has used it. */
    CU_ASSERT_EQUAL(join(3, 101), -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "expired"));

    /* A broker that has joined may repeat its request, even after that time. */
    CU_ASSERT_EQUAL(join(3, 100), 0);
    CU_ASSERT_EQUAL(join(3, 500), 0);
    CU_ASSERT_EQUAL_FATAL(image.node_count, 3);
    CU_ASSERT(image.nodes[2].id == 3 && image.nodes[2].raft_id == 3 && image.nodes[2].is_fenced);

    CU_ASSERT_EQUAL(join(4, 0), -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "already been used"));

    CU_ASSERT_EQUAL(APPLY(NODE_REGISTER, .node = 4), -BUS_ERR_INVALID_REQUEST);
    stop_cluster();
}

static void
test_shared_settings(void)
{
    settings_init(&file, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    CU_ASSERT_EQUAL(settings_set_named(&file, "log.retention.ms", "5"), 0);
    CU_ASSERT_EQUAL(settings_set_named(&file, "log.roll.ms", "6"), 0);
    CU_ASSERT_EQUAL(settings_set_named(&file, "num.partitions", "7"), 0);
    image_init(&image, &file);
    MUST_APPLY(NODE_REGISTER, .node = 1);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1);
    const struct settings *topic = &image_find_topic(&image, "t")->settings;
    CU_ASSERT_EQUAL(settings_int(topic, TOPIC_SEGMENT_MS), 6);

    /* Only the first invitation copies shared settings into the metadata. */
    struct setting_change setting = {"log.retention.ms", "5", SETTING_OP_SET};
    MUST_APPLY(NODE_INVITE, .invite.uses = 1, .settings = &setting, .setting_count = 1);
    setting.name = "log.roll.ms";
    MUST_APPLY(
        NODE_INVITE, .invite.uses = 1, .invitation = {2}, .settings = &setting, .setting_count = 1);

    CU_ASSERT_EQUAL(settings_int(topic, TOPIC_RETENTION_MS), 5);
    CU_ASSERT_EQUAL(settings_source(topic, TOPIC_SEGMENT_MS), SETTING_FROM_DEFAULT);
    CU_ASSERT_EQUAL(settings_int(&image.settings, BROKER_NUM_PARTITIONS), 7);
    stop_cluster();
}

static void
expect_even(int32_t slack)
{
    int32_t leaders[8] = {0}, replicas[8] = {0};
    for (size_t t = 0; t < image.topic_count; t++)
        for (int32_t i = 0; i < image.by_name[t]->partition_count; i++) {
            const struct partition_info *p = &image.by_name[t]->partitions[i];
            leaders[p->leader]++;
            for (int32_t j = 0; j < p->replica_count; j++)
                replicas[p->replicas[j]]++;
        }

    for (size_t a = 0; a < image.node_count; a++)
        for (size_t b = 0; b < image.node_count; b++) {
            if (image.nodes[a].is_fenced || image.nodes[b].is_fenced)
                continue;
            CU_ASSERT(leaders[a + 1] - leaders[b + 1] <= slack);
            CU_ASSERT(replicas[a + 1] - replicas[b + 1] <= 2);
        }
}

static void
test_placement(void)
{
    for (uint8_t brokers = 3; brokers <= 5; brokers++) {
        start_cluster(brokers);
        for (uint8_t i = 1; i <= 30; i++) {
            char name[8];
            snprintf(name, sizeof name, "t%d", i);
            MUST_APPLY(
                TOPIC_CREATE, .name = name, .id = {{i}}, .topic.partition_count = 1 + i % 3 * 4);
            expect_even(1);
        }

        CU_ASSERT_EQUAL(image.by_name[0]->partitions->replica_count, 3);
        CU_ASSERT_EQUAL(image_min_isr(image.by_name[0], image.by_name[0]->partitions), 2);
        CU_ASSERT_EQUAL(APPLY(TOPIC_CREATE, .name = "u", .id = {{99}}, .topic.partition_count = 1,
                            .factor = brokers + 1),
            -BUS_ERR_INVALID_REPLICATION_FACTOR);
        stop_cluster();
    }

    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 12);
    MUST_APPLY(NODE_FENCE, .node = 1);
    expect_even(0);
    stop_cluster();
}

static void
test_fencing(void)
{
    start_with_topic();
    MUST_APPLY(NODE_FENCE, .node = 1);
    EXPECT("2@1 23/");

    /* Once the ISR is below min.insync.replicas, a replica that leaves it stays eligible. */
    MUST_APPLY(NODE_FENCE, .node = 3);
    EXPECT("2@1 2/3");
    MUST_APPLY(NODE_FENCE, .node = 2);
    EXPECT("-1@2 2/3");

    /* Broker 1 left before that, so it may lack committed records. */
    MUST_APPLY(NODE_UNFENCE, .node = 1);
    EXPECT("-1@2 2/3");
    MUST_APPLY(NODE_UNFENCE, .node = 3);
    EXPECT("3@3 3/2");

    change(3, (struct replica_assignment){{1, 3}, 2}, 0);
    EXPECT("3@3 13/");
    stop_cluster();
}

/* Records a broker's fault and deposes the broker. `changes` says whether that has an effect. */
static void
depose(int32_t node, enum broker_fault fault, bool changes)
{
    MUST_APPLY(NODE_FAULT, .node = node, .fault.cause = (int32_t)fault);
    CU_ASSERT_EQUAL(node_can_be_deposed(&image, image_find_node(&image, node)), changes);
    MUST_APPLY(NODE_DEPOSE, .node = node);
    CU_ASSERT(!node_can_be_deposed(&image, image_find_node(&image, node)));
}

static void
test_faults(void)
{
    start_with_topic();
    depose(1, FAULT_NONE, false);
    depose(2, FAULT_DISK_FULL, false);
    depose(1, FAULT_BROKEN_LINK, true);
    EXPECT("3@1 123/");

    depose(3, FAULT_DISK_FULL, false);
    depose(2, FAULT_NONE, false);
    depose(3, FAULT_DISK_STALLED, true); /* one healthy replica is less than min.insync.replicas */
    EXPECT("2@2 123/");

    depose(1, FAULT_NONE, false);
    depose(3, FAULT_DISK_STALLED, true);
    EXPECT("2@2 12/");

    depose(1, FAULT_UNREACHABLE, false);
    CU_ASSERT_EQUAL(image_find_node(&image, 1)->fault_count, 2);
    CU_ASSERT_EQUAL(image_find_node(&image, 3)->fault_count, 1);
    depose(2, FAULT_NONE, false);
    CU_ASSERT_EQUAL(image_find_node(&image, 2)->fault_count, 0);
    CU_ASSERT_EQUAL(
        APPLY(NODE_FAULT, .node = 1, .fault.cause = FAULT_COUNT), -BUS_ERR_INVALID_REQUEST);
    stop_cluster();
}

static void
test_unclean_election(void)
{
    start_with_topic();
    for (int32_t node = 1; node <= 3; node++)
        MUST_APPLY(NODE_FENCE, .node = node);
    MUST_APPLY(NODE_UNFENCE, .node = 1);
    EXPECT("-1@3 3/2");

    set("unclean.leader.election.enable", "true");
    EXPECT("1@4 1/");
    EXPECT_UNCLEAN(1);
    stop_cluster();

    /* A leader that withdraws and is elected again must not reuse offsets in its epoch. */
    start_with_topic();
    set("unclean.leader.election.enable", "true");
    MUST_APPLY(NODE_FENCE, .node = 2);
    MUST_APPLY(NODE_FENCE, .node = 3);
    EXPECT("1@0 1/3");

    struct partition_change lost = {.topic_id = topic_id};
    MUST_APPLY(REPLICA_LOST, .node = 1, .partitions = &lost, .partition_count = 1);
    EXPECT("1@1 1/");
    stop_cluster();
}

static void
test_truncation_epoch(void)
{
    start_with_topic();
    set("unclean.leader.election.enable", "true");

    MUST_APPLY(NODE_FENCE, .node = 1);
    reboot(1);
    MUST_APPLY(NODE_FENCE, .node = 2);
    CU_ASSERT(partition()->leader_epoch == 2 && partition()->truncation_epoch == 0);

    reboot(3);
    CU_ASSERT(partition()->truncation_epoch > 2);

    MUST_APPLY(NODE_FENCE, .node = 3);
    int32_t before = partition()->leader_epoch;
    MUST_APPLY(NODE_UNFENCE, .node = 1);
    CU_ASSERT(partition()->leader == 1 && partition()->truncation_epoch == before + 1);
    EXPECT_UNCLEAN(1);
    stop_cluster();
}

static void
test_isr_changes(void)
{
    start_with_topic();
    change(1, (struct replica_assignment){{1}, 1}, 0);
    EXPECT("1@0 1/23");

    set("min.insync.replicas", "1");
    EXPECT("1@0 1/");

    change(2, (struct replica_assignment){{1, 2}, 2}, 0); /* the successor is not in sync */
    EXPECT("1@0 1/");

    reboot(2);
    change(1, (struct replica_assignment){{1, 2}, 2}, 0); /* its progress predates the reboot */
    MUST_APPLY(NODE_FENCE, .node = 3);
    change(1, (struct replica_assignment){{1, 3}, 2}, 0);
    EXPECT("1@0 1/");

    change(1, (struct replica_assignment){{2, 1}, 2}, 1);
    change(2, (struct replica_assignment){{1, 2}, 2}, 0);
    EXPECT("2@1 12/");
    stop_cluster();
}

static void
lose(int32_t node, enum replica_loss_kind kind)
{
    struct partition_change lost = {.topic_id = topic_id};
    MUST_APPLY(REPLICA_LOST, .node = node, .replica_loss.kind = (int32_t)kind, .partitions = &lost,
        .partition_count = 1);
}

static void reload(void);

/** Also stores and loads the image, which must keep the state of the comparison. */
static void
send_report(int32_t node, struct replica_report report)
{
    report.topic_id = topic_id;
    report.leader_epoch += partition()->leader_epoch;
    MUST_APPLY(REPLICA_REPORT, .node = node,
        .report.node_epoch = image_find_node(&image, node)->epoch, .reports = &report,
        .report_count = 1);

    const struct partition_info before = *partition();
    reload();
    CU_ASSERT_EQUAL(memcmp(partition(), &before, sizeof before), 0);
}

#define REPORT(node, epoch, end, ...)                                                              \
    send_report(node,                                                                              \
        (struct replica_report){.log.last_epoch = (epoch), .log.end_offset = (end), __VA_ARGS__})

static void
time_out(int32_t node)
{
    CU_ASSERT_EQUAL(comparison_need(partition(), node), COMPARISON_NEEDS_TIMEOUT);
    REPORT(node, 0, 0, .has_waited = true);
}

static void
start_after_power_loss(void)
{
    start_with_topic();
    for (int32_t node = 1; node <= 3; node++)
        reboot(node);
    EXPECT("-1@4 3/12");
}

/** Broker 1 has stopped early, and is back. Broker 3 has rebooted, and broker 2 is still down. */
static void
start_with_one_candidate_down(void)
{
    start_with_topic();
    MUST_APPLY(NODE_FENCE, .node = 1);
    MUST_APPLY(NODE_FENCE, .node = 2);
    reboot(3);
    MUST_APPLY(NODE_UNFENCE, .node = 1);
    EXPECT("-1@4 3/2");
}

static void
test_continuous_replica(void)
{
    start_with_topic();
    reboot(1);
    EXPECT("2@1 23/1");
    change(2, (struct replica_assignment){{2, 3}, 2}, 0);
    EXPECT("2@1 23/");

    lose(3, REPLICA_WITHDRAWS);
    EXPECT("2@1 2/");
    stop_cluster();

    start_with_one_candidate_down();
    REPORT(3, 1, 100, );
    MUST_APPLY(NODE_UNFENCE, .node = 2);
    EXPECT("2@5 2/3");
    CU_ASSERT_EQUAL(comparison_need(partition(), 1), COMPARISON_NEEDS_NOTHING);
    stop_cluster();
}

static void
test_comparison(void)
{
    static const struct {
        struct log_summary logs[3];
        int32_t leader;
    } rows[] = {
        {{{0, 0, 8, 0, 1}, {0, 0, 9, 0, 2}, {0, 0, 10, 0, 3}}, 3},
        {{{0, 0, 8, 0, 1}, {0, 0, 7, 1, 2}, {0, 0, 10, 0, 3}}, 2},
        {{{5, 0, 9, 0, 1}, {0, 0, 9, 0, 2}, {2, 0, 9, 0, 3}}, 2},
        {{{0, 0, 0, -1, 1}, {0, 0, 0, -1, 2}, {0, 0, 0, -1, 3}}, 1},
        {{{0, 0, 9, 1 << 20, 1}, {0, 0, 8, 0, 2}, {0, 0, 8, 0, 3}}, 2}, /* a corrupt epoch */
    };

    for (size_t row = 0; row < sizeof rows / sizeof rows[0]; row++)
        for (int order = 0; order < 6; order++) {
            start_after_power_loss();
            for (int i = 0; i < 3; i++) {
                struct log_summary log = rows[row].logs[(order + i * (1 + order / 3)) % 3];
                CU_ASSERT_EQUAL(partition()->leader, -1);
                send_report(log.node, (struct replica_report){.log = log});
            }

            CU_ASSERT_EQUAL(partition()->leader, rows[row].leader);
            CU_ASSERT(partition()->isr_count == 1 && partition()->eligible_count == 2);
            stop_cluster();
        }
}

static void
test_two_reports(void)
{
    /* The third broker is down, or runs but cannot report. */
    for (int is_down = 0; is_down < 2; is_down++) {
        start_after_power_loss();
        lose(1, REPLICA_HAS_LOST);
        REPORT(1, 0, 200, .log.start_offset = 50);
        REPORT(2, 0, 100, );

        if (is_down) {
            MUST_APPLY(NODE_FENCE, .node = 3);
        } else {
            time_out(1);
        }
        EXPECT("2@5 2/13");
        stop_cluster();
    }

    /* A report that cannot win is not awaited. */
    start_after_power_loss();
    lose(3, REPLICA_HAS_LOST);
    REPORT(1, 0, 100, );
    REPORT(2, 0, 200, );
    EXPECT("2@5 2/13");
    stop_cluster();

    /* Without flushes, two replicas that have lost records wait for the third only briefly. */
    for (int flushes = 0; flushes < 2; flushes++) {
        start_after_power_loss();
        set("flush.on.ack", flushes ? "true" : "false");
        MUST_APPLY(NODE_FENCE, .node = 3);
        for (int32_t node = 1; node <= 2; node++) {
            lose(node, REPLICA_HAS_LOST);
            REPORT(node, 0, node, );
        }
        EXPECT("-1@4 3/12");

        time_out(1);
        EXPECT(flushes ? "-1@4 3/12" : "2@5 2/");
        EXPECT_UNCLEAN(!flushes);
        stop_cluster();
    }

    /* So do two that have only rebooted, because the third may have run all the time. */
    start_after_power_loss();
    set("flush.on.ack", "false");
    MUST_APPLY(NODE_FENCE, .node = 3);
    REPORT(1, 0, 1, );
    REPORT(2, 0, 2, );
    EXPECT("-1@4 3/12");

    time_out(1);
    EXPECT("2@5 2/13");
    stop_cluster();
}

static void
test_outdated_reports(void)
{
    start_after_power_loss();
    REPORT(1, 0, 300, );
    REPORT(2, 0, 200, );

    reboot(1);
    REPORT(3, 0, 100, .leader_epoch = -1);
    struct replica_report report = {.topic_id = topic_id, .leader_epoch = 4};
    MUST_APPLY(
        REPLICA_REPORT, .node = 1, .report.node_epoch = 1, .reports = &report, .report_count = 1);

    for (int32_t node = 1; node <= 3; node++)
        CU_ASSERT_EQUAL(comparison_need(partition(), node), COMPARISON_NEEDS_REPORT);

    /* The state follows the replicas through a reassignment. */
    lose(1, REPLICA_HAS_LOST);
    REPORT(2, 0, 200, );
    struct partition_change move = {
        .topic_id = topic_id, .partition_epoch = -1, .isr = {{3, 1, 2}, 3}};
    MUST_APPLY(PARTITION_REASSIGN, .id = topic_id, .partitions = &move, .partition_count = 1);
    CU_ASSERT(partition()->replicas[0] == 3 && comparison_is_incomplete(partition(), 1));
    CU_ASSERT_EQUAL(comparison_need(partition(), 2), COMPARISON_NEEDS_TIMEOUT);
    stop_cluster();
}

static void
test_single_report(void)
{
    start_with_one_candidate_down();
    CU_ASSERT_EQUAL(comparison_need(partition(), 1), COMPARISON_NEEDS_NOTHING);
    REPORT(3, 0, 100, );
    REPORT(1, 1, 120, .log.high_watermark = 90); /* a later epoch that was never committed */
    EXPECT("-1@4 3/2");

    time_out(3);
    EXPECT("3@5 3/2");

    MUST_APPLY(NODE_UNFENCE, .node = 2);
    CU_ASSERT_EQUAL(comparison_need(partition(), 2), COMPARISON_NEEDS_REPORT);
    REPORT(2, 0, 101, );
    EXPECT("2@6 2/3");

    change(2, (struct replica_assignment){{1, 2}, 2}, 0);
    EXPECT("2@6 12/");
    CU_ASSERT(!partition()->comparison.reported && !partition()->comparison.recovering);
    stop_cluster();

    /* A replica that is no candidate shows that the only report lacks records. */
    for (int64_t start_offset = 0; start_offset < 2; start_offset++) {
        start_with_one_candidate_down();
        REPORT(3, 0, 100, );
        REPORT(1, 1, 120, .log.high_watermark = 110, .log.start_offset = start_offset);
        time_out(3);
        EXPECT(start_offset == 0 ? "1@5 1/23" : "3@5 3/2");
        stop_cluster();
    }
}

static void
test_evidence(void)
{
    struct partition_change elect = {0};
    for (int way = 0; way < 3; way++) {
        start_with_one_candidate_down();
        lose(3, REPLICA_HAS_LOST);
        REPORT(3, -1, 0, );
        REPORT(1, 0, 50, );
        time_out(3);
        EXPECT("-1@4 3/2");
        CU_ASSERT(
            comparison_awaited_node(partition()) == 2 && partition_depends_on(partition(), 2));

        if (way == 0) {
            MUST_APPLY(NODE_LOST, .node = 2);
        } else if (way == 1) {
            MUST_APPLY(PARTITION_ELECT, .id = topic_id, .partitions = &elect, .partition_count = 1);
        } else {
            set("unclean.leader.election.enable", "true");
        }

        EXPECT("1@5 1/");
        EXPECT_UNCLEAN(1);
        stop_cluster();
    }
}

static void
test_two_replicas(void)
{
    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1,
        .replicas = {{1, 2}, 2});

    MUST_APPLY(NODE_FENCE, .node = 2);
    MUST_APPLY(NODE_UNFENCE, .node = 2);
    MUST_APPLY(NODE_FENCE, .node = 1);
    EXPECT("-1@1 1/"); /* it has committed records alone */
    stop_cluster();

    for (int has_lost = 0; has_lost < 2; has_lost++) {
        start_cluster(3);
        MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1,
            .replicas = {{1, 2}, 2});

        MUST_APPLY(NODE_FENCE, .node = 2);
        lose(1, has_lost ? REPLICA_HAS_LOST : REPLICA_MAY_HAVE_LOST);
        REPORT(1, 0, 10, );
        EXPECT(has_lost ? "-1@1 1/" : "1@2 1/");

        MUST_APPLY(NODE_UNFENCE, .node = 2);
        REPORT(2, 0, 90, );
        EXPECT(has_lost ? "2@2 2/" : "1@2 1/");
        EXPECT_UNCLEAN(has_lost);
        stop_cluster();
    }
}

static void
test_add_replicas(void)
{
    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1, .factor = 1);
    MUST_APPLY(NODE_FENCE, .node = 1);
    EXPECT("1@0 1/");
    CU_ASSERT_EQUAL(image_leader(&image, partition()), -1);

    struct partition_change move = {.topic_id = topic_id, .isr = {{1, 2, 3}, 3}};
    MUST_APPLY(PARTITION_REASSIGN, .id = topic_id, .partitions = &move, .partition_count = 1);
    set("unclean.leader.election.enable", "true");
    EXPECT("-1@1 1/");

    MUST_APPLY(NODE_UNFENCE, .node = 1);
    const struct topic_image *topic = image_find_topic(&image, "t");
    CU_ASSERT(image_min_isr(topic, partition()) == 1 && image_has_min_isr(topic, partition()));

    change(1, (struct replica_assignment){{1, 2}, 2}, 0);
    CU_ASSERT(image_min_isr(topic, partition()) == 2 && partition()->adding_count == 1);
    stop_cluster();
}

static int
load(void *snapshot, const struct image_entry *entry)
{
    return image_load_entry(snapshot, entry);
}

static void
describe_delta(void *context, const struct metadata_delta *delta)
{
    char *text = context;
    text[strlen(text)] = delta->type == METADATA_TOPIC_DELETE ? delta->topic->name[0] : '!';
}

static void
test_snapshot(void)
{
    struct metadata_image snapshot;
    char deltas[8] = "";
    start_with_topic();
    MUST_APPLY(TOPIC_CREATE, .name = "u", .id = {{3}}, .topic.partition_count = 2);
    MUST_APPLY(NODE_FENCE, .node = 1);
    MUST_APPLY(NODE_FENCE, .node = 3);
    image_init(&snapshot, &file);
    CU_ASSERT_EQUAL(image_encode(&image, load, &snapshot), 0);
    stop_cluster();

    start_with_topic();
    MUST_APPLY(TOPIC_CREATE, .name = "u", .id = {{2}}, .topic.partition_count = 5);
    const struct topic_image *topic = image_find_topic(&image, "t");
    image.local_boots = 9;

    image_install(&image, &snapshot, describe_delta, deltas);
    image_fini(&snapshot);

    /* The old topic "u" has another id than that of the snapshot, so it counts as deleted. */
    CU_ASSERT_STRING_EQUAL(deltas, "u!");
    CU_ASSERT_PTR_EQUAL(image_find_topic(&image, "t"), topic);
    CU_ASSERT_PTR_EQUAL(topic->settings.parent, &image.settings);
    EXPECT("2@1 2/3");
    CU_ASSERT(
        image.partition_total == 3 && image.local_boots == 9 && image.shared_static.ends_shared);
    stop_cluster();
}

static int
replace(int32_t node, uint8_t key)
{
    struct node_addresses addresses = {.key = {key}, .host = "host", .port = node};
    int rc = APPLY(NODE_INVITE, .invite.uses = 1, .invitation = {key}, .replicas = {{node}, 1});
    return rc < 0 ? rc : APPLY(NODE_JOIN, .addresses = &addresses, .invitation = {key});
}

static void
test_replace(void)
{
    start_with_topic();
    CU_ASSERT_EQUAL(replace(2, 10), -BUS_ERR_INVALID_REQUEST);

    for (int32_t node = 3; node >= 1; node--)
        MUST_APPLY(NODE_FENCE, .node = node);
    EXPECT("-1@1 1/2");

    CU_ASSERT_EQUAL(replace(1, 10), 0);
    EXPECT("-1@1 2/");
    CU_ASSERT_EQUAL(image_find_node(&image, 1)->raft_id, 4);
    CU_ASSERT_EQUAL(replace(2, 11), -BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE);

    /* A replica that is behind is better than an empty one. */
    MUST_APPLY(NODE_UNFENCE, .node = 3);
    MUST_APPLY(NODE_LOST, .node = 2, .loss.raft_id = 2);
    EXPECT("3@2 3/");
    EXPECT_UNCLEAN(1);

    MUST_APPLY(NODE_UNFENCE, .node = 2);
    CU_ASSERT(image_find_node(&image, 2)->is_fenced);
    CU_ASSERT_EQUAL(replace(2, 11), 0);

    /* Records that were proposed before the replacement do not apply to the new broker. */
    CU_ASSERT_EQUAL(APPLY(NODE_LOST, .node = 2, .loss.raft_id = 2), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_FALSE(image_find_node(&image, 2)->is_lost);
    struct node_addresses old = {.key = {2}, .host = "host", .port = 2};
    CU_ASSERT_EQUAL(APPLY(NODE_REGISTER, .node = 2, .addresses = &old), -BUS_ERR_INVALID_REQUEST);
    stop_cluster();
}

static int
load_entry(void *context, const struct image_entry *entry)
{
    return image_load_entry(context, entry);
}

static void
test_remove(void)
{
    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = topic_id, .topic.partition_count = 1,
        .replicas = {{3}, 1});

    CU_ASSERT_EQUAL(APPLY(NODE_REMOVE, .node = 3), -BUS_ERR_INVALID_REQUEST);
    MUST_APPLY(NODE_FENCE, .node = 3);
    CU_ASSERT_EQUAL(APPLY(NODE_DRAIN, .node = 3), -BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE);

    MUST_APPLY(NODE_LOST, .node = 3);
    MUST_APPLY(NODE_DRAIN, .node = 3);
    EXPECT("1@2 1/");
    EXPECT_UNCLEAN(1);

    CU_ASSERT(APPLY(NODE_REMOVE, .node = 3, .removal.step = REMOVAL_FINISH) < 0);
    MUST_APPLY(NODE_REMOVE, .node = 3);
    CU_ASSERT(APPLY(NODE_DRAIN, .node = 3, .drain.mode = DRAIN_CANCEL) < 0);
    MUST_APPLY(NODE_REMOVE, .node = 3, .removal.step = REMOVAL_FINISH);

    MUST_APPLY(NODE_REMOVE, .node = 2);
    CU_ASSERT(APPLY(NODE_DRAIN, .node = 1, .drain.mode = DRAIN_START_REDUCING) < 0);

    struct metadata_image copy;
    image_init(&copy, &file);
    CU_ASSERT_EQUAL_FATAL(image_encode(&image, load_entry, &copy), 0);
    CU_ASSERT(copy.node_count == 2 && copy.nodes[1].is_draining && copy.nodes[1].is_removing);
    CU_ASSERT(copy.admission.revocation_count == 1 && copy.admission.next_node_id == 4);
    image_fini(&copy);

    CU_ASSERT_EQUAL(join(3, 0), -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(join(9, 0), 0);
    CU_ASSERT(image_find_node(&image, 4) && !image_find_node(&image, 3));
    stop_cluster();
}

static void
set_broker(const char *name, const char *value)
{
    struct setting_change setting = {name, value, SETTING_OP_SET};
    MUST_APPLY(BROKER_ALTER, .node = -1, .settings = &setting, .setting_count = 1);
}

/** Replaces the image with one that is loaded from its entries. */
static void
reload(void)
{
    struct metadata_image copy;
    char deltas[8] = "";
    image_init(&copy, &file);
    CU_ASSERT_EQUAL(image_encode(&image, load, &copy), 0);
    image_install(&image, &copy, describe_delta, deltas);
    image_fini(&copy);
}

static void
test_revoked_tokens(void)
{
    start_cluster(3);
    set_broker("super.users", "User:anna;User:bert");
    MUST_APPLY(NODE_INVITE, .invite.uses = 1, .invitation = {2}, .name = "User:anna", .node = 1);
    MUST_APPLY(NODE_INVITE, .invite.uses = 1, .invitation = {3}, .name = "User:bert", .node = 1);
    MUST_APPLY(NODE_INVITE, .invite.uses = 1, .invitation = {4}, .name = "User:root", .node = 3);
    MUST_APPLY(NODE_INVITE, .invite.uses = 1, .invitation = {5}, .name = "User:root", .node = 2);
    reload();
    const struct invitation *all = image.admission.invitations;

    MUST_APPLY(TOKEN_REVOKE, .revoke.invitation_id = invitation_id(&all[0]));
    CU_ASSERT_EQUAL(APPLY(TOKEN_REVOKE, .revoke.invitation_id = 7), -BUS_ERR_RESOURCE_NOT_FOUND);
    reload();
    CU_ASSERT_EQUAL(join(9, 0), -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "revoked"));

    set_broker("super.users", "User:bert");
    CU_ASSERT(all[1].uses_left == 0 && all[2].uses_left == 1 && all[3].uses_left == 1);

    MUST_APPLY(NODE_LOST, .node = 3);
    CU_ASSERT(all[3].uses_left == 0 && all[4].uses_left == 1);

    MUST_APPLY(NODE_REMOVE, .node = 2, .removal.step = REMOVAL_BEGIN);
    MUST_APPLY(NODE_REMOVE, .node = 2, .removal.step = REMOVAL_FINISH);
    CU_ASSERT(all[4].uses_left == 0 && all[2].uses_left == 1);

    MUST_APPLY(TOKEN_REVOKE, .revoke.invitation_id = -1);
    CU_ASSERT_EQUAL(all[2].uses_left, 0);
    stop_cluster();
}

static void
test_rights_epoch(void)
{
    const struct scram_credential credential = {SCRAM_SHA_256, 4096, {1}, 16, {0}, {0}};
    const struct acl_binding acl = {
        ACL_TOPIC, ACL_LITERAL, "t", "User:anna", "*", ACL_READ, ACL_ALLOW};
    start_with_topic();

    set("retention.ms", "5");
    MUST_APPLY(NODE_FENCE, .node = 3);
    MUST_APPLY(USER_SET, .name = "anna", .credential = &credential);
    CU_ASSERT_EQUAL(image.rights_epoch, 0);

    /* Each of these eight records may take a right away, unlike the first password of a user. */
    MUST_APPLY(USER_SET, .name = "anna", .credential = &credential);
    MUST_APPLY(USER_REMOVE, .name = "anna", .user.mechanism = SCRAM_SHA_256);
    MUST_APPLY(ACL_ADD, .id = {{1}}, .acl = &acl);
    MUST_APPLY(ACL_REMOVE, .id = {{1}});
    set("access.read", "self");
    set_broker("topic.access.write", "self");
    set_broker("super.users", "User:anna");
    set_broker("allow.everyone.if.no.acl.found", "false");
    reload();
    CU_ASSERT_EQUAL(image.rights_epoch, 8);
    stop_cluster();
}

static void
test_rights_epoch_of_origins(void)
{
    start_cluster(3);
    MUST_APPLY(TOPIC_CREATE, .name = "t.dead", .id = topic_id, .topic.partition_count = 1,
        .replicas = {{1}, 1});
    CU_ASSERT_EQUAL(image.rights_epoch, 0);

    MUST_APPLY(TOPIC_CREATE, .name = "t", .id = {{9, 9}}, .topic.partition_count = 1,
        .replicas = {{1}, 1});
    CU_ASSERT_EQUAL(image.rights_epoch, 1);

    set("errors.deadletterqueue.group.enable", "true");
    set_broker("log.errors.deadletterqueue.group.enable", "true");
    CU_ASSERT_EQUAL(image.rights_epoch, 3);
    stop_cluster();
}

static const struct unit_case cases[] = {
    {"a token admits its number of brokers until it expires", test_join},
    {"a cluster takes shared settings from the metadata only", test_shared_settings},
    {"leaders and replicas are spread evenly, also after a failure", test_placement},
    {"leaders are elected from the ISR, then from the eligible replicas", test_fencing},
    {"a faulty broker gives up only what healthy ones can take", test_faults},
    {"other replicas are elected only if the topic allows it", test_unclean_election},
    {"only an election that can lose records raises the truncation epoch", test_truncation_epoch},
    {"a stale or unsafe change of the ISR is refused", test_isr_changes},
    {"a replica that has run continuously leads without a comparison", test_continuous_replica},
    {"the greatest log is elected, in any order of the reports", test_comparison},
    {"two reports suffice, and a complete log beats an incomplete one", test_two_reports},
    {"a report counts only while the log cannot have changed", test_outdated_reports},
    {"a single report wins after a wait, and until a better one arrives", test_single_report},
    {"a replica with evidence of a loss waits for another, or for the operator", test_evidence},
    {"the only candidate leads at once, unless it has evidence of a loss", test_two_replicas},
    {"an added replica counts only once it has been in sync", test_add_replicas},
    {"a snapshot replaces the image and reports deleted topics", test_snapshot},
    {"a replacement is in no ISR, and gives up records only if told to", test_replace},
    {"a removed broker has no replicas, and its id and key are not used again", test_remove},
    {"a token is revoked on request, and with its issuer or its broker", test_revoked_tokens},
    {"each record that may take a right raises the rights epoch", test_rights_epoch},
    {"a topic that gains an origin raises the rights epoch", test_rights_epoch_of_origins},
    {NULL, NULL},
};

void
register_election(void)
{
    unit_register("election", cases);
}
