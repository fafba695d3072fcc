/* SPDX-License-Identifier: Apache-2.0
 * Lists of partitions as written on the command line: "orders" or "orders:0,2-5".
 */
#ifndef BUSCTL_CLI_PARTITION_LIST_H
#define BUSCTL_CLI_PARTITION_LIST_H

#include "busctl/cli/context.h"
#include "busctl/cli/offset_spec.h"

/**
 * Parses a list such as "0,2-5" (NULL: all partitions) and marks its partitions in `selected`,
 * which has `partition_count` elements. Error messages prefix the list with `what`, for example "-p
 * ". Reports errors and returns an exit code.
 */
int partition_list_parse(
    struct ctl *ctl, const char *what, const char *list, bool *selected, int32_t partition_count);

/** A set of partitions, sorted by topic and number. All zeros is an empty list. */
struct partition_list {
    struct bus_topic_partition *items; /* owned */
    char **names;                      /* owned, including the strings */
    size_t count, capacity;
    size_t name_count, name_capacity;
};

/**
 * Adds the partitions of TOPIC or TOPIC:LIST, as in "orders:0,2-5", after fetching the topic's
 * metadata. Reports errors and returns an exit code. Call partition_list_fini() even on failure.
 */
int partition_list_add(
    struct ctl *ctl, struct bus *bus, struct partition_list *partitions, const char *text);

/**
 * Looks up each of `times` (see bus_offsets_find()) in every partition. The results in `*queries`
 * are ordered by time, then by partition; the caller frees them even on failure. Reports errors and
 * returns an exit code.
 */
int partition_list_query(struct ctl *ctl, struct bus *bus, const struct partition_list *partitions,
    const int64_t *times, size_t time_count, struct bus_offset_query **queries);

/**
 * Fetches the offsets that offset_spec_resolve() needs for each partition, with `committed` set to
 * -1. The caller frees `*found` even on failure. An error in any partition fails the call. Reports
 * errors and returns an exit code.
 */
int partition_list_fetch_offsets(struct ctl *ctl, struct bus *bus,
    const struct partition_list *partitions, const struct offset_spec *spec,
    struct partition_offsets **found);

/** Returns true if the list contains the partition. */
bool partition_list_contains(
    const struct partition_list *partitions, const char *topic, int32_t partition);

/** Compares two partitions by topic and number, for qsort() and bsearch(). */
int partition_list_compare(const void *a, const void *b);

/** Frees the list. */
void partition_list_fini(struct partition_list *partitions);

#endif
