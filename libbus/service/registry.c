/* SPDX-License-Identifier: Apache-2.0
 * The served services; see registry.h. The list only grows, by one entry for each name, so it needs
 * no lock that a forked child could inherit.
 */
#include "service/registry.h"

#include "process/checkers.h"
#include "process/fork.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

struct served_service {
    struct served_service *next;
    unsigned fork_depth;
    _Atomic int responders; /* relaxed: it publishes no other data */
    char name[];
};

static _Atomic(struct served_service *) services;

static struct served_service *
find_service(const char *name, int min_responders)
{
    /* Acquire: pairs with service_register(). */
    struct served_service *entry = atomic_load_explicit(&services, memory_order_acquire);
    tsan_acquire(&services);
    for (; entry; entry = entry->next)
        if (!fork_is_inherited(entry->fork_depth) && strcmp(entry->name, name) == 0 &&
            atomic_load_explicit(&entry->responders, memory_order_relaxed) >= min_responders)
            break;
    return entry;
}

struct served_service *
service_register(const char *service)
{
    struct served_service *entry = find_service(service, 0);
    if (!entry) {
        size_t size = strlen(service) + 1;
        if (!(entry = calloc(1, sizeof *entry + size)))
            return NULL;
        entry->fork_depth = fork_depth;
        memcpy(entry->name, service, size);

        tsan_release(&services);
        /* Release: pairs with find_service(). */
        while (!atomic_compare_exchange_weak_explicit(
            &services, &entry->next, entry, memory_order_release, memory_order_relaxed))
            continue;
    }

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
    return find_service(topic, 1) != NULL;
}
