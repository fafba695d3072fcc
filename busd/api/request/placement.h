/* SPDX-License-Identifier: Apache-2.0
 * Replica placement for new partitions, and the addresses advertised for nodes.
 */
#ifndef API_REQUEST_PLACEMENT_H
#define API_REQUEST_PLACEMENT_H

#include <stdint.h>

struct api_request;
struct node_info;

/** Returns the replicas for new partitions: just this node, while it is the only one. */
struct replica_assignment placement_choose(const struct api_request *r);

/** Validates a client's replica assignment. Returns 0 or -BUS_ERR_INVALID_REPLICA_ASSIGNMENT. */
int placement_check(const struct api_request *r, const int32_t *nodes, int32_t count);

/** Validates a replication factor (-1: the default). Returns 0 or INVALID_REPLICATION_FACTOR. */
int placement_check_factor(const struct api_request *r, int16_t factor);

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
