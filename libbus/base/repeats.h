/* SPDX-License-Identifier: Apache-2.0
 * Decides which repetitions of a failure are logged, and counts the others.
 *
 * - A repeated line is logged after a minute, and then at intervals that double up to an hour.
 * - Lines that differ only in their numbers are of one kind. The first ten count as different
 *   failures, as of two brokers; the others count as one, as of a client whose port changes.
 * - Clients choose names, so each call site and user has a limit on the rate of new kinds.
 *
 * Pure: reads no clock and does no I/O. Thread: one at a time.
 */
#ifndef BASE_REPEATS_H
#define BASE_REPEATS_H

#include <stdbool.h>
#include <stdint.h>

enum {
    REPEATS_TEXT_BYTES = 1024,
    REPEATS_SLOTS = 2048,
    REPEATS_VARIANTS = 10,    /* of one kind */
    REPEATS_USER_KINDS = 128, /* at once, for one call site; then one per minute */
    REPEATS_USERS = 4,        /* a call site has the limits of this many users together */
};

struct repeats_line {
    int level;
    int64_t omitted; /* the number of similar lines before it that were not logged */
    int64_t time_ms; /* when it occurred; set by repeats_admit() */
    char text[REPEATS_TEXT_BYTES];
};

/** Empty when zeroed. All members are private. */
struct repeats {
    int waiting; /* slots that have a `last` */
    struct repeats_slot {
        uint64_t key;
        int64_t expires_ms, due_ms;
        int lines;                 /* that were logged */
        struct repeats_line *last; /* owned; the last omitted line, or NULL */
    } slots[REPEATS_SLOTS];
};

/**
 * Returns true if `line` is to be logged, and then sets line->omitted. The address `site`
 * identifies the call site. `user` has caused the failure, and may be empty.
 */
bool repeats_admit(struct repeats *repeats, int64_t now_ms, const void *site, const char *user,
    struct repeats_line *line);

/**
 * Takes the last omitted line of a failure that has not recurred since it was due, so that its
 * count can be logged. Returns false if there is none. A `now_ms` of INT64_MAX takes any.
 */
bool repeats_take_overdue(struct repeats *repeats, int64_t now_ms, struct repeats_line *line);

#endif
