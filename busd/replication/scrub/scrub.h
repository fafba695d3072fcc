/* SPDX-License-Identifier: Apache-2.0
 * The scrubber, which verifies the local replicas, and what it knows about each one.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_SCRUB_SCRUB_H
#define REPLICATION_SCRUB_SCRUB_H

#include "replication/scrub/repair.h"
#include "runtime/task.h"

/** The reasons to verify a replica, in order of urgency. */
enum scan_kind {
    SCAN_CHECK, /* a read has failed; its segment is read up to that offset, at full speed */
    SCAN_RETRY, /* a repair has failed */
    SCAN_PASS,  /* log.scrub.interval.ms has passed, or another replica has requested it */
    SCAN_KINDS
};

/** The verification of a range of offsets. */
struct scan {
    bool is_active;
    bool has_failed; /* it has left corruption behind */
    int64_t due_ms;
    struct scrub_cursor cursor;
    int64_t end_offset; /* -1: the high watermark at the first step */
};

/** The history of the SCAN_PASS of a replica. */
enum pass_state {
    PASS_NONE,      /* the first one has not started */
    PASS_STARTED,   /* at least one has started, and may have ended */
    PASS_REQUESTED, /* one is running because another replica has requested it */
};

/** What is known about the integrity of a replica. */
struct replica_health {
    struct scan scans[SCAN_KINDS];
    int64_t since_ms; /* when the last pass was due or, before the first, the replica was created */
    enum pass_state pass;
    int64_t intact_until_ms; /* a requested pass has left no corruption, which counts until then */
    struct scrub_cursor
        failed_at;             /* all known corruption lies between here and failed_end_offset */
    int64_t failed_end_offset; /* 0 if there is none */
    struct log_corruption failure; /* the part of that range which was attempted last */
    int32_t source_node;           /* has that part, or may have it; -1 if no replica does */
    int64_t backoff_ms;
    bool has_mismatch; /* another replica stores corrupt offsets differently */
    bool wants_copy;   /* the next fetch asks the leader to let it start again, empty */
};

/** The scrubber works on `replica`: it reads with `job` or, if that is NULL, repairs. */
struct scrubber {
    struct task task;
    struct worker *worker;   /* started on first use */
    struct replica *replica; /* NULL if it is idle */
    enum scan_kind kind;
    struct scrub_job *job;
    struct repair repair;
    int64_t resume_ms; /* throttled scans pause until then */
};

/** Finishes and starts steps and repairs. This is the scrubber's task; full sweeps wake it. */
void scrub_run(void *context);

/** Abandons the current step or repair if it concerns `replica`. Its scan repeats that later. */
void scrub_abort(struct replica *replica);

/** Forgets all about the integrity of a replica that is new or has been emptied. */
void scrub_reset(struct replica *replica);

/** Ends the current repair. With `has_failed`, the scan skips the corruption, which is retried. */
void scrub_end_repair(struct replication *r, bool has_failed);

/** Has the batch at `offset` verified and repaired at once, unless another check is under way. */
void scrub_request_check(struct replica *replica, int64_t offset);

/** Ends the backoff of all failed repairs. Call it when a broker returns, which may have a copy. */
void scrub_retry_repairs(struct replication *r);

/** Verifies the whole replica for scrub_is_intact(), unless that is under way or true. */
void scrub_request_pass(struct replica *replica);

/** Returns true if a requested pass has recently ended, and has left no corruption. */
bool scrub_is_intact(const struct replica *replica);

/** Returns true if `offset` lies in the range in which repairs have failed. */
bool scrub_has_failed_at(const struct replica *replica, int64_t offset);

#endif
