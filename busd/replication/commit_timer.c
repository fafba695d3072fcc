/* SPDX-License-Identifier: Apache-2.0
 * Times commits. The replicas are compared on the same records, so a load that slows them all alike
 * is not blamed on any of them. See docs/design/cluster.md.
 */
#include "replication/commit_timer.h"

#include "base/math.h"
#include "replication/component.h"
#include "replication/replica_state.h"

static bool
is_in_sync(const struct isr_input *input, const struct follower_state *follower)
{
    return nodes_contain(input->partition->isr, input->partition->isr_count, follower->node);
}

static void
start(struct commit_timer *timer, const struct isr_input *input)
{
    *timer = (struct commit_timer){.offset = input->flush_wanted,
        .start_ms = input->now_ms,
        .partition_epoch = input->partition->partition_epoch,
        .received_ms = -1,
        .leader_ms = -1};
    for (int i = 0; i < CLUSTER_REPLICAS_MAX; i++)
        timer->follower_ms[i] = -1;
}

/* Records the elapsed time for each event that has occurred since the last call. */
static void
note_progress(
    struct commit_timer *timer, const struct isr_state *isr, const struct isr_input *input)
{
    int64_t elapsed_ms = input->now_ms - timer->start_ms;
    if (timer->leader_ms < 0 && input->durable_offset >= timer->offset)
        timer->leader_ms = elapsed_ms;

    for (int i = 0; i < isr->follower_count; i++) {
        const struct follower_report *report = &isr->followers[i].report;
        if (!is_in_sync(input, &isr->followers[i]))
            continue;
        if (timer->received_ms < 0 && report->end_offset >= timer->offset)
            timer->received_ms = elapsed_ms;
        if (timer->follower_ms[i] < 0 && report->durable_offset >= timer->offset)
            timer->follower_ms[i] = elapsed_ms;
    }
}

/* Adds a completed commit to the delay history of each broker that took part in it. */
static void
finish(struct replica *replica, const struct isr_input *input)
{
    const struct commit_timer *timer = &replica->commit_timer;
    struct replication *r = replica->owner;

    /* Until the first of several followers has the records, they all wait for the leader's link.
     * That time counts against the leader, and is subtracted from each follower's. */
    int64_t sending_ms = input->partition->isr_count > 2 ? timer->received_ms : 0;
    struct delay_history *histories[CLUSTER_REPLICAS_MAX + 1] = {&r->self_check.commit_delay};
    int64_t waits_ms[CLUSTER_REPLICAS_MAX + 1] = {max_i64(timer->leader_ms, sending_ms)};
    int count = 1;
    for (int i = 0; i < replica->isr.follower_count; i++) {
        struct replication_peer *peer = replication_find_peer(r, replica->isr.followers[i].node);
        if (!peer || timer->follower_ms[i] < 0)
            continue;
        histories[count] = &peer->commit_delay;
        waits_ms[count++] = timer->follower_ms[i] - sending_ms;
    }

    /* Compare each broker with the slowest of the others. A wait that does not stand out is
     * recorded as 0. */
    for (int i = 0; count > 1 && i < count; i++) {
        int64_t others_ms = 0;
        for (int j = 0; j < count; j++)
            others_ms = j == i ? others_ms : max_i64(others_ms, waits_ms[j]);
        delay_record(histories[i], delay_stands_out(waits_ms[i], others_ms) ? waits_ms[i] : 0,
            r->clock.last_mono_ms);
    }
}

void
commit_timer_update(struct replica *replica, const struct isr_input *input)
{
    struct commit_timer *timer = &replica->commit_timer;
    const struct isr_state *isr = &replica->isr;

    /* Abandon the measurement if the ISR may have changed, or if commits no longer flush. */
    if (timer->partition_epoch != input->partition->partition_epoch || !input->flushes)
        timer->offset = 0;

    if (timer->offset > 0 && isr->committed_offset >= timer->offset) {
        note_progress(timer, isr, input);
        finish(replica, input);
        timer->offset = 0;
    }

    if (timer->offset == 0 && input->flushes && input->flush_wanted > isr->committed_offset)
        start(timer, input);
    if (timer->offset > 0)
        note_progress(timer, isr, input);
}
