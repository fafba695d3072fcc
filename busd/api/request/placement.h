/* SPDX-License-Identifier: Apache-2.0
 * Replica placement for new partitions, and the addresses advertised for nodes.
 */
#ifndef API_REQUEST_PLACEMENT_H
#define API_REQUEST_PLACEMENT_H

#include <stdint.h>

struct api_request;
struct metadata_record;
struct node_info;
struct replica_assignment;
struct topic_image;

/** Returns the replication factor of a topic whose creator specifies none. */
int32_t placement_default_factor(const struct api_request *r);

/**
 * Sets the replication factor (-1: the default) in the record of a new topic. An unreplicated topic
 * of a client on the Unix socket is placed on this broker, where that client has shared memory.
 * Returns 0 or INVALID_REPLICATION_FACTOR; applying the record compares it with the brokers.
 */
int placement_choose(const struct api_request *r, int16_t factor, struct metadata_record *record);

/** Keeps new partitions of an unreplicated topic with its first, for a client on the Unix socket.
 */
void placement_extend(
    const struct api_request *r, const struct topic_image *topic, struct metadata_record *record);

/** Validates and copies a client's replicas for a partition. Returns 0 or
 * INVALID_REPLICA_ASSIGNMENT. */
int placement_assign(const struct api_request *r, const int32_t *nodes, int32_t count,
    struct replica_assignment *assignment);

/** The address of a node, as advertised to a client. */
struct placement_address {
    const char *host; /* borrowed from the session or the metadata */
    int32_t port;
};

/**
 * Returns the address at which the client reaches a node: that of the client's listener for this
 * node, and the registered address for any other.
 */
struct placement_address placement_node_address(
    const struct api_request *r, const struct node_info *node);

#endif
