/* SPDX-License-Identifier: Apache-2.0
 * The served services; see registry.h. The list only grows, by one entry for each name, so it needs
 * no lock that a forked child could inherit.
 */
#include "service/registry.h"

#include "client/recent_topics.h"
#include "process/checkers.h"
#include "process/fork.h"

#include <stdlib.h>
#include <string.h>

static _Atomic(struct served_service *) services;

static struct served_service *
first_service(void)
{
    /* Acquire: pairs with find_or_add(). */
    struct served_service *first = atomic_load_explicit(&services, memory_order_acquire);
    tsan_acquire(&services);
    return first;
}

static struct served_service *
find_from(struct served_service *entry, const char *name)
{
    while (entry && (fork_is_inherited(entry->fork_depth) || strcmp(entry->name, name) != 0))
        entry = entry->next;
    return entry;
}

struct served_service *
service_find(const char *service)
{
    return find_from(first_service(), service);
}

/* With two entries for a name, a worker could watch the wrong outbox. So a thread that loses the
 * race for the head of the list searches again. */
static struct served_service *
find_or_add(const char *name)
{
    for (;;) {
        struct served_service *first = first_service(), *entry = find_from(first, name);
        if (entry)
            return entry;

        size_t size = strlen(name) + 1;
        if (!(entry = calloc(1, sizeof *entry + size)))
            return NULL;
        entry->next = first;
        entry->fork_depth = fork_depth;
        outbox_init(&entry->outbox);
        memcpy(entry->name, name, size);

        tsan_release(&services);
        /* Release: pairs with first_service(). */
        if (atomic_compare_exchange_strong_explicit(
                &services, &first, entry, memory_order_release, memory_order_relaxed))
            return entry;
        free(entry);
    }
}

struct served_service *
service_register(const char *service)
{
    request_clock_tick(); /* from now on, sends and losses are recorded */

    struct served_service *entry = find_or_add(service);
    if (entry)
        atomic_fetch_add_explicit(&entry->responders, 1, memory_order_relaxed);
    return entry;
}

void
service_unregister(struct served_service *entry)
{
    if (entry)
        atomic_fetch_sub_explicit(&entry->responders, 1, memory_order_relaxed);
}

bool
service_is_served(const char *topic)
{
    const struct served_service *entry = service_find(topic);
    return entry && atomic_load_explicit(&entry->responders, memory_order_relaxed) > 0;
}

/* ---- the times of the polls ------------------------------------------------------------------ */

/* A stamp has the time in its upper bits. The lower ones tell the requests of its slot apart. */
constexpr int STAMP_TAG_BITS = 12;
constexpr uint64_t STAMP_TAG_MASK = (1 << STAMP_TAG_BITS) - 1;

static size_t
stamp_index(const struct bus_record *request)
{
    constexpr uint64_t PARTITION_STRIDE = 397; /* partitions often have similar offsets */
    return ((uint64_t)request->offset + (uint64_t)request->partition * PARTITION_STRIDE) %
           SERVICE_STAMPS;
}

static uint64_t
stamp_tag(const struct bus_record *request)
{
    constexpr uint64_t PARTITION_STRIDE = 67;
    return ((uint64_t)request->offset / SERVICE_STAMPS +
               (uint64_t)request->partition * PARTITION_STRIDE) &
           STAMP_TAG_MASK;
}

void
service_record_poll(struct served_service *service, const struct bus_record *request)
{
    /* Relaxed: pairs with service_get_poll_time(). */
    atomic_store_explicit(&service->stamps[stamp_index(request)],
        request_clock_tick() << STAMP_TAG_BITS | stamp_tag(request), memory_order_relaxed);
}

bool
service_get_poll_time(
    const struct served_service *service, const struct bus_record *request, uint64_t *time)
{
    /* Relaxed: pairs with service_record_poll(). */
    uint64_t stamp =
        atomic_load_explicit(&service->stamps[stamp_index(request)], memory_order_relaxed);

    /* A consumer that has subscribed before the responder was opened records no polls. */
    *time = stamp == 0 ? request_clock_tick() : stamp >> STAMP_TAG_BITS;
    return stamp != 0 && (stamp & STAMP_TAG_MASK) == stamp_tag(request);
}
