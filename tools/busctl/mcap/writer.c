/* SPDX-License-Identifier: Apache-2.0
 * The MCAP writer. A file consists of:
 *
 *   data section  the header; schemas and channels as they are added; for each chunk its extras,
 *                 the chunk itself and its message indexes
 *   summary       a group of records for each `enum group`, then the offsets of those groups
 *   footer
 *
 * The records of the summary wait in unlinked files until the end, so that a long recording does
 * not grow in memory. After the first failure, writes do nothing, and get_status() returns that
 * failure.
 */
#include "busctl/mcap/writer.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/file.h"
#include "record/codec.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { ZSTD_LEVEL = 1, INDEX_ENTRY_BYTES = 16, COUNT_ENTRY_BYTES = 10 };

/** The groups of records in the summary. */
enum group { SCHEMAS, CHANNELS, STATISTICS, CHUNK_INDEXES, ATTACHMENT_INDEXES, GROUP_COUNT };

static const enum mcap_opcode group_opcodes[GROUP_COUNT] = {
    MCAP_SCHEMA, MCAP_CHANNEL, MCAP_STATISTICS, MCAP_CHUNK_INDEX, MCAP_ATTACHMENT_INDEX};

/** A number of messages and the range of their times, which is zero if there are none. */
struct extent {
    uint64_t count;
    uint64_t start_ns, end_ns;
};

struct channel {
    uint64_t messages;
    struct buf index; /* the entries of its message index for the current chunk */
};

struct mcap_writer {
    const char *path;
    FILE *file;
    FILE *groups[GROUP_COUNT];
    int errnum; /* of the first failure */
    uint64_t offset;
    uint32_t crc; /* of the current section */

    struct channel *channels; /* by id - 1; a schema has the id of its channel */
    size_t channel_count, channel_capacity;
    struct extent in_file, in_chunk;
    uint32_t chunks, attachments;

    struct buf chunk;
    struct buf body; /* of the record being built */
};

static void
set_failed(struct mcap_writer *writer, int errnum)
{
    if (writer->errnum == 0)
        writer->errnum = errnum;
}

static int
get_status(const struct mcap_writer *writer)
{
    return writer->errnum ? err_sys(writer->errnum, "cannot write %s", writer->path) : 0;
}

static void
write_bytes(struct mcap_writer *writer, FILE *to, struct slice bytes)
{
    if (writer->errnum || bytes.size == 0)
        return;
    if (fwrite(bytes.data, 1, bytes.size, to) != bytes.size) {
        set_failed(writer, errno);
    } else if (to == writer->file) {
        writer->offset += bytes.size;
        writer->crc = mcap_crc(writer->crc, bytes);
    }
}

static void
write_integer(struct mcap_writer *writer, FILE *to, uint64_t value, size_t width)
{
    uint8_t bytes[8];
    mcap_store(bytes, value, width);
    write_bytes(writer, to, (struct slice){bytes, width});
}

static struct buf *
begin_record(struct mcap_writer *writer)
{
    buf_clear(&writer->body);
    return &writer->body;
}

static void
write_record_to(struct mcap_writer *writer, FILE *to, enum mcap_opcode opcode)
{
    if (buf_failed(&writer->body))
        set_failed(writer, ENOMEM);
    write_integer(writer, to, opcode, 1);
    write_integer(writer, to, writer->body.length, 8);
    write_bytes(writer, to, slice_of_buf(&writer->body));
}

static void
write_record(struct mcap_writer *writer, enum mcap_opcode opcode)
{
    write_record_to(writer, writer->file, opcode);
}

static void
add_to_summary(struct mcap_writer *writer, enum group group)
{
    write_record_to(writer, writer->groups[group], group_opcodes[group]);
}

static int
flush_file(struct mcap_writer *writer)
{
    if (!writer->errnum && fflush(writer->file) != 0)
        set_failed(writer, errno);
    return get_status(writer);
}

/* Takes over the result of open(). */
static int
open_stream(int fd, const char *path, FILE **stream)
{
    if (fd < 0)
        return err_sys(errno, "cannot create %s", path);
    *stream = fdopen(fd, "w+");
    if (*stream)
        return 0;
    close(fd);
    return err_no_memory();
}

/* The file is next to the recording, because /tmp is often in memory. FAT has no O_TMPFILE. */
int
mcap_open_unlinked(const char *path, FILE **stream)
{
    char *name;
    if (asprintf(&name, "%s.XXXXXX", path) < 0)
        return err_no_memory();
    int fd = mkostemp(name, O_CLOEXEC);
    int rc = open_stream(fd, path, stream);
    if (fd >= 0)
        unlink(name);
    free(name);
    return rc;
}

int
mcap_writer_open(const char *path, struct slice profile, struct mcap_writer **result)
{
    struct mcap_writer *writer = *result = calloc(1, sizeof *writer);
    if (!writer)
        return err_no_memory();
    writer->path = path;

    int rc = 0;
    for (int i = 0; i < GROUP_COUNT && rc == 0; i++)
        rc = mcap_open_unlinked(path, &writer->groups[i]);
    if (rc < 0)
        return rc;

    int fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EEXIST)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "%s already exists: remove it, or choose another name", path);
    rc = open_stream(fd, path, &writer->file);
    if (rc < 0)
        return rc;

    write_bytes(writer, writer->file, slice_of_text(MCAP_MAGIC));
    struct buf *body = begin_record(writer);
    mcap_put_string(body, profile);
    mcap_put_string(body, slice_of_text(MCAP_LIBRARY));
    write_record(writer, MCAP_HEADER);
    return flush_file(writer);
}

int
mcap_writer_add_channel(struct mcap_writer *writer, const struct mcap_channel *channel)
{
    size_t id = writer->channel_count + 1;
    if (id == MCAP_IDS)
        return err_set(BUS_ERR_LIMIT_REACHED,
            "a file cannot have more than %d channels: export fewer topics", MCAP_IDS - 1);
    if (!ARRAY_RESERVE(writer->channels, writer->channel_capacity, id))
        return err_no_memory();
    writer->channels[writer->channel_count++] = (struct channel){0};

    struct buf *body = begin_record(writer);
    mcap_put(body, id, 2);
    mcap_put_string(body, channel->schema_name);
    mcap_put_string(body, channel->schema_encoding);
    mcap_put_string(body, channel->schema);
    write_record(writer, MCAP_SCHEMA);
    add_to_summary(writer, SCHEMAS);

    body = begin_record(writer);
    mcap_put(body, id, 2);
    mcap_put(body, id, 2);
    mcap_put_string(body, channel->name);
    mcap_put_string(body, channel->encoding);
    mcap_put_string(body, channel->metadata);
    write_record(writer, MCAP_CHANNEL);
    add_to_summary(writer, CHANNELS);
    return writer->errnum ? get_status(writer) : (int)id;
}

static void
extend(struct extent *extent, uint64_t time_ns)
{
    if (extent->count++ == 0 || time_ns < extent->start_ns)
        extent->start_ns = time_ns;
    if (time_ns > extent->end_ns)
        extent->end_ns = time_ns;
}

int
mcap_writer_add_message(struct mcap_writer *writer, int id, uint64_t time_ns, struct slice data)
{
    MUST(id > 0 && (size_t)id <= writer->channel_count);
    struct channel *channel = &writer->channels[id - 1];
    struct buf *chunk = &writer->chunk, *index = &channel->index;
    size_t size = MCAP_PREFIX_BYTES + MCAP_MESSAGE_BYTES + data.size;
    if (buf_reserve(chunk, size) < 0 || buf_reserve(index, INDEX_ENTRY_BYTES) < 0) {
        set_failed(writer, ENOMEM);
        return get_status(writer);
    }

    uint8_t *at = mcap_store(index->data + index->length, time_ns, 8);
    mcap_store(at, chunk->length, 8);
    index->length += INDEX_ENTRY_BYTES;

    at = mcap_store(chunk->data + chunk->length, MCAP_MESSAGE, 1);
    at = mcap_store(at, size - MCAP_PREFIX_BYTES, 8);
    at = mcap_store(at, (uint64_t)id, 2);
    at = mcap_store(at, 0, 4);       /* no sequence number */
    at = mcap_store(at, time_ns, 8); /* log_time */
    at = mcap_store(at, time_ns, 8); /* publish_time */
    memcpy(at, data.data, data.size);
    chunk->length += size;

    channel->messages++;
    extend(&writer->in_chunk, time_ns);
    extend(&writer->in_file, time_ns);
    return 0;
}

size_t
mcap_writer_chunk_bytes(const struct mcap_writer *writer)
{
    return writer->chunk.length;
}

/* Appends a field with a 64-bit length: `prefix`, and `bytes` compressed. Returns that length. */
static size_t
put_compressed(struct buf *to, struct slice prefix, struct slice bytes)
{
    mcap_put(to, 0, 8);
    size_t start = to->length;
    buf_put(to, prefix.data, prefix.size);
    if (codec_compress(CODEC_ZSTD, ZSTD_LEVEL, bytes.data, bytes.size, to) < 0)
        to->failed = true;
    if (!buf_failed(to))
        mcap_store(to->data + start - 8, to->length - start, 8);
    return to->length - start;
}

static void
write_extras(struct mcap_writer *writer, struct slice extras, uint32_t chunk_crc)
{
    uint64_t offset = writer->offset;
    uint8_t link[8];
    mcap_store(mcap_store(link, chunk_crc, 4), writer->in_chunk.count, 4);

    struct buf *body = begin_record(writer);
    mcap_put(body, writer->in_chunk.start_ns, 8);
    mcap_put(body, 0, 8); /* no create_time */
    mcap_put_string(body, slice_of_text(MCAP_EXTRAS_NAME));
    mcap_put_string(body, slice_of_text(MCAP_EXTRAS_TYPE));
    size_t size = put_compressed(body, (struct slice){link, sizeof link}, extras);
    mcap_put(body, mcap_crc(0, slice_of_buf(body)), 4);
    write_record(writer, MCAP_ATTACHMENT);

    body = begin_record(writer);
    mcap_put(body, offset, 8);
    mcap_put(body, writer->offset - offset, 8);
    mcap_put(body, writer->in_chunk.start_ns, 8);
    mcap_put(body, 0, 8);
    mcap_put(body, size, 8);
    mcap_put_string(body, slice_of_text(MCAP_EXTRAS_NAME));
    mcap_put_string(body, slice_of_text(MCAP_EXTRAS_TYPE));
    add_to_summary(writer, ATTACHMENT_INDEXES);
    writer->attachments++;
}

/* Writes the message indexes of the chunk, and appends their channels and offsets to `offsets`. */
static void
write_message_indexes(struct mcap_writer *writer, struct buf *offsets)
{
    for (size_t id = 1; id <= writer->channel_count; id++) {
        struct buf *index = &writer->channels[id - 1].index;
        if (index->length == 0)
            continue;
        mcap_put(offsets, id, 2);
        mcap_put(offsets, writer->offset, 8);

        struct buf *body = begin_record(writer);
        mcap_put(body, id, 2);
        mcap_put_string(body, slice_of_buf(index));
        write_record(writer, MCAP_MESSAGE_INDEX);
        buf_fini(index); /* or each channel would keep the memory of its busiest chunk */
    }

    if (buf_failed(offsets))
        set_failed(writer, ENOMEM);
}

static void
write_chunk(struct mcap_writer *writer, uint32_t crc)
{
    uint64_t start = writer->offset;
    struct buf *body = begin_record(writer);
    mcap_put(body, writer->in_chunk.start_ns, 8);
    mcap_put(body, writer->in_chunk.end_ns, 8);
    mcap_put(body, writer->chunk.length, 8);
    mcap_put(body, crc, 4);
    mcap_put_string(body, slice_of_text("zstd"));
    size_t compressed = put_compressed(body, (struct slice){0}, slice_of_buf(&writer->chunk));
    write_record(writer, MCAP_CHUNK);

    uint64_t end = writer->offset;
    struct buf offsets = {0};
    write_message_indexes(writer, &offsets);

    body = begin_record(writer);
    mcap_put(body, writer->in_chunk.start_ns, 8);
    mcap_put(body, writer->in_chunk.end_ns, 8);
    mcap_put(body, start, 8);
    mcap_put(body, end - start, 8);
    mcap_put_string(body, slice_of_buf(&offsets));
    mcap_put(body, writer->offset - end, 8);
    mcap_put_string(body, slice_of_text("zstd"));
    mcap_put(body, compressed, 8);
    mcap_put(body, writer->chunk.length, 8);
    add_to_summary(writer, CHUNK_INDEXES);
    buf_fini(&offsets);
    writer->chunks++;
}

int
mcap_writer_end_chunk(struct mcap_writer *writer, struct slice extras)
{
    uint32_t crc = mcap_crc(0, slice_of_buf(&writer->chunk));
    write_extras(writer, extras, crc);
    if (writer->in_chunk.count > 0)
        write_chunk(writer, crc);
    buf_clear(&writer->chunk);
    writer->in_chunk = (struct extent){0};
    return flush_file(writer);
}

static void
add_statistics(struct mcap_writer *writer)
{
    struct buf *body = begin_record(writer);
    mcap_put(body, writer->in_file.count, 8);
    mcap_put(body, writer->channel_count, 2); /* schemas */
    mcap_put(body, writer->channel_count, 4);
    mcap_put(body, writer->attachments, 4);
    mcap_put(body, 0, 4); /* metadata records */
    mcap_put(body, writer->chunks, 4);
    mcap_put(body, writer->in_file.start_ns, 8);
    mcap_put(body, writer->in_file.end_ns, 8);

    mcap_put(body, writer->channel_count * COUNT_ENTRY_BYTES, 4);
    for (size_t id = 1; id <= writer->channel_count; id++) {
        mcap_put(body, id, 2);
        mcap_put(body, writer->channels[id - 1].messages, 8);
    }
    add_to_summary(writer, STATISTICS);
}

static void
copy_group(struct mcap_writer *writer, FILE *group)
{
    uint8_t block[BUFSIZ];
    if (fseeko(group, 0, SEEK_SET) != 0)
        set_failed(writer, errno);
    for (size_t size; (size = fread(block, 1, sizeof block, group)) > 0;)
        write_bytes(writer, writer->file, (struct slice){block, size});
    if (ferror(group))
        set_failed(writer, errno);
}

int
mcap_writer_finish(struct mcap_writer *writer)
{
    MUST(writer->in_chunk.count == 0);
    add_statistics(writer);
    mcap_put(begin_record(writer), writer->crc, 4);
    write_record(writer, MCAP_DATA_END);

    writer->crc = 0;
    uint64_t starts[GROUP_COUNT + 1] = {writer->offset};
    for (int i = 0; i < GROUP_COUNT; i++) {
        copy_group(writer, writer->groups[i]);
        starts[i + 1] = writer->offset;
    }

    for (int i = 0; i < GROUP_COUNT; i++) {
        if (starts[i + 1] == starts[i])
            continue;
        struct buf *body = begin_record(writer);
        mcap_put(body, group_opcodes[i], 1);
        mcap_put(body, starts[i], 8);
        mcap_put(body, starts[i + 1] - starts[i], 8);
        write_record(writer, MCAP_SUMMARY_OFFSET);
    }

    /* The summary's CRC includes the part of the footer before it. */
    write_integer(writer, writer->file, MCAP_FOOTER, 1);
    write_integer(writer, writer->file, MCAP_FOOTER_BYTES, 8);
    write_integer(writer, writer->file, starts[0], 8);
    write_integer(writer, writer->file, starts[GROUP_COUNT], 8);
    write_integer(writer, writer->file, writer->crc, 4);
    write_bytes(writer, writer->file, slice_of_text(MCAP_MAGIC));

    if (flush_file(writer) == 0 && fsync(fileno(writer->file)) != 0)
        set_failed(writer, errno);
    return writer->errnum ? get_status(writer) : file_sync_parent(writer->path);
}

int64_t
mcap_writer_file_bytes(const struct mcap_writer *writer)
{
    return (int64_t)writer->offset;
}

int64_t
mcap_writer_summary_bytes(const struct mcap_writer *writer)
{
    int64_t bytes = (int64_t)writer->channel_count * COUNT_ENTRY_BYTES;
    for (int i = 0; i < GROUP_COUNT; i++)
        bytes += ftello(writer->groups[i]);
    return bytes;
}

void
mcap_writer_free(struct mcap_writer *writer)
{
    if (!writer)
        return;
    if (writer->file)
        fclose(writer->file);
    for (int i = 0; i < GROUP_COUNT && writer->groups[i]; i++)
        fclose(writer->groups[i]);

    for (size_t i = 0; i < writer->channel_count; i++)
        buf_fini(&writer->channels[i].index);
    free(writer->channels);
    buf_fini(&writer->chunk);
    buf_fini(&writer->body);
    free(writer);
}
