/* SPDX-License-Identifier: Apache-2.0
 * Look-ups of host names. getaddrinfo() cannot be cancelled, so their threads are detached.
 */
#include "config.h"

#include "transport/resolver.h"

#include "base/trace.h"
#include "process/thread.h"

#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LOOKUP_INTERVAL_MS = 1000 }; /* a broker that is down is dialed far more often */

struct name_lookup {
    /* The thread and the resolver. The decrement in unref_lookup() pairs with that of the other
     * holder, and with the load in resolver_poll(). */
    atomic_int holders;
    char host[PEER_HOST_BYTES_MAX + 1];
    int error; /* of getaddrinfo() */
    struct resolved_addresses addresses;
};

static void
unref_lookup(struct name_lookup *lookup)
{
    if (atomic_fetch_sub_explicit(&lookup->holders, 1, memory_order_acq_rel) == 1)
        free(lookup);
}

/** Returns 0 or an error of getaddrinfo(). Blocks: for the name service, unless AI_NUMERICHOST. */
static int
get_addresses(const char *host, int flags, struct resolved_addresses *addresses)
{
    struct addrinfo hints = {.ai_flags = flags, .ai_socktype = SOCK_STREAM}, *found;
    int error = getaddrinfo(host, NULL, &hints, &found);
    if (error)
        return error;

    for (const struct addrinfo *at = found; at && addresses->count < RESOLVER_ADDRESSES_MAX;
         at = at->ai_next)
        if (getnameinfo(at->ai_addr, at->ai_addrlen, addresses->hosts[addresses->count],
                HOST_NUMERIC_BYTES, NULL, 0, NI_NUMERICHOST) == 0)
            addresses->count++;
    freeaddrinfo(found);
    return addresses->count > 0 ? 0 : EAI_NONAME;
}

static void *
run_lookup(void *context)
{
    struct name_lookup *lookup = context;
    pthread_setname_np(pthread_self(), "busd-resolver");
    lookup->error = get_addresses(lookup->host, 0, &lookup->addresses);
    unref_lookup(lookup);
    return NULL;
}

bool
resolver_set(struct resolver *resolver, const char *host, int32_t port)
{
    if (resolver->port == port && strcmp(resolver->host, host) == 0)
        return false;

    resolver_fini(resolver);
    *resolver = (struct resolver){.port = port, .started_ms = -LOOKUP_INTERVAL_MS};
    snprintf(resolver->host, sizeof resolver->host, "%s", host);
    if (get_addresses(host, AI_NUMERICHOST, &resolver->addresses) == 0)
        resolver->started_ms = INT64_MAX; /* no look-up is ever due */
    return true;
}

void
resolver_refresh(struct resolver *resolver, int64_t now_ms)
{
    if (resolver->lookup || now_ms - LOOKUP_INTERVAL_MS < resolver->started_ms)
        return;

    resolver->started_ms = now_ms;
    struct name_lookup *lookup = calloc(1, sizeof *lookup);
    pthread_t thread;
    if (lookup) {
        atomic_init(&lookup->holders, 2);
        memcpy(lookup->host, resolver->host, sizeof lookup->host);
    }

    if (lookup && thread_start(&thread, THREAD_STACK_DEFAULT, run_lookup, lookup) == 0) {
        pthread_detach(thread);
        resolver->lookup = lookup;
    } else {
        resolver->error = "cannot start a thread for the look-up";
        free(lookup);
    }
}

void
resolver_poll(struct resolver *resolver, enum trace_level level)
{
    const struct name_lookup *lookup = resolver->lookup;
    /* The thread drops its reference when the result is complete. */
    if (!lookup || atomic_load_explicit(&lookup->holders, memory_order_acquire) > 1)
        return;

    if (lookup->error && !resolver->error)
        trace(level, "the name %s does not resolve, will retry: %s", resolver->host,
            gai_strerror(lookup->error));

    /* After a failure, keep the old addresses, which may well still work. */
    resolver->error = lookup->error ? gai_strerror(lookup->error) : NULL;
    if (!lookup->error)
        resolver->addresses = lookup->addresses;
    resolver_fini(resolver);
}

void
resolver_fini(struct resolver *resolver)
{
    if (resolver->lookup)
        unref_lookup(resolver->lookup);
    resolver->lookup = NULL;
}
