/* SPDX-License-Identifier: Apache-2.0
 * Partitions as people name them: "orders", "orders:0,2-5".
 */
#ifndef BUSCTL_CLI_PARTITION_LIST_H
#define BUSCTL_CLI_PARTITION_LIST_H

#include "busctl/cli/context.h"
#include "busctl/cli/offset_spec.h"

/**
 * Marks the partitions of a list as in "0,2-5" in `wanted`, which has room for all `partitions`;
 * NULL: all. `what` stands before the list in errors, as in "-p ". Exit code after telling.
 */
int partition_list_parse(
    struct ctl *ctl, const char *what, const char *list, bool *selected, int32_t partition_count);

/** Partitions; each once, by topic and then by number. All zeros: none. */
struct partition_list {
    struct bus_topic_partition *items; /* owned */
    char **names;                      /* owned, and each of them */
    size_t count, capacity;
    size_t name_count, name_capacity;
};

/**
 * Adds TOPIC, or TOPIC:LIST as in "orders:0,2-5", asking busd what there is. Exit code after
 * telling; places_fini() in any case.
 */
int partition_list_add(
    struct ctl *ctl, struct bus *bus, struct partition_list *partitions, const char *text);

/**
 * Asks for each of `times`, as bus_offsets_find() takes them, in all places. `*queries` is the
 * caller's in any case: time by time, in each the places in order. Exit code after telling.
 */
int partition_list_query(struct ctl *ctl, struct bus *bus, const struct partition_list *partitions,
    const int64_t *times, size_t time_count, struct bus_offset_query **queries);

/**
 * What target_resolve() needs to know of each place, with nothing committed. `*found` is the
 * caller's in any case. A place that does not answer fails all. Exit code after telling.
 */
int partition_list_fetch_offsets(struct ctl *ctl, struct bus *bus,
    const struct partition_list *partitions, const struct offset_spec *spec,
    struct partition_offsets **found);

/** Whether the partition is one of them. */
bool partition_list_contains(
    const struct partition_list *partitions, const char *topic, int32_t partition);

/** Compares two partitions by topic and number, for qsort() and bsearch(). */
int partition_list_compare(const void *a, const void *b);

/** Releases them. */
void partition_list_fini(struct partition_list *partitions);

#endif
