/* SPDX-License-Identifier: Apache-2.0
 * The view of records. The event loop only finds the batches, as for a Fetch request. A worker
 * reads, decompresses and searches them, and writes keys, values and headers in Base64.
 */
#include "api/request/checks.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/math.h"
#include "console/view.h"
#include "metadata/image.h"
#include "partition/aborted_list.h"
#include "partition/log_cache.h"
#include "record/batch_iter.h"
#include "record/crc32c.h"
#include "runtime/async_job.h"
#include "text/base64.h"

#include <stdlib.h>
#include <string.h>

enum {
    SLICE_BYTES = 256 << 10,           /* read per request, unless the first batch is larger */
    SEARCH_SLICE_BYTES = 1 << 20,      /* instead, for a search */
    NEWEST_SLICE_BYTES = 4 << 20,      /* instead, for `newest_of` */
    DECOMPRESSED_BYTES_MAX = 64 << 20, /* of one batch; the page also ends after this much */
    PAGE_BYTES = 256 << 10,            /* the page ends after the record that exceeds this */
    VALUE_BYTES_MAX = 16 << 10,        /* longer values are truncated */
    VALUE_PART_BYTES = 512 << 10,      /* instead, if the query has a value_start */
    KEY_BYTES_MAX = 1 << 10,           /* for keys and for both parts of a header */
    HEADERS_MAX = 64,
    SEARCH_BYTES_MAX = 256, /* of the text to search for */
};

constexpr size_t NEWEST_SLOTS = 8192;
constexpr size_t NEWEST_PROBES_MAX = 16;

/** The last record of a key, in a table with linear probing. */
struct newest {
    uint64_t hash; /* of the key; 0 if the slot is free */
    int64_t offset;
};

struct records_job {
    struct async_job job;       /* must be first */
    struct time_lookup *lookup; /* owned; if set, the job only continues the search for a time */
    bool needs_scan;            /* as the last step of that lookup has returned */
    struct log_slice slice;
    struct log_bounds bounds;
    struct aborted_list aborted; /* in the slice */
    bool has_aborted_list;
    struct open_txns open;
    int64_t expired_before; /* see find_expiry() */
    int64_t next_offset;    /* of the next record to add */
    int32_t value_start;    /* of the part of each value to return; -1: its first bytes */
    int32_t records_left;
    int64_t bytes_left;
    size_t decompressed_bytes; /* so far */
    char search[SEARCH_BYTES_MAX];
    size_t search_bytes; /* 0: every record matches */

    /* If the query has `newest_of`. */
    struct newest *newest; /* owned; NEWEST_SLOTS of them */
    int64_t end_offset;    /* of the records to consider; otherwise INT64_MAX */
    bool is_first_pass;    /* which only fills `newest` */

    /* The result. */
    int rc;
    char error[ERR_TEXT_BYTES_MAX];
    struct buf text;
};

/* ---- on the worker --------------------------------------------------------------------------- */

/** Returns the size of a field and up to `max` of its bytes, and charges them to the page. */
static json_t *
describe_bytes(struct records_job *job, const uint8_t *data, int32_t size, int32_t max)
{
    if (size < 0)
        return json_null();

    struct buf text;
    buf_init(&text);
    base64_encode(&text, data, (size_t)(size < max ? size : max));
    buf_put(&text, "", 1);
    job->bytes_left -= (int64_t)text.length + 32;

    json_t *value =
        buf_failed(&text) ? NULL : json_pack("{si ss}", "size", size, "base64", (char *)text.data);
    buf_fini(&text);
    return value;
}

/** Adds a checksum to a truncated key, so that the page can distinguish keys that start alike. */
static json_t *
describe_key(struct records_job *job, const struct record *record)
{
    json_t *key = describe_bytes(job, record->key, record->key_bytes, KEY_BYTES_MAX);
    if (record->key_bytes <= KEY_BYTES_MAX)
        return key;

    uint32_t crc = crc32c(record->key, (size_t)record->key_bytes);
    if (json_object_set_new(key, "crc32c", json_integer(crc)) == 0)
        return key;
    json_decref(key);
    return NULL;
}

/** Returns a value, or the part of it that the query selects, with the position of that part. */
static json_t *
describe_value(struct records_job *job, const struct record *record)
{
    if (job->value_start < 0 || record->value_bytes <= 0)
        return describe_bytes(job, record->value, record->value_bytes, VALUE_BYTES_MAX);

    int32_t start = min_i32(job->value_start, record->value_bytes);
    json_t *part =
        describe_bytes(job, record->value + start, record->value_bytes - start, VALUE_PART_BYTES);
    return json_pack("{si si so}", "size", record->value_bytes, "start", start, "part", part);
}

/** Returns the status of a batch's transaction, or NULL if it has committed or there is none. */
static const char *
transaction_status(const struct records_job *job, const struct batch_header *header)
{
    const struct open_txn *open = open_txns_find(&job->open, header->producer_id);
    if (!batch_has_txn_records(header))
        return NULL;
    if (open && open->first_offset <= header->base_offset)
        return "open";
    if (!job->has_aborted_list)
        return "unknown";
    return aborted_list_contains(&job->aborted, header) ? "aborted" : NULL;
}

static int
add_record(
    struct records_job *job, json_t *records, const struct record *record, const char *transaction)
{
    json_t *entry = json_pack("{sI sI so so si s[] ss*}", "offset", (json_int_t)record->offset,
        "timestamp", (json_int_t)record->timestamp, "key", describe_key(job, record), "value",
        describe_value(job, record), "header_count", record->header_count, "headers", "transaction",
        transaction);
    if (json_array_append_new(records, entry) < 0)
        return err_no_memory();

    struct record_header_cursor cursor = {0};
    struct record_header header;
    int rc = 0;
    while (cursor.index < HEADERS_MAX && (rc = record_header_next(record, &cursor, &header)) > 0) {
        json_t *pair = json_pack("{so so}", "key",
            describe_bytes(job, header.key, header.key_bytes, KEY_BYTES_MAX), "value",
            describe_bytes(job, header.value, header.value_bytes, KEY_BYTES_MAX));
        if (json_array_append_new(json_object_get(entry, "headers"), pair) < 0)
            return err_no_memory();
    }

    job->records_left--;
    job->next_offset = record->offset + 1;
    return rc < 0 ? rc : 0;
}

static bool
field_matches(const struct records_job *job, const uint8_t *data, int32_t size)
{
    return size > 0 && memmem(data, (size_t)size, job->search, job->search_bytes);
}

static bool
record_matches(const struct records_job *job, const struct record *record)
{
    if (job->search_bytes == 0 || field_matches(job, record->key, record->key_bytes) ||
        field_matches(job, record->value, record->value_bytes))
        return true;

    struct record_header_cursor cursor = {0};
    struct record_header header;
    while (record_header_next(record, &cursor, &header) > 0)
        if (field_matches(job, header.value, header.value_bytes))
            return true;
    return false;
}

/** Returns the slot of a record's key, or NULL. A key without a slot keeps all its records. */
static struct newest *
find_newest(struct records_job *job, const struct record *record)
{
    if (!job->newest || record->key_bytes < 0)
        return nullptr;

    uint64_t hash = hash_bytes(record->key, (size_t)record->key_bytes);
    for (size_t i = 0; i < NEWEST_PROBES_MAX; i++) {
        struct newest *slot = &job->newest[(hash + i) % NEWEST_SLOTS];
        if (slot->hash == 0 || slot->hash == hash) {
            slot->hash = hash;
            return slot;
        }
    }
    return nullptr;
}

[[nodiscard]] static int
visit_record(
    struct records_job *job, json_t *records, const struct record *record, const char *transaction)
{
    /* A record whose transaction has not committed replaces no other. */
    struct newest *newest = find_newest(job, record);
    if (job->is_first_pass && newest && !transaction)
        newest->offset = record->offset;

    bool is_replaced = newest && newest->offset > record->offset;
    if (job->is_first_pass || is_replaced || !record_matches(job, record))
        return 0;
    return add_record(job, records, record, transaction);
}

static bool
has_room(const struct records_job *job)
{
    return job->records_left > 0 && job->bytes_left > 0;
}

static int
add_batch(struct records_job *job, json_t *records, const uint8_t *batch,
    const struct batch_header *header)
{
    struct batch_iter iter;
    struct record record;
    struct buf scratch;
    buf_init(&scratch);

    int rc = batch_iter_init(
        &iter, batch, batch_bytes(header), header, &scratch, DECOMPRESSED_BYTES_MAX);
    while (rc >= 0 && has_room(job) && (rc = batch_iter_next(&iter, &record)) > 0)
        if (batch_has_data(header) && record.offset >= job->next_offset &&
            record.offset < job->end_offset)
            rc = visit_record(job, records, &record, transaction_status(job, header));

    /* The whole batch was read, so the next page starts after it, even if its last records did not
     * match. */
    if (rc == 0 && has_room(job))
        job->next_offset = min_i64(batch_next_offset(header), job->end_offset);

    job->decompressed_bytes += scratch.length;
    buf_fini(&scratch);
    return err_prefix(rc < 0 ? rc : 0, "cannot read offsets %lld to %lld",
        (long long)header->base_offset, (long long)batch_next_offset(header) - 1);
}

static int
add_batches(struct records_job *job, json_t *records, const struct buf *batches)
{
    struct batch_header header;
    int64_t first_offset = job->next_offset;

    int rc = 0;
    job->decompressed_bytes = 0;
    for (size_t at = 0;
        rc == 0 && at < batches->length && has_room(job) && job->next_offset < job->end_offset &&
        job->decompressed_bytes < DECOMPRESSED_BYTES_MAX;
        at += batch_bytes(&header)) {
        if (batch_header_read(batches->data + at, batches->length - at, &header) == BATCH_OK)
            rc = add_batch(job, records, batches->data + at, &header);
        else
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "the batch at offset %lld is corrupt",
                (long long)job->next_offset);
    }

    /* The records before a bad batch are shown. The request for the next ones gets the error. */
    return job->next_offset > first_offset ? 0 : rc;
}

[[nodiscard]] static int
add_slice(struct records_job *job, json_t *records)
{
    struct buf batches;
    buf_init(&batches);
    int rc = job->slice.bytes > 0 ? log_slice_copy(&job->slice, &batches) : 0;

    if (rc == 0 && job->newest) {
        int64_t first_offset = job->next_offset;
        job->is_first_pass = true;
        rc = add_batches(job, records, &batches);
        job->is_first_pass = false;
        job->next_offset = first_offset;
    }

    if (rc == 0)
        rc = add_batches(job, records, &batches);
    buf_fini(&batches);
    return rc;
}

static void
run_job(struct async_job *base)
{
    struct records_job *job = (struct records_job *)base;

    /* While the lookup of a timestamp is unfinished, the job builds no page. view_records()
     * continues the lookup in a new job. */
    if (job->needs_scan)
        time_lookup_scan(job->lookup);
    if (job->lookup)
        return;

    int64_t offset = job->next_offset;
    json_t *records = json_array();
    job->rc = add_slice(job, records);

    json_t *page = json_pack("{sI sI sI sI sI sb so}", "start_offset",
        (json_int_t)job->bounds.start_offset, "end_offset", (json_int_t)job->bounds.visible_offset,
        "offset", (json_int_t)offset, "next_offset", (json_int_t)job->next_offset, "expired_before",
        (json_int_t)job->expired_before, "is_filtered", job->search_bytes > 0, "records", records);
    if (job->rc == 0)
        job->rc = view_dump(page, &job->text);
    err_save(job->error, sizeof job->error);
    json_decref(page);
}

static void
free_job(struct async_job *base)
{
    struct records_job *job = (struct records_job *)base;
    time_lookup_free(&job->lookup);
    log_slice_release(&job->slice);
    free(job->aborted.items);
    free(job->newest);
    open_txns_clear(&job->open);
    buf_fini(&job->text);
    free(job);
}

/* ---- on the event loop ----------------------------------------------------------------------- */

/**
 * Advances the lookup of a timestamp for at most VIEW_TIME_NS. job->lookup is NULL once the lookup
 * has ended.
 */
static int
find_time(
    struct records_job *job, struct log *log, int64_t timestamp, struct timestamp_offset *found)
{
    if (!job->lookup && !(job->lookup = time_lookup_new(timestamp)))
        return err_no_memory();

    int64_t end_ns = clock_mono_ns() + VIEW_TIME_NS;
    int rc;
    do
        rc = time_lookup_step(job->lookup, log, found);
    while (rc == TIME_LOOKUP_MORE && clock_mono_ns() < end_ns);

    job->needs_scan = rc == TIME_LOOKUP_NEEDS_SCAN;
    if (rc <= 0)
        time_lookup_free(&job->lookup);
    return rc < 0 ? rc : 0;
}

/** Sets job->next_offset to where the query starts, or to the nearest offset that the log has. */
static int
seek(struct records_job *job, struct log *log, const struct peer_console_request *query)
{
    int rc = log_bounds(log, &job->bounds);
    int64_t start = job->bounds.start_offset, end = job->bounds.visible_offset;

    /* Without an offset or a timestamp, the page shows the newest records. */
    int64_t offset = query->offset >= 0 ? query->offset : end - job->records_left;
    if (rc == 0 && query->timestamp >= 0) {
        struct timestamp_offset found = {.offset = -1};
        rc = find_time(job, log, query->timestamp, &found);
        offset = found.offset >= 0 ? found.offset : end;
    }

    job->next_offset = offset < start ? start : min_i64(offset, end);
    return rc;
}

/** Limits the page to the newest record of each key, among the offsets that `newest_of` counts. */
[[nodiscard]] static int
omit_replaced(struct records_job *job, const struct peer_console_request *query)
{
    int64_t first_offset = query->offset >= 0 ? query->offset : job->next_offset;
    job->end_offset = min_i64(first_offset, job->bounds.visible_offset) + query->item;
    job->newest = calloc(NEWEST_SLOTS, sizeof *job->newest);
    return job->newest ? 0 : err_no_memory();
}

static void
add_open_txn(void *context, const struct open_txn *txn)
{
    struct records_job *job = context;
    if (job->rc == 0)
        job->rc = open_txns_add(&job->open, txn);
}

/** Finds the batches of the page, and the transactions that have not committed. */
static int
read_slice(struct records_job *job, struct log *log)
{
    size_t slice_bytes = job->search_bytes > 0 ? SEARCH_SLICE_BYTES : SLICE_BYTES;
    struct log_read_options options = {.offset = job->next_offset,
        .max_bytes = job->newest ? NEWEST_SLICE_BYTES : slice_bytes,
        .isolation = LOG_READ_VISIBLE,
        .at_least_one = true,
        .skip_empty = true};
    int rc = log_read(log, &options, &job->slice);
    if (rc < 0)
        return rc;

    log_each_open_txn(log, add_open_txn, job);
    job->has_aborted_list =
        aborted_list_load(&job->aborted, log, job->next_offset, job->slice.next_offset) == 0;
    return job->rc;
}

/**
 * Returns the timestamp before which the entries of a table have expired, or INT64_MIN if they do
 * not expire. The rule is that of libbus/table/definition.c. Retention deletes such records only
 * later, and the browser's clock may be another host's.
 */
static int64_t
find_expiry(const struct api_request *r, const struct settings *settings)
{
    int64_t ttl_ms = settings_retention_ms(settings);
    bool has_ttl = ttl_ms > 0 && settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact") &&
                   settings_list_has(settings, TOPIC_CLEANUP_POLICY, "delete");
    return has_ttl ? request_wall_ms(r) - ttl_ms : INT64_MIN;
}

int
view_records(struct view *view)
{
    const struct peer_console_request *query = view->query;
    struct api_request *r = &view->request;
    const struct topic_image *topic = request_find_topic(r, query->topic);

    if (query->limit < 1 || query->limit > VIEW_RECORDS_MAX)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "limit must be 1 to %d", VIEW_RECORDS_MAX);
    size_t search_bytes = query->search ? strlen(query->search) : 0;
    if (search_bytes > SEARCH_BYTES_MAX)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "search must be at most %d bytes long", SEARCH_BYTES_MAX);

    /* The answer must not reveal whether a hidden topic exists. */
    int rc = topic ? check_topic_read(r, topic)
                   : check_topic_acl(r, ACL_DESCRIBE, query->topic, "describe", true);
    if (rc < 0)
        return rc;
    if (!topic)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "there is no topic %s", query->topic);

    struct cached_log *log;
    if ((rc = request_get_log(r, topic, query->partition, &log)) < 0)
        return rc;

    struct records_job *job = malloc(sizeof *job);
    if (!job)
        return err_no_memory();
    *job = (struct records_job){.job = {.run = run_job, .free = free_job},
        .slice = {.fd = -1},
        .expired_before = find_expiry(r, &topic->settings),
        .value_start = query->value_start,
        .records_left = query->limit,
        .bytes_left = PAGE_BYTES,
        .search_bytes = search_bytes,
        .end_offset = INT64_MAX};
    if (search_bytes > 0)
        memcpy(job->search, query->search, search_bytes);

    /* Take over an unfinished lookup of a timestamp. */
    struct records_job *previous = (struct records_job *)view->previous_job;
    if (previous) {
        job->lookup = previous->lookup;
        previous->lookup = NULL;
    }

    /* While the lookup of a timestamp is unfinished, there is no offset to read from. The job then
     * does the next step of that lookup instead. */
    rc = seek(job, log->log, query);
    if (rc == 0 && query->item > 0)
        rc = omit_replaced(job, query);
    if (rc == 0 && !job->lookup)
        rc = read_slice(job, log->log);
    if (rc < 0) {
        free_job(&job->job);
        return rc;
    }

    view->job = &job->job;
    return 0;
}

int
view_records_end(const struct async_job *base, struct buf *out)
{
    const struct records_job *job = (const struct records_job *)base;
    if (job->lookup)
        return VIEW_PENDING;
    if (job->rc < 0)
        return err_restore(job->rc, job->error);
    buf_put(out, job->text.data, job->text.length);
    return buf_failed(out) ? err_no_memory() : 0;
}
