/* SPDX-License-Identifier: Apache-2.0
 * The file of the unclean elections; shmbus-format(7) has its layout.
 */
#include "replication/unclean_elections.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/file.h"
#include "base/trace.h"
#include "metadata/comparison.h"
#include "metastore/metastore.h"
#include "metrics/metrics.h"
#include "replication/component.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { REPORT_MS = 24 * 3600 * 1000 };

struct row {
    struct uuid topic_id;
    uint8_t partition[4], time_ms[8];
};

static const char *
path_of(const struct replication *r, char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/" UNCLEAN_ELECTIONS_FILE,
        metastore_dir(r->options.controller->metastore));
    return path;
}

static int64_t
now_ms(const struct replication *r)
{
    return age_now(log_manager_age_clock(r->options.cache->manager)).now_ms;
}

static int
append(struct unclean_elections *list, struct unclean_election election)
{
    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return err_no_memory();
    list->items[list->count++] = election;
    return 0;
}

int
unclean_elections_read(const struct replication *r, struct unclean_elections *list)
{
    char path[PATH_MAX];
    FILE *file = fopen(path_of(r, path), "re");
    if (!file)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open %s", path);
    int64_t now = now_ms(r);
    int rc = 0;
    for (struct row row; rc == 0 && fread(&row, sizeof row, 1, file) == 1;) {
        struct unclean_election e = {image_find_topic_by_id(r->image, &row.topic_id),
            bytes_get_i32(row.partition), bytes_get_i64(row.time_ms)};
        /* A power loss can set the age clock back, and a new clock can have any time. */
        bool is_recent = e.time_ms > now - REPORT_MS && e.time_ms < now + REPORT_MS;
        if (is_recent && e.topic && image_find_partition(e.topic, e.partition))
            rc = append(list, e);
    }
    if (ferror(file))
        rc = err_sys(errno, "cannot read %s", path);
    fclose(file);
    return rc;
}

/** Orders by topic and partition, and then puts the latest election first. */
static int
compare(const void *left, const void *right)
{
    const struct unclean_election *a = left, *b = right;
    if (a->topic != b->topic)
        return strcmp(a->topic->name, b->topic->name);
    if (a->partition != b->partition)
        return a->partition - b->partition;
    return (a->time_ms < b->time_ms) - (a->time_ms > b->time_ms);
}

/** Merges a list into the file, and frees its items. */
static void
save(const struct replication *r, struct unclean_elections *list)
{
    if (list->count == 0)
        return;
    char path[PATH_MAX];
    struct buf out = {0};
    (void)unclean_elections_read(r, list); /* an unreadable file is replaced */
    qsort(list->items, list->count, sizeof *list->items, compare);
    for (const struct unclean_election *e = list->items; e < list->items + list->count; e++) {
        if (e > list->items && e[-1].topic == e->topic && e[-1].partition == e->partition)
            continue;
        struct row row = {.topic_id = e->topic->id};
        bytes_put_i32(row.partition, e->partition);
        bytes_put_i64(row.time_ms, e->time_ms);
        buf_put(&out, &row, sizeof row);
    }
    int rc = buf_failed(&out)
                 ? err_no_memory()
                 : file_replace(path_of(r, path), out.data, out.length, FILE_SYNC_NONE);
    if (rc < 0)
        trace(TRACE_ERROR, "health on this broker cannot report the election: %s", err_text());
    buf_fini(&out);
    free(list->items);
}

static void
report(const struct replication *r, struct unclean_elections *list, const struct topic_image *topic,
    int32_t partition)
{
    int32_t node = topic->partitions[partition].isr[0];
    metrics_add(METRIC_UNCLEAN_ELECTIONS, node == r->image->local_node);
    trace(TRACE_WARNING,
        "topic %s partition %d: unclean election: continuing with the log of broker %d, which may "
        "lack committed records",
        topic->name, partition, node);
    /* A restart of all containers empties a memory topic, which needs no operator. */
    if (settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_DISK)
        (void)append(list, (struct unclean_election){topic, partition, now_ms(r)});
}

void
unclean_elections_on_metadata_change(
    const struct replication *r, const struct metadata_delta *delta)
{
    struct unclean_elections list = {0};
    if (!image_find_node(r->image, r->image->local_node))
        return; /* a new broker applies the records from before its join */
    for (size_t t = 0; t < delta->change_count; t++) {
        const struct topic_change *change = &delta->changes[t];
        for (int32_t i = 0; i < change->topic->partition_count; i++)
            if (comparison_is_unclean(&change->partitions[i], &change->topic->partitions[i]))
                report(r, &list, change->topic, i);
    }
    save(r, &list);
}

void
unclean_elections_add(
    const struct replication *r, const struct topic_image *topic, int32_t partition)
{
    struct unclean_elections list = {0};
    report(r, &list, topic, partition);
    save(r, &list);
}
