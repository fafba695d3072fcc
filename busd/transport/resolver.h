/* SPDX-License-Identifier: Apache-2.0
 * The numeric addresses of a HOST:PORT. Each look-up of a name has a thread of its own, for which
 * nothing ever waits, so a name service that hangs delays neither other names nor the shutdown.
 *
 * Thread: one for each resolver. No function blocks.
 */
#ifndef TRANSPORT_RESOLVER_H
#define TRANSPORT_RESOLVER_H

#include "base/trace.h"
#include "runtime/host.h"
#include "transport/transport.h"

enum { RESOLVER_ADDRESSES_MAX = 16 }; /* further addresses of a name are ignored */

struct name_lookup;

struct resolved_addresses {
    size_t count;
    char hosts[RESOLVER_ADDRESSES_MAX][HOST_NUMERIC_BYTES];
};

/** All members are read-only for the user. A zeroed resolver has no host. */
struct resolver {
    char host[PEER_HOST_BYTES_MAX + 1];
    int32_t port;
    struct resolved_addresses addresses; /* from the last look-up that succeeded */
    const char *error;                   /* why the last look-up failed (static), or NULL */
    struct name_lookup *lookup;          /* in progress, or NULL */
    int64_t started_ms;                  /* of the last look-up; CLOCK_MONOTONIC */
};

/** Sets the host and the port. Returns true if they have changed, which discards all results. */
bool resolver_set(struct resolver *resolver, const char *host, int32_t port);

/** Starts a look-up, unless the host is numeric, or one is in progress or has just been made. */
void resolver_refresh(struct resolver *resolver, int64_t now_ms);

/** Takes over the result of the look-up, if that has ended. Logs a new failure at `level`. */
void resolver_poll(struct resolver *resolver, enum trace_level level);

/** Abandons the look-up in progress. */
void resolver_fini(struct resolver *resolver);

#endif
