/* SPDX-License-Identifier: Apache-2.0
 * The services for which this process has a responder. A consumer that starts to read one of them
 * is a server, whichever connection it has.
 *
 * Thread: any. Blocks: no.
 */
#ifndef SERVICE_REGISTRY_H
#define SERVICE_REGISTRY_H

#include "service/outbox.h"

#include <bus/consumer.h>
#include <stdatomic.h>

enum { SERVICE_STAMPS = 1024 };

/** What the responders and the consumers of one service share. It is never freed. */
struct served_service {
    struct served_service *next;
    unsigned fork_depth;
    _Atomic int responders; /* relaxed: it publishes no other data */
    /* Relaxed, likewise. It counts the times that a consumer has loaded the receipts, as it does
     * whenever the offsets of the requests may have started again. */
    _Atomic uint64_t loads;
    /* Relaxed, both: the program orders a poll before its reply. */
    _Atomic bool is_busd_full;               /* at the last request; see local_broker_is_full() */
    _Atomic uint32_t stamps[SERVICE_STAMPS]; /* see service_stamp() */
    struct outbox outbox;
    char name[];
};

/**
 * Returns the word with 1 + outputs_losses() from when a request was polled, or 0 if none was. A
 * much later request may have overwritten it.
 */
static inline _Atomic uint32_t *
service_stamp(struct served_service *service, const struct bus_record *request)
{
    enum { PARTITION_STRIDE = 397 }; /* partitions often have similar offsets */
    uint64_t index = (uint64_t)request->offset + (uint64_t)request->partition * PARTITION_STRIDE;
    return &service->stamps[index % SERVICE_STAMPS];
}

/** Returns the entry of a service for which this process has ever had a responder, or NULL. */
struct served_service *service_find(const char *service);

/** Counts a responder. Returns the entry for service_unregister(), or NULL without memory. */
struct served_service *service_register(const char *service);

/** Reverts service_register(). Accepts NULL. */
void service_unregister(struct served_service *entry);

/** Returns true if this process has a responder for the service with this name. */
bool service_is_served(const char *topic);

#endif
