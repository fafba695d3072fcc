/* SPDX-License-Identifier: Apache-2.0
 * Routing: which broker serves a partition or a group, and the connections to those brokers.
 *
 * The client talks only to the local busd, which tunnels a routed connection to its broker. With a
 * single broker, nothing here costs a thread, a connection or a round trip.
 *
 * Thread: any, for all functions.
 */
#ifndef CLIENT_ROUTER_H
#define CLIENT_ROUTER_H

#include "client/bus.h"

enum {
    ROUTER_NODES_MAX = 64, /* brokers of a cluster */
    ROUTER_RETRY_MS = 10,  /* pause before the client asks again where a request should go */
};

/** Creates the router of a handle. Returns 0 or NO_MEMORY. */
int router_new(struct router **router);

/** Closes the connections to other brokers, and sets the pointer to NULL. Accepts NULL. */
void router_free(struct router **router);

/**
 * Returns true if the local broker is, or can become, one of several. The value dates from the last
 * handshake, and changes only when busd restarts. Blocks: no.
 */
bool router_is_cluster(const struct bus *bus);

/** Returns true in a cluster, and if the socket is forwarded. Thread: any. Blocks: no. */
bool router_uses_network(const struct bus *bus);

/**
 * Returns true if a topic may have to be fetched: any in a cluster, and __cluster_metadata, which
 * has no shared memory. Blocks: no.
 */
bool router_is_routed(const struct bus *bus, const char *topic);

/** Returns the id of the local broker, as of the last handshake. Blocks: no. */
int32_t router_local_node(const struct bus *bus);

/**
 * Gets the handle's shared connection to a broker, which is valid until bus_close(). For the local
 * broker it is bus->conn. Any other may not be established yet; see conn_open_routed(). A long poll
 * needs a connection of its own. Returns 0, NO_MEMORY, SYSTEM or WRONG_STATE. Blocks: no.
 */
int router_conn(struct bus *bus, int32_t node, struct conn **conn);

struct partition_route {
    struct uuid topic_id; /* zero with a single broker */
    int32_t leader;       /* -1: none at present */
    int32_t leader_epoch; /* -1 with a single broker */
    bool is_replicated;
    bool is_local_in_sync; /* the local broker leads or is in the ISR */
};

/**
 * Finds the leader of a partition. The topic's metadata comes from a cache, unless `refresh` is
 * set, the cache knows no leader, or local_broker_metadata_index() has changed. A single broker is
 * reported as the leader without checking that the partition exists. Fails with
 * UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED or an error of conn_call(). Blocks: one
 * local round trip; does not wait for an absent busd.
 */
int router_find_leader(struct bus *bus, const char *topic, int32_t partition, bool refresh,
    int64_t deadline_ns, struct partition_route *route);

/**
 * Returns 0 if a partition has a leader that the local busd reaches, without retrying. Otherwise
 * fails with LEADER_NOT_AVAILABLE or DAEMON_UNAVAILABLE, or as router_find_leader() does. Blocks:
 * for one attempt to connect, which busd rejects at once if it has no link to the leader.
 */
int router_check_leader(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns);

/**
 * Finds the coordinator of a group; the result is not cached. Fails with COORDINATOR_NOT_AVAILABLE
 * (retriable), another error from busd, or one of conn_call(). Blocks: like router_find_leader().
 */
int router_find_coordinator(struct bus *bus, const char *group, int64_t deadline_ns, int32_t *node);

/** The KeyType of FindCoordinator. */
enum coordinator_type { COORDINATOR_OF_GROUP = 0, COORDINATOR_OF_TRANSACTION = 1 };

/** Like router_find_coordinator(), for a group or a transactional id. */
int router_find_coordinator_of(struct bus *bus, enum coordinator_type type, const char *key,
    int64_t deadline_ns, int32_t *node);

/**
 * Lists the brokers that are alive, the local one first. Returns their number, or an error of
 * conn_call(). Blocks: one local round trip, or like CONN_WAIT_RESTART.
 */
int router_list_nodes(struct bus *bus, int64_t deadline_ns, int32_t nodes[ROUTER_NODES_MAX]);

/** Like backoff_sleep(), for ROUTER_RETRY_MS. */
bool router_pause(int64_t deadline_ns);

/**
 * Returns the time until which a call with these flags of conn_call() is retried, if it starts now.
 * Without a flag to wait, that is long enough for a few attempts.
 */
int64_t router_retry_deadline_ns(const struct bus *bus, unsigned flags, int64_t deadline_ns);

/** Returns the longest conn_wait_ms() of the router's connections. Thread: any. Blocks: no. */
int64_t router_wait_ms(const struct bus *bus, int64_t usual_ms);

/**
 * Returns how long to wait for the local broker in one attempt, in nanoseconds. That is `usual_ms`,
 * unless the socket is forwarded: the wait must then allow for a network, and grows like
 * router_wait_ms(). Thread: any. Blocks: no.
 */
int64_t router_local_wait_ns(const struct bus *bus, int64_t usual_ms);

/** The bound of router_brief_deadline_ns(), and the pause after such a request has failed. */
enum { BRIEF_WAIT_MS = 500 };

/**
 * Returns the deadline for a request to the local broker that holds up the program, as one under a
 * writer's lock does. While busd hangs, each such request would stall the program again. So with
 * `waits_once`, this returns CONN_NO_REQUEST while conn_is_overdue(). Thread: any. Blocks: no.
 */
int64_t router_brief_deadline_ns(const struct bus *bus, bool waits_once);

/**
 * A flag of routed calls, beside those of conn_call(). If router_uses_network(), the call uses a
 * second connection, where it does not wait for the records that producers have queued.
 */
enum { ROUTER_FOR_LEASE = 256 };

/** A request for a broker that the router selects. */
struct routed_call {
    int16_t api_key;
    const void *request;
    unsigned flags; /* of conn_call(); waiting covers a fail-over as well as a restart */
    /** Returns the error code in a response that tells whether the right broker has served it. */
    int16_t (*error_of)(const void *response);
};

/**
 * Calls one broker, once. Waits for the outcome of one connection attempt if necessary. Returns
 * like conn_call(). With a single broker, this is conn_call() with the flags of `call`.
 */
int router_call_node(struct bus *bus, int32_t node, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response);

/**
 * Calls the leader of a partition. Until router_retry_deadline_ns(), it follows a change of leader
 * and retries PARTITION_OFFLINE. Returns like conn_call(); the last response may still contain a
 * retriable error. Also fails like router_find_leader(), and with LEADER_NOT_AVAILABLE. Blocks:
 * until `deadline_ns`.
 */
int router_call_leader(struct bus *bus, const char *topic, int32_t partition,
    const struct routed_call *call, int64_t deadline_ns, struct conn_response **response);

/** Like router_call_leader(), for the coordinator of a group. */
int router_call_coordinator(struct bus *bus, const char *group, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response);

/** Like router_call_leader(), for the coordinator of a transactional id. */
int router_call_txn_coordinator(struct bus *bus, const char *id, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response);

#endif
