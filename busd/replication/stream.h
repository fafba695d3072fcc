/* SPDX-License-Identifier: Apache-2.0
 * The stream of a leader's log to one follower, and the queues in which it waits.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_STREAM_H
#define REPLICATION_STREAM_H

#include "base/list.h"
#include "storage/txn/state.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** How far a follower has copied from this leader. It outlasts the fetch, but not the role. */
struct copy_progress {
    bool is_valid;
    int32_t node;
    int64_t end_offset;  /* as last reported; an open stream limits purging to it */
    int64_t purge_count; /* of the log, when the stream was closed */
};

/** The leader's side of a fetch. */
struct replica_stream {
    struct replica *replica;
    struct replication_peer *peer; /* NULL if the follower is not fetching */
    int64_t fetch_id;
    int64_t next_offset;                                                  /* of the next batch */
    int64_t high_watermark, committed_offset, start_offset, flush_wanted; /* as last sent */
    int32_t blocker;      /* likewise; see struct stall */
    unsigned sweep_count; /* of the component, at that time */
    /* The records below this offset are throttled. It is INT64_MAX until the first is sent. */
    int64_t throttled_offset;
    unsigned limits;       /* a bit for each enum throttle_limit that applies; 0 if not yet known */
    uint64_t limits_as_of; /* the throttle's settings_count */
    int64_t retry_ms;      /* the next batch is unreadable, and is tried again then; otherwise 0 */
    int64_t lost_end_offset;      /* no replica has the records from next_offset to here */
    struct marker_search *search; /* owned; for the markers of that range; may be NULL */
    struct txn_summary txns;      /* of the follower, from its last response to a repair */
    struct copy_progress progress;
    int64_t purged_offset;         /* of the log, when the stream was opened */
    struct replica_stream **queue; /* peer->streams, peer->backlogs, throttle.waiting or NULL */
    struct replica_stream *prev, *next;
};

/** Moves a stream to the end of a queue, or with NULL, out of any. */
static inline void
stream_move(struct replica_stream *stream, struct replica_stream **queue)
{
    if (stream->queue)
        DL_DELETE(*stream->queue, stream);
    if (queue)
        DL_APPEND(*queue, stream);
    stream->queue = queue;
}

#endif
