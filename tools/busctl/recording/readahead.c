/* SPDX-License-Identifier: Apache-2.0
 * Copies the records of a partition into a buffer of entries.
 *
 * The last record that fits is followed by up to three stubs: entries with only an offset and a
 * timestamp. They suffice to place the partition in the merge, so a large record takes no memory
 * until it is due. The next fill reads their records again, and copies the first whatever its size.
 * See docs/design/recordings.md.
 */
#include "busctl/recording/readahead.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/recording/extras.h"
#include "busctl/records/consume.h"

#include <errno.h>
#include <stdalign.h>
#include <sys/mman.h>

enum { STUB_COUNT = 3 }; /* readahead_due() needs a record and its two successors */

/** Followed by the key, the value and the headers, unless it is a stub. */
struct entry {
    int64_t offset;
    int64_t timestamp_ms;
    uint32_t key_size, value_size, headers_size;
    bool has_key, has_value, is_stub;
};

struct fill {
    struct readahead *ahead;
    const struct range_spec *range;
    size_t max_bytes;
    FILE *spool;      /* takes each entry as soon as it is complete, or NULL */
    bool needs_first; /* whatever its size */
    int stubs;
    int64_t resume_offset; /* of the first record that was not copied, or -1 */
};

static size_t
entry_bytes(const struct entry *entry)
{
    size_t size = sizeof *entry + entry->key_size + entry->value_size + entry->headers_size;
    return (size + alignof(struct entry) - 1) & ~(alignof(struct entry) - 1);
}

static const struct entry *
entry_at(const struct readahead *ahead, size_t at)
{
    return at < ahead->entries.length ? (const void *)(ahead->entries.data + at) : NULL;
}

static void
free_entries(struct readahead *ahead)
{
    if (ahead->is_mapped)
        munmap(ahead->entries.data, ahead->entries.length);
    else
        buf_fini(&ahead->entries);

    buf_init(&ahead->entries);
    ahead->is_mapped = false;
    ahead->at = 0;
}

static int
put_headers(struct buf *to, struct bus_record record)
{
    struct bus_record_header header;
    int rc;
    while ((rc = bus_record_next_header(&record, &header)) > 0) {
        extras_put_bytes(to, (struct slice){(const uint8_t *)header.key, header.key_size});
        extras_put_bytes(to, (struct slice){header.value, header.value_size});
    }
    return buf_failed(to) ? err_no_memory() : rc;
}

static int
put_entry(struct buf *to, struct entry entry, const struct bus_record *record)
{
    size_t start = to->length;
    int rc = buf_reserve(to, entry_bytes(&entry));
    if (rc < 0)
        return rc;

    uint8_t *key = to->data + start + sizeof entry;
    if (entry.has_key)
        memcpy(key, record->key, entry.key_size);
    if (entry.has_value)
        memcpy(key + entry.key_size, record->value, entry.value_size);

    /* Our encoding of the headers is never longer than that in the log, so the space suffices. */
    if (entry.headers_size > 0) {
        size_t headers_start = start + sizeof entry + entry.key_size + entry.value_size;
        to->length = headers_start;
        rc = put_headers(to, *record);
        entry.headers_size = (uint32_t)(to->length - headers_start);
    }

    memcpy(to->data + start, &entry, sizeof entry);
    to->length = rc < 0 ? start : start + entry_bytes(&entry);
    return rc;
}

/* Implements consume_visitor. */
static int
copy_record(void *context, const struct bus_record *record)
{
    struct fill *fill = context;
    struct buf *entries = &fill->ahead->entries;
    /* The range of time applies only to the records that existed at the first fill. Those that
     * arrive during --follow are all taken. */
    if (record->offset < fill->ahead->first_end &&
        !range_has_time(fill->range, record->timestamp_ms))
        return 0;

    struct entry entry = {.offset = record->offset,
        .timestamp_ms = record->timestamp_ms,
        .key_size = record->key_size,
        .value_size = record->value_size,
        .headers_size = record->headers_size,
        .has_key = record->key != NULL,
        .has_value = record->value != NULL};

    /* Once one record does not fit, all later ones become stubs too, to keep the order. Space is
     * kept for the stubs. A record that is due must be copied whatever its size, or the partition
     * would never advance. */
    bool fits =
        entries->length + entry_bytes(&entry) + STUB_COUNT * sizeof entry <= fill->max_bytes;
    if (fill->stubs > 0 || !(fits || fill->needs_first)) {
        entry = (struct entry){
            .offset = entry.offset, .timestamp_ms = entry.timestamp_ms, .is_stub = true};
        fill->stubs++;
    }
    fill->needs_first = false;

    int rc = put_entry(entries, entry, record);
    /* With a spool, each entry moves to that file, so the buffer holds only one at a time. */
    if (rc == 0 && fill->spool) {
        if (fwrite(entries->data, entries->length, 1, fill->spool) != 1)
            rc = err_sys(errno, "cannot write a temporary file");
        buf_clear(entries);
    }

    /* The scan continues past the stubs, but the next fill must start at the first of them. The
     * same applies to a record that could not be stored. `resume_offset` is negative until either
     * happens, and the result 1 ends the scan. */
    if ((rc < 0 || entry.is_stub) && fill->resume_offset < 0)
        fill->resume_offset = record->offset;
    return rc < 0 ? rc : fill->stubs == STUB_COUNT;
}

/* Assigns the partition. Fails if its log was replaced or truncated since the last fill. */
static int
assign_partition(struct readahead *ahead, struct bus_consumer *consumer)
{
    struct bus_assignment *next = &ahead->next;
    int64_t position = 0, end = ahead->end;
    int rc = bus_assign(consumer, next, 1);
    if (rc == 0 && *ahead->position)
        rc = bus_position_restore(consumer, next->topic, next->partition, ahead->position);
    if (rc == 0)
        rc = bus_position(consumer, next->topic, next->partition, &position);
    if (rc == 0 && end == READAHEAD_END_UNKNOWN)
        rc = bus_end_offset(consumer, next->topic, next->partition, &end);
    if (rc < 0)
        return rc;

    if (position < next->offset)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "%s-%d was truncated to offset %lld while it was being read", next->topic,
            next->partition, (long long)position);

    ahead->end = min_i64(end, ahead->stop);
    /* The first fill resolves a symbolic start, such as BUS_OFFSET_BEGINNING. */
    if (ahead->start < 0) {
        ahead->start = next->offset = position;
        ahead->first_end = ahead->end;
    }
    return 0;
}

static int
copy_records(struct fill *fill, struct bus_consumer *consumer)
{
    struct readahead *ahead = fill->ahead;
    struct bus_assignment *next = &ahead->next;

    MUST(!ahead->is_mapped);
    buf_clear(&ahead->entries);
    ahead->at = 0;
    int rc = assign_partition(ahead, consumer);
    if (rc < 0)
        return rc;

    fill->resume_offset = -1;
    rc = consume_scan(consumer, next, ahead->end, copy_record, fill);
    if (fill->resume_offset >= 0)
        next->offset = fill->resume_offset;

    if (bus_position_save(consumer, next->topic, next->partition, ahead->position) < 0)
        *ahead->position = '\0';
    return rc;
}

int
readahead_fill(struct readahead *ahead, struct bus_consumer *consumer,
    const struct range_spec *range, size_t max_bytes)
{
    struct fill fill = {.ahead = ahead,
        .range = range,
        .max_bytes = max_bytes,
        .needs_first = entry_at(ahead, ahead->at) != NULL};
    int rc = copy_records(&fill, consumer);

    /* Deliver the records that were read before an error. The next fill meets it again. */
    return ahead->entries.length > 0 ? 0 : rc;
}

int
readahead_spool(struct readahead *ahead, struct bus_consumer *consumer,
    const struct range_spec *range, FILE *spool)
{
    struct fill fill = {.ahead = ahead, .range = range, .max_bytes = SIZE_MAX, .spool = spool};

    return copy_records(&fill, consumer);
}

int
readahead_map_spool(struct readahead *ahead, FILE *spool)
{
    free_entries(ahead);
    if (ferror(spool) || fflush(spool) != 0)
        return err_set(BUS_ERR_SYSTEM, "cannot write a temporary file: check the free space");

    size_t length = (size_t)ftello(spool);
    if (length == 0)
        return 0;

    void *data = mmap(NULL, length, PROT_READ, MAP_PRIVATE, fileno(spool), 0);
    if (data == MAP_FAILED)
        return err_sys(errno, "cannot map a temporary file");

    ahead->entries = (struct buf){.data = data, .length = length};
    ahead->is_mapped = true;
    return 0;
}

bool
readahead_first(const struct readahead *ahead, struct source_record *record)
{
    const struct entry *entry = entry_at(ahead, ahead->at);
    if (!entry || entry->is_stub)
        return false;

    const uint8_t *key = (const uint8_t *)(entry + 1), *value = key + entry->key_size;
    record->partition = ahead->next.partition;
    record->offset = entry->offset;
    record->timestamp_ms = entry->timestamp_ms;
    record->key = (struct slice){entry->has_key ? key : NULL, entry->key_size};
    record->value = (struct slice){entry->has_value ? value : NULL, entry->value_size};
    record->headers = (struct slice){value + entry->value_size, entry->headers_size};
    return true;
}

bool
readahead_due(const struct readahead *ahead, int64_t *due_ms)
{
    const struct entry *first = entry_at(ahead, ahead->at);
    *due_ms = first ? first->timestamp_ms : INT64_MIN;
    if (!first)
        return ahead->end == READAHEAD_END_UNKNOWN || ahead->next.offset < ahead->end;

    /* A wrong timestamp in the future would delay all later records of the partition. So a record
     * that is later than both of its successors is due with them. One successor is not enough,
     * because that one could be wrong instead. If only one follows, the previous record serves as
     * the other. */
    size_t at = ahead->at + entry_bytes(first);
    const struct entry *second = entry_at(ahead, at);
    if (second && second->timestamp_ms < *due_ms) {
        const struct entry *third = entry_at(ahead, at + entry_bytes(second));
        int64_t other_ms = third ? third->timestamp_ms : ahead->previous_due_ms;
        *due_ms = min_i64(*due_ms, max_i64(second->timestamp_ms, other_ms));
    }
    return true;
}

void
readahead_advance(struct readahead *ahead, int64_t due_ms)
{
    bool was_first = ahead->at == 0;
    ahead->at += entry_bytes(entry_at(ahead, ahead->at));
    ahead->previous_due_ms = due_ms;
    const struct entry *next = entry_at(ahead, ahead->at);
    if (next && !(next->is_stub && was_first))
        return;

    /* The buffer is used up, or it held a single record, which may have exceeded the limit. Free
     * it, and keep only the stubs. If copying them fails, they are read again. */
    struct buf stubs = {0};
    buf_put(&stubs, next, ahead->entries.length - ahead->at);
    free_entries(ahead);
    ahead->entries = stubs;
}

int
readahead_rewind(struct readahead *ahead, struct bus_consumer *consumer)
{
    if (!*ahead->position)
        return 0;

    /* The old offset may be past the end of the log, so assign the beginning. Restoring the saved
     * position then moves the consumer to where the logs diverge. */
    struct bus_assignment at = ahead->next;
    at.offset = BUS_OFFSET_BEGINNING;
    int rc = bus_assign(consumer, &at, 1);
    if (rc == 0)
        rc = bus_position_restore(consumer, at.topic, at.partition, ahead->position);
    if (rc == 0)
        rc = bus_position(consumer, at.topic, at.partition, &at.offset);
    if (rc < 0 || at.offset >= ahead->next.offset)
        return rc;

    readahead_reset(ahead, at.offset);
    ahead->end = READAHEAD_END_UNKNOWN;
    ahead->first_end = min_i64(ahead->first_end, at.offset);
    return 1;
}

void
readahead_reset(struct readahead *ahead, int64_t offset)
{
    free_entries(ahead);
    *ahead->position = '\0';
    ahead->next.offset = offset;
}
