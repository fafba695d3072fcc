/* SPDX-License-Identifier: Apache-2.0
 * Parses partition lists and queries the offsets of their partitions.
 */
#include "busctl/cli/partition_list.h"

#include "base/array.h"

#include <stdlib.h>
#include <string.h>

/** Parses "3" or "2-5" at *at and advances past it. Returns false on a syntax error. */
static bool
parse_range(const char **at, int64_t *first, int64_t *last)
{
    char *end;
    if (**at < '0' || **at > '9')
        return false;
    *first = *last = strtoll(*at, &end, 10);
    if (*end == '-') {
        if (end[1] < '0' || end[1] > '9')
            return false;
        *last = strtoll(end + 1, &end, 10);
    }

    *at = end + (*end == ',');
    return (*end == ',' || *end == '\0') && *first <= *last;
}

int
partition_list_parse(
    struct ctl *ctl, const char *what, const char *list, bool *selected, int32_t partition_count)
{
    /* Without a list, the loop runs once, for the range of all partitions. */
    int64_t first = 0, last = partition_count - 1;
    const char *at = list;
    do {
        if (list && !parse_range(&at, &first, &last))
            return ctl_usage(ctl,
                "%s%s: invalid partition list: expected numbers and ranges, as in 0,2-5", what,
                list);
        if (last >= partition_count)
            return ctl_fail(ctl,
                partition_count == 1
                    ? "partition %lld does not exist: the topic has only partition 0"
                    : "partition %lld does not exist: the topic has partitions 0 to %d",
                (long long)last, partition_count - 1);

        for (int64_t i = first; i <= last; i++)
            selected[i] = true;
    } while (list && *at);
    return CTL_OK;
}

int
partition_list_compare(const void *a, const void *b)
{
    const struct bus_topic_partition *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    if (order != 0)
        return order;
    return (left->partition > right->partition) - (left->partition < right->partition);
}

bool
partition_list_contains(
    const struct partition_list *partitions, const char *topic, int32_t partition)
{
    const struct bus_topic_partition key = {.topic = topic, .partition = partition};
    return partitions->count > 0 &&
           bsearch(&key, partitions->items, partitions->count, sizeof key, partition_list_compare);
}

static bool
grow(struct partition_list *partitions, size_t more)
{
    return ARRAY_RESERVE(partitions->items, partitions->capacity, partitions->count + more) &&
           ARRAY_RESERVE(partitions->names, partitions->name_capacity, partitions->name_count + 1);
}

/** Adds the selected partitions of a topic. Takes ownership of `name`. */
static int
add_partitions(struct ctl *ctl, struct partition_list *partitions, char *name, const bool *selected,
    int32_t partition_count)
{
    if (!grow(partitions, (size_t)partition_count)) {
        free(name);
        return ctl_no_memory(ctl);
    }
    partitions->names[partitions->name_count++] = name;

    size_t before = partitions->count;
    for (int32_t i = 0; i < partition_count; i++)
        if (selected[i])
            partitions->items[partitions->count++] =
                (struct bus_topic_partition){.topic = name, .partition = i};

    /* The first topic's partitions are in order already. A later argument may sort before them, or
     * name some of them again. */
    if (before > 0) {
        qsort(partitions->items, partitions->count, sizeof *partitions->items,
            partition_list_compare);
        size_t kept = 1;
        for (size_t i = 1; i < partitions->count; i++)
            if (partition_list_compare(&partitions->items[kept - 1], &partitions->items[i]) != 0)
                partitions->items[kept++] = partitions->items[i];
        partitions->count = kept;
    }
    return CTL_OK;
}

/** Adds the partitions in `list` of topic `name`. Takes ownership of `name`. */
static int
add_topic(struct ctl *ctl, struct bus *bus, struct partition_list *partitions, char *name,
    const char *list)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, name, &topics);
    if (rc < 0) {
        int code = ctl_fail_bus(ctl, rc, name);
        free(name);
        return code;
    }
    int32_t partition_count = bus_topics_partitions(topics, 0);
    bus_topics_free(&topics);

    bool *selected = calloc((size_t)partition_count + 1, sizeof *selected);
    if (!selected) {
        free(name);
        return ctl_no_memory(ctl);
    }

    char what[300];
    snprintf(what, sizeof what, "%s:", name);
    int code = partition_list_parse(ctl, what, list, selected, partition_count);
    if (code == CTL_OK)
        code = add_partitions(ctl, partitions, name, selected, partition_count);
    else
        free(name);
    free(selected);
    return code;
}

int
partition_list_add(
    struct ctl *ctl, struct bus *bus, struct partition_list *partitions, const char *text)
{
    size_t length = strcspn(text, ":");
    if (length == 0)
        return ctl_usage(ctl, "invalid topic '%s': expected TOPIC or TOPIC:0,2-5", text);
    char *name = strndup(text, length);
    if (!name)
        return ctl_no_memory(ctl);
    return add_topic(ctl, bus, partitions, name, text[length] ? text + length + 1 : NULL);
}

int
partition_list_query(struct ctl *ctl, struct bus *bus, const struct partition_list *partitions,
    const int64_t *times, size_t time_count, struct bus_offset_query **queries)
{
    size_t count = partitions->count;
    *queries = calloc(count + 1, time_count * sizeof **queries);
    if (!*queries)
        return ctl_no_memory(ctl);
    for (size_t i = 0; i < time_count * count; i++)
        (*queries)[i] = (struct bus_offset_query){.topic = partitions->items[i % count].topic,
            .partition = partitions->items[i % count].partition,
            .timestamp_ms = times[i / count]};

    int rc = bus_offsets_find(bus, *queries, time_count * count);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
}

int
partition_list_fetch_offsets(struct ctl *ctl, struct bus *bus,
    const struct partition_list *partitions, const struct offset_spec *spec,
    struct partition_offsets **found)
{
    /* Query the end before the time. The end is used if no record matches the time, and it must not
     * skip a record that is appended between the two queries. */
    const int64_t times[] = {BUS_OFFSET_BEGINNING, BUS_OFFSET_END, spec->value};
    bool by_time = spec->kind == OFFSET_SPEC_TIME;
    size_t count = partitions->count, time_count = by_time ? 3 : 2;
    struct bus_offset_query *queries;
    *found = calloc(count + 1, sizeof **found);
    if (!*found)
        return ctl_no_memory(ctl);

    int code = partition_list_query(ctl, bus, partitions, times, time_count, &queries);
    for (size_t i = 0; code == CTL_OK && i < time_count * count; i++)
        if (queries[i].error)
            code = ctl_fail(ctl, "%s-%d: %s", queries[i].topic, queries[i].partition,
                bus_err_text(queries[i].error));

    for (size_t i = 0; code == CTL_OK && i < count; i++)
        (*found)[i] = (struct partition_offsets){.committed = -1,
            .log_start = queries[i].offset,
            .log_end = queries[count + i].offset,
            .at_time = by_time ? queries[2 * count + i].offset : -1};
    free(queries);
    return code;
}

void
partition_list_fini(struct partition_list *partitions)
{
    for (size_t i = 0; i < partitions->name_count; i++)
        free(partitions->names[i]);
    free(partitions->names);
    free(partitions->items);
    *partitions = (struct partition_list){0};
}
