/* SPDX-License-Identifier: Apache-2.0
 * The rules of a partition's leader.
 *
 * A committed record must be on every replica that a clean election can choose. The controller may
 * apply a proposal long before the leader learns of it, so the watermarks wait for the union of the
 * ISR and the proposed one (KIP-497). Eligible replicas do not fetch, so the watermarks stand still
 * while any exist (KIP-966).
 *
 * At most one proposal is pending. It names the partition epoch on which it is based, and is
 * repeated unchanged until the metadata shows another epoch.
 *
 * A handover has three stages:
 *
 *   due        is_handing_over is set, and the caller seals the log
 *   sealed     the leader waits until a successor has every record; after ISR_HANDOVER_TIMEOUT_MS
 *              it resumes appends instead, unless the broker is stopping
 *   proposed   the log stays sealed for as long as the proposal may be applied
 *
 * Invariants: committed_offset <= replicated_offset <= high_watermark, and none of them falls.
 * See docs/design/replication.md.
 */
#include "replication/isr.h"

#include "base/check.h"
#include "base/math.h"
#include "metadata/comparison.h"
#include "metadata/reassignment.h"

int64_t
running_clock_read(struct running_clock *clock, int64_t mono_ms)
{
    int64_t elapsed_ms = mono_ms - clock->last_mono_ms;
    clock->last_mono_ms = mono_ms;
    /* A gap of more than two ticks means that busd did not run. It counts as a single tick. */
    clock->running_ms += elapsed_ms > 2 * ISR_TICK_MS ? ISR_TICK_MS : elapsed_ms;
    return clock->running_ms;
}

/* ---- followers ------------------------------------------------------------------------------- */

static bool
is_in_isr(const struct partition_info *partition, int32_t node)
{
    return nodes_contain(partition->isr, partition->isr_count, node);
}

int
isr_find_follower(const struct isr_state *state, int32_t node)
{
    for (int i = 0; i < state->follower_count; i++)
        if (state->followers[i].node == node)
            return i;
    return -1;
}

/* Adds the followers that are new. Replicas can be added during an epoch, but not removed. */
static void
add_followers(struct isr_state *state, const struct isr_input *input)
{
    for (int i = 0; i < input->partition->replica_count; i++) {
        int32_t node = input->partition->replicas[i];
        if (node == input->image->local_node || isr_find_follower(state, node) >= 0)
            continue;
        MUST(state->follower_count < CLUSTER_REPLICAS_MAX);
        state->followers[state->follower_count++] = (struct follower_state){
            .node = node, .caught_up_ms = input->now_ms, .progress_ms = input->now_ms};
    }
}

/* Makes the leader's current offsets the ones that the follower must reach; see track_lag(). */
static void
set_target(const struct isr_state *state, struct follower_state *follower, int64_t now_ms)
{
    follower->target_ms = now_ms;
    follower->target_end = state->end_offset;
    follower->target_durable = state->flush_wanted;
}

void
isr_report(struct isr_state *state, int index, const struct follower_report *report, int64_t now_ms)
{
    MUST(index >= 0 && index < state->follower_count);
    struct follower_state *follower = &state->followers[index];

    if (!follower->has_reported)
        set_target(state, follower, now_ms);
    if (report->end_offset > follower->report.end_offset)
        follower->progress_ms = now_ms;
    follower->has_reported = true;
    follower->report = *report;
}

void
isr_forget(struct isr_state *state, int index)
{
    MUST(index >= 0 && index < state->follower_count);
    state->followers[index].has_reported = false;
    state->followers[index].has_caught_up = false;
}

static bool
has_reached(const struct follower_state *follower, int64_t end_offset, int64_t durable_offset)
{
    return follower->has_reported && follower->report.end_offset >= end_offset &&
           follower->report.durable_offset >= durable_offset;
}

/*
 * Advances caught_up_ms. Under constant load a follower never has everything, but it reaches what
 * the leader had a moment ago. Flushes count too, or a follower with a stalled disk would block
 * acks=all for ever. Returns true if the follower needs a new target.
 */
static bool
track_lag(const struct isr_state *state, struct follower_state *follower, int64_t now_ms)
{
    if (has_reached(follower, state->end_offset, 0))
        follower->progress_ms = now_ms;

    if (has_reached(follower, state->end_offset, state->flush_wanted))
        follower->caught_up_ms = now_ms; /* however long the partition has been idle */
    else if (has_reached(follower, follower->target_end, follower->target_durable))
        follower->caught_up_ms = follower->target_ms;
    else
        return false;
    follower->has_caught_up = true;
    return true;
}

static bool
is_available(const struct isr_input *input, const struct follower_state *follower)
{
    const struct node_info *node = image_find_node(input->image, follower->node);
    return node && !node->is_fenced && !follower->report.is_stopping;
}

static bool
is_healthy(const struct isr_input *input, const struct follower_state *follower)
{
    return is_available(input, follower) &&
           image_find_node(input->image, follower->node)->fault == FAULT_NONE;
}

/*
 * Returns true if a broker's fault keeps it from joining the ISR. Its progress cannot decide that,
 * since on an idle partition a follower catches up even if its disk hangs. An ISR that is too small
 * to commit accepts the broker anyway.
 */
static bool
is_barred(const struct isr_input *input, const struct node_info *node)
{
    return fault_info(node->fault)->isr_rule == FAULT_LEAVES_ALL &&
           input->partition->isr_count >= input->min_isr;
}

/*
 * Returns true if the leader is more likely to be at fault than its followers. Followers that only
 * lag do not count, since producers with acks=1 can outrun any network. A follower that
 * tries to rejoin the ISR counts, but not one that a reassignment adds, which may be throttled.
 */
static bool
is_isolated(const struct isr_state *state, const struct isr_input *input)
{
    const struct partition_info *p = input->partition;
    int healthy = 0;
    for (int i = 0; i < state->follower_count; i++) {
        const struct follower_state *follower = &state->followers[i];
        if (!is_in_isr(p, follower->node) &&
            (!follower->has_reported || nodes_contain(p->adding, p->adding_count, follower->node)))
            continue;

        if (input->now_ms - follower->progress_ms <= input->lag_max_ms / 2)
            return false;
        healthy += is_healthy(input, follower);
    }

    /* A single follower that gets no records is as likely to be faulty as the leader. */
    return healthy >= 2;
}

/*
 * Returns true for a follower outside the ISR that is close behind. The watermarks wait for it,
 * because the slowest follower could otherwise chase them for as long as producers keep writing.
 */
static bool
is_joining(const struct isr_input *input, const struct follower_state *follower)
{
    if (is_in_isr(input->partition, follower->node) || !follower->has_caught_up)
        return false;

    int64_t lag_ms = input->now_ms - follower->caught_up_ms;
    if (lag_ms > min_i64(ISR_JOIN_LAG_MS, input->lag_max_ms) || !is_available(input, follower))
        return false;

    /* The node epochs differ if the broker has registered again since its report. Its log may then
     * no longer have what it reported (KIP-903). */
    const struct node_info *node = image_find_node(input->image, follower->node);
    return !is_barred(input, node) && node->epoch == follower->report.node_epoch;
}

/* Returns true if `node` is in the ISR, or if a pending proposal may have added it already. */
static bool
may_be_in_isr(const struct isr_state *state, const struct partition_info *partition, int32_t node)
{
    const struct replica_assignment *proposed = &state->proposal.isr;
    return is_in_isr(partition, node) || state->pending == ISR_PENDING_UNKNOWN ||
           (state->pending != ISR_PENDING_NONE &&
               nodes_contain(proposed->nodes, proposed->count, node));
}

bool
isr_is_electable(
    const struct isr_state *state, const struct partition_info *partition, int32_t node)
{
    return may_be_in_isr(state, partition, node) || comparison_is_complete(partition, node);
}

/* ---- watermarks ------------------------------------------------------------------------------ */

static void
advance_watermarks(struct isr_state *state, const struct isr_input *input)
{
    int64_t end = input->end_offset, durable = input->end_offset;
    bool may_advance =
        input->partition->isr_count >= input->min_isr && input->partition->eligible_count == 0;

    /* Find what all followers have that are in the ISR or may soon be. Nothing is known about the
     * log of one that has not reported, so it stops the watermarks. */
    for (int i = 0; i < state->follower_count; i++) {
        const struct follower_state *follower = &state->followers[i];
        if (!may_be_in_isr(state, input->partition, follower->node) && !is_joining(input, follower))
            continue;
        may_advance = may_advance && follower->has_reported;
        end = min_i64(end, follower->report.end_offset);
        durable = min_i64(durable, follower->report.durable_offset);
    }

    if (may_advance) {
        state->high_watermark = max_i64(state->high_watermark, end);
        state->replicated_offset =
            max_i64(state->replicated_offset, input->flushes ? min_i64(durable, end) : end);
    }

    /* The leader flushes in parallel with its followers, and may be the last to finish. */
    int64_t own = input->flushes ? input->durable_offset : input->end_offset;
    state->committed_offset =
        max_i64(state->committed_offset, min_i64(state->replicated_offset, own));
}

/*
 * Returns the offset up to which a new ISR member must have flushed. An earlier leader may have
 * committed more than this one knows, but nothing that this one lacked.
 */
static int64_t
required_durable_offset(const struct isr_state *state, const struct isr_input *input)
{
    return input->flushes ? max_i64(state->replicated_offset, state->first_end_offset) : 0;
}

bool
isr_is_epoch_committed(const struct isr_state *state, const struct partition_info *partition)
{
    for (int i = 0; i < state->follower_count; i++)
        if (is_in_isr(partition, state->followers[i].node) && !state->followers[i].has_reported)
            return false;
    return state->committed_offset >= state->first_end_offset;
}

/* ---- the handover ---------------------------------------------------------------------------- */

/*
 * Returns how long the preferred leader must be in sync before it gets the partition back. A fault
 * may show only while a broker leads, so each of its past faults doubles that time.
 */
static int64_t
preferred_wait_ms(const struct isr_input *input, int32_t node)
{
    int64_t wait_ms = input->imbalance_ms;
    for (int i = 0; i < image_find_node(input->image, node)->fault_count; i++)
        wait_ms = min_i64(2 * wait_ms, ISR_PREFERRED_MS_MAX);
    return max_i64(wait_ms, input->imbalance_ms);
}

static bool
is_fit_to_lead(const struct isr_input *input, const struct follower_state *preferred)
{
    return preferred->has_caught_up && !preferred->report.is_corrupt &&
           is_in_isr(input->partition, preferred->node) && is_healthy(input, preferred);
}

/* Returns true if the leadership should return to the first replica of the assignment. */
static bool
is_preferred_leader_due(struct isr_state *state, const struct isr_input *input)
{
    int index = isr_find_follower(state, input->partition->replicas[0]);
    const struct follower_state *preferred = index < 0 ? NULL : &state->followers[index];

    /* The wait starts again whenever that replica is unfit to lead. `preferred` is NULL if it is
     * this broker, and an interval of 0 disables the return. */
    if (!preferred || input->imbalance_ms == 0 || !is_fit_to_lead(input, preferred)) {
        state->preferred_ms = input->now_ms;
        return false;
    }

    /* Appends pause until the successor has everything, so begin only while it lags little. */
    return input->now_ms - state->preferred_ms >= preferred_wait_ms(input, preferred->node) &&
           input->now_ms - preferred->caught_up_ms <= ISR_JOIN_LAG_MS;
}

void
isr_request_handover(struct isr_state *state, int32_t node)
{
    state->requested_leader = node;
}

static bool
is_requested_leader_due(struct isr_state *state, const struct isr_input *input)
{
    if (!is_in_isr(input->partition, state->requested_leader))
        state->requested_leader = -1;
    return state->requested_leader >= 0 && input->now_ms >= state->next_handover_ms;
}

/* Returns true if a reassignment can be completed with a short pause. */
static bool
is_reassignment_due(const struct isr_state *state, const struct isr_input *input)
{
    int32_t leader = reassignment_next_leader(input->partition, input->min_isr);
    int index = isr_find_follower(state, leader);
    /* There is no next leader until the new replicas are as safe as the old ones. */
    if (leader < 0 || input->now_ms < state->next_handover_ms)
        return false;

    /* If the next leader is no follower, it is this broker, and has nothing to catch up on. */
    const struct follower_state *follower = index < 0 ? NULL : &state->followers[index];
    return !follower || (follower->has_caught_up && is_available(input, follower) &&
                            input->now_ms - follower->caught_up_ms <= ISR_JOIN_LAG_MS);
}

/*
 * Returns the first follower that could lead and has the whole log, or this broker if it stays the
 * leader after a reassignment, or -1. Sets may_stop.
 */
static int32_t
find_successor(struct isr_state *state, const struct isr_input *input)
{
    /* The intended leader is the one that a repair has requested, or else that of the reassignment,
     * or else the preferred one. A broker that is stopping accepts any follower. */
    int32_t wanted = state->requested_leader >= 0
                         ? state->requested_leader
                         : reassignment_next_leader(input->partition, input->min_isr);
    int32_t successor = wanted == input->image->local_node && !input->is_stopping ? wanted : -1;
    if (wanted < 0)
        wanted = input->partition->replicas[0];

    state->may_stop = input->is_stopping;
    for (int i = 0; i < state->follower_count; i++) {
        const struct follower_state *follower = &state->followers[i];
        if (!is_in_isr(input->partition, follower->node))
            continue;

        /* The successor must have appended every record, but need not have flushed any (0). */
        bool has_all = has_reached(follower, input->end_offset, 0);
        bool is_candidate =
            is_available(input, follower) && (input->is_stopping || follower->node == wanted);

        /* A stopping broker stays while a follower could take over. It also stays while a connected
         * follower lacks records, even if that follower cannot lead now. */
        if (is_candidate || (follower->has_reported && !has_all))
            state->may_stop = false;
        if (is_candidate && has_all && successor < 0)
            successor = follower->node;
    }
    return successor;
}

/*
 * Returns the successor to propose, or -1. Appends stop first, and do not resume while the proposal
 * may be applied, so that the successor has every record, also those with acks=1.
 */
static int32_t
step_handover(struct isr_state *state, const struct isr_input *input)
{
    if (!state->is_handing_over) {
        state->is_handing_over = input->is_stopping || is_requested_leader_due(state, input) ||
                                 is_preferred_leader_due(state, input) ||
                                 is_reassignment_due(state, input);
        state->is_handing_over &= !input->owes_append;
        state->handover_ms = input->now_ms;
        return -1;
    }

    /* The end of the log can still move until the caller has sealed it. */
    if (!input->is_sealed)
        return -1;

    int64_t elapsed_ms = input->now_ms - state->handover_ms;
    int32_t successor = find_successor(state, input);

    /* Without the latest state of the share groups, the successor would deliver finished jobs
     * again. Wait for a limited time until that state is stored. */
    if (successor >= 0 && input->is_storing && elapsed_ms < ISR_STORE_TIMEOUT_MS)
        return -1;

    /* A producer that still waits for its commit when the leader changes gets an error, and must
     * retry. Allow half of the timeout for those commits to complete. */
    bool is_drained = state->high_watermark >= input->end_offset &&
                      state->committed_offset >= input->flush_wanted;
    if (successor >= 0 && (is_drained || elapsed_ms >= ISR_HANDOVER_TIMEOUT_MS / 2))
        return successor;

    /* No successor has caught up in time. Resume appends, and try again later. A stopping broker
     * has no later attempt, so it stays sealed and keeps waiting. */
    if (!input->is_stopping && elapsed_ms >= ISR_HANDOVER_TIMEOUT_MS) {
        state->is_handing_over = false;
        state->requested_leader = -1;
        state->preferred_ms = input->now_ms;
        state->next_handover_ms = input->now_ms + ISR_HANDOVER_RETRY_MS;
    }
    return -1;
}

/* ---- proposals ------------------------------------------------------------------------------- */

static bool
belongs_in_isr(const struct isr_state *state, const struct isr_input *input,
    const struct follower_state *follower)
{
    /* An isolated leader expects to be deposed, and only a member of the ISR can take over from it.
     * So it keeps its lagging followers for longer. */
    int64_t lag_max_ms = input->lag_max_ms + (state->is_isolated ? ISR_ISOLATED_MS : 0);
    if (is_in_isr(input->partition, follower->node))
        return input->now_ms - follower->caught_up_ms <= lag_max_ms;

    /* A new member can be elected at once, so it must have every record that this leader or an
     * earlier one may have exposed or committed. */
    return is_joining(input, follower) &&
           has_reached(follower, max_i64(state->high_watermark, state->first_end_offset),
               required_durable_offset(state, input));
}

/* Fills in state->proposal. `successor` may be -1. Returns true if it changes anything. */
static bool
build_proposal(struct isr_state *state, const struct isr_input *input, int32_t successor)
{
    const struct partition_info *partition = input->partition;
    struct partition_change *change = &state->proposal;
    int32_t leader = successor >= 0 ? successor : partition->leader;

    /* Eligible replicas stop the watermarks. Once the ISR is large enough, any proposal makes the
     * controller drop them, so one is needed even if the ISR stays the same. */
    bool differs =
        successor >= 0 || (partition->eligible_count > 0 && partition->isr_count >= input->min_isr);
    *change =
        (struct partition_change){.partition_epoch = partition->partition_epoch, .leader = leader};

    /* This broker, which has no index among the followers, and its successor always stay. */
    for (int i = 0; i < partition->replica_count; i++) {
        int32_t node = partition->replicas[i];
        int index = isr_find_follower(state, node);
        bool belongs =
            index < 0 || node == leader || belongs_in_isr(state, input, &state->followers[index]);
        differs = differs || belongs != is_in_isr(partition, node);
        if (!belongs)
            continue;
        change->node_epochs[change->isr.count] =
            index < 0 ? 0 : state->followers[index].report.node_epoch;
        change->isr.nodes[change->isr.count++] = node;
    }
    return differs;
}

/* Ends the proposal. Its partition epoch has passed, so no copy of it can be applied any more. */
static void
settle_proposal(struct isr_state *state, const struct isr_input *input)
{
    const struct partition_change *change = &state->proposal;
    bool was_applied = change->leader == input->partition->leader &&
                       change->isr.count == input->partition->isr_count;
    state->pending = ISR_PENDING_NONE;
    state->propose_ms = input->now_ms + (was_applied ? 0 : ISR_REFUSED_BACKOFF_MS);
}

void
isr_init(struct isr_state *state, const struct isr_input *input, int64_t high_watermark,
    int64_t replicated_offset, bool is_restart)
{
    MUST(input->partition->leader == input->image->local_node);
    MUST(replicated_offset <= high_watermark && high_watermark <= input->end_offset);
    *state = (struct isr_state){
        .high_watermark = high_watermark,
        .replicated_offset = replicated_offset,
        .leader_epoch = input->partition->leader_epoch,
        .first_end_offset = input->end_offset,
        .end_offset = input->end_offset,
        .propose_ms = input->now_ms,
        .preferred_ms = input->now_ms,
        .requested_leader = -1,
    };
    add_followers(state, input);

    /* The earlier run may have proposed to add any replica, and the controller may still apply that
     * proposal. Invalidate it with one that changes nothing but raises the partition epoch. Until
     * then, the watermarks wait for all replicas. */
    if (is_restart && input->partition->isr_count < input->partition->replica_count) {
        build_proposal(state, input, -1);
        state->pending = ISR_PENDING_UNKNOWN;
    }
}

bool
isr_step(struct isr_state *state, const struct isr_input *input)
{
    MUST(input->partition->leader == input->image->local_node);
    MUST(input->partition->leader_epoch == state->leader_epoch);

    add_followers(state, input);
    if (state->pending != ISR_PENDING_NONE &&
        input->partition->partition_epoch != state->proposal.partition_epoch)
        settle_proposal(state, input);

    /* Compare the followers with the offsets of the previous step, since they cannot have what was
     * appended just now. Their new targets are set after those offsets are updated. */
    bool needs_target[CLUSTER_REPLICAS_MAX];
    for (int i = 0; i < state->follower_count; i++)
        needs_target[i] = track_lag(state, &state->followers[i], input->now_ms);

    state->is_isolated = is_isolated(state, input);
    advance_watermarks(state, input);
    state->end_offset = input->end_offset;
    state->flush_wanted =
        input->flushes ? max_i64(input->flush_wanted, required_durable_offset(state, input)) : 0;
    for (int i = 0; i < state->follower_count; i++)
        if (needs_target[i])
            set_target(state, &state->followers[i], input->now_ms);

    state->may_stop = false;
    int32_t successor = state->pending != ISR_PENDING_NONE ? -1 : step_handover(state, input);

    /* A pending proposal is repeated unchanged. If another replaced it, the controller could apply
     * either, but the watermarks would wait only for the members of the second. */
    if (input->now_ms < state->propose_ms ||
        (state->pending == ISR_PENDING_NONE && !build_proposal(state, input, successor)))
        return false;
    if (state->pending == ISR_PENDING_NONE)
        state->pending = ISR_PENDING_PROPOSAL;
    state->propose_ms = input->now_ms + ISR_PROPOSAL_TIMEOUT_MS;
    return true;
}
