/* SPDX-License-Identifier: Apache-2.0
 * Cache of lookups in the system's user and group databases, which can be slow.
 */
#ifndef SECURITY_USER_CACHE_H
#define SECURITY_USER_CACHE_H

#include "security/topic_access.h"

enum { USER_CACHE_ENTRIES = 64, USER_CACHE_TTL_MS = 30000 };

/** Recent lookups, including those that found nothing. */
struct user_cache {
    struct {
        char name[65];
        bool is_group;
        bool found;
        uint32_t id;
        int64_t expires_ms; /* CLOCK_MONOTONIC; 0 marks a free slot */
    } entries[USER_CACHE_ENTRIES];
    struct user_resolver resolver; /* for topic_access_get() */
};

/** Initializes an empty cache. */
void user_cache_init(struct user_cache *cache);

/** Drops all entries, because users or groups may have changed. */
void user_cache_clear(struct user_cache *cache);

#endif
