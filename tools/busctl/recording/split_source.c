/* SPDX-License-Identifier: Apache-2.0
 * Merges files with a heap. A bag can have thousands of parts, and each open one holds a chunk in
 * memory. So a first pass only finds each part's topics and first time, and the part is opened
 * again when that time is due.
 */
#include "busctl/recording/split_source.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/heap.h"
#include "busctl/recording/file_source.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>

struct part {
    struct heap_node node; /* by the time at which its next record is due */
    const char *path;
    FILE *file;
    struct source *source;       /* NULL while the part is closed */
    struct source_record record; /* the next one, if `has_record` */
    bool has_record;

    struct source_topic **merged; /* for each topic of `source`, the one of the split source */
    size_t merged_count, merged_capacity;
};

struct split_source {
    struct source base;
    const struct selection *selection;
    struct heap heap;
    size_t failed_count;
    size_t count;
    struct part parts[];
};

/* ---- paths ---- */

bool
file_has_mcap_suffix(const char *name)
{
    const char *suffix = strrchr(name, '.');

    return suffix && strcmp(suffix, ".mcap") == 0;
}

static int
is_part(const struct dirent *entry)
{
    return entry->d_name[0] != '.' && file_has_mcap_suffix(entry->d_name);
}

static int
append_path(struct file_list *list, const char *dir, const char *name)
{
    if (!ARRAY_RESERVE(list->paths, list->capacity, list->count + 1) ||
        asprintf(&list->paths[list->count], "%s%s%s", dir, *dir ? "/" : "", name) < 0)
        return err_no_memory();

    list->count++;
    return 0;
}

int
file_list_add(struct file_list *list, const char *path)
{
    struct dirent **entries;
    int rc = 0, count = scandir(path, &entries, is_part, versionsort);

    if (count < 0 && errno == ENOTDIR)
        return append_path(list, "", path);
    if (count < 0)
        return err_sys(errno, "cannot open %s", path);
    if (count == 0)
        rc = err_set(BUS_ERR_INVALID_ARGUMENT,
            "directory %s has no file *.mcap: convert a bag of another format first", path);

    for (int i = 0; i < count; i++) {
        if (rc == 0)
            rc = append_path(list, path, entries[i]->d_name);
        free(entries[i]);
    }
    free(entries);
    return rc;
}

void
file_list_fini(struct file_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->paths[i]);
    free(list->paths);
}

/* ---- topics ---- */

/*
 * Returns true if the topics of two parts are merged into one. The metadata of their channels is
 * not compared, because ROS 2 lists the publishers there, which change from part to part.
 */
static bool
is_same_topic(const struct source_topic *a, const struct source_topic *b)
{
    struct mcap_channel left, right;

    if (strcmp(a->name, b->name) != 0)
        return false;
    if (!mcap_channel_decode(slice_of_buf(&a->definition), &left) ||
        !mcap_channel_decode(slice_of_buf(&b->definition), &right))
        return true;

    return slice_equals(left.encoding, right.encoding) &&
           slice_equals(left.schema_name, right.schema_name) &&
           slice_equals(left.schema, right.schema);
}

/* Returns the merged topic for a topic of one part, or NULL if memory runs out. */
static struct source_topic *
find_or_add_topic(struct source *all, const struct source_topic *own)
{
    for (size_t i = 0; i < all->topic_count; i++)
        if (is_same_topic(all->topics[i], own))
            return all->topics[i];

    /* The name is printable already, and source_add_topic() would escape it a second time. */
    char *name = strdup(own->name);
    struct source_topic *topic = name ? source_add_topic(all, slice_of_text("")) : NULL;
    if (!topic) {
        free(name);
        return NULL;
    }

    free(topic->name);
    topic->name = name;
    topic->is_selected = own->is_selected;
    return topic;
}

static int
update_topic(struct source_topic *merged, const struct source_topic *own)
{
    if (own->partitions > merged->partitions) {
        merged->partitions = own->partitions;
        merged->needed_partitions = own->needed_partitions;
        merged->version++;
    }

    if (merged->definition.length > 0)
        return 0;
    return source_define_topic(merged, slice_of_buf(&own->definition));
}

static int
merge_new_topics(struct source *all, struct part *part)
{
    int rc = 0;

    if (!ARRAY_RESERVE(part->merged, part->merged_capacity, part->source->topic_count + 1))
        return err_no_memory();

    while (rc == 0 && part->merged_count < part->source->topic_count) {
        const struct source_topic *own = part->source->topics[part->merged_count];
        struct source_topic *merged = find_or_add_topic(all, own);
        if (!merged)
            return err_no_memory();

        part->merged[part->merged_count++] = merged;
        rc = update_topic(merged, own);
    }
    return rc;
}

/* ---- parts ---- */

static void
close_part(struct part *part)
{
    source_free(part->source);
    if (part->file)
        fclose(part->file);

    part->source = NULL;
    part->file = NULL;
    part->has_record = false;
    part->merged_count = 0;
}

/* Reads the part's next record, and opens the part if necessary. Returns like source.read. */
static int
read_part(struct split_source *source, struct part *part, const struct ctl *ctl)
{
    int rc = 0;

    if (!part->source) {
        part->file = fopen(part->path, "re");
        if (!part->file)
            return err_sys(errno, "cannot open the file");
        rc = file_source_open(ctl, part->file, source->selection, &part->source);
        if (rc < 0)
            return rc;

        if (part->source->max_value_bytes > source->base.max_value_bytes)
            source->base.max_value_bytes = part->source->max_value_bytes;
    }

    int status = part->source->read(part->source, &part->record);
    if (status >= 0)
        rc = merge_new_topics(&source->base, part);

    if (rc == 0 && status == SOURCE_RECORD) {
        const struct source_topic *own = part->record.topic;
        part->record.topic = part->merged[own->index];
        rc = update_topic(part->merged[own->index], own);
    }
    return rc < 0 ? rc : status;
}

/* Moves a part to its place in the heap, after read_part() has returned `status`. */
static void
schedule_part(struct split_source *source, struct part *part, int status)
{
    if (status == SOURCE_RECORD) {
        part->has_record = true;
        heap_set(&source->heap, &part->node, part->record.due_ms);
        return;
    }

    /* A recorder that crashes leaves one truncated part, which must not hide the others. */
    if (status < 0) {
        source_note(&source->base, "%s: %s", part->path, bus_error());
        source->failed_count++;
    }
    heap_remove(&source->heap, &part->node);
    close_part(part);
}

/* ---- the source ---- */

static int
read_record(struct source *base, struct source_record *record)
{
    struct split_source *source = (struct split_source *)base;

    for (struct heap_node *node; (node = heap_first(&source->heap));) {
        struct part *part = HEAP_OWNER(node, struct part, node);
        /* The part keeps its place in the heap, so the next call reads its next record. Reading
         * that now would invalidate the one that is returned. */
        if (part->has_record) {
            part->has_record = false;
            *record = part->record;
            return SOURCE_RECORD;
        }

        int status = read_part(source, part, base->ctl);
        if (status == SOURCE_INTERRUPTED)
            return status;
        schedule_part(source, part, status);
    }

    if (source->failed_count > 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "%zu of the %zu files could not be read completely",
            source->failed_count, source->count);
    return SOURCE_END;
}

static int
get_percent(const struct source *base)
{
    const struct split_source *source = (const struct split_source *)base;
    MUST(source->count > 0);

    size_t sum = 100 * (source->count - source->heap.count);
    for (const struct part *part = source->parts; part < source->parts + source->count; part++)
        if (part->source)
            sum += (size_t)part->source->percent(part->source);
    return (int)(sum / source->count);
}

static void
fini(struct source *base)
{
    struct split_source *source = (struct split_source *)base;

    for (size_t i = 0; i < source->count; i++) {
        close_part(&source->parts[i]);
        free(source->parts[i].merged);
    }
    heap_fini(&source->heap);
}

int
split_source_open(const struct ctl *ctl, const struct file_list *files,
    const struct selection *selection, struct source **result)
{
    struct split_source *source = calloc(1, sizeof *source + files->count * sizeof(struct part));

    *result = (struct source *)source;
    if (!source)
        return err_no_memory();

    source->base =
        (struct source){.read = read_record, .percent = get_percent, .fini = fini, .ctl = ctl};
    source->selection = selection;
    source->count = files->count;
    if (!heap_reserve(&source->heap, files->count))
        return err_no_memory();

    for (size_t i = 0; i < files->count; i++) {
        struct part *part = &source->parts[i];
        *part = (struct part){.node.order = i, .path = files->paths[i]};

        /* Read the first record only for its time. Pass no `ctl`, because the second pass prints
         * the file's notices. */
        schedule_part(source, part, read_part(source, part, NULL));
        close_part(part);
    }
    return 0;
}
