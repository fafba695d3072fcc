/* SPDX-License-Identifier: Apache-2.0
 * The files of the history. Each batch has one record. When the current file is full, it replaces
 * the old one.
 */
#include "controller/history.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/batch.h"
#include "record/single.h"
#include "storage/log/log.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 512 << 10 };
enum history_file { FILE_OLD, FILE_CURRENT, FILE_COUNT };

static const char *
path_of(const struct history *history, int file, char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/history%s", history->dir, file == FILE_OLD ? ".old" : "");
    return path;
}

/** The contents of a file, and a position in them. */
struct scan {
    struct buf bytes;
    size_t at, next; /* where `batch` begins and ends */
    struct batch_header batch;
};

/** Reads a file, which may be missing. The caller frees scan->bytes, also after a failure. */
static int
scan_open(const struct history *history, int file, struct scan *scan)
{
    char path[PATH_MAX];
    *scan = (struct scan){.batch.base_offset = -1};
    int fd = open(path_of(history, file, path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open %s", path);

    int rc = buf_reserve(&scan->bytes, FILE_BYTES_MAX);
    ssize_t n = rc < 0 ? 0 : read(fd, scan->bytes.data, FILE_BYTES_MAX);
    if (n < 0)
        rc = err_sys(errno, "cannot read %s", path);
    scan->bytes.length = n < 0 ? 0 : (size_t)n;
    close(fd);
    return rc;
}

/** Advances to the next batch. Returns false at the end, or at a torn or corrupt one. */
static bool
scan_next(struct scan *scan)
{
    struct batch_header batch;
    size_t left = scan->bytes.length - scan->next;
    if (left == 0 || batch_header_read(scan->bytes.data + scan->next, left, &batch) != BATCH_OK ||
        batch.base_offset <= scan->batch.base_offset ||
        !batch_crc_ok(scan->bytes.data + scan->next, batch_bytes(&batch)))
        return false;

    scan->batch = batch;
    scan->at = scan->next;
    scan->next += batch_bytes(&batch);
    return true;
}

void
history_init(struct history *history, const char *dir)
{
    *history = (struct history){.dir = dir};
}

void
history_clear(struct history *history)
{
    char path[PATH_MAX];
    for (int file = 0; file < FILE_COUNT; file++)
        if (access(path_of(history, file, path), F_OK) == 0)
            unlink(path);
    history_init(history, history->dir);
}

int
history_load(struct history *history)
{
    if (history->is_loaded)
        return 0;

    int rc = 0;
    history_init(history, history->dir);
    for (int file = 0; rc == 0 && file < FILE_COUNT; file++) {
        struct scan scan;
        rc = scan_open(history, file, &scan);
        while (scan_next(&scan)) {
            if (history->end_offset == 0)
                history->start_offset = scan.batch.base_offset;
            history->end_offset = batch_next_offset(&scan.batch);
        }
        history->bytes = scan.next;
        buf_fini(&scan.bytes);
    }

    history->is_loaded = rc == 0;
    return rc;
}

static int
rotate(struct history *history)
{
    char from[PATH_MAX], to[PATH_MAX];
    history->is_loaded = false;
    if (rename(path_of(history, FILE_CURRENT, from), path_of(history, FILE_OLD, to)) < 0)
        return err_sys(errno, "cannot rename %s", from);
    return history_load(history);
}

/** Writes after the last valid batch, and so over anything that is torn. */
static int
write_batch(struct history *history, int64_t index, const struct buf *batch)
{
    char path[PATH_MAX];
    int rc = history->bytes + batch->length > FILE_BYTES_MAX ? rotate(history) : 0;
    if (rc < 0)
        return rc;

    int fd = open(path_of(history, FILE_CURRENT, path), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    ssize_t n = fd < 0 ? -1 : pwrite(fd, batch->data, batch->length, (off_t)history->bytes);
    if (n != (ssize_t)batch->length)
        rc = err_sys(n < 0 ? errno : ENOSPC, "cannot write %s", path);
    if (fd >= 0)
        close(fd);
    if (rc < 0)
        return rc;

    if (history->end_offset == 0)
        history->start_offset = index;
    history->end_offset = index + 1;
    history->bytes += batch->length;
    return 0;
}

static int
append_text(struct history *history, int64_t index, const char *key, const struct buf *text)
{
    const struct builder_record record = {.ts = clock_wall_ms(),
        .key = key,
        .key_bytes = (int32_t)strlen(key),
        .value_bytes = (int32_t)text->length - 1}; /* without the last newline */
    struct batch_single single;
    struct buf batch = {0};
    if (!buf_extend(&batch, batch_single_bytes_max(&record)))
        return err_no_memory();

    memcpy(batch_single_begin(&single, batch.data, &record), text->data, text->length - 1);
    batch.length = batch_single_end(&single, text->length - 1);
    batch_seal(batch.data, batch.length);
    batch_patch(batch.data, index, -1);

    int rc = write_batch(history, index, &batch);
    buf_fini(&batch);
    return rc;
}

void
history_append(struct history *history, int64_t index, const struct metadata_record *record,
    const struct metadata_delta *delta)
{
    struct buf text = {.limit = FILE_BYTES_MAX / 2};
    const char *key = history_describe(record, delta, &text);
    int rc = 0;
    if (buf_failed(&text))
        rc = err_no_memory();
    else if (text.length > 0)
        rc = history_load(history);

    /* A restart applies again the entries after the saved image, which are described already. */
    if (rc == 0 && text.length > 0 && index >= history->end_offset)
        rc = append_text(history, index, key, &text);

    if (rc < 0)
        trace(TRACE_INFO, "__cluster_metadata lacks offset %lld: %s", (long long)index, err_text());
    buf_fini(&text);
}

int
history_read(
    const struct history *history, int64_t offset, size_t max_bytes, struct log_slice *slice)
{
    int rc = 0;
    /* A slice is a region of one file, so use the first file that has any of the batches. */
    for (int file = 0; rc == 0 && file < FILE_COUNT && offset < history->end_offset; file++) {
        struct scan scan;
        size_t first = 0, bytes = 0;
        rc = scan_open(history, file, &scan);

        /* Move `first` past the batches before `offset`, and then extend the region. */
        while (scan_next(&scan) && (bytes == 0 || scan.next - first <= max_bytes)) {
            first = scan.batch.base_offset < offset ? scan.next : first;
            bytes = scan.next - first;
        }
        buf_fini(&scan.bytes);
        if (bytes == 0)
            continue;

        char path[PATH_MAX];
        struct log_file *open_file;
        rc = log_file_open(path_of(history, file, path), &open_file);
        if (rc == 0)
            *slice = (struct log_slice){
                .file = open_file, .fd = open_file->fd, .position = (int64_t)first, .bytes = bytes};
        break;
    }
    return rc;
}

int
history_find_time(const struct history *history, int64_t time_ms, struct timestamp_offset *found)
{
    int rc = 0;
    bool is_found = false;
    for (int file = 0; rc == 0 && !is_found && file < FILE_COUNT; file++) {
        struct scan scan;
        rc = scan_open(history, file, &scan);
        while (!is_found && scan_next(&scan))
            is_found = scan.batch.max_timestamp >= time_ms;
        if (is_found) {
            found->offset = scan.batch.base_offset;
            found->timestamp = scan.batch.max_timestamp;
        }
        buf_fini(&scan.bytes);
    }
    return rc;
}
