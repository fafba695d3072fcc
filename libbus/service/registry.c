/* SPDX-License-Identifier: Apache-2.0
 * The served services; see registry.h. The list only grows, by one entry for each name, so it needs
 * no lock that a forked child could inherit.
 */
#include "service/registry.h"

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
