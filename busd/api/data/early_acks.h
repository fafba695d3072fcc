/* SPDX-License-Identifier: Apache-2.0
 * The records that busd has acknowledged to a connection before their flush, and about which the
 * client has not been answered yet in ResolveAppends.
 *
 * Only a running busd can answer that request. If busd stopped first, the client's flush or close
 * would wait for its return, and then fail, although the records are on the disk. So a stopping
 * busd flushes them, and sends the stop notice; see protocol/frame.h.
 *
 * Thread: event loop.
 */
#ifndef API_DATA_EARLY_ACKS_H
#define API_DATA_EARLY_ACKS_H

#include "protocol/schema.h"

#include <stdbool.h>
#include <stdint.h>

struct api;
struct session;

/** One leader epoch of a partition. It is hashed as bytes, so it must have no padding. */
struct early_ack_key {
    struct uuid topic_id;
    int32_t partition, leader_epoch;
};

/**
 * Records the acknowledgement of the records below `end_offset`. Returns false if the connection
 * has no memory left for that, in which case the response must wait for the flush.
 */
bool early_acks_add(struct session *session, const struct early_ack_key *key, int64_t end_offset);

/** Forgets the records of `key` if they all lie below `end_offset`. */
void early_acks_remove(
    struct session *session, const struct early_ack_key *key, int64_t end_offset);

/**
 * Flushes the session's records. Returns true if it is to get the stop notice: it has requested
 * one, and all its records are on the disk. Blocks: for disk I/O, so it is only for the stop.
 */
bool early_acks_flush(struct api *api, const struct session *session);

/** Forgets all records of a session. */
void early_acks_clear(struct session *session);

#endif
