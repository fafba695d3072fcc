/* SPDX-License-Identifier: Apache-2.0
 * Compiling and expanding the patterns of a subscription; see subscribed_topics.h.
 */
#include "group/subscribed_topics.h"

#include "base/err.h"
#include "text/topic_pattern.h"

#include <stdlib.h>
#include <string.h>

enum { NAMES_BYTES_MAX = 64 << 20 };

static int
add_entry(struct subscribed_topics *subscribed, const char *entry)
{
    const char *copy = arena_string(&subscribed->arena, entry, strlen(entry));
    if (!copy)
        return -BUS_ERR_NO_MEMORY;
    subscribed->entries[subscribed->entry_count++] = copy;
    if (!topic_is_pattern(entry))
        return 0;
    int rc = topic_pattern_compile(&subscribed->patterns[subscribed->pattern_count], entry);
    if (rc == 0)
        subscribed->pattern_count++;
    return rc;
}

int
subscribed_topics_init(
    struct subscribed_topics *subscribed, const char *const *entries, size_t count)
{
    static const struct metadata_response no_topics;
    *subscribed = (struct subscribed_topics){0};
    arena_init(&subscribed->arena, NAMES_BYTES_MAX);
    subscribed->entries = arena_array(&subscribed->arena, count, sizeof *subscribed->entries);
    subscribed->patterns = arena_array(&subscribed->arena, count, sizeof *subscribed->patterns);
    int rc = subscribed->entries && subscribed->patterns ? 0 : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = add_entry(subscribed, entries[i]);
    if (rc == 0)
        rc = subscribed_topics_expand(subscribed, &no_topics);
    if (rc < 0)
        subscribed_topics_fini(subscribed);
    return rc < 0 ? rc : 0;
}

void
subscribed_topics_fini(struct subscribed_topics *subscribed)
{
    for (size_t i = 0; i < subscribed->pattern_count; i++)
        regfree(&subscribed->patterns[i]);
    arena_fini(&subscribed->arena);
    arena_fini(&subscribed->topics_arena);
    *subscribed = (struct subscribed_topics){0};
}

static bool
matches(const struct subscribed_topics *subscribed, const struct metadata_response_topic *topic)
{
    if (!topic->name || topic->is_internal)
        return false;
    for (size_t i = 0; i < subscribed->pattern_count; i++)
        if (regexec(&subscribed->patterns[i], topic->name, 0, NULL, 0) == 0)
            return true;
    return false;
}

static int
by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Returns the sorted list of distinct topics in `arena`, or NULL if out of memory. */
static const char **
list_topics(const struct subscribed_topics *subscribed, const struct metadata_response *all,
    struct arena *arena, size_t *count)
{
    size_t total = 0;
    const char **topics =
        arena_array(arena, subscribed->entry_count + (size_t)all->topics_count, sizeof *topics);
    if (!topics)
        return NULL;
    for (size_t i = 0; i < subscribed->entry_count; i++)
        if (!topic_is_pattern(subscribed->entries[i]))
            topics[total++] = subscribed->entries[i];
    for (int32_t i = 0; i < all->topics_count; i++) {
        const struct metadata_response_topic *topic = &all->topics[i];
        if (matches(subscribed, topic) &&
            !(topics[total++] = arena_string(arena, topic->name, strlen(topic->name))))
            return NULL;
    }
    qsort(topics, total, sizeof *topics, by_name);
    *count = 0;
    for (size_t i = 0; i < total; i++)
        if (*count == 0 || strcmp(topics[*count - 1], topics[i]) != 0)
            topics[(*count)++] = topics[i];
    return topics;
}

int
subscribed_topics_expand(struct subscribed_topics *subscribed, const struct metadata_response *all)
{
    struct arena arena;
    size_t count;
    arena_init(&arena, NAMES_BYTES_MAX);
    const char **topics = list_topics(subscribed, all, &arena, &count);
    if (!topics) {
        arena_fini(&arena);
        return -BUS_ERR_NO_MEMORY;
    }
    bool changed = count != subscribed->topic_count;
    for (size_t i = 0; !changed && i < count; i++)
        changed = strcmp(topics[i], subscribed->topics[i]) != 0;
    arena_fini(&subscribed->topics_arena);
    subscribed->topics_arena = arena;
    subscribed->topics = topics;
    subscribed->topic_count = count;
    return changed;
}

bool
subscribed_topics_has_name(const struct subscribed_topics *subscribed, const char *topic)
{
    for (size_t i = 0; i < subscribed->entry_count; i++)
        if (strcmp(subscribed->entries[i], topic) == 0)
            return true;
    return false;
}
