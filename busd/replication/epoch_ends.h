/* SPDX-License-Identifier: Apache-2.0
 * The end offsets of past leader epochs (KIP-101), for a broker that may have no replica of the
 * partition. The broker queries the leader, and caches the result until the metadata shows that the
 * log may have been truncated again.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_EPOCH_ENDS_H
#define REPLICATION_EPOCH_ENDS_H

#include <stdint.h>

struct log_epoch_end;
struct peer_epoch_end_request;
struct peer_epoch_end_response;
struct replication;
struct topic_image;

/** Results of epoch_ends_find(). */
enum epoch_end_status {
    EPOCH_END_FOUND = 0,
    EPOCH_END_PENDING = 1,   /* the leader has not responded yet; call again */
    EPOCH_END_NO_LEADER = 2, /* the partition has no leader */
};

/**
 * Finds where `leader_epoch` ends in the log of an existing partition, like log_find_epoch_end().
 * The epoch must be below image_truncation_epoch(). Returns an enum epoch_end_status or NO_MEMORY.
 * Blocks: for the disk, if this broker leads and must open the log.
 */
int epoch_ends_find(struct replication *r, const struct topic_image *topic, int32_t partition,
    int32_t leader_epoch, struct log_epoch_end *end);

/** Responds on `connection` if this broker leads the partition. Blocks: like epoch_ends_find(). */
void epoch_ends_on_request(
    struct replication *r, uint64_t connection, const struct peer_epoch_end_request *request);

/** Caches a leader's response. */
void epoch_ends_on_response(struct replication *r, const struct peer_epoch_end_response *response);

/** Frees the cached results of a topic, or of all topics if it is NULL. */
void epoch_ends_drop(struct replication *r, const struct topic_image *topic);

#endif
