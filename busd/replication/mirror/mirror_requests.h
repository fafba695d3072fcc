/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of mirrors.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_MIRROR_MIRROR_REQUESTS_H
#define REPLICATION_MIRROR_MIRROR_REQUESTS_H

#include "runtime/task.h"

#include <stdint.h>

struct peer_mirror_fetch;
struct replication;
struct replication_peer;

/** The requests of the other brokers' mirrors. */
struct mirror_requests {
    struct mirror_request *table;      /* owned; hash table by partition and broker */
    struct wait_list writable_waiters; /* woken when a connection can take more */
};

/** Takes the request of another broker's mirror, and responds when there are records. */
void mirror_requests_add(
    struct replication *r, struct replication_peer *peer, const struct peer_mirror_fetch *fetch);

/** Drops the requests of a broker, or with -1 of all, without a response. */
void mirror_requests_drop(struct replication *r, int32_t node);

#endif
