/* SPDX-License-Identifier: Apache-2.0
 * The history of the waits for one broker.
 */
#include "raft/delay.h"

#include "base/math.h"

#include <string.h>

enum {
    PERIOD_MS = 2000,
    EXPIRY_MS = 30000,
    NOTICEABLE_MS = 250, /* more than a busy host or a cheap flash card usually adds */
    OUTLIER_FACTOR = 4,
};

void
delay_record(struct delay_history *history, int64_t wait_ms, int64_t now_ms)
{
    int32_t *longest = history->longest_ms;
    /* After a long pause, a short wait starts a new history. A long wait continues the old one, so
     * that long waits add up even if they are rare. */
    if (now_ms - history->period_start_ms >= EXPIRY_MS && wait_ms < NOTICEABLE_MS)
        *history = (struct delay_history){0};

    if (now_ms - history->period_start_ms >= PERIOD_MS) {
        memmove(longest + 1, longest, (DELAY_PERIODS - 1) * sizeof *longest);
        longest[0] = 0;
        history->period_start_ms = now_ms;
    }

    if (wait_ms > longest[0])
        longest[0] = (int32_t)min_i64(wait_ms, INT32_MAX);
}

int32_t
delay_usual_ms(const struct delay_history *history, int64_t now_ms)
{
    if (now_ms - history->period_start_ms >= EXPIRY_MS)
        return 0;

    /* The median is the largest value that more than half of the periods reach. */
    int32_t median = 0;
    for (int i = 0; i < DELAY_PERIODS; i++) {
        int reached = 0;
        for (int j = 0; j < DELAY_PERIODS; j++)
            reached += history->longest_ms[j] >= history->longest_ms[i];
        if (reached > DELAY_PERIODS / 2 && history->longest_ms[i] > median)
            median = history->longest_ms[i];
    }
    return median;
}

bool
delay_stands_out(int64_t wait_ms, int64_t others_ms)
{
    return wait_ms >= NOTICEABLE_MS && wait_ms >= OUTLIER_FACTOR * others_ms;
}
