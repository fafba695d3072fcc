/* SPDX-License-Identifier: Apache-2.0
 * Replica placement for new partitions, and the addresses advertised for nodes.
 */
#ifndef API_REQUEST_PLACEMENT_H
#define API_REQUEST_PLACEMENT_H

#include "config/endpoint.h"

#include <stdbool.h>
#include <stdint.h>

struct api;
struct api_request;
struct broker_address;
struct session;
struct listener_info;
struct metadata_record;
struct node_info;
struct replica_assignment;
struct topic_image;

/** Returns the replication factor of a topic on disk whose creator specifies none. */
int32_t placement_default_factor(const struct api_request *r);

/**
 * Sets the replication factor in the record of a new topic, which must have its settings. -1 means
 * the default, which is 1 for a memory topic. An unreplicated topic is placed on the client's
 * broker if it is a memory topic, or if the client is on the Unix socket and so has shared memory
 * there. Returns 0, NO_MEMORY or INVALID_REPLICATION_FACTOR; applying the record checks everything
 * else.
 */
int placement_choose(const struct api_request *r, int16_t factor, struct metadata_record *record);

/**
 * Makes the client's broker the preferred leader of a new topic with one partition, unless its
 * replicas are chosen already or that broker is unfit. Returns 0 or NO_MEMORY.
 */
[[nodiscard]] int placement_prefer_host(
    const struct api_request *r, struct metadata_record *record);

/** Keeps new partitions with the first one, in the cases in which placement_choose() does so. */
void placement_extend(
    const struct api_request *r, const struct topic_image *topic, struct metadata_record *record);

/** Validates and copies a client's replicas for a partition. Returns 0 or
 * INVALID_REPLICA_ASSIGNMENT. */
int placement_assign(const struct api_request *r, const int32_t *nodes, int32_t count,
    struct replica_assignment *assignment);

/**
 * Like placement_assign(), for a new partition. As in Kafka, one of its brokers must not be fenced,
 * because the partition would have no leader.
 */
int placement_assign_new(const struct api_request *r, const int32_t *nodes, int32_t count,
    struct replica_assignment *assignment);

/**
 * Finds the address at which a session's client reaches a node. A Kafka client gets the same
 * address from every broker that it is sent to: a listener with its protocol, or else a local port
 * that leads to the node through a tunnel. If there is none, the host is "" and the port is -1. A
 * libbus client gets the node's cluster.listener, for display only.
 */
void placement_locate(const struct api *api, struct session *session, const struct node_info *node,
    struct broker_address *address);

/** The last broker that a Kafka client needed, and for which it got no address. */
struct missing_listener {
    int32_t node;
    int64_t time_ms;                /* monotonic */
    char used[ENDPOINT_TEXT_BYTES]; /* the listener of that client; "" if there was none */
};

/** Records for health that a client needs a running broker, if it gets no address for that one. */
void placement_check_needed(struct api_request *r, int32_t node);

/** Returns true if a listener may have tunnel ports. The network gets only configured ports. */
bool placement_may_tunnel(const struct listener_info *used);

/** Returns true if the clients of a listener reach a node through a tunnel. */
bool placement_needs_tunnel(
    const struct api *api, const struct listener_info *used, const struct node_info *node);

/** The address of a node, as advertised to a client. */
struct placement_address {
    const char *host; /* in the request's arena */
    int32_t port;
};

/** Returns the result of placement_locate() for a response. */
struct placement_address placement_node_address(
    struct api_request *r, const struct node_info *node);

/**
 * Adds storage.type to a TOPIC_CREATE that lacks it, if the default is memory, because a topic does
 * not inherit that setting. Returns 0 or NO_MEMORY.
 */
int placement_add_storage_type(struct api_request *r, struct metadata_record *record);

/**
 * Returns true for another broker that has no roles, and to which this one cannot send requests. It
 * may be behind a firewall, and is then never fenced.
 */
bool placement_is_absent_without_roles(const struct api *api, const struct node_info *node);

#endif
