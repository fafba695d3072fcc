/* SPDX-License-Identifier: Apache-2.0
 * Rates, totals and sorting for `top`.
 */
#include "busctl/top/rates.h"

#include <stdlib.h>
#include <string.h>

struct order {
    enum top_sort sort;
    bool reversed;
};

/* ---- Rates ----------------------------------------------------------------------------------- */

static int
by_topic_name(const void *name, const void *topic)
{
    return strcmp(name, ((const struct top_topic *)topic)->name);
}

static int
by_group_name(const void *name, const void *group)
{
    return strcmp(name, ((const struct top_group *)group)->name);
}

/** Returns the same topic in the previous snapshot, or NULL if it is new or was recreated. */
static const struct top_topic *
topic_before(const struct top_snapshot *before, const struct top_topic *topic)
{
    const struct top_topic *found = before->topic_count == 0
                                        ? NULL
                                        : bsearch(topic->name, before->topics, before->topic_count,
                                              sizeof *before->topics, by_topic_name);
    return found && memcmp(found->id, topic->id, TOP_ID_BYTES) == 0 ? found : NULL;
}

/** Returns the number of records appended to a partition since `old`. */
static int64_t
new_records(const struct top_partition *old, const struct top_partition *now)
{
    if (old->end < 0 || now->end < old->end)
        return 0;
    return now->end - old->end;
}

/**
 * Returns the bytes appended since `old`. If segments were deleted in between, the size difference
 * is meaningless, so the result is estimated from the average size of the retained records.
 */
static int64_t
new_bytes(const struct top_partition *old, const struct top_partition *now)
{
    if (old->bytes < 0 || now->bytes < 0)
        return 0;
    if (now->start == old->start && now->bytes >= old->bytes)
        return now->bytes - old->bytes;
    int64_t records = new_records(old, now), kept = now->end - now->start;
    return kept > 0 ? (int64_t)((double)now->bytes / (double)kept * (double)records) : 0;
}

static double
elapsed_s(const struct top_snapshot *now, const struct top_snapshot *before)
{
    return before && now->at_ns > before->at_ns ? (double)(now->at_ns - before->at_ns) / 1e9 : 0;
}

static void
rate_topic(struct top_topic_row *row, const struct top_snapshot *now, const struct top_topic *topic,
    const struct top_snapshot *before)
{
    /* A new partition started out empty. */
    static const struct top_partition empty;
    double seconds = elapsed_s(now, before);
    row->records_per_s = row->bytes_per_s = TOP_UNKNOWN;
    if (seconds <= 0)
        return;

    const struct top_topic *old = topic_before(before, topic);
    int64_t records = 0, bytes = 0;
    for (size_t i = 0; i < topic->partitions; i++) {
        bool existed = old && i < old->partitions;
        const struct top_partition *previous =
            existed ? &before->partitions[old->first + i] : &empty;
        records += new_records(previous, &now->partitions[topic->first + i]);
        bytes += new_bytes(previous, &now->partitions[topic->first + i]);
    }

    row->records_per_s = (double)records / seconds;
    row->bytes_per_s = (double)bytes / seconds;
}

static void
fill_topic(struct top_topic_row *row, const struct top_snapshot *now, const struct top_topic *topic,
    const struct top_snapshot *before)
{
    *row = (struct top_topic_row){.name = topic->name,
        .partitions = topic->partitions,
        .replicas = &topic->replicas,
        .newest_age_ms = topic->newest_age_ms};
    for (size_t i = 0; i < topic->partitions; i++) {
        const struct top_partition *partition = &now->partitions[topic->first + i];
        if (partition->end >= 0 && partition->start >= 0)
            row->records += partition->end - partition->start;
        if (partition->bytes >= 0)
            row->bytes += partition->bytes;
    }
    rate_topic(row, now, topic, before);
}

static void
fill_group(struct top_group_row *row, const struct top_snapshot *now, const struct top_group *group,
    const struct top_snapshot *before)
{
    *row = (struct top_group_row){.name = group->name,
        .state = group->state,
        .members = group->members,
        .partitions = group->partitions,
        .lag = group->lag,
        .records_per_s = TOP_UNKNOWN};

    double seconds = elapsed_s(now, before);
    if (seconds <= 0 || before->group_count == 0)
        return;
    const struct top_group *old = bsearch(
        group->name, before->groups, before->group_count, sizeof *before->groups, by_group_name);
    /* The sums are not comparable if the set of partitions has changed. */
    if (!old || old->partitions != group->partitions)
        return;

    int64_t committed = group->committed - old->committed;
    row->records_per_s = committed > 0 ? (double)committed / seconds : 0;
}

/* ---- Sorting --------------------------------------------------------------------------------- */

static int
compare(double a, double b, const char *name_a, const char *name_b, bool reversed)
{
    /* Descending. */
    int order = (a < b) - (a > b);
    if (order == 0)
        order = strcmp(name_a, name_b);
    return reversed ? -order : order;
}

/**
 * Returns the rate of a topic, or a key below every rate if it is empty or internal. Those would
 * otherwise take the rows of a small window from a topic whose writer has stopped.
 */
static double
activity_key(const struct top_topic_row *row)
{
    if (strcmp(row->name, "__consumer_offsets") == 0)
        return TOP_UNKNOWN - 2;
    if (row->records == 0 && row->records_per_s <= 0)
        return TOP_UNKNOWN - 1;
    return row->records_per_s;
}

static double
topic_key(const struct top_topic_row *row, enum top_sort sort)
{
    switch (sort) {
    case TOP_BY_RECORDS_PER_S:
        return activity_key(row);
    case TOP_BY_BYTES_PER_S:
        return row->bytes_per_s;
    case TOP_BY_BYTES:
        return (double)row->bytes;
    case TOP_BY_PARTITIONS:
        return (double)row->partitions;
    default:
        return 0;
    }
}

static double
group_key(const struct top_group_row *row, enum top_sort sort)
{
    switch (sort) {
    case TOP_BY_RECORDS_PER_S:
        return row->records_per_s;
    case TOP_BY_PARTITIONS:
        return (double)row->partitions;
    case TOP_BY_LAG:
        return (double)row->lag;
    default:
        return 0;
    }
}

static int
by_topic_key(const void *a, const void *b, void *context)
{
    const struct top_topic_row *left = a, *right = b;
    const struct order *order = context;
    return compare(topic_key(left, order->sort), topic_key(right, order->sort), left->name,
        right->name, order->reversed);
}

static int
by_group_key(const void *a, const void *b, void *context)
{
    const struct top_group_row *left = a, *right = b;
    const struct order *order = context;
    return compare(group_key(left, order->sort), group_key(right, order->sort), left->name,
        right->name, order->reversed);
}

/* ---- View ------------------------------------------------------------------------------------ */

static void
sum_up(struct top_view *view, bool has_rates)
{
    view->records_per_s = view->bytes_per_s = has_rates ? 0 : TOP_UNKNOWN;
    for (size_t i = 0; i < view->topic_count; i++) {
        view->bytes += view->topics[i].bytes;
        view->records_per_s += has_rates ? view->topics[i].records_per_s : 0;
        view->bytes_per_s += has_rates ? view->topics[i].bytes_per_s : 0;
    }
    for (size_t i = 0; i < view->group_count; i++)
        view->lag += view->groups[i].lag > 0 ? view->groups[i].lag : 0;
}

bool
top_view_init(struct top_view *view, const struct top_snapshot *now,
    const struct top_snapshot *before, enum top_sort sort, bool reversed)
{
    struct order order = {sort, reversed};
    *view = (struct top_view){0};
    view->topics = calloc(now->topic_count + 1, sizeof *view->topics);
    view->groups = calloc(now->group_count + 1, sizeof *view->groups);
    if (!view->topics || !view->groups)
        return false;

    view->topic_count = now->topic_count;
    view->group_count = now->group_count;
    for (size_t i = 0; i < now->topic_count; i++)
        fill_topic(&view->topics[i], now, &now->topics[i], before);
    for (size_t i = 0; i < now->group_count; i++)
        fill_group(&view->groups[i], now, &now->groups[i], before);
    sum_up(view, elapsed_s(now, before) > 0);

    qsort_r(view->topics, view->topic_count, sizeof *view->topics, by_topic_key, &order);
    qsort_r(view->groups, view->group_count, sizeof *view->groups, by_group_key, &order);
    return true;
}

void
top_view_fini(struct top_view *view)
{
    free(view->topics);
    free(view->groups);
    *view = (struct top_view){0};
}
