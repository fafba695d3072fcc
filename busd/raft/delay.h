/* SPDX-License-Identifier: Apache-2.0
 * How long one broker usually waits for another. A single wait, however long, does not count: a
 * broker that stops is found by timeouts, and must not seem slow once it is back.
 *
 * Thread: that of the owner. No function blocks.
 */
#ifndef RAFT_DELAY_H
#define RAFT_DELAY_H

#include <stdbool.h>
#include <stdint.h>

enum { DELAY_PERIODS = 5 };

/** The longest wait in each of the last periods in which one has ended. Starts zeroed. */
struct delay_history {
    int32_t longest_ms[DELAY_PERIODS]; /* the newest first */
    int64_t period_start_ms;
};

/** Records a wait that has just ended. `now_ms` is monotonic. */
void delay_record(struct delay_history *history, int64_t wait_ms, int64_t now_ms);

/** Returns the median of the periods, or 0 if no wait has ended recently. */
int32_t delay_usual_ms(const struct delay_history *history, int64_t now_ms);

/** Returns true if a wait is long enough to matter, and much longer than that for the others. */
bool delay_stands_out(int64_t wait_ms, int64_t others_ms);

#endif
