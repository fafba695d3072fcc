/* SPDX-License-Identifier: Apache-2.0
 * struct user_resolver, implemented with getpwnam_r() and related functions.
 */
#include "security/user_cache.h"

#include "base/clock.h"
#include "base/math.h"

#include <grp.h>
#include <limits.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>

enum { ENTRY_BYTES_MAX = 65536 };

/** Looks up a name in the system database. A numeric name is taken as the id itself. */
static bool
resolve_id(const char *name, bool is_group, uint32_t *id)
{
    /* strtoul() also accepts a sign, leading blanks and an empty string, so require a digit first.
     * UINT32_MAX is (uid_t)-1, which stands for no user. */
    char *end;
    unsigned long number = strtoul(name, &end, 10);
    if (*end == '\0' && name[0] >= '0' && name[0] <= '9' && number < UINT32_MAX) {
        *id = (uint32_t)number;
        return true;
    }

    char *buffer = malloc(ENTRY_BYTES_MAX);
    if (!buffer)
        return false;
    struct passwd user, *found_user = NULL;
    struct group group, *found_group = NULL;
    if (is_group && getgrnam_r(name, &group, buffer, ENTRY_BYTES_MAX, &found_group) == 0 &&
        found_group)
        *id = group.gr_gid;
    if (!is_group && getpwnam_r(name, &user, buffer, ENTRY_BYTES_MAX, &found_user) == 0 &&
        found_user)
        *id = user.pw_uid;

    free(buffer);
    return found_user || found_group;
}

/** Returns the entry for a name or, if there is none, the oldest entry. */
static struct user_cache_entry *
find_entry(struct user_cache *cache, const char *name, bool is_group, bool *has_name)
{
    struct user_cache_entry *oldest = cache->entries;
    for (size_t i = 0; i < USER_CACHE_ENTRIES; i++) {
        struct user_cache_entry *entry = &cache->entries[i];
        *has_name = entry->is_group == is_group && strcmp(entry->name, name) == 0;
        if (*has_name)
            return entry;
        if (entry->resolved_ms < oldest->resolved_ms)
            oldest = entry;
    }
    return oldest;
}

static bool
resolve_cached(
    struct user_cache *cache, const char *name, bool is_group, int64_t since_ms, uint32_t *id)
{
    size_t n = strlen(name);
    *id = UINT32_MAX;
    if (n >= sizeof cache->entries[0].name)
        return false;

    bool has_name;
    struct user_cache_entry *entry = find_entry(cache, name, is_group, &has_name);
    int64_t now_ms = clock_mono_ms();
    if (!has_name || entry->resolved_ms <= max_i64(since_ms, now_ms - USER_CACHE_TTL_MS)) {
        *entry = (struct user_cache_entry){
            .is_group = is_group, .id = UINT32_MAX, .resolved_ms = now_ms};
        memcpy(entry->name, name, n + 1);
        entry->found = resolve_id(name, is_group, &entry->id);
    }

    *id = entry->id;
    return entry->found;
}

static bool
uid_of(void *context, const char *name, int64_t since_ms, uint32_t *uid)
{
    return resolve_cached(context, name, false, since_ms, uid);
}

static bool
gid_of(void *context, const char *name, int64_t since_ms, uint32_t *gid)
{
    return resolve_cached(context, name, true, since_ms, gid);
}

/** Looks up the name of a uid. Not cached, because it is called at most once per connection. */
static bool
name_of(void *context, uint32_t uid, char *name, size_t bytes)
{
    struct passwd user, *found = NULL;
    char *buffer = malloc(ENTRY_BYTES_MAX);
    (void)context;
    if (!buffer)
        return false;

    bool exists = getpwuid_r(uid, &user, buffer, ENTRY_BYTES_MAX, &found) == 0 && found &&
                  strlen(user.pw_name) < bytes;
    if (exists)
        memcpy(name, user.pw_name, strlen(user.pw_name) + 1);
    free(buffer);
    return exists;
}

/** Looks up the name of a gid. Not cached, because it is called only when a tunnel opens. */
static bool
group_name_of(void *context, uint32_t gid, char *name, size_t bytes)
{
    struct group group, *found = NULL;
    char *buffer = malloc(ENTRY_BYTES_MAX);
    (void)context;
    if (!buffer)
        return false;

    bool exists = getgrgid_r(gid, &group, buffer, ENTRY_BYTES_MAX, &found) == 0 && found &&
                  strlen(group.gr_name) < bytes;
    if (exists)
        memcpy(name, group.gr_name, strlen(group.gr_name) + 1);
    free(buffer);
    return exists;
}

/** Looks up the groups of a uid. Not cached, so that a former member loses its rights at once. */
static int
groups_of(void *context, uint32_t uid, uint32_t **gids)
{
    struct passwd user, *found = NULL;
    char *buffer = malloc(ENTRY_BYTES_MAX);
    int count = 0;
    (void)context;

    *gids = malloc(NGROUPS_MAX * sizeof **gids);
    if (*gids && buffer && getpwuid_r(uid, &user, buffer, ENTRY_BYTES_MAX, &found) == 0 && found) {
        count = NGROUPS_MAX;
        if (getgrouplist(user.pw_name, user.pw_gid, *gids, &count) < 0)
            count = 0;
    }

    uint32_t *smaller = realloc(*gids, ((size_t)count + 1) * sizeof **gids);
    if (smaller)
        *gids = smaller;
    free(buffer);
    return count;
}

void
user_cache_init(struct user_cache *cache)
{
    *cache = (struct user_cache){.resolver = {.uid_of = uid_of,
                                     .gid_of = gid_of,
                                     .name_of = name_of,
                                     .group_name_of = group_name_of,
                                     .groups_of = groups_of,
                                     .context = cache}};
}

void
user_cache_clear(struct user_cache *cache)
{
    for (size_t i = 0; i < USER_CACHE_ENTRIES; i++)
        cache->entries[i].resolved_ms = 0;
}
