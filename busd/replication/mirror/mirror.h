/* SPDX-License-Identifier: Apache-2.0
 * Mirrors: copies of the newest records of partitions that have no replica on this broker, which
 * local consumers read in place. A mirror exists while it has readers.
 *
 * A mirror is a consumer of one leader, and takes no part in the ISR. It recovers from nothing:
 * after any error or change it ends, and its readers go back to Fetch, which handles all of those.
 *
 * A `reader` identifies a connection, and is never dereferenced. Thread: event loop. Nothing here
 * blocks.
 */
#ifndef REPLICATION_MIRROR_MIRROR_H
#define REPLICATION_MIRROR_MIRROR_H

#include "replication/mirror/mirror_log.h"
#include "runtime/task.h"

struct limit_visitor;
struct metadata_delta;
struct peer_mirror_data;
struct replication;
struct topic_image;
struct uuid;

/** The mirrors of this broker. */
struct mirrors {
    struct mirror *table; /* owned; hash table by partition key */
    struct held_segments held_segments;
    struct task held_task;
};

/**
 * Adds an authorized reader to the mirror of a partition, which is created at `position` if there
 * is none. A new mirror gets no records unless the leader accepts that position. Sets *log, which
 * is borrowed until the next call here. Returns 0, NOT_LEADER_OR_FOLLOWER if no mirror can serve
 * the position, or another error.
 */
int mirrors_attach(struct replication *replication, const struct topic_image *topic,
    int32_t partition, struct mirror_position position, const void *reader,
    const struct mirror_log **log);

/** Returns the log of the mirror to which a reader is attached, or NULL. Borrowed. */
const struct mirror_log *mirrors_find(const struct replication *replication,
    const struct uuid *topic_id, int32_t partition, const void *reader);

/** Removes a reader from a mirror, which ends with its last one. Returns false if it was none. */
bool mirrors_detach(struct replication *replication, const struct uuid *topic_id, int32_t partition,
    const void *reader);

/** Removes a reader from all mirrors. */
void mirrors_detach_all(struct replication *replication, const void *reader);

/**
 * Ends all mirrors, because rights or settings may have changed. No descriptor that a client holds
 * shows any later record.
 */
void mirrors_end_all(struct replication *replication);

/** Handles a leader's response to a mirror. */
void mirrors_on_data(struct replication *r, const struct peer_mirror_data *data);

/** Ends the mirrors whose topic is gone, whose leader has changed, or that a replica replaces. */
void mirrors_on_metadata_change(struct replication *r, const struct metadata_delta *delta);

/** Ends the mirrors of a leader whose connection has closed. */
void mirrors_on_disconnect(struct replication *r, int32_t node);

/** Runs mirrors.held_task: frees the dropped segments that their readers have released. */
void mirrors_check_held(void *replication);

/** Reports how many dropped segments readers keep. At the limit, all consumers use Fetch. */
void mirrors_report_limits(
    const struct replication *replication, const struct limit_visitor *visitor);

#endif
