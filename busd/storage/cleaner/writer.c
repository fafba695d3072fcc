/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's segment writer.
 */
#include "storage/cleaner/writer.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "record/batch_header.h"
#include "record/crc32c.h"
#include "storage/cleaner/job.h"
#include "storage/cleaner/reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BUFFER_BYTES = 32 * 1024,          /* a new page can take 10 us; see WINDOW_BYTES in reader.c */
    WRITEBACK_STEP_BYTES = 256 * 1024, /* about 50 us per step */
};

static struct index_files
writer_index_files(const struct cleaner_writer *writer)
{
    return (struct index_files){
        .dir = writer->job->path, .base_offset = writer->base_offset, .temporary = true};
}

void
cleaner_writer_discard(const struct cleaner_job *job, int64_t base_offset)
{
    static const char *const suffixes[] = {".log.clean", ".index.clean", ".timeindex.clean"};
    for (size_t i = 0; i < sizeof suffixes / sizeof suffixes[0]; i++) {
        char name[CLEANER_FILE_NAME_BYTES];
        cleaner_file_name(name, base_offset, suffixes[i]);
        (void)unlinkat(job->dir_fd, name, 0);
    }
}

int
cleaner_writer_open(struct cleaner_writer *writer, struct cleaner_job *job, int64_t base_offset)
{
    char name[CLEANER_FILE_NAME_BYTES];
    *writer = (struct cleaner_writer){.job = job, .base_offset = base_offset, .fd = -1};
    index_reset(&writer->index);

    cleaner_writer_discard(job, base_offset);
    cleaner_file_name(name, base_offset, ".log.clean");

    writer->buffer = malloc(BUFFER_BYTES);
    writer->entries = calloc(1, sizeof *writer->entries);
    if (!writer->buffer || !writer->entries)
        return err_no_memory();

    writer->fd = openat(job->dir_fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    return writer->fd < 0 ? err_sys(errno, "cannot create %s", name) : 0;
}

void
cleaner_writer_close(struct cleaner_writer *writer)
{
    if (writer->fd >= 0)
        close(writer->fd);
    writer->fd = -1;
    free(writer->buffer);
    free(writer->entries);
    writer->buffer = NULL;
    writer->entries = NULL;
}

/* ---- segment data ---------------------------------------------------------------------------- */

static int
write_out(struct cleaner_writer *writer, const uint8_t *bytes, size_t n)
{
    cleaner_throttle(writer->job, n);

    while (n > 0) {
        ssize_t put = pwrite(writer->fd, bytes, n, writer->written);
        if (put < 0 && errno == EINTR)
            continue;
        if (put < 0)
            return err_sys(errno, "cannot write the compacted segment");
        bytes += put;
        n -= (size_t)put;
        writer->written += put;
    }

    /* Start the writeback in small steps. The result is ignored, because the final sync reports
     * errors. */
    if (writer->job->sync && writer->written - writer->writeback_position >= WRITEBACK_STEP_BYTES) {
        (void)sync_file_range(writer->fd, writer->writeback_position,
            writer->written - writer->writeback_position, SYNC_FILE_RANGE_WRITE);
        writer->writeback_position = writer->written;
    }
    return 0;
}

static int
flush_buffer(struct cleaner_writer *writer)
{
    int rc = write_out(writer, writer->buffer, writer->buffered);
    writer->buffered = 0;
    return rc;
}

/*
 * Always writes one full buffer at a time, whatever the batch size. That keeps each call short, and
 * each aligned chunk gets one folio, which the kernel writes and frees faster than small ones.
 */
static int
put_bytes(struct cleaner_writer *writer, const uint8_t *bytes, size_t size)
{
    MUST(writer->buffered < BUFFER_BYTES);
    int rc = 0;
    for (size_t at = 0, n; rc == 0 && at < size; at += n) {
        size_t space = BUFFER_BYTES - writer->buffered;
        n = size - at < space ? size - at : space;
        memcpy(writer->buffer + writer->buffered, bytes + at, n);
        writer->buffered += n;
        if (n == space)
            rc = flush_buffer(writer);
    }
    return rc;
}

/* Writes a batch whose CRC is valid, and adds the check bits of its base offset if it has none. */
static int
put_batch(struct cleaner_writer *writer, const struct batch_header *header, const uint8_t *bytes,
    size_t size)
{
    if (header->attributes & BATCH_ATTR_OFFSET_CHECK)
        return put_bytes(writer, bytes, size);

    uint8_t head[BATCH_HEADER_BYTES];
    const uint8_t *body = bytes + sizeof head;
    memcpy(head, bytes, sizeof head);
    bytes_put_u16(head + BATCH_AT_ATTRIBUTES,
        (uint16_t)(header->attributes | batch_offset_check(header->base_offset)));
    uint32_t crc = crc32c(head + BATCH_AT_ATTRIBUTES, sizeof head - BATCH_AT_ATTRIBUTES);
    bytes_put_u32(head + BATCH_AT_CRC, crc32c_extend(crc, body, size - sizeof head));

    int rc = put_bytes(writer, head, sizeof head);
    return rc < 0 ? rc : put_bytes(writer, body, size - sizeof head);
}

/* ---- indexes --------------------------------------------------------------------------------- */

static int
write_entries(struct cleaner_writer *writer)
{
    struct index_files files = writer_index_files(writer);
    int rc = index_append(&writer->index, &files, writer->entries);
    writer->index.entries += (uint32_t)writer->entries->count;
    writer->index.time_entries += (uint32_t)writer->entries->time_count;
    writer->entries->count = writer->entries->time_count = 0;
    return rc;
}

static int
index_batch(struct cleaner_writer *writer, const struct batch_header *header)
{
    index_add_batch(&writer->index, writer->entries, header, writer->position,
        writer->job->index_interval_bytes);
    return writer->entries->count >= INDEX_BATCH_MAX - 1 ? write_entries(writer) : 0;
}

int
cleaner_writer_put(struct cleaner_writer *writer, const struct batch_header *header,
    const uint8_t *bytes, size_t size)
{
    MUST(!writer->index.complete);
    if (writer->position > INT32_MAX - (int64_t)size)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the compacted segment would exceed 2 GiB");

    int rc = put_batch(writer, header, bytes, size);
    if (rc == 0)
        rc = index_batch(writer, header);
    writer->position += (int64_t)size;
    return rc;
}

int
cleaner_writer_finish(struct cleaner_writer *writer, const struct cleaner_source *last)
{
    MUST(writer->written + (int64_t)writer->buffered == writer->position);
    struct index_files files = writer_index_files(writer);
    int rc = flush_buffer(writer);

    index_add_time_entry(&writer->index, writer->entries);
    writer->index.position = writer->position;
    writer->index.offset = last->next_offset;
    if (rc == 0)
        rc = write_entries(writer);
    writer->index.complete = true;

    if (rc == 0 && writer->job->sync && fdatasync(writer->fd) < 0)
        rc = err_sys(errno, "cannot sync the compacted segment");
    if (rc == 0 && writer->job->sync)
        rc = index_sync(&files);
    return rc;
}
