/* SPDX-License-Identifier: Apache-2.0
 * Users and groups of the system by name, with a memory: asking may take long.
 */
#ifndef SECURITY_USER_CACHE_H
#define SECURITY_USER_CACHE_H

#include "security/topic_access.h"

enum { USER_CACHE_ENTRIES = 64, USER_CACHE_TTL_MS = 30000 };

/** What was asked and answered. */
struct user_cache {
    struct {
        char name[65];
        bool is_group;
        bool found;
        uint32_t id;
        int64_t expires_ms; /* CLOCK_MONOTONIC; 0: the place is free */
    } entries[USER_CACHE_ENTRIES];
    struct user_resolver resolver; /* for access_of() */
};

/** Nothing is remembered. */
void user_cache_init(struct user_cache *cache);

/** Forgets everything: users or groups may have changed. */
void user_cache_clear(struct user_cache *cache);

#endif
