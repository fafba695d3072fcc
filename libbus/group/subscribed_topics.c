/* SPDX-License-Identifier: Apache-2.0
 * A member's subscription; see subscribed_topics.h.
 */
#include "group/subscribed_topics.h"

#include "base/err.h"
#include "text/topic_pattern.h"

#include <string.h>

enum { NAMES_BYTES_MAX = 64 << 20 };

/* The coordinator would reject longer patterns too, but a heartbeat may not even hold them. */
static int
check_patterns(const char *const *entries, size_t count)
{
    /* subscribed_topics_put() wraps each pattern, and joins them with a |. */
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        if (topic_is_pattern(entries[i]))
            bytes += (bytes > 0) + strlen("(?:).*") + strlen(entries[i]);

    if (bytes <= TOPIC_PATTERN_BYTES_IN_BUSD)
        return 0;
    return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
        "the topic patterns of a group's member take %zu bytes, and may take %zu: subscribe to the "
        "topics by their names",
        bytes, TOPIC_PATTERN_BYTES_IN_BUSD);
}

int
subscribed_topics_init(
    struct subscribed_topics *subscribed, const char *const *entries, size_t count)
{
    int rc = check_patterns(entries, count);
    if (rc < 0)
        return rc;

    *subscribed = (struct subscribed_topics){.entry_count = count};
    arena_init(&subscribed->arena, NAMES_BYTES_MAX);
    const char **copies = arena_array(&subscribed->arena, count, sizeof *copies);
    for (size_t i = 0; copies && i < count; i++)
        if (!(copies[i] = arena_string(&subscribed->arena, entries[i], strlen(entries[i]))))
            copies = NULL;

    subscribed->entries = copies;
    if (!copies)
        subscribed_topics_fini(subscribed);
    return copies ? 0 : -BUS_ERR_NO_MEMORY;
}

void
subscribed_topics_fini(struct subscribed_topics *subscribed)
{
    arena_fini(&subscribed->arena);
    *subscribed = (struct subscribed_topics){0};
}

int
subscribed_topics_put(const struct subscribed_topics *subscribed, struct arena *arena,
    struct consumer_group_heartbeat_request *request)
{
    const char **names = arena_array(arena, subscribed->entry_count, sizeof *names);
    const char *regex = "";
    int32_t count = 0;
    for (size_t i = 0; names && regex && i < subscribed->entry_count; i++) {
        const char *entry = subscribed->entries[i];
        /* The coordinator matches whole names, and our patterns match the start of a name. */
        if (topic_is_pattern(entry))
            regex = arena_format(arena, "%s%s(?:%s).*", regex, *regex ? "|" : "", entry);
        else if (!(names[count++] = arena_string(arena, entry, strlen(entry))))
            names = NULL;
    }

    request->subscribed_topic_names = names;
    request->subscribed_topic_names_count = count;
    request->subscribed_topic_regex = regex;
    return names && regex ? 0 : -BUS_ERR_NO_MEMORY;
}

bool
subscribed_topics_has_name(const struct subscribed_topics *subscribed, const char *topic)
{
    for (size_t i = 0; i < subscribed->entry_count; i++)
        if (strcmp(subscribed->entries[i], topic) == 0)
            return true;
    return false;
}
