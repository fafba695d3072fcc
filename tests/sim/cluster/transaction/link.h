/* SPDX-License-Identifier: Apache-2.0
 * A client's connection to the leader of a partition, as some broker names it. The client stays
 * there until a request fails. Responses get lost, and a request may arrive long after the client
 * has repeated it on another connection.
 */
#ifndef SIM_CLUSTER_TRANSACTION_LINK_H
#define SIM_CLUSTER_TRANSACTION_LINK_H

#include "sim/cluster/clients/connection.h"

/** Closed when zeroed. The owner sets `topic` or `name`. */
struct link {
    int topic;
    const char *name; /* of a group or a transactional id, whose coordinator is meant; borrowed */
    bool is_kafka_client;              /* see struct sim_connection */
    int64_t next_delay_ms;             /* if not 0, the next request is this late */
    struct sim_connection *connection; /* NULL if it is closed */
};

/** How late a request may arrive. */
enum link_delay {
    DELAY_NONE,
    DELAY_ANY,
};

/** Returns the longest step of the run in milliseconds, of which all timeouts are multiples. */
int64_t link_tick_ms(void);

/** Chooses the rate of the faults. */
void links_init(void);

/** Delivers the late requests that are due. Returns true if any remain. */
bool links_step(void);

/** Sends a request on an idle link. The link stays idle if that fails, or if it is delayed. */
void link_send(
    struct link *link, int16_t key, int16_t version, const void *request, enum link_delay delay);

/** Works like sim_receive(). The response is valid until the link is closed or used again. */
const void *link_receive(struct link *link);

/** Returns true if no request is pending. */
bool link_is_idle(const struct link *link);

/** Leaves the connection without notice, so that the broker continues with a pending request. */
void link_abandon(struct link *link);

/** Breaks the connection, if there is one. */
void link_close(struct link *link);

/** Closes the connection as the kernel does for a process that ends. */
void link_hang_up(struct link *link);

#endif
