/* SPDX-License-Identifier: Apache-2.0
 * Limits a member's poll to the records that its program handles in auto.commit.interval.ms.
 *
 * Only a poll commits, and only a poll counts for max.poll.interval.ms. A slow program with a
 * backlog would otherwise lose its partitions within the records of one poll, and repeat them for
 * ever. A poll *overruns* if its records take that long. See docs/design/libbus.md.
 *
 * Thread: the consumer's owner. No function blocks or reads a clock.
 */
#ifndef CONSUMER_POLL_PACE_H
#define CONSUMER_POLL_PACE_H

#include "client/settings.h"

struct poll_pace {
    int limit;           /* of the next poll; 0: not known yet */
    int count;           /* the result of the last poll, until the next one begins */
    int64_t returned_ms; /* when that poll has returned */
    struct {             /* the best guess at what any poll costs, however few its records */
        int64_t count, spent_ms;
    } shortest;
    int64_t budget_ms; /* how long the records of a poll should take */
    int64_t overrun_ms;
    bool is_chosen; /* the program sets max.poll.records, or commits by hand */
    bool has_overrun;
};

/** Initializes the pace of a consumer with these settings. */
void poll_pace_init(struct poll_pace *pace, const struct settings *settings);

/** Adjusts the limit, as the program has needed until `now_ms` for the last poll's records. */
void poll_pace_measure(struct poll_pace *pace, int64_t now_ms);

/** Returns false if poll_pace_measure() can be omitted, as after nearly all polls of a fast
 * program. */
static inline bool
poll_pace_is_due(const struct poll_pace *pace, int64_t now_ms)
{
    return pace->count > 0 && (now_ms != pace->returned_ms || pace->count >= pace->limit);
}

/** Returns how many records a poll may return whose `max` exceeds `pace->limit`. */
static inline int
poll_pace_limit(struct poll_pace *pace, int max, bool has_timeout)
{
    if (pace->limit > 0)
        return pace->limit;

    /* A script or a test may poll only once, and then has a timeout. */
    if (has_timeout)
        return max;
    return pace->limit = 1;
}

#endif
