/* SPDX-License-Identifier: Apache-2.0
 * Cache of lookups in the system's user and group databases, which can be slow.
 *
 * A user may be created just before its program starts, and may get the uid of one that has just
 * been deleted, as with systemd's DynamicUser=. So a connection relies only on lookups that were
 * made after it was opened. Each name that its rights depend on is looked up once more, and no
 * other name is.
 */
#ifndef SECURITY_USER_CACHE_H
#define SECURITY_USER_CACHE_H

#include "security/topic_access.h"

enum { USER_CACHE_ENTRIES = 64, USER_CACHE_TTL_MS = 30000 };

/** The result of a lookup, which may have found nothing. */
struct user_cache_entry {
    char name[65];
    bool is_group;
    bool found;
    uint32_t id;
    int64_t resolved_ms; /* CLOCK_MONOTONIC; 0 if the entry is unused or was dropped */
};

/** Recent lookups. */
struct user_cache {
    struct user_cache_entry entries[USER_CACHE_ENTRIES];
    struct user_resolver resolver; /* for topic_access_get() */
};

/** Initializes an empty cache. */
void user_cache_init(struct user_cache *cache);

/** Drops all entries, because users or groups may have changed. */
void user_cache_clear(struct user_cache *cache);

#endif
