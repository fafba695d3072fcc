/* SPDX-License-Identifier: Apache-2.0
 * A client's connection to a broker, with one request at a time. Requests and responses are encoded
 * as on a socket. A partition of the network does not affect them, as if the client ran on the
 * broker's host.
 */
#ifndef SIM_CLUSTER_CLIENTS_CONNECTION_H
#define SIM_CLUSTER_CLIENTS_CONNECTION_H

#include "base/err.h"
#include "protocol/apis.h"
#include "protocol/arena.h"
#include "protocol/messages.h"
#include "sim/cluster/busd.h"

/** Closed when zeroed. */
struct sim_connection {
    struct sim_session session;
    int32_t node; /* to which the last request was sent */
    int16_t key;  /* the API of that request */
    /* With one bad host, a client that sets this runs on a healthy host. Like libbus, it uses the
     * leader that the broker there names for this topic, and leaves it when that changes. */
    const char *topic;
    int64_t timeout_ms;   /* of the next requests; 0 for some of the brokers' sessions */
    bool may_be_closed;   /* the broker may close it in place of a response */
    bool is_kafka_client; /* it uses a TCP listener */
    /* Private. */
    int32_t home; /* that healthy host, or 0 */
    enum { REQUEST_NONE, REQUEST_QUEUED, REQUEST_DISPATCHED, REQUEST_ANSWERED } state;
    int16_t version;
    int64_t deadline_ms;
    struct buf frame; /* the request, and then the response */
    struct arena arena;
    int fds[API_FDS_MAX], fd_count;
    bool is_kicked, ends_wait;
};

/** Opens a closed connection to this broker, if it is running. Returns true if `c` is open. */
bool sim_connect(struct sim_connection *c, int32_t node);

/**
 * Sends a request, unless the connection is closed and the random broker that it tries is down. No
 * other request may be pending.
 */
void sim_send(struct sim_connection *c, int16_t key, int16_t version, const void *request);

/** Has the broker read what the client has sent, if it is serving. sim_receive() does that too. */
void sim_deliver(struct sim_connection *c);

/**
 * Returns the response once it has arrived, and otherwise NULL. It is valid until the next request.
 * If the broker has ended or takes too long, closes the connection and ends the request.
 */
const void *sim_receive(struct sim_connection *c);

/** Returns true if no request is pending. */
bool sim_is_idle(const struct sim_connection *c);

/** Returns a descriptor of the last response, which the caller must close. */
int sim_take_fd(struct sim_connection *c, int index);

/** Has the next sim_deliver() signal the connection's eventfd, as a direct writer does. */
void sim_kick(struct sim_connection *c);

/** Has the effect on a parked request that a further request would have. */
void sim_end_wait(struct sim_connection *c);

/** Closes the connection, so that the next request goes to a random broker. */
void sim_disconnect(struct sim_connection *c);

/** Closes a connection that has received no descriptors, and frees its memory. */
void sim_connection_fini(struct sim_connection *c);

#endif
