/* SPDX-License-Identifier: Apache-2.0
 * The topics that `consume` reads without a group: those named, and those that match a pattern.
 */
#include "busctl/records/consume.h"

#include "base/err.h"
#include "base/err_class.h"
#include "text/later.h"

#include <stdlib.h>
#include <string.h>

/** A topic to be read. */
struct choice {
    const char *name;
    bool is_named; /* on the command line */
    size_t index;  /* in `all`, unless it is named */
};

/** The result of expanding the arguments. */
struct expansion {
    struct bus_topics *all; /* owned; NULL if there are no patterns */
    struct choice *choices; /* owned; sorted by name, without duplicates */
    size_t count;
};

static bool
is_pattern(const struct consume_topics *topics, const char *argument)
{
    return topics->has_only_patterns || topic_is_pattern(argument);
}

/** Compiles a pattern, or a name as the pattern that matches only that name. */
static int
compile(struct topic_pattern *pattern, const char *argument)
{
    if (topic_is_pattern(argument))
        return topic_pattern_compile(pattern, argument);

    char *text = malloc(2 * strlen(argument) + sizeof "^$"), *at = text;
    if (!text)
        return err_no_memory();
    for (*at++ = '^'; *argument; *at++ = *argument++)
        if (strchr(".[\\()*+?{|^$", *argument))
            *at++ = '\\';
    memcpy(at, "$", sizeof "$");

    int rc = topic_pattern_compile(pattern, text);
    free(text);
    return rc;
}

int
consume_topics_init(struct consume_topics *topics, char **arguments, bool has_only_patterns)
{
    size_t count = 0;
    while (arguments[count])
        count++;
    *topics = (struct consume_topics){.arguments = arguments,
        .has_only_patterns = has_only_patterns,
        .patterns = calloc(count + 1, sizeof(struct topic_pattern))};
    if (!topics->patterns)
        return err_no_memory();

    for (; *arguments; arguments++) {
        if (!is_pattern(topics, *arguments))
            continue;
        int rc = compile(&topics->patterns[topics->pattern_count], *arguments);
        if (rc < 0)
            return rc;
        topics->pattern_count++;
    }
    return 0;
}

static int
compare_name(const void *name, const void *item)
{
    return strcmp(name, ((const struct consume_ranges *)item)->topic);
}

struct consume_ranges *
consume_topics_find(const struct consume_topics *topics, const char *name)
{
    return bsearch(name, topics->items, topics->count, sizeof *topics->items, compare_name);
}

static void
free_items(struct consume_ranges *items, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        free((char *)items[i].topic);
        consume_ranges_fini(&items[i]);
    }
    free(items);
}

void
consume_topics_fini(struct consume_topics *topics)
{
    free_items(topics->items, topics->count);
    for (size_t i = 0; i < topics->pattern_count; i++)
        topic_pattern_fini(&topics->patterns[i]);
    free(topics->patterns);
    *topics = (struct consume_topics){0};
}

/** Returns true for the topics that busd's metadata marks as internal. */
static bool
is_internal(const char *name)
{
    return strcmp(name, "__consumer_offsets") == 0 || strcmp(name, "__transaction_state") == 0 ||
           strcmp(name, "__share_group_state") == 0 || strcmp(name, "__cluster_metadata") == 0 ||
           later_is_topic(name);
}

static bool
matches(const struct consume_topics *topics, const char *name)
{
    for (size_t i = 0; i < topics->pattern_count; i++)
        if (topic_pattern_matches(&topics->patterns[i], name))
            return !is_internal(name);
    return false;
}

bool
consume_topics_selects(const struct consume_topics *topics, const char *name)
{
    for (char **argument = topics->arguments; *argument; argument++)
        if (strcmp(*argument, name) == 0)
            return true;
    return matches(topics, name);
}

size_t
consume_topics_rank(const struct consume_topics *topics, const char *name)
{
    const struct topic_pattern *pattern = topics->patterns;
    size_t i;

    for (i = 0; topics->arguments[i]; i++)
        if (strcmp(topics->arguments[i], name) == 0)
            return i;

    for (i = 0; topics->arguments[i]; i++)
        if (is_pattern(topics, topics->arguments[i]) && topic_pattern_matches(pattern++, name))
            break;
    return i;
}

/** Orders by name, and puts a named topic before the same one as a match. */
static int
compare_choices(const void *a, const void *b)
{
    const struct choice *left = a, *right = b;
    int order = strcmp(left->name, right->name);
    return order != 0 ? order : right->is_named - left->is_named;
}

/** Lists the topics that the arguments stand for now. Call expansion_fini() even on failure. */
static int
expand(struct bus *bus, const struct consume_topics *topics, struct expansion *to)
{
    *to = (struct expansion){0};
    int rc = topics->pattern_count > 0 ? bus_topics_fetch(bus, NULL, &to->all) : 0;
    if (rc < 0)
        return rc;

    size_t existing = to->all ? bus_topics_count(to->all) : 0, arguments = 0, total = 0;
    while (topics->arguments[arguments])
        arguments++;
    struct choice *choices = to->choices = calloc(arguments + existing + 1, sizeof *choices);
    if (!choices)
        return err_no_memory();

    for (size_t i = 0; i < arguments; i++)
        if (!is_pattern(topics, topics->arguments[i]))
            choices[total++] = (struct choice){.name = topics->arguments[i], .is_named = true};
    for (size_t i = 0; i < existing; i++)
        if (matches(topics, bus_topics_name(to->all, i)))
            choices[total++] = (struct choice){.name = bus_topics_name(to->all, i), .index = i};

    qsort(choices, total, sizeof *choices, compare_choices);
    for (size_t i = 0; i < total; i++)
        if (to->count == 0 || strcmp(choices[to->count - 1].name, choices[i].name) != 0)
            choices[to->count++] = choices[i];
    return 0;
}

static void
expansion_fini(struct expansion *expansion)
{
    bus_topics_free(&expansion->all);
    free(expansion->choices);
}

int
consume_topics_resolve(struct ctl *ctl, struct bus *bus, struct consume_topics *topics,
    const char *list, const struct range_spec *spec)
{
    struct expansion found;
    int rc = expand(bus, topics, &found);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
    topics->items = calloc(found.count + 1, sizeof *topics->items);
    if (code == CTL_OK && !topics->items)
        code = ctl_no_memory(ctl);

    while (code == CTL_OK && topics->count < found.count) {
        struct consume_ranges *ranges = &topics->items[topics->count];
        ranges->topic = strdup(found.choices[topics->count++].name);
        code =
            ranges->topic ? consume_ranges_init(ctl, bus, ranges, list, spec) : ctl_no_memory(ctl);
    }
    expansion_fini(&found);
    return code;
}

int
consume_topics_assign(struct ctl *ctl, struct bus *bus, struct bus_consumer *consumer,
    struct consume_topics *topics, const char *list, const struct range_spec *spec)
{
    int code = consume_topics_resolve(ctl, bus, topics, list, spec);
    if (code != CTL_OK)
        return code;

    int rc =
        consume_ranges_assign(consumer, topics->items, topics->count, topics->reads_new_partitions);
    for (size_t i = 0; i < topics->count && rc == 0; i++)
        rc = consume_ranges_find_ends(consumer, &topics->items[i]);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, topics->count == 1 ? topics->items[0].topic : NULL);
    return CTL_OK;
}

void
consume_topics_note_unmatched(
    const struct ctl *ctl, const struct consume_topics *topics, bool waits)
{
    const struct topic_pattern *pattern = topics->patterns;
    for (char **argument = topics->arguments; *argument; argument++) {
        if (!is_pattern(topics, *argument))
            continue;

        bool has_match = false;
        for (size_t i = 0; i < topics->count && !has_match; i++)
            has_match = topic_pattern_matches(pattern, topics->items[i].topic);
        if (!has_match)
            ctl_note(ctl, "%s: no topic matches%s", *argument,
                waits ? "; waiting for one to be created" : "");
        pattern++;
    }
}

/**
 * Returns the ranges with which a topic is being read, or NULL if it is new, which includes a
 * matching topic that was deleted and created again.
 */
static const struct consume_ranges *
find_unchanged(
    const struct consume_topics *topics, const struct bus_topics *all, const struct choice *choice)
{
    const struct consume_ranges *old = consume_topics_find(topics, choice->name);
    if (!old || choice->is_named)
        return old; /* the deletion of a named topic is an error, which bus_poll() reports */
    return memcmp(old->id, bus_topics_id(all, choice->index), sizeof old->id) == 0 ? old : NULL;
}

/**
 * Returns the number of a topic's partitions that the consumer reads. It has assigned those that
 * were added meanwhile by itself, and a new assignment must keep their positions too.
 */
static size_t
count_assigned(struct bus_consumer *consumer, const struct consume_ranges *ranges)
{
    size_t count = ranges->count;
    int64_t position;
    while (bus_position(consumer, ranges->topic, (int32_t)count, &position) == 0)
        count++;
    return count;
}

/** Fills `items` with the topics found, at their current positions or their beginning. */
static int
fill_items(struct bus_consumer *consumer, const struct consume_topics *topics,
    const struct expansion *found, struct consume_ranges *items)
{
    int rc = 0;
    for (size_t i = 0; i < found->count && rc == 0; i++) {
        const struct choice *choice = &found->choices[i];
        const struct consume_ranges *old = find_unchanged(topics, found->all, choice);
        struct consume_ranges *ranges = &items[i];
        memcpy(ranges->id, old ? old->id : bus_topics_id(found->all, choice->index),
            sizeof ranges->id);
        ranges->count = old ? count_assigned(consumer, old)
                            : (size_t)bus_topics_partitions(found->all, choice->index);
        ranges->items = calloc(ranges->count + 1, sizeof *ranges->items);
        ranges->topic = strdup(choice->name);
        if (!ranges->items || !ranges->topic)
            return err_no_memory();

        for (int32_t p = 0; (size_t)p < ranges->count && rc == 0; p++) {
            ranges->items[p] =
                (struct consume_range){.partition = p, .offset = BUS_OFFSET_BEGINNING};
            if (old)
                rc = bus_position(consumer, choice->name, p, &ranges->items[p].offset);
        }
    }
    return rc;
}

/**
 * Returns an error if a named topic has been deleted. A new assignment would otherwise always
 * fail, or read a topic that was created again from the position in the old one.
 */
static int
check_named(struct bus *bus, const struct consume_topics *topics)
{
    for (char **name = topics->arguments; *name; name++) {
        const struct consume_ranges *old = consume_topics_find(topics, *name);
        struct bus_topics *now = NULL;
        if (!old || is_pattern(topics, *name))
            continue;
        int rc = bus_topics_fetch(bus, *name, &now);
        bool is_deleted = rc == 0 ? memcmp(old->id, bus_topics_id(now, 0), sizeof old->id) != 0
                                  : rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
        bus_topics_free(&now);
        if (is_deleted)
            return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic %s was deleted", *name);
    }
    return 0;
}

/** Reads the topics found from now on. Returns 0, also if it must be tried again, or an error. */
static int
reassign(
    struct bus_consumer *consumer, struct consume_topics *topics, const struct expansion *found)
{
    struct consume_ranges *items = calloc(found->count + 1, sizeof *items);
    if (!items)
        return err_no_memory();

    int rc = fill_items(consumer, topics, found, items);
    if (rc == 0)
        rc = consume_ranges_assign(consumer, items, found->count, topics->reads_new_partitions);
    if (rc < 0) {
        free_items(items, found->count);
        /* A temporary error is ignored, and the next update tries again. A lasting error, which
         * includes a reached limit, must be reported: otherwise no new topic would ever be read,
         * and the user would not know. */
        return err_is_retriable(rc) && rc != -BUS_ERR_LIMIT_REACHED ? 0 : rc;
    }

    free_items(topics->items, topics->count);
    topics->items = items;
    topics->count = found->count;
    return 0;
}

int
consume_topics_update(struct bus *bus, struct bus_consumer *consumer, struct consume_topics *topics)
{
    struct expansion found;
    /* If the topics cannot be listed, `found` is empty and nothing changes. */
    bool has_changed = expand(bus, topics, &found) == 0 && found.count != topics->count;
    for (size_t i = 0; i < found.count && !has_changed; i++)
        has_changed = !find_unchanged(topics, found.all, &found.choices[i]);

    int rc = has_changed ? check_named(bus, topics) : 0;
    if (has_changed && rc == 0)
        rc = reassign(consumer, topics, &found);
    expansion_fini(&found);
    return rc < 0 ? rc : has_changed;
}
