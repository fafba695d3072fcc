/* SPDX-License-Identifier: Apache-2.0
 * Stores and matches the names and patterns of subscribers; see selectors.h.
 */
#include "api/group/selectors.h"

#include "base/math.h"
#include "metadata/image.h"
#include "protocol/messages.h"
#include "text/topic_pattern.h"

#include <stdlib.h>
#include <string.h>

/* The client is not trusted, so these bound the memory of a session, and the work for a match. */
enum {
    SELECTORS_MAX = 1024,
    TOTAL_BYTES_MAX = 32 << 10,
    STEPS_MAX = 4 * TOPIC_PATTERN_BYTES_IN_BUSD, /* leaves room for counted repetitions */
};

struct selector {
    int64_t subscriber_id;
    int64_t listed_index;    /* as in ReportPositions */
    char *text;              /* owned */
    bool needs_all;
};

void
selectors_clear(struct selectors *selectors)
{
    for (size_t i = 0; i < selectors->count; i++)
        free(selectors->items[i].text);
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

/* Returns false if the selector exceeds a limit, or there is no memory for it. */
static bool
keep_selector(struct selectors *selectors, const struct report_positions_request_selector *reported)
{
    size_t bytes = strlen(reported->text);
    size_t pattern_bytes = topic_is_pattern(reported->text) ? bytes : 0;
    if (selectors->total_bytes + bytes > TOTAL_BYTES_MAX ||
        selectors->pattern_bytes + pattern_bytes > TOPIC_PATTERN_BYTES_IN_BUSD)
        return false;

    char *text = strdup(reported->text);
    if (!text)
        return false;
    insert_selector(selectors, (struct selector){.subscriber_id = reported->subscriber_id,
                                   .listed_index = reported->listed_index,
                                   .text = text,
                                   .needs_all = reported->needs_all});
    selectors->pattern_bytes += pattern_bytes;
    selectors->total_bytes += bytes;
    return true;
}

static void
add_omitted(struct omitted_selectors *omitted, int64_t listed_index)
{
    if (!omitted->exist || listed_index < omitted->listed_index)
        *omitted = (struct omitted_selectors){true, listed_index};
}

void
selectors_add(struct selectors *selectors, const struct report_positions_request *report)
{
    if (report->selectors_count <= 0)
        return;

    size_t capacity = min_size(selectors->count + (size_t)report->selectors_count, SELECTORS_MAX);
    struct selector *items = realloc(selectors->items, capacity * sizeof *items);
    if (items)
        selectors->items = items;

    for (int32_t i = 0; i < report->selectors_count; i++) {
        const struct report_positions_request_selector *reported = &report->selectors[i];
        if (items && selectors->count < capacity && keep_selector(selectors, reported))
            continue;

        add_omitted(&selectors->omitted, reported->listed_index);
        if (reported->needs_all)
            add_omitted(&selectors->omitted_needing_all, reported->listed_index);
    }
}

struct subscriber_count
selectors_count_subscribers(
    struct selectors *selectors, const struct topic_image *topic, bool needs_all)
{
    struct omitted_selectors unknown =
        needs_all ? selectors->omitted_needing_all : selectors->omitted;
    struct subscriber_count count = {0};
    const struct selector *counted = nullptr;
    size_t steps_left = STEPS_MAX;
    for (size_t i = 0; i < selectors->count; i++) {
        struct selector *selector = &selectors->items[i];
        if ((counted && counted->subscriber_id == selector->subscriber_id) ||
            (needs_all && !selector->needs_all))
            continue;

        int rc = topic_is_pattern(selector->text)
                     ? topic_pattern_match_once(selector->text, topic->name, &steps_left)
                     : strcmp(selector->text, topic->name) == 0;
        if (rc < 0) {
            add_omitted(&unknown, selector->listed_index);
        } else if (rc > 0) {
            counted = selector;
            count.known++;
        }
    }

    count.may_have_more = unknown.exist && unknown.listed_index < topic->partitions_index;
    return count;
}
