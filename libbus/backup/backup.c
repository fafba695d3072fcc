/* SPDX-License-Identifier: Apache-2.0
 * Admin API: making a backup. It fetches the batches of each partition from the leader and writes
 * them into segment files; backup_filter.h says what it omits.
 *
 * The order makes it consistent without stopping any client. The committed offsets come first, so
 * the logs reach at least as far, and have the output of the transactions that committed them.
 * Scheduled jobs come before the topics to which they are moved, so a job that is moved meanwhile
 * is in at least one copy. The metadata comes last, so it knows every leader epoch in the logs.
 *
 * Whatever cannot be read is omitted and reported. Only a failure to write the backup, or to get
 * the metadata, ends it. The backup then removes its files; see backup_file.h.
 *
 * The copy of a partition first queries the bounds of the log, and then fetches until it reaches
 * the end. What follows an error depends on its kind:
 *
 *   may pass, as in an election   the step is retried for a while (continue_patiently)
 *   OFFSET_OUT_OF_RANGE           the partition is copied again from its start (copy_partition)
 *   the topic was deleted         its files are discarded (copy_topic)
 *   the records are unreadable    they are omitted, and the copy continues (omit_records)
 *
 * The manifest is built in memory and written last, so only a complete backup has one.
 * See docs/design/administration.md.
 */
#include "backup/backup_file.h"
#include "backup/backup_filter.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/math.h"
#include "base/programs.h"
#include "client/list_offsets.h"
#include "client/router.h"
#include "datadir/cleaner_file.h"
#include "protocol/stored.h"
#include "protocol/wire.h"
#include "record/batch.h"
#include "record/crc32c.h"
#include "text/later.h"

#include <bus/cluster.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OFFSETS_TOPIC "__consumer_offsets"

enum {
    FETCH_BYTES = 4 << 20,
    SEGMENT_BYTES_MIN = 1 << 20,
    SEGMENT_BYTES_MAX = 64 << 20,
    SEGMENTS_PER_BACKUP = 32,
    METADATA_BYTES = 256 << 10, /* an estimate for the metadata, the manifest and their copies */
    PARTITION_FILES = 4,        /* an estimate too: the directory, two segments and the ages */
    STALL_MINUTES_MAX = 20,     /* above the default of transaction.max.timeout.ms */
    NAME_BYTES = 320,           /* of a path within the backup */
    SHORT_PATIENCE_MS =
        2000,         /* once an error has lasted; a leader notices corruption in a second */
    ATTEMPTS_MAX = 5, /* for a partition that retention or a truncation overtakes */
};

struct backup {
    struct bus *bus;
    const struct bus_backup_options *options;
    struct backup_target target;
    int64_t patience_ms; /* how long an error that may pass is retried */
    struct buf manifest;
    struct buf copied; /* an array of struct export_metadata_request_copied */
    int64_t bytes;
    int64_t estimated_bytes; /* of the whole backup; far too low if the sizes were not available */
    int32_t leader_epoch;    /* the highest in any batch */
};

/** The copy of one partition. */
struct copy {
    struct backup *backup;
    const struct export_metadata_response_topic *topic;
    int32_t partition;
    struct backup_file segment;
    int64_t base_offset;   /* of that segment */
    int64_t source_offset; /* the base offset of the leader's segment that it is a copy of */
    int64_t age_ms;        /* of its last record */
    struct buf ages;       /* an array of struct stored_ages_row, for the finished segments */
    int64_t stored_end;    /* the offset after the last batch */
    int32_t leader_epoch;  /* of the last batch, or -1 */
    int64_t offset;        /* the next one to fetch */
    int64_t end;           /* INT64_MAX until the leader has reported it */
    int64_t resume_offset; /* after a failed fetch: the end of the unreadable range, or 0 */
    int64_t progress_ms;   /* when `offset` last advanced */
    bool has_gaps;
    bool has_write_error; /* also if the space is short, or the caller has cancelled the backup */
    bool may_restart;     /* if the log no longer continues the copy */
};

/* ---- files ----------------------------------------------------------------------------------- */

/** Closes a file, and lists it in the manifest even after a failure, for discard_files(). */
static int
finish_file(struct backup *backup, struct backup_file *file, int rc)
{
    if (file->fd < 0)
        return rc;
    buf_printf(&backup->manifest, "%08" PRIx32 " %" PRId64 " %s\n", file->crc, file->bytes,
        file->path + strlen(backup->target.dir) + 1);
    backup->bytes += file->bytes;
    rc = backup_file_close(file, rc);
    return rc == 0 && buf_failed(&backup->manifest) ? err_no_memory() : rc;
}

/** Deletes the files that the manifest lists from byte `from` on. */
static void
discard_files(struct backup *backup, size_t from)
{
    struct buf *manifest = &backup->manifest;
    for (size_t at = from; at < manifest->length;) {
        char *line = (char *)manifest->data + at, path[PATH_MAX];
        char *end = memchr(line, '\n', manifest->length - at);
        if (!end)
            break;
        *end = '\0';
        at += (size_t)(end - line) + 1;

        /* A line is either an omission, which has no file, or "CRC SIZE NAME". */
        if (strncmp(line, BACKUP_OMITTED, strlen(BACKUP_OMITTED)) == 0)
            continue;
        if (backup_path(path, backup->target.dir, strrchr(line, ' ') + 1) == 0)
            unlink(path);
        backup->bytes -= strtoll(strchr(line, ' '), NULL, 10);
    }
    manifest->length = from;
}

static int
create_file(const struct copy *copy, const char *file_name, struct backup_file *file)
{
    char name[NAME_BYTES];
    file->fd = -1;
    int n = snprintf(name, sizeof name, "topics/%.249s-%d", copy->topic->name, copy->partition);
    int rc = backup_make_dir(&copy->backup->target, name);
    snprintf(name + n, sizeof name - (size_t)n, "/%s", file_name);
    return rc < 0 ? rc : backup_file_create(file, &copy->backup->target, name);
}

/** Ends a segment before a gap with an empty batch, so that it does not look truncated. */
static int
fill_gap(struct copy *copy, int64_t end)
{
    if (copy->segment.fd < 0 || end <= copy->stored_end || end - 1 - copy->base_offset > INT32_MAX)
        return 0;
    uint8_t batch[BATCH_HEADER_BYTES];
    batch_write_placeholder(batch, PLACEHOLDER_GAP, end - 1, 1, copy->leader_epoch);
    return backup_file_write(&copy->segment, batch, sizeof batch);
}

static int
roll_segment(struct copy *copy, int64_t base_offset)
{
    if (copy->age_ms > 0) {
        const struct stored_ages_row row = {.end_offset = base_offset, .age_ms = copy->age_ms};
        buf_put(&copy->ages, &row, sizeof row);
        copy->age_ms = 0;
    }

    char name[32];
    snprintf(name, sizeof name, "%020" PRId64 ".log", base_offset);
    int rc = finish_file(copy->backup, &copy->segment, fill_gap(copy, base_offset));
    copy->base_offset = base_offset;
    return rc < 0 ? rc : create_file(copy, name, &copy->segment);
}

/** Writes the ages of the segments, from which the restored busd dates their records. */
static int
write_ages(struct copy *copy)
{
    const struct stored_ages ages = {.rows = (void *)copy->ages.data,
        .rows_count = (int32_t)(copy->ages.length / sizeof *ages.rows)};
    struct buf content = {0};
    int rc = stored_encode(&stored_ages_schema, 0, &ages, &content);

    uint8_t crc[4];
    bytes_put_u32(crc, crc32c(content.data, content.length));
    buf_put(&content, crc, sizeof crc);
    if (buf_failed(&copy->ages) || buf_failed(&content))
        rc = err_no_memory();

    struct backup_file file = {.fd = -1};
    if (rc == 0)
        rc = create_file(copy, BACKUP_AGES, &file);
    if (rc == 0)
        rc = backup_file_write(&file, content.data, content.length);
    buf_fini(&content);
    return finish_file(copy->backup, &file, rc);
}

/**
 * Ends the log with an empty segment, whose name is the end offset. Then writes the ages, and
 * declares any gaps.
 */
static int
finish_log(struct copy *copy)
{
    int64_t end = copy->offset;
    int rc = end > 0 ? roll_segment(copy, end) : 0;
    if (rc == 0 && copy->ages.length > 0)
        rc = write_ages(copy);
    if (rc < 0 || !copy->has_gaps)
        return rc;

    /* Offsets are missing from the copy. Declare the log as rewritten by the cleaner up to its end,
     * so that the restored busd accepts the gaps. */
    struct backup_file file;
    struct cleaner_file state = CLEANER_FILE_EMPTY;
    char text[CLEANER_FILE_BYTES];
    state.rewritten = end;
    rc = create_file(copy, CLEANER_FILE_NAME, &file);
    if (rc == 0)
        rc = backup_file_write(&file, text, cleaner_file_format(&state, text));
    return finish_file(copy->backup, &file, rc);
}

/* ---- partitions ------------------------------------------------------------------------------ */

/**
 * Advances the copy past the batches at the start of `data` that fit into the current segment, and
 * returns their size. A batch fits if its offsets, relative to the segment's base, have 31 bits.
 * Adds the check bits to each batch that follows a gap, since the CRC does not cover its offset.
 */
static size_t
take_batches(struct copy *copy, uint8_t *data, size_t size)
{
    size_t at = 0;
    struct batch_header batch;
    while (at < size && batch_header_read(data + at, size - at, &batch) == BATCH_OK &&
           batch_next_offset(&batch) > copy->offset &&
           batch_next_offset(&batch) - 1 - copy->base_offset <= INT32_MAX) {
        /* Offsets can be missing before the batch, or inside it. */
        copy->has_gaps |=
            batch.base_offset > copy->offset || batch.count <= batch.last_offset_delta;
        if (batch.base_offset > max_i64(copy->stored_end, copy->base_offset))
            batch_add_offset_check(data + at, batch_bytes(&batch));

        copy->stored_end = copy->offset = batch_next_offset(&batch);
        if (batch.leader_epoch > copy->leader_epoch)
            copy->leader_epoch = batch.leader_epoch;
        at += batch_bytes(&batch);
    }
    return at;
}

/** Returns the size that only a segment with a single batch may exceed. */
static int64_t
max_segment_bytes(const struct backup *backup)
{
    /* busd deletes and compacts whole segments, so it keeps them to a small part of its disk. The
     * leader's may be far too large for the disk of a restore, where a single deletion would then
     * take most of the records. That disk is at least as large as the backup. */
    int64_t bytes = max_i64(backup->estimated_bytes, backup->bytes) / SEGMENTS_PER_BACKUP;
    return min_i64(max_i64(bytes, SEGMENT_BYTES_MIN), SEGMENT_BYTES_MAX);
}

/**
 * Returns true if `size` bytes of batches, which begin with `batch` and come from the leader's
 * segment at `source_offset`, need a new segment.
 */
static bool
needs_roll(
    const struct copy *copy, const struct batch_header *batch, size_t size, int64_t source_offset)
{
    if (copy->segment.fd < 0)
        return true;
    if (copy->segment.bytes > 0 &&
        copy->segment.bytes + (int64_t)size > max_segment_bytes(copy->backup))
        return true;

    /* A segment is as young as its last record. If the copy joined two segments of the leader, the
     * restored bus would keep the records of the first one for too long. */
    if (copy->segment.bytes > 0 && source_offset != copy->source_offset)
        return true;
    return batch_next_offset(batch) - 1 - copy->base_offset > INT32_MAX;
}

/**
 * Appends batches to the copy. If not all fit into the segment, the next request fetches the
 * remaining ones again. Returns INVALID_RECORD if there is no usable batch.
 */
static int
store_batches(struct copy *copy, const struct fetch_response_topic_partition *fetched,
    uint8_t *data, size_t size)
{
    struct batch_header first;
    if (size > 0 && batch_header_read(data, size, &first) == BATCH_OK) {
        bool rolls = needs_roll(copy, &first, size, fetched->segment_offset);
        int rc = rolls ? roll_segment(copy, first.base_offset) : 0;
        if (rc == 0 && (size = take_batches(copy, data, size)) > 0) {
            copy->source_offset = fetched->segment_offset;
            copy->age_ms = fetched->age_ms;
            rc = backup_file_write(&copy->segment, data, size);
        }
        copy->has_write_error = rc < 0;
        if (rc < 0 || size > 0)
            return rc;
    }

    return err_set(BUS_ERR_INVALID_RECORD, "the leader has sent a corrupt batch");
}

/*
 * Filters and stores the batches of a response. After a failure, sets `resume_offset` past the
 * first batch if its header is readable, so that only this batch is omitted.
 */
static int
store_fetched(struct copy *copy, struct fetch_response_topic_partition *fetched)
{
    struct buf kept = {0};
    bool is_state_log = strcmp(copy->topic->name, OFFSETS_TOPIC) == 0;
    struct batch_header first;
    bool has_batch =
        batch_header_read(fetched->records.data, (size_t)fetched->records.len, &first) == BATCH_OK;

    /* A loss batch stands for records that the log no longer has. Fail, so that the manifest lists
     * its offsets as omitted. */
    int rc = has_batch && batch_is_loss(&first)
                 ? err_set(BUS_ERR_INVALID_RECORD,
                       "their segment file was corrupt, deleted or truncated")
                 : backup_filter(fetched, copy->offset, is_state_log, &kept);

    /* If a later batch cannot be decoded, store those before it. The next fetch then begins with
     * the bad batch, and fails for that one alone. */
    if (rc == 0 || (rc != -BUS_ERR_NO_MEMORY && kept.length > 0))
        rc = store_batches(copy, fetched, kept.data, kept.length);

    if (rc < 0 && has_batch)
        copy->resume_offset = batch_next_offset(&first);
    buf_fini(&kept);
    return rc;
}

static int16_t
fetch_error(const void *response)
{
    const struct fetch_response *body = response;
    if (body->error_code != 0)
        return body->error_code;
    if (body->responses_count != 1 || body->responses[0].partitions_count != 1)
        return BUS_ERR_UNKNOWN_SERVER_ERROR;
    return body->responses[0].partitions[0].error_code;
}

/**
 * Copies the next batches, and sets `*stable_offset`. Returns 0, 1 if there are none, or a
 * failure: OFFSET_OUT_OF_RANGE if the log no longer continues the copy.
 */
static int
fetch_batches(struct copy *copy, int64_t *stable_offset)
{
    /* With the epoch of the last copied batch, the leader can detect that its log has diverged from
     * the copy. After an omission, the epoch before the fetch offset is not known. */
    struct fetch_request_topic_partition partition = {.partition = copy->partition,
        .current_leader_epoch = -1,
        .fetch_offset = copy->offset,
        .last_fetched_epoch = copy->offset == copy->stored_end ? copy->leader_epoch : -1,
        .log_start_offset = -1,
        .partition_max_bytes = (int32_t)min_i64(FETCH_BYTES, max_segment_bytes(copy->backup))};
    struct fetch_request_topic topic = {.topic = copy->topic->name,
        .topic_id = copy->topic->topic_id,
        .partitions = &partition,
        .partitions_count = 1};
    struct fetch_request request;
    wire_init(&fetch_request_schema, &request);
    request.max_wait_ms = 500;
    request.min_bytes = 1;
    request.isolation_level = ISOLATION_LEVEL_COMMITTED;
    request.wants_ages = true;
    request.topics = &topic;
    request.topics_count = 1;

    const struct routed_call call = {
        API_FETCH, &request, CONN_WAIT_RESTART | CONN_RETRY, fetch_error};
    struct conn_response *response;
    struct bus *bus = copy->backup->bus;
    int rc = router_call_leader(
        bus, topic.topic, copy->partition, &call, bus_request_deadline_ns(bus), &response);
    if (rc < 0)
        return rc;

    const struct fetch_response *body = response->message;
    rc = conn_server_error(fetch_error(body), NULL);
    if (body->responses_count == 1 && body->responses[0].partitions_count == 1)
        copy->resume_offset = body->responses[0].partitions[0].resume_offset;

    if (rc == 0) {
        struct fetch_response_topic_partition *entry = body->responses[0].partitions;
        *stable_offset = entry->last_stable_offset;
        if (entry->diverging_epoch)
            rc = err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the log was truncated");
        else
            rc = entry->records.len > 0 ? store_fetched(copy, entry) : 1;
    }

    conn_response_free(&response);
    return rc;
}

static int
find_offset(const struct copy *copy, int64_t which, int64_t *offset)
{
    struct bus *bus = copy->backup->bus;
    const struct offset_query query = {
        .topic = copy->topic->name, .partition = copy->partition, .timestamp_ms = which};
    struct offset_result found = {0};
    int rc = list_offsets(bus, &query, bus_request_deadline_ns(bus), &found);
    if (rc == 0)
        *offset = found.offset;
    return rc;
}

/**
 * Handles a response without batches below the end: a transaction is open there, or the log has a
 * new leader and may have become shorter. Returns 0 to fetch again.
 */
static int
check_stall(struct copy *copy)
{
    if (clock_mono_ms() - copy->progress_ms > STALL_MINUTES_MAX * 60000)
        return err_set(BUS_ERR_INVALID_TXN_STATE, "a transaction has not ended in %d minutes",
            STALL_MINUTES_MAX);

    int64_t new_end = copy->end;
    int rc = find_offset(copy, BUS_OFFSET_END, &new_end);
    copy->end = min_i64(copy->end, new_end);
    return rc;
}

/** Finds the bounds of the log, or copies its next batches. */
static int
continue_copy(struct copy *copy)
{
    int64_t stable_offset = 0;
    copy->resume_offset = 0;
    if (copy->end == INT64_MAX) {
        int rc = find_offset(copy, BUS_OFFSET_BEGINNING, &copy->offset);
        return rc < 0 ? rc : find_offset(copy, BUS_OFFSET_END, &copy->end);
    }

    int rc = fetch_batches(copy, &stable_offset);
    if (rc == 1 && stable_offset >= copy->end) { /* only batches without records remain */
        copy->offset = copy->end;
        copy->has_gaps = true;
        return 0;
    }

    if (rc == 1)
        rc = check_stall(copy);
    else if (rc == 0)
        copy->progress_ms = clock_mono_ms();

    /* While the copy runs, compaction may remove a record below `end` because its key has a newer
     * record above `end`. The backup would then have neither, so the end follows the log until the
     * copy has caught up. */
    if (copy->topic->is_compacted && copy->offset < copy->end && stable_offset > copy->end)
        copy->end = stable_offset;
    return rc;
}

/** Repeats continue_copy() while a repair, an election or a restart may end its error. */
static int
continue_patiently(struct copy *copy)
{
    struct backup *backup = copy->backup;
    int64_t start_ns = clock_mono_ns();
    for (;;) {
        /* A copy that only waits, as for a transaction, must also give its space back in time. */
        int rc = backup_target_check(&backup->target, 0);
        copy->has_write_error = rc < 0;
        if (rc == 0)
            rc = continue_copy(copy);

        /* The leader has sent a corrupt batch. If the partition has other replicas, the leader soon
         * verifies the batch again and repairs it, so retry for a short time. */
        if (rc == -BUS_ERR_INVALID_RECORD && router_pause(start_ns + SHORT_PATIENCE_MS * NS_PER_MS))
            continue;

        if (!err_is_retriable(rc) || rc == -BUS_ERR_CORRUPT_MESSAGE ||
            err_is_in(rc, ERRS_UNKNOWN_TOPIC) || copy->has_write_error)
            return rc;

        /* Once one error has outlasted the full wait, all later waits are short. */
        if (!router_pause(start_ns + backup->patience_ms * NS_PER_MS)) {
            backup->patience_ms = SHORT_PATIENCE_MS; /* many partitions may have the same fault */
            return rc;
        }
    }
}

/** Skips the unreadable range, or else the rest of the log, and lists it with the error text. */
static int
omit_records(struct copy *copy)
{
    int64_t end =
        copy->resume_offset > copy->offset ? min_i64(copy->resume_offset, copy->end) : copy->end;
    /* Without an end, not even the bounds of the log could be queried. */
    if (end == INT64_MAX) {
        err_prefix(-BUS_ERR_CORRUPT_MESSAGE, "all records");
        end = copy->end = copy->offset;
    } else {
        err_prefix(
            -BUS_ERR_CORRUPT_MESSAGE, "offsets %" PRId64 " to %" PRId64, copy->offset, end - 1);
    }

    /* A caller without a callback would not learn of the omission, so its backup fails. */
    if (!copy->backup->options->on_problem)
        return -BUS_ERR_CORRUPT_MESSAGE;

    buf_printf(&copy->backup->manifest, BACKUP_OMITTED "%s-%d: %.*s\n", copy->topic->name,
        copy->partition, (int)strcspn(err_text(), "\n"), err_text());
    copy->has_gaps |= end > copy->offset;
    copy->offset = end;
    return 0;
}

/** Returns true if an error is a reason to omit records, rather than to end the copy. */
static bool
is_unreadable(const struct copy *copy, int rc)
{
    /* The partition is copied again after this error, except in the last attempt. */
    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
        return !copy->may_restart;
    return rc < 0 && rc != -BUS_ERR_NO_MEMORY && !err_is_in(rc, ERRS_UNKNOWN_TOPIC) &&
           !copy->has_write_error && conn_is_connected(copy->backup->bus->conn);
}

static int
copy_log(struct copy *copy)
{
    int rc = 0;
    while (rc == 0 && copy->offset < copy->end) {
        rc = continue_patiently(copy);
        if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
            err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "records are deleted faster than they can be "
                                                 "copied: raise the retention of the topic");
        if (is_unreadable(copy, rc))
            rc = omit_records(copy);
    }
    return rc < 0 ? rc : finish_log(copy);
}

static int
copy_partition(
    struct backup *backup, const struct export_metadata_response_topic *topic, int32_t partition)
{
    size_t listed = backup->manifest.length;
    int rc = -BUS_ERR_OFFSET_OUT_OF_RANGE;
    /* Retention may delete the next records to copy, or a new leader may lack the last copied ones.
     * The log then no longer continues the copy, so discard the files and start again. */
    for (int attempt = 1; rc == -BUS_ERR_OFFSET_OUT_OF_RANGE; attempt++) {
        struct copy copy = {backup, topic, partition, .segment.fd = -1, .leader_epoch = -1,
            .end = INT64_MAX, .progress_ms = clock_mono_ms(),
            .may_restart = attempt < ATTEMPTS_MAX};
        discard_files(backup, listed);
        rc = finish_file(backup, &copy.segment, copy_log(&copy));
        buf_fini(&copy.ages);
        if (copy.leader_epoch > backup->leader_epoch)
            backup->leader_epoch = copy.leader_epoch;
    }

    return err_prefix(rc, "%s-%d", topic->name, partition);
}

/* ---- topics and metadata --------------------------------------------------------------------- */

/** The caller frees `*response`, also after a failure. */
static int
export_metadata(
    struct bus *bus, const struct export_metadata_request *request, struct conn_response **response)
{
    *response = NULL;
    int rc = conn_call(bus->conn, API_EXPORT_METADATA, request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), response);
    if (rc < 0)
        return rc;
    const struct export_metadata_response *body = (*response)->message;
    return conn_server_error(body->error_code, body->error_message);
}

/** Returns 0 if a topic no longer exists, or else `rc` with its text. */
static int
ignore_if_deleted(struct bus *bus, const struct uuid *id, int rc)
{
    char text[ERR_TEXT_BYTES_MAX];
    struct conn_response *response;
    err_save(text, sizeof text);

    /* If the query fails, assume that the topic exists: it must not be left out silently. */
    bool exists =
        export_metadata(bus, &(struct export_metadata_request){.copied_count = -1}, &response) < 0;
    const struct export_metadata_response *body = exists ? NULL : response->message;
    for (int32_t i = 0; !exists && i < body->topics_count; i++)
        exists = memcmp(&body->topics[i].topic_id, id, sizeof *id) == 0;
    conn_response_free(&response);

    return exists ? err_restore(rc, text) : 0;
}

static int
copy_topic(struct backup *backup, const struct export_metadata_response_topic *topic)
{
    /* The name becomes part of a path, and of a line in the manifest. */
    if (strpbrk(topic->name, "/ \n"))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION, "busd has sent an invalid topic name");

    size_t listed = backup->manifest.length;
    int rc = 0;
    for (int32_t i = 0; rc == 0 && !topic->is_in_memory && i < topic->partitions; i++)
        rc = copy_partition(backup, topic, i);

    if (err_is_in(rc, ERRS_UNKNOWN_TOPIC)) {
        discard_files(backup, listed);
        return ignore_if_deleted(backup->bus, &topic->topic_id, rc);
    }

    const struct export_metadata_request_copied copied = {
        .topic_id = topic->topic_id, .partitions = topic->partitions};
    buf_put(&backup->copied, &copied, sizeof copied);
    return rc == 0 && buf_failed(&backup->copied) ? err_no_memory() : rc;
}

/** The kinds of topics, in the order of their copies; the head of the file explains it. */
enum stage { STAGE_OFFSETS, STAGE_SCHEDULED_JOBS, STAGE_OTHERS, STAGES };

static enum stage
stage_of(const char *topic)
{
    if (strcmp(topic, OFFSETS_TOPIC) == 0)
        return STAGE_OFFSETS;
    return later_is_topic(topic) ? STAGE_SCHEDULED_JOBS : STAGE_OTHERS;
}

static int
copy_topics(struct backup *backup, enum stage stage)
{
    struct conn_response *response;
    int rc = export_metadata(
        backup->bus, &(struct export_metadata_request){.copied_count = -1}, &response);
    const struct export_metadata_response *body = rc == 0 ? response->message : NULL;
    for (int32_t i = 0; rc == 0 && i < body->topics_count; i++)
        if (stage_of(body->topics[i].name) == stage)
            rc = copy_topic(backup, &body->topics[i]);
    conn_response_free(&response);
    return rc;
}

static int
copy_metadata(struct backup *backup)
{
    const struct export_metadata_request request = {.copied = (void *)backup->copied.data,
        .copied_count = (int32_t)(backup->copied.length / sizeof *request.copied),
        .leader_epoch = backup->leader_epoch};
    struct conn_response *response;
    int rc = export_metadata(backup->bus, &request, &response);

    /* No topic can be restored without the metadata, so it is written twice. */
    for (int i = 0; rc == 0 && i < 2; i++) {
        const struct export_metadata_response *body = response->message;
        struct backup_file file;
        rc = backup_file_create(
            &file, &backup->target, i == 0 ? BACKUP_METADATA : BACKUP_METADATA BACKUP_COPY);
        if (rc == 0)
            rc = backup_file_write(&file, body->entries.data, (size_t)body->entries.len);
        rc = finish_file(backup, &file, rc);
    }

    conn_response_free(&response);
    return rc;
}

/** Returns the bytes that producers can still write to the local broker, or 0 if unknown. */
static int64_t
available_bytes(struct bus *bus)
{
    struct bus_sizes *sizes;
    if (bus_sizes_fetch(bus, &sizes) < 0)
        return 0;

    int64_t total, available;
    bus_sizes_disk(sizes, &total, &available);
    bus_sizes_free(&sizes);
    return max_i64(available, 0);
}

static int
write_manifest(struct backup *backup)
{
    struct buf *text = &backup->manifest;
    buf_printf(text, BACKUP_AVAILABLE "%" PRId64 "\n", available_bytes(backup->bus));
    buf_printf(text, "end %08" PRIx32 "\n", crc32c(text->data, text->length));
    int rc = buf_failed(text) ? err_no_memory() : 0;
    for (int i = 0; rc == 0 && i < 2; i++) {
        const char *name = i == 0 ? BACKUP_MANIFEST : BACKUP_MANIFEST BACKUP_COPY;
        rc = backup_replace_file(&backup->target, name, text->data, text->length);
    }
    return rc;
}

/**
 * Passes each omission in the written manifest to the callback. An earlier report could be wrong,
 * because a partition may be copied again. Destroys the manifest's text.
 */
static void
report_omissions(struct backup *backup)
{
    char *lines = (char *)backup->manifest.data;
    lines[backup->manifest.length - 1] = '\0';
    for (const char *line; (line = strsep(&lines, "\n"));)
        if (strncmp(line, BACKUP_OMITTED, strlen(BACKUP_OMITTED)) == 0)
            backup->options->on_problem(
                backup->options->context, BUS_BACKUP_OMITTED, line + strlen(BACKUP_OMITTED));
}

static bool
is_memory_topic(const struct export_metadata_response *listing, const char *name)
{
    for (int32_t i = 0; i < listing->topics_count; i++)
        if (listing->topics[i].is_in_memory && strcmp(listing->topics[i].name, name) == 0)
            return true;
    return false;
}

/** Returns about how many bytes the backup of these topics will occupy. */
static int64_t
estimate_bytes(struct bus *bus, const struct export_metadata_response *listing)
{
    /* A backup is needed most when the bus is failing, so it goes on without the sizes. The check
     * before each write still protects the disk. */
    struct bus_sizes *sizes;
    int64_t bytes = METADATA_BYTES;
    if (bus_sizes_fetch(bus, &sizes) < 0)
        return bytes;

    struct bus_size size;
    for (size_t i = 0; bus_sizes_get(sizes, i, &size) == 0; i++)
        if (size.bytes > 0 && !is_memory_topic(listing, size.topic))
            bytes += size.bytes + PARTITION_FILES * BACKUP_FILE_OVERHEAD_BYTES;
    bus_sizes_free(&sizes);
    return bytes;
}

int64_t
bus_backup(struct bus *bus, const char *dir, const struct bus_backup_options *options)
{
    static const struct bus_backup_options no_options;
    if (!options)
        options = &no_options;

    struct backup backup = {.bus = bus,
        .options = options,
        .target = {.dir = dir, .options = options},
        .patience_ms = bus->settings.request_timeout_ms};
    buf_printf(&backup.manifest, BACKUP_MAGIC);

    /* Query the metadata before anything is created, so that a client that is not authorized leaves
     * no directory. */
    struct conn_response *response;
    int rc = export_metadata(bus, &(struct export_metadata_request){.copied_count = -1}, &response);
    if (rc == 0) {
        backup.estimated_bytes = estimate_bytes(bus, response->message);
        rc = backup_target_open(&backup.target, bus, backup.estimated_bytes);
    }
    conn_response_free(&response);

    for (enum stage stage = 0; rc == 0 && stage < STAGES; stage++)
        rc = copy_topics(&backup, stage);
    if (rc == 0)
        rc = copy_metadata(&backup);

    if (rc == 0)
        rc = write_manifest(&backup);
    if (rc == 0 && options->on_problem)
        report_omissions(&backup);

    rc = backup_target_close(&backup.target, rc);
    buf_fini(&backup.manifest);
    buf_fini(&backup.copied);
    return rc < 0 ? err_prefix(rc, "cannot make a backup") : backup.bytes;
}
