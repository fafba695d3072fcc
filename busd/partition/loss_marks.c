/* SPDX-License-Identifier: Apache-2.0
 * The marks of losses, as a sorted array. shmbus-format(7) describes their file.
 */
#include "partition/loss_marks.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metastore/metastore.h"
#include "partition/log_cache.h"
#include "protocol/messages.h"
#include "record/crc32c.h"
#include "storage/segment/stored_file.h"

#include <limits.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Clients can create groups at will. Beyond this, a new row replaces the oldest one. */
enum { ROWS_MAX = 16384 };

struct row {
    struct uuid topic_id;
    uint8_t partition[4], kind, group_hash[4]; /* the key ends here */
    uint8_t mark[8], time_ms[8], is_acknowledged;
};

struct loss_marks {
    struct row *rows;
    size_t count, capacity;
    bool has_changed;
    struct task save_task;
    char path[PATH_MAX];
};

static int
compare_keys(const void *a, const void *b)
{
    return memcmp(a, b, offsetof(struct row, mark));
}

static struct row
make_row(struct loss_key key)
{
    struct row row = {.topic_id = *key.topic_id, .kind = (uint8_t)key.kind};
    bytes_put_i32(row.partition, key.partition);
    bytes_put_i32(row.group_hash, (int32_t)crc32c_extend(0, key.group, strlen(key.group)));
    return row;
}

static struct row *
find_row(const struct loss_marks *marks, struct loss_key key)
{
    if (marks->count == 0)
        return NULL;

    const struct row row = make_row(key);
    return bsearch(&row, marks->rows, marks->count, sizeof row, compare_keys);
}

static void
remove_oldest_row(struct loss_marks *marks)
{
    struct row *oldest = marks->rows, *end = marks->rows + marks->count;
    for (struct row *row = marks->rows; row < end; row++)
        if (bytes_get_i64(row->time_ms) < bytes_get_i64(oldest->time_ms))
            oldest = row;

    memmove(oldest, oldest + 1, (size_t)(end - oldest - 1) * sizeof *oldest);
    marks->count--;
}

/** Without memory, the row is omitted. Its loss then counts as new each time that it is found. */
static void
insert_row(struct loss_marks *marks, const struct row *row)
{
    if (marks->count == ROWS_MAX)
        remove_oldest_row(marks);

    if (!ARRAY_RESERVE(marks->rows, marks->capacity, marks->count + 1))
        return;

    struct row *rows = marks->rows;
    size_t at = marks->count++;
    for (; at > 0 && compare_keys(&rows[at - 1], row) > 0; at--)
        rows[at] = rows[at - 1];
    rows[at] = *row;
}

static int
write_file(const struct loss_marks *marks)
{
    struct stored_loss_marks stored = {
        .rows = calloc(marks->count + 1, sizeof *stored.rows), .rows_count = (int32_t)marks->count};
    if (!stored.rows)
        return err_no_memory();

    for (size_t i = 0; i < marks->count; i++) {
        const struct row *from = &marks->rows[i];
        stored.rows[i] = (struct stored_loss_marks_row){.topic_id = from->topic_id,
            .partition = bytes_get_i32(from->partition),
            .kind = (int8_t)from->kind,
            .group_hash = bytes_get_i32(from->group_hash),
            .mark = bytes_get_i64(from->mark),
            .time_ms = bytes_get_i64(from->time_ms),
            .is_acknowledged = from->is_acknowledged};
    }

    int rc = stored_file_write(marks->path, &stored_loss_marks_schema, 0, &stored);
    free(stored.rows);
    return rc;
}

static int
save_rows(struct log_cache *cache)
{
    struct loss_marks *marks = cache->losses.marks;
    if (!marks->has_changed)
        return 0;

    size_t kept = 0;
    for (size_t i = 0; i < marks->count; i++)
        if (image_find_topic_by_id(cache->image, &marks->rows[i].topic_id))
            marks->rows[kept++] = marks->rows[i];
    marks->count = kept;

    int rc = write_file(marks);
    marks->has_changed = rc < 0;
    return rc;
}

static void
run_save_task(void *cache)
{
    if (save_rows(cache) < 0)
        trace(TRACE_WARNING, "after a restart, health may repeat an old report: %s", err_text());
}

/** Returns 0 or DATA_VERSION. After any other failure, health only repeats old reports. */
static int
load_rows(struct loss_marks *marks, const char *dir)
{
    struct stored_loss_marks stored;
    struct arena arena;
    arena_init(&arena, STORED_FILE_ARENA_BYTES);
    snprintf(marks->path, sizeof marks->path, "%s/loss-marks", dir);
    int rc = stored_file_read(marks->path, &stored_loss_marks_schema, &stored, &arena);

    for (int32_t i = 0; rc == 0 && i < min_i32(stored.rows_count, ROWS_MAX); i++) {
        const struct stored_loss_marks_row *from = &stored.rows[i];
        struct row row = {.topic_id = from->topic_id,
            .kind = (uint8_t)from->kind,
            .is_acknowledged = from->is_acknowledged};
        bytes_put_i32(row.partition, from->partition);
        bytes_put_i32(row.group_hash, from->group_hash);
        bytes_put_i64(row.mark, from->mark);
        bytes_put_i64(row.time_ms, from->time_ms);
        insert_row(marks, &row);
    }

    arena_fini(&arena);
    return rc == -BUS_ERR_DATA_VERSION ? rc : 0;
}

int
loss_marks_init(struct log_cache *cache)
{
    struct loss_marks *marks = cache->losses.marks = calloc(1, sizeof *marks);
    if (!marks)
        return err_no_memory();

    const struct controller *controller = cache->losses.controller;
    int rc = task_init(&marks->save_task, cache->tasks, TASK_SYSTEM, run_save_task, cache);
    if (rc == 0 && controller && controller->metastore) /* network tests have no storage */
        rc = load_rows(marks, metastore_dir(controller->metastore));
    return rc;
}

void
loss_marks_fini(struct log_cache *cache)
{
    struct loss_marks *marks = cache->losses.marks;
    if (!marks)
        return;

    run_save_task(cache);
    task_fini(&marks->save_task);
    free(marks->rows);
    free(marks);
    cache->losses.marks = NULL;
}

bool
loss_marks_record(struct log_cache *cache, struct loss_key key, int64_t mark)
{
    struct loss_marks *marks = cache->losses.marks;
    struct row *known = find_row(marks, key);
    if (known && bytes_get_i64(known->mark) == mark)
        return false;

    struct row row = make_row(key);
    bytes_put_i64(row.mark, mark);
    bytes_put_i64(row.time_ms, data_loss_now_ms(cache));
    if (known)
        *known = row;
    else
        insert_row(marks, &row);

    marks->has_changed = true;
    task_wake(&marks->save_task);
    return true;
}

bool
loss_marks_is_reported(const struct log_cache *cache, struct loss_key key)
{
    const struct row *row = find_row(cache->losses.marks, key);
    return row && !row->is_acknowledged &&
           data_loss_is_recent(bytes_get_i64(row->time_ms), data_loss_now_ms(cache));
}

bool
loss_marks_observe(struct log_cache *cache, struct loss_key key, int64_t mark)
{
    return loss_marks_record(cache, key, mark) || loss_marks_is_reported(cache, key);
}

int64_t
loss_marks_get(const struct log_cache *cache, struct loss_key key)
{
    const struct row *row = find_row(cache->losses.marks, key);
    return row ? bytes_get_i64(row->mark) : 0;
}

int
loss_marks_acknowledge(struct log_cache *cache)
{
    struct loss_marks *marks = cache->losses.marks;
    for (size_t i = 0; i < marks->count; i++) {
        marks->has_changed |= !marks->rows[i].is_acknowledged;
        marks->rows[i].is_acknowledged = true;
    }
    return save_rows(cache);
}

void
loss_marks_set_deleted(
    struct log_cache *cache, const struct uuid *topic_id, int32_t partition, int64_t offset)
{
    if (offset > 0)
        loss_marks_record(
            cache, (struct loss_key){LOSS_MARK_DELETED, topic_id, partition, ""}, offset);
}

int64_t
loss_marks_deleted_offset(const struct log_cache *cache, const struct uuid *topic_id,
    int32_t partition, int64_t start_offset)
{
    const struct loss_key key = {LOSS_MARK_DELETED, topic_id, partition, ""};
    int64_t offset = loss_marks_get(cache, key);

    /* A follower learns the offset before it has moved the start of its own log. */
    return max_i64(min_i64(offset, start_offset), 0);
}
