/* SPDX-License-Identifier: Apache-2.0
 * Checks periodically whether this broker can do its work, and passes the result to the heartbeats.
 * It only observes, so an idle broker does not write to its disk.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_SELF_CHECK_H
#define REPLICATION_SELF_CHECK_H

#include "raft/delay.h"
#include "runtime/task.h"

struct self_check {
    struct task task; /* wake it when the cluster may have gained a broker */
    int64_t next_ms;
    int64_t outage_end_ms; /* until then, an outage explains why the followers get no records */
    struct delay_history commit_delay; /* that this broker causes as a leader */
    /* The last Raft id, and the time and the metadata index at which a check first saw it. */
    int64_t join_raft_id, join_ms, join_index;
};

/** Runs the check if it is due. This is the task; `context` is the struct replication. */
void self_check_run(void *context);

#endif
