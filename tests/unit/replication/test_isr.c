/* SPDX-License-Identifier: Apache-2.0
 * Tests of the leader's rules. Node 1 leads a partition with the replicas 1, 2 and 3.
 */
#include "replication/isr.h"

#include "replication/stall.h"
#include "unit/unit.h"

#include <string.h>

enum { LAG_MS = 10000, NODE_EPOCH = 7, IMBALANCE_MS = 30000 };

static struct node_info nodes[3];
static struct metadata_image image;
static struct partition_info partition;
static struct isr_input input;
static struct isr_state state;

/* `members` lists node ids as digits. */
static void
set_isr(const char *members)
{
    partition.isr_count = (int32_t)strlen(members);
    for (int i = 0; i < partition.isr_count; i++)
        partition.isr[i] = members[i] - '0';
    partition.partition_epoch++;
}

static void
begin(const char *members, int64_t high_watermark, int64_t end_offset, bool is_restart)
{
    for (int i = 0; i < 3; i++)
        nodes[i] = (struct node_info){.id = i + 1, .epoch = NODE_EPOCH};
    image = (struct metadata_image){.nodes = nodes, .node_count = 3, .local_node = 1};
    partition = (struct partition_info){
        .leader = 1, .leader_epoch = 4, .replica_count = 3, .replicas = {1, 2, 3}};
    set_isr(members);

    input = (struct isr_input){.image = &image,
        .partition = &partition,
        .min_isr = 2,
        .lag_max_ms = LAG_MS,
        .imbalance_ms = IMBALANCE_MS,
        .now_ms = 1000,
        .end_offset = end_offset,
        .durable_offset = end_offset,
        .flushes = true};
    isr_init(&state, &input, high_watermark, high_watermark, is_restart);
}

static void
report(int32_t node, int64_t end_offset, int64_t durable_offset)
{
    struct follower_report progress = {
        .end_offset = end_offset, .durable_offset = durable_offset, .node_epoch = NODE_EPOCH};
    isr_report(&state, isr_find_follower(&state, node), &progress, input.now_ms);
}

/* Returns what a step proposes after `ms`, as "leader:members", or "". */
static const char *
step(int64_t ms)
{
    static char text[CLUSTER_REPLICAS_MAX + 3];
    memset(text, 0, sizeof text);
    input.now_ms += ms;
    if (!isr_step(&state, &input))
        return text;

    CU_ASSERT_EQUAL(state.proposal.partition_epoch, partition.partition_epoch);
    text[0] = (char)('0' + state.proposal.leader);
    text[1] = ':';
    for (int i = 0; i < state.proposal.isr.count; i++)
        text[2 + i] = (char)('0' + state.proposal.isr.nodes[i]);
    return text;
}

static void
append_flushed(int64_t end_offset)
{
    input.end_offset = input.durable_offset = input.flush_wanted = end_offset;
}

#define ASSERT_STEP(ms, proposal) CU_ASSERT_STRING_EQUAL(step(ms), proposal)
#define ASSERT_OFFSETS(hw, replicated, committed)                                                  \
    CU_ASSERT(state.high_watermark == (hw) && state.replicated_offset == (replicated) &&           \
              state.committed_offset == (committed))

static void
test_watermarks(void)
{
    begin("123", 0, 0, false);

    /* Broker 3 has not reported yet, so nothing advances. */
    input.end_offset = input.flush_wanted = 10;
    report(2, 10, 10);
    step(1);
    ASSERT_OFFSETS(0, 0, 0);
    CU_ASSERT_EQUAL(state.flush_wanted, 10);

    /* The commit also needs the leader's own flush. */
    report(3, 8, 5);
    step(1);
    ASSERT_OFFSETS(8, 5, 0);

    input.durable_offset = 10;
    step(1);
    ASSERT_OFFSETS(8, 5, 5);

    isr_forget(&state, isr_find_follower(&state, 3));
    step(1);
    ASSERT_OFFSETS(8, 5, 5);
}

static void
test_flush_setting_changes(void)
{
    begin("123", 0, 0, false);
    input.flushes = false;
    input.end_offset = 10;
    report(2, 10, 0);
    report(3, 10, 0);
    step(1);
    ASSERT_OFFSETS(10, 10, 10);
    CU_ASSERT_EQUAL(state.flush_wanted, 0);

    input.flushes = true;
    append_flushed(20);
    report(2, 20, 0);
    report(3, 20, 20);
    step(1);
    ASSERT_OFFSETS(20, 10, 10);
}

static void
test_below_min_isr(void)
{
    begin("12", 0, 0, false);
    append_flushed(10);
    report(2, 10, 5);
    step(1);

    set_isr("1");
    nodes[1].is_fenced = true;
    append_flushed(20);
    step(1);
    ASSERT_OFFSETS(10, 5, 5);

    /* A proposed member does not count: the eligible replica stays so until that is applied. */
    report(3, 20, 20);
    ASSERT_STEP(1, "1:13");
    step(1);
    ASSERT_OFFSETS(10, 5, 5);

    set_isr("13");
    step(1);
    ASSERT_OFFSETS(20, 20, 20);
}

static void
test_shrink(void)
{
    begin("123", 0, 0, false);
    report(2, 0, 0);
    report(3, 0, 0);
    ASSERT_STEP(5 * LAG_MS, "");

    /* The lag counts from the step that sees the append, not from the last report. */
    append_flushed(10);
    ASSERT_STEP(5 * LAG_MS, "");
    report(2, 10, 10);
    ASSERT_STEP(LAG_MS, "");
    ASSERT_STEP(1, "1:12");

    /* The proposal is repeated, and broker 3 holds back the offsets until it is applied. */
    ASSERT_STEP(ISR_PROPOSAL_TIMEOUT_MS - 1, "");
    ASSERT_STEP(1, "1:12");
    ASSERT_OFFSETS(0, 0, 0);

    set_isr("12");
    ASSERT_STEP(1, "");
    ASSERT_OFFSETS(10, 10, 10);
}

static void
test_constant_load(void)
{
    begin("123", 0, 0, false);
    for (int64_t end = 10; end <= 100; end += 10) {
        report(2, end - 10, end - 10);
        report(3, end - 10, 0); /* its flush never ends */
        append_flushed(end);
        const char *proposal = step(LAG_MS / 4);
        bool is_due = end > 50 && end % 20 == 0; /* two steps outlast ISR_PROPOSAL_TIMEOUT_MS */
        CU_ASSERT_STRING_EQUAL(proposal, is_due ? "1:12" : "");
    }
}

static void
test_expand(void)
{
    begin("12", 5, 10, false);
    report(2, 5, 5);
    report(3, 5, 5);
    ASSERT_STEP(1, ""); /* the previous leader may have committed up to 10 */

    report(3, 10, 5);
    ASSERT_STEP(1, "");

    /* A fenced broker does not join, nor does one whose report is from an earlier node epoch. */
    report(3, 10, 10);
    nodes[2].is_fenced = true;
    ASSERT_STEP(1, "");
    nodes[2].is_fenced = false;
    nodes[2].epoch++;
    ASSERT_STEP(1, "");

    nodes[2].epoch--;
    ASSERT_STEP(1, "1:123");
    CU_ASSERT_EQUAL(state.proposal.node_epochs[2], NODE_EPOCH);

    /* However long it is pending, the new member may already be in the ISR. */
    append_flushed(20);
    report(2, 20, 20);
    ASSERT_STEP(3 * LAG_MS, "1:123");
    ASSERT_OFFSETS(10, 10, 10);
    CU_ASSERT_TRUE(isr_is_electable(&state, &partition, 3));

    set_isr("12"); /* refused */
    step(ISR_JOIN_LAG_MS + 1);
    ASSERT_OFFSETS(20, 20, 20);
    CU_ASSERT_FALSE(isr_is_electable(&state, &partition, 3));
}

static void
test_slow_follower_joins(void)
{
    begin("12", 0, 0, false);
    const char *proposal = "";
    for (int64_t end = 10; end <= 50 && !proposal[0]; end += 10) {
        append_flushed(end);
        step(1);
        report(2, end, end);
        report(3, end - 10, end - 10);
        proposal = step(1);
    }
    CU_ASSERT_STRING_EQUAL(proposal, "1:123");
}

static void
test_restart(void)
{
    /* The last run may have proposed adding broker 3. The leader proposes the unchanged ISR, and
     * advances only when the new partition epoch has made any older proposal stale. */
    begin("12", 10, 10, true);
    append_flushed(20);
    report(2, 20, 20);
    ASSERT_STEP(1, "1:12");
    ASSERT_OFFSETS(10, 10, 10);

    set_isr("12");
    step(1);
    ASSERT_OFFSETS(20, 20, 20);

    /* With a full ISR, no such proposal can exist. */
    begin("123", 10, 10, true);
    ASSERT_STEP(1, "");
}

static void
test_epoch_committed(void)
{
    begin("123", 10, 10, false);
    report(2, 10, 10);
    step(1);
    CU_ASSERT_FALSE(isr_is_epoch_committed(&state, &partition));

    begin("123", 5, 10, false);
    report(2, 10, 10);
    report(3, 10, 5);
    step(1);
    CU_ASSERT_EQUAL(state.flush_wanted, 10);
    CU_ASSERT_FALSE(isr_is_epoch_committed(&state, &partition));

    report(3, 10, 10);
    step(1);
    CU_ASSERT_TRUE(isr_is_epoch_committed(&state, &partition));
}

static void
test_graceful_stop(void)
{
    begin("123", 10, 10, false);
    report(2, 10, 10);
    report(3, 10, 10);

    input.is_stopping = true;
    ASSERT_STEP(1, "");
    CU_ASSERT_TRUE(state.is_handing_over);
    ASSERT_STEP(1, "");

    input.end_offset = 11; /* appended just before the seal */
    input.is_sealed = true;
    ASSERT_STEP(2 * ISR_HANDOVER_TIMEOUT_MS, "");
    CU_ASSERT(state.is_handing_over && !state.may_stop);

    report(3, 11, 10);
    ASSERT_STEP(1, "3:123");

    /* A leader without a follower in sync has no successor to wait for. */
    begin("1", 10, 10, false);
    input.is_stopping = input.is_sealed = true;
    step(1);
    ASSERT_STEP(1, "");
    CU_ASSERT_TRUE(state.may_stop);
}

static void
test_handover_awaits_append(void)
{
    begin("123", 10, 10, false);
    report(2, 10, 10);
    isr_request_handover(&state, 2);

    input.owes_append = true;
    step(1);
    CU_ASSERT_FALSE(state.is_handing_over);

    input.owes_append = false;
    step(1);
    CU_ASSERT_TRUE(state.is_handing_over);
}

static void
test_handover_awaits_store(void)
{
    for (int times_out = 0; times_out <= 1; times_out++) {
        begin("123", 10, 10, false);
        report(2, 10, 10);
        report(3, 10, 10);
        isr_request_handover(&state, 2);
        step(1);

        input.is_sealed = input.is_storing = true;
        ASSERT_STEP(ISR_STORE_TIMEOUT_MS - 2, "");
        input.is_storing = times_out;
        ASSERT_STEP(1 + times_out, "2:123");
    }
}

static void
test_preferred_leader(void)
{
    begin("123", 10, 10, false);
    partition.replicas[0] = 2;
    partition.replicas[1] = 1;
    report(2, 10, 10);
    report(3, 10, 10);

    step(IMBALANCE_MS - 1);
    CU_ASSERT_FALSE(state.is_handing_over);
    step(1);
    CU_ASSERT_TRUE(state.is_handing_over);

    /* Only the preferred leader will do, and appends resume if it does not catch up. */
    input.end_offset = 11;
    input.is_sealed = true;
    report(3, 11, 10);
    ASSERT_STEP(ISR_HANDOVER_TIMEOUT_MS, "");
    CU_ASSERT_FALSE(state.is_handing_over);

    /* They do not resume while the proposal may still be applied. */
    report(2, 11, 10);
    step(IMBALANCE_MS);
    ASSERT_STEP(1, "2:213");
    ASSERT_STEP(5 * ISR_HANDOVER_TIMEOUT_MS, "2:213");
    CU_ASSERT_TRUE(state.is_handing_over);
}

static void
test_corrupt_replicas(void)
{
    begin("12", 10, 10, false);
    partition.replicas[0] = 2;
    partition.replicas[1] = 1;
    struct follower_report corrupt = {
        .end_offset = 10, .durable_offset = 10, .node_epoch = NODE_EPOCH, .is_corrupt = true};
    isr_report(&state, isr_find_follower(&state, 2), &corrupt, input.now_ms);

    isr_request_handover(&state, 3); /* which is not in sync */
    step(IMBALANCE_MS);
    CU_ASSERT_FALSE(state.is_handing_over);

    isr_request_handover(&state, 2);
    ASSERT_STEP(1, "");
    input.is_sealed = true;
    ASSERT_STEP(ISR_HANDOVER_TIMEOUT_MS / 2, "2:21");
}

static void
test_running_clock(void)
{
    struct running_clock clock = {0};
    int64_t start_ms = running_clock_read(&clock, 5000);
    CU_ASSERT_EQUAL(running_clock_read(&clock, 5060), start_ms + 60);
    CU_ASSERT_EQUAL(running_clock_read(&clock, 65060), start_ms + 60 + ISR_TICK_MS);
}

static void
test_isolation(void)
{
    begin("123", 0, 0, false);
    append_flushed(100);
    step(1);
    ASSERT_STEP(LAG_MS + 1, "");
    CU_ASSERT(state.is_isolated);
    ASSERT_STEP(ISR_ISOLATED_MS, "1:1"); /* the controller has not acted */

    /* Followers that get records are merely slow, and one alone proves nothing. */
    begin("123", 0, 0, false);
    append_flushed(100);
    step(LAG_MS);
    report(2, 1, 1);
    ASSERT_STEP(1, "1:1");

    begin("123", 0, 0, false);
    nodes[2].fault = FAULT_DISK_FULL;
    append_flushed(100);
    ASSERT_STEP(LAG_MS + 1, "1:1");
}

static void
test_faulty_follower(void)
{
    begin("12", 0, 0, false);
    nodes[2].fault = FAULT_DISK_STALLED;
    report(2, 0, 0);
    report(3, 0, 0);
    ASSERT_STEP(1, "");

    nodes[2].fault = FAULT_NOT_REPLICATING;
    ASSERT_STEP(1, "");

    set_isr("1");
    ASSERT_STEP(1, "1:123");
}

static void
test_stall(void)
{
    struct stall stall = {0};
    struct leader_progress progress = {.accepts_writes = true,
        .high_watermark = 47,
        .end_offset = 50,
        .committed_offset = 46,
        .flush_wanted = 50};
    CU_ASSERT_PTR_NULL(stall_track(&stall, &progress, 1));

    /* A follower that gets no more records flushes the last one that it has. */
    progress.committed_offset = 47;
    CU_ASSERT_PTR_NULL(stall_track(&stall, &progress, 5001));
    CU_ASSERT_PTR_NULL(stall_track(&stall, &progress, COMMIT_STALL_MS));
    CU_ASSERT_PTR_EQUAL(stall_track(&stall, &progress, COMMIT_STALL_MS + 1), &stall.replication);

    /* Now it gets them, and does not flush. */
    progress.high_watermark = 50;
    CU_ASSERT_PTR_NULL(stall_track(&stall, &progress, COMMIT_STALL_MS + 5000));
    CU_ASSERT_PTR_EQUAL(stall_track(&stall, &progress, COMMIT_STALL_MS + 5001), &stall.flush);

    progress.committed_offset = 50;
    CU_ASSERT_PTR_NULL(stall_track(&stall, &progress, 3 * COMMIT_STALL_MS));
}

static const struct unit_case cases[] = {
    {"a commit needs the flush of every member and of the leader", test_watermarks},
    {"no offset falls when flush.on.ack changes", test_flush_setting_changes},
    {"nothing advances below min.insync.replicas", test_below_min_isr},
    {"a lagging follower leaves the ISR, and an idle one stays", test_shrink},
    {"under load, a follower stays in sync only if it also flushes", test_constant_load},
    {"a follower joins with everything that may be committed", test_expand},
    {"a follower that is always one step behind joins", test_slow_follower_joins},
    {"a restarted leader waits out the proposals of its last run", test_restart},
    {"an epoch is committed when all members have reported and flushed", test_epoch_committed},
    {"a handover begins only after an append that the broker owes", test_handover_awaits_append},
    {"a stopping leader hands over to a follower with the whole log", test_graceful_stop},
    {"a handover waits for a Store, but not for ever", test_handover_awaits_store},
    {"the preferred leader takes over after the interval", test_preferred_leader},
    {"a corrupt leader hands over, and is not preferred as a follower", test_corrupt_replicas},
    {"time in which busd did not run is not counted", test_running_clock},
    {"a leader keeps its followers for longer if none gets records", test_isolation},
    {"a follower with a stalled disk joins only an ISR that is too small", test_faulty_follower},
    {"the progress of one watermark does not hide a stall of the other", test_stall},
    {NULL, NULL},
};

void
register_isr(void)
{
    unit_register("isr", cases);
}
