/* SPDX-License-Identifier: Apache-2.0
 * Stores and matches the names and patterns of subscribers; see selectors.h.
 */
#include "api/status/selectors.h"

#include "api/group/pattern.h"
#include "base/math.h"
#include "protocol/messages.h"
#include "text/topic_pattern.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The client is not trusted, so these bound the memory of a session, and the work for a match. */
enum {
    SELECTORS_MAX = 1024,
    PATTERNS_MAX = 8,
    TEXT_BYTES_MAX = 255,
    TOTAL_BYTES_MAX = 32 << 10,
};

struct selector {
    int64_t subscriber_id;
    char *text;              /* owned */
    struct pattern *pattern; /* owned; NULL until a match needs it */
    bool needs_all;
};

void
selectors_clear(struct selectors *selectors)
{
    for (size_t i = 0; i < selectors->count; i++) {
        free(selectors->items[i].text);
        pattern_free(&selectors->items[i].pattern);
    }
    free(selectors->items);
    *selectors = (struct selectors){0};
}

/* Inserts a selector after those of its subscriber, usually at the end. The array must have room.
 */
static void
insert_selector(struct selectors *selectors, struct selector selector)
{
    size_t at = selectors->count++;
    for (; at > 0 && selectors->items[at - 1].subscriber_id > selector.subscriber_id; at--)
        selectors->items[at] = selectors->items[at - 1];
    selectors->items[at] = selector;
}

void
selectors_add(struct selectors *selectors, const struct report_positions_request *report)
{
    int32_t count = min_i32(report->selectors_count, SELECTORS_MAX - (int32_t)selectors->count);
    if (count <= 0)
        return;
    struct selector *items =
        realloc(selectors->items, (selectors->count + (size_t)count) * sizeof *items);
    if (!items)
        return;
    selectors->items = items;

    for (int32_t i = 0; i < count; i++) {
        const struct report_positions_request_selector *reported = &report->selectors[i];
        size_t bytes = strlen(reported->text);
        bool is_pattern = topic_is_pattern(reported->text);
        if (bytes > TEXT_BYTES_MAX || selectors->total_bytes + bytes > TOTAL_BYTES_MAX ||
            (is_pattern && selectors->pattern_count == PATTERNS_MAX))
            continue;

        char *text = strdup(reported->text);
        if (!text)
            continue;
        insert_selector(
            selectors, (struct selector){reported->subscriber_id, text, NULL, reported->needs_all});
        selectors->pattern_count += is_pattern;
        selectors->total_bytes += bytes;
    }
}

static bool
selector_matches(struct selector *selector, const char *topic)
{
    if (!topic_is_pattern(selector->text))
        return strcmp(selector->text, topic) == 0;

    /* As in libbus, each alternative must match at the start of the name, and need not reach its
     * end. pattern_match() requires the whole name. */
    if (!selector->pattern) {
        char text[TEXT_BYTES_MAX + sizeof "(?:).*"];
        snprintf(text, sizeof text, "(?:%s).*", selector->text);
        if (pattern_new(text, &selector->pattern) < 0)
            return false;
    }
    return pattern_match(selector->pattern, topic) == 1;
}

int32_t
selectors_count_subscribers(struct selectors *selectors, const char *topic, bool needs_all)
{
    int32_t count = 0;
    const struct selector *counted = NULL;
    for (size_t i = 0; i < selectors->count; i++) {
        struct selector *selector = &selectors->items[i];
        if (counted && counted->subscriber_id == selector->subscriber_id)
            continue;
        if ((selector->needs_all || !needs_all) && selector_matches(selector, topic)) {
            counted = selector;
            count++;
        }
    }
    return count;
}
