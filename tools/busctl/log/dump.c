/* SPDX-License-Identifier: Apache-2.0
 * `log dump`: prints the batches, records or index entries of segment files.
 */
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/log/index_file.h"
#include "busctl/log/segment_file.h"
#include "busctl/log/segment_list.h"
#include "busctl/output/stdout.h"
#include "record/codec.h"
#include "record/transactions.h"

#include <stdlib.h>

struct dump {
    bool records;
    int64_t from;  /* lower offsets are skipped */
    int64_t count; /* rows to print; -1: no limit */
    bool corrupt;
};

static const struct opt_def options[] = {
    {'r', "records", NULL, "print records instead of batches", OPT_NOTHING},
    {'o', "offset", "N", "start at this offset", OPT_NOTHING},
    {'c', "count", "COUNT", "stop after COUNT rows", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 log dump /var/lib/shmbus/topics/orders-0/00000000000000000000.log",
    "$0 log dump -r -o 1000 -c 10 /var/lib/shmbus/topics/orders-0",
    "$0 log dump /var/lib/shmbus/topics/orders-0/00000000000000000000.timeindex",
    "$0 log dump --json /var/lib/shmbus/topics/orders-0 | jq -s 'map(.bytes) | add'",
    NULL,
};

static bool
reached_limit(const struct dump *dump)
{
    return dump->count == 0;
}

/** Returns the part that a batch has in a transaction, or NULL if it has none. */
static const char *
transaction_part(const uint8_t *bytes, const struct batch_header *header)
{
    struct txn_marker marker;
    if (batch_read_marker(bytes, header, &marker) > 0)
        return marker.commits ? "commit" : "abort";
    if (header->attributes & BATCH_ATTR_CONTROL)
        return "control";
    return header->attributes & BATCH_ATTR_TRANSACTIONAL ? "data" : NULL;
}

static void
print_batch(struct ctl *ctl, struct dump *dump, const struct segment_file *file, int64_t position,
    const uint8_t *bytes, const struct batch_header *header)
{
    bool crc_ok = batch_crc_ok(bytes, batch_bytes(header));
    dump->count -= dump->count > 0;
    dump->corrupt |= !crc_ok;

    out_object(ctl->out, NULL);
    out_integer(ctl->out, "position", position);
    out_integer(ctl->out, "bytes", (int64_t)batch_bytes(header));
    out_integer(ctl->out, "base_offset", header->base_offset);
    out_integer(ctl->out, "last_offset", batch_next_offset(header) - 1);
    out_integer(ctl->out, "records", header->count);
    out_text(ctl->out, "codec", codec_name(batch_codec(header)));
    out_time(ctl->out, "max_timestamp", header->max_timestamp);
    out_text(ctl->out, "timestamp_type",
        header->attributes & BATCH_ATTR_LOG_APPEND ? "LogAppendTime" : "CreateTime");
    out_integer(ctl->out, "leader_epoch", header->leader_epoch);
    out_integer(ctl->out, "producer_id", header->producer_id);
    out_integer(ctl->out, "producer_epoch", header->producer_epoch);
    out_text(ctl->out, "transaction", transaction_part(bytes, header));
    out_integer(ctl->out, "attributes", header->attributes);
    out_boolean(ctl->out, "crc_ok", crc_ok);
    out_text(ctl->out, "file", file->path);
    out_end(ctl->out);
}

static int
print_record(struct ctl *ctl, const struct record *record, const char *transaction)
{
    size_t count = record->header_count > 0 ? (size_t)record->header_count : 0;
    struct out_pair *pairs = calloc(count + 1, sizeof *pairs);
    if (!pairs)
        return ctl_no_memory(ctl);

    struct record_header_cursor cursor = {0};
    struct record_header header;
    size_t filled = 0;
    for (; filled < count && record_header_next(record, &cursor, &header) == 1; filled++)
        pairs[filled] = (struct out_pair){header.key, (size_t)header.key_bytes, header.value,
            header.value ? (size_t)header.value_bytes : 0};

    out_object(ctl->out, NULL);
    out_integer(ctl->out, "offset", record->offset);
    out_time(ctl->out, "timestamp", record->timestamp);
    out_bytes(ctl->out, "key", record->key, record->key ? (size_t)record->key_bytes : 0);
    out_bytes(ctl->out, "value", record->value, record->value ? (size_t)record->value_bytes : 0);
    out_pairs(ctl->out, "headers", pairs, filled);
    out_text(ctl->out, "transaction", transaction);
    out_end(ctl->out);
    free(pairs);
    return CTL_OK;
}

static int
print_records(struct ctl *ctl, struct dump *dump, struct segment_file *file, const uint8_t *bytes,
    const struct batch_header *header)
{
    struct batch_iter iter;
    struct record record;
    int rc = batch_iter_init(
        &iter, bytes, batch_bytes(header), header, &file->scratch, SEGMENT_FILE_DECOMPRESSED_MAX);

    /* The output can be piped into `produce`, which would give corrupt values a valid CRC. */
    if (rc >= 0 && !batch_crc_ok(bytes, batch_bytes(header)))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "its CRC is wrong; skipping its records");

    while (rc >= 0 && !reached_limit(dump) && (rc = batch_iter_next(&iter, &record)) == 1) {
        if (record.offset < dump->from)
            continue;
        dump->count -= dump->count > 0;
        int code = print_record(ctl, &record, transaction_part(bytes, header));
        if (code != CTL_OK)
            return code;
    }
    if (rc >= 0)
        return CTL_OK;

    /* Report the batch and continue. The command fails at its end. */
    dump->corrupt = true;
    ctl_fail(ctl, "%s: batch at offset %lld: %s", file->path, (long long)header->base_offset,
        bus_error());
    return CTL_OK;
}

/** Reports corruption at `position`. Returns the position of the next valid batch, or -1. */
static int64_t
skip_corruption(
    struct ctl *ctl, struct dump *dump, struct segment_file *file, int64_t position, int64_t offset)
{
    int64_t next = segment_file_resync(file, position + 1, offset);

    /* Past the tail of the last segment, this may be the remains of an unfinished append. */
    out_flush(ctl->out);
    ctl_fail(ctl, "%s: position %lld, offset %lld: %s: %s", file->path, (long long)position,
        (long long)offset, bus_error(),
        next < 0 ? "no valid batch follows; run 'log verify' for details"
                 : "skipping to the next valid batch");
    dump->corrupt = true;
    return next;
}

static int
dump_file(struct ctl *ctl, struct dump *dump, const struct segment_entry *entry)
{
    struct segment_file file;
    if (segment_file_open(&file, entry->path) < 0)
        return ctl_fail(ctl, "%s", bus_error());

    /* The base is -1 if it is unknown. `position` becomes negative if no valid batch follows
     * corrupt bytes. */
    int64_t position = 0, offset = entry->base < 0 ? 0 : entry->base;
    int code = CTL_OK;
    while (code == CTL_OK && position >= 0 && !reached_limit(dump)) {
        /* Stop at the base offset of the next segment, because a closed segment may have
         * unpublished data past its end. In a recycled file, stop at the old contents. */
        if (entry->next >= 0 && offset >= entry->next)
            break;
        if (segment_file_is_leftover(&file, position, offset))
            break;

        const uint8_t *bytes;
        struct batch_header header;
        int rc = segment_file_read_batch(&file, position, &bytes, &header);
        if (rc == SEGMENT_FILE_END)
            break;
        if (rc < 0) {
            position = skip_corruption(ctl, dump, &file, position, offset);
            continue;
        }

        offset = batch_next_offset(&header);
        /* `offset` is now the end of the batch, so the batch that contains `from` is printed
         * too. */
        if (offset > dump->from && dump->records)
            code = print_records(ctl, dump, &file, bytes, &header);
        else if (offset > dump->from)
            print_batch(ctl, dump, &file, position, bytes, &header);
        position += (int64_t)batch_bytes(&header);
    }

    segment_file_close(&file);
    return stdout_error() ? CTL_FAILED : code;
}

static void
print_entry(struct out *out, enum index_file_kind kind, const struct index_file_entry *entry)
{
    out_object(out, NULL);
    if (kind == INDEX_FILE_TIME)
        out_time(out, "timestamp", entry->time_ms);
    out_integer(out, "offset", entry->offset);
    if (kind == INDEX_FILE_OFFSET)
        out_integer(out, "position", entry->position);
    out_end(out);
}

static int
print_aborted(struct ctl *ctl, struct dump *dump, const struct index_file *index, size_t at)
{
    struct aborted_txn txn;
    if (index->used - at < ABORTED_TXN_BYTES || !aborted_txn_read(index->bytes + at, &txn))
        return ctl_fail(
            ctl, "%s: position %zu: the entry is invalid" TXN_INDEX_HINT, index->path, at);
    if (txn.last_offset < dump->from)
        return CTL_OK;

    dump->count -= dump->count > 0;
    out_object(ctl->out, NULL);
    out_integer(ctl->out, "producer_id", txn.producer_id);
    out_integer(ctl->out, "first_offset", txn.first_offset);
    out_integer(ctl->out, "last_offset", txn.last_offset);
    out_integer(ctl->out, "stable_offset", txn.stable_offset);
    out_end(ctl->out);
    return CTL_OK;
}

/** Prints index entries with absolute offsets, or relative ones if the name has no base offset. */
static int
dump_index(struct ctl *ctl, struct dump *dump, const char *path)
{
    struct index_file index;
    struct index_file_entry entry;
    int64_t base = segment_file_base_of_name(path);
    int code = CTL_OK;
    int rc = index_file_open(&index, path);
    if (rc < 0)
        code = ctl_fail(ctl, "%s", bus_error());
    else if (rc == INDEX_FILE_MISSING)
        code = ctl_fail(ctl, "%s: no such file", path);

    for (size_t at = 0; code == CTL_OK && at < index.used && !reached_limit(dump);
         at += index.entry_bytes) {
        if (index.kind == INDEX_FILE_TXN) {
            code = print_aborted(ctl, dump, &index, at);
            continue;
        }

        if (!index_file_entry(&index, at, &entry)) {
            code = ctl_fail(
                ctl, "%s: position %zu: the last entry is truncated" INDEX_FILE_HINT, path, at);
            break;
        }

        entry.offset += base < 0 ? 0 : base;
        if (entry.offset < dump->from)
            continue;
        dump->count -= dump->count > 0;
        print_entry(ctl->out, index.kind, &entry);
    }

    index_file_close(&index);
    return code;
}

static int
dump_segments(struct ctl *ctl, struct dump *dump, const char *path)
{
    struct segment_list list;
    int code = CTL_OK;
    if (segment_list_init(&list, path) < 0)
        code = ctl_fail(ctl, "%s", bus_error());
    for (size_t i = 0; i < list.count && code == CTL_OK; i++)
        if (list.files[i].next < 0 || list.files[i].next > dump->from)
            code = dump_file(ctl, dump, &list.files[i]);
    segment_list_fini(&list);
    return code;
}

static int
dump_path(struct ctl *ctl, struct dump *dump, const char *path)
{
    bool is_index = index_file_kind(path) != INDEX_FILE_NONE;
    if (is_index && dump->records)
        return ctl_fail(
            ctl, "%s: an index contains no records: omit -r, or specify the segment file", path);

    out_list(ctl->out, NULL);
    int code = is_index ? dump_index(ctl, dump, path) : dump_segments(ctl, dump, path);
    out_end(ctl->out);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct dump dump = {.count = -1};
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'r')
            dump.records = true;
        else if (key == 'o')
            code = opts_number(opts, "-o", 0, INT64_MAX, &dump.from);
        else
            code = opts_number(opts, "-c", 0, INT64_MAX, &dump.count);
    }

    if (code == CTL_OK)
        code = opts_expect(opts, 1, -1, "segment file or directory");
    if (code != CTL_OK)
        return code;

    for (char **path = opts_arguments(opts); *path && code == CTL_OK; path++)
        code = dump_path(ctl, &dump, *path);
    if (stdout_error())
        return ctl_flush(ctl);
    return code == CTL_OK && dump.corrupt ? CTL_FAILED : code;
}

const struct command command_log_dump = {
    .group = "log",
    .name = "dump",
    .arguments = "PATH...",
    .text = "Print the batches, records or index entries of segment files; busd is not needed.",
    .options = options,
    .examples = examples,
    .first = OPT_FILE,
    .others = OPT_FILE,
    .run = run,
};
