/* SPDX-License-Identifier: Apache-2.0
 * The mover of one later topic. Private to busd/mover.
 *
 * Thread: event loop.
 */
#ifndef MOVER_MOVER_H
#define MOVER_MOVER_H

#include "mover/movers.h"
#include "mover/reader.h"
#include "mover/window.h"
#include "replication/commit_wait.h"

enum { MOVER_WINDOW_JOBS = 32768, MOVER_CALLERS_MAX = 16 };

struct movers {
    struct mover_deps deps;
    struct mover *by_id; /* owned; hash table */
    bool is_incomplete;  /* a mover could not be created */
    bool is_stopping;    /* no mover sends further copies */
    size_t window_jobs;  /* the size of a full window; the simulator lowers it */
    size_t entry_count;  /* in all windows */
    size_t moving_bytes; /* in all moves */
};

/** See mover.c. */
enum mover_phase {
    MOVER_READ,
    MOVER_CHECK,
    MOVER_FETCH,
    MOVER_COPY,
    MOVER_DELETE,
    MOVER_COMMIT,
};

struct mover {
    struct movers *all;
    struct uuid topic_id; /* of the later topic */
    UT_hash_handle hh;
    struct task task;
    struct waiter append_waiter;
    enum mover_phase phase;
    bool is_idle;        /* it has read its log, and waits for an append or for `next_due_ms` */
    int64_t next_due_ms; /* on the wall clock; INT64_MAX if no job will become due */

    /* What it has read. A new leader epoch may have other records, and starts this again. */
    struct job_source source;
    int32_t leader_epoch;
    uint64_t secret[2];
    struct job_window window;
    size_t entry_count;     /* its part of all->entry_count */
    bool has_loaded;        /* it has reached the last stable offset at least once */
    int64_t read_offset;    /* the window has the effect of the records below this */
    int64_t refill_offset;  /* likewise, for the keys of a refill */
    int64_t checked_offset; /* the records from read_offset to this have marked entries as held */
    int64_t goal_offset;    /* at which the phase READ or CHECK ends; -1 until it is chosen */
    struct job_scan *scan;  /* owned; may be NULL */
    bool is_refill_scan;
    bool is_refills_turn;   /* a refill and the moves take turns */
    int64_t dropped_ms;     /* when the window dropped jobs that are too large, or -1 */
    int64_t dropped_offset; /* read_offset at that time */

    /* The move in progress. */
    size_t max_bytes;      /* of a batch in the parent topic */
    int64_t wall_ms;       /* it takes the jobs that were due at this time */
    struct job_move *move; /* owned; may be NULL */
    size_t moving_bytes;   /* its part of all->moving_bytes */
    size_t rejected_bytes; /* of the last move, if a full disk has rejected it; otherwise 0 */
    int32_t partition;     /* of the parent; each move takes the next one */
    struct peer_call call;
    struct commit_wait commit;

    /* Monotonic times. */
    int64_t copy_ms; /* when the phase COPY began, or was skipped */
    int64_t retry_ms, backoff_ms;
    int64_t failing_since_ms, overdue_since_ms; /* -1 if it is not */
    char *failure; /* owned; NULL unless the attempts have failed for some time */

    struct peer_caller callers[MOVER_CALLERS_MAX]; /* wait for the count */
    size_t caller_count;
};

/** Creates the mover of a later topic in the table, and starts it. Returns 0 or NO_MEMORY. */
int mover_new(struct movers *all, const struct uuid *topic_id);

/** Abandons the move in progress, which may still take effect, and frees the mover. */
void mover_free(struct mover *m);

/** Makes the mover check its log and its settings soon. */
void mover_wake(struct mover *m);

/** Sets the timer of an idle mover for the next job. `wall_ms` is the earliest possible time. */
void mover_set_timer(struct mover *m, int64_t wall_ms);

/** Makes the mover forget what it has read, and start again. */
void mover_restart(struct mover *m);

/** Implements movers_have_copies(). */
bool mover_has_copies(const struct mover *m);

/** Sends the count to the callers that wait for it, or an error if it is unknown. */
void mover_respond(struct mover *m);

#endif
