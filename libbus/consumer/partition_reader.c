/* SPDX-License-Identifier: Apache-2.0
 * Partition reader: returns the records of one partition from its mapped log or from fetched
 * batches, and handles reattaching, offset resets and corrupt batches.
 */
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "consumer/consumer.h"
#include "shm/flush.h"

#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS = 20,          /* backoff for a reader that needs busd */
    PAUSED_RETRY_MS = 1000, /* backoff for a paused reader */
    VALUE_ALIGNMENT = 16,
    READ_BYTES_MAX = 256 * 1024, /* a read starts no batch after this much, to stay in the cache */
    TAIL_PAUSE_NS = 3000,        /* see plan_pause() */
};

struct partition_reader *
reader_new(struct bus *bus, const char *topic, int32_t partition)
{
    struct partition_reader *reader = calloc(1, sizeof *reader);
    char *name = strdup(topic);
    if (!reader || !name) {
        free(reader);
        free(name);
        err_no_memory();
        return NULL;
    }
    reader->topic = name;
    reader->partition = partition;
    reader->committed = reader->sent = reader->truncated_at = reader->known_end = -1;
    reader->reset_from = -1;
    reader->epoch = reader->route.leader = -1;
    attachment_init(&reader->attachment, bus, name, partition, ATTACH_READ);
    positions_add(&bus->positions, &reader->reported, name, partition);
    buf_init(&reader->compressed);
    buf_init(&reader->decompressed);
    buf_init(&reader->aligned);
    return reader;
}

void
reader_free(struct partition_reader **reader)
{
    struct partition_reader *old = *reader;
    *reader = NULL;
    if (!old)
        return;
    positions_remove(&old->attachment.bus->positions, &old->reported);
    wait_item_remove(&old->wait);
    cursor_fini(&old->cursor);
    attachment_fini(&old->attachment);
    fetch_state_reset(&old->fetch);
    held_buffer_reclaim(&old->held_decompressed, &old->decompressed);
    held_buffer_reclaim(&old->held_aligned, &old->aligned);
    buf_fini(&old->compressed);
    buf_fini(&old->decompressed);
    buf_fini(&old->aligned);
    free(old->topic);
    free(old);
}

static const struct shm_control *
control_of(const struct partition_reader *reader)
{
    return reader->attachment.view.control;
}

int32_t
reader_page_epoch(const struct partition_reader *reader)
{
    /* Relaxed: the next consumer of this position is in this epoch or a later one. */
    int32_t epoch = atomic_load_explicit(&control_of(reader)->leader_epoch, memory_order_relaxed);
    return epoch < 0 ? -1 : epoch;
}

/*
 * Returns true if the page's epoch holds for every offset. That is so for an unreplicated log: no
 * other history of it exists, and its epoch is known even if no batch has been read.
 */
static bool
uses_page_epoch(const struct partition_reader *reader)
{
    return !reader->is_routed && reader->truncated_at < 0 && !reader_is_fenced(reader);
}

int32_t
reader_leader_epoch(const struct partition_reader *reader, int64_t offset)
{
    if (uses_page_epoch(reader))
        return reader_page_epoch(reader);
    return offset <= reader->position ? reader->epoch : -1;
}

bool
reader_is_deleted(const struct partition_reader *reader)
{
    const struct shm_control *control = control_of(reader);
    /* Acquire: pairs with shm_fence(). */
    return reader->deleted || (control && atomic_load_explicit(&control->state,
                                              memory_order_acquire) == SHM_STATE_DELETED);
}

bool
reader_is_fenced(const struct partition_reader *reader)
{
    const struct shm_control *control = control_of(reader);
    return control && shm_control_is_fenced(control);
}

int64_t
reader_page_start(const struct partition_reader *reader)
{
    return atomic_load_explicit(&control_of(reader)->log_start_offset, memory_order_relaxed);
}

int
reader_page_end(
    const struct partition_reader *reader, const struct bus_consumer *consumer, int64_t *end)
{
    struct shm_tail tail;
    int rc = shm_partition_tail(&reader->attachment.view, &tail);
    if (rc < 0)
        return err_prefix(rc, "%s-%d", reader->topic, reader->partition);
    uint32_t flags = atomic_load_explicit(&control_of(reader)->flags, memory_order_relaxed);
    *end = tail.end_offset;
    /* Acquire: pairs with the leader's release once the followers have the batch. */
    int64_t high = atomic_load_explicit(&control_of(reader)->high_watermark, memory_order_acquire);
    if ((flags & SHM_FLAG_REPLICATED) && high < *end)
        *end = high;
    int64_t durable = shm_durable_offset(&reader->attachment.view);
    if (consumer->isolation == CURSOR_DURABLE && !(flags & SHM_FLAG_MEMORY) && durable < *end)
        *end = durable;
    return 0;
}

void
reader_set_position(struct partition_reader *reader, int64_t offset)
{
    reader->in_batch = false;
    reader->corrupt = false;
    reader_move(reader, offset);
    reader->retry_ns = 0;
    cursor_seek(&reader->cursor, offset);
    fetch_state_reset(&reader->fetch);
}

void
reader_note_reset(struct partition_reader *reader, int64_t from)
{
    if (reader->reset_from < 0)
        reader->reset_from = from;
    reader->reset_to = reader->position;
}

int
reader_seek(struct partition_reader *reader, const struct bus_consumer *consumer, int64_t offset)
{
    int64_t end = 0;
    bool is_bound = offset == BUS_OFFSET_BEGINNING || offset == BUS_OFFSET_END;
    if (offset < 0 && (!is_bound || reader->is_fetching || reader->is_mirrored))
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid offset %lld", (long long)offset);
    /* An absolute offset does not depend on the control page, which busd may have replaced. */
    int rc = is_bound ? reader_page_end(reader, consumer, &end) : 0;
    if (rc < 0)
        return rc;
    if (is_bound)
        offset = offset == BUS_OFFSET_END ? end : reader_page_start(reader);
    reader_set_position(reader, offset);
    reader->lacks_position = false;
    reader->truncated_at = -1;
    reader->epoch = uses_page_epoch(reader) ? reader_page_epoch(reader) : -1;
    return 0;
}

static int
check_range(const struct partition_reader *reader, int64_t deadline_ns)
{
    struct shm_tail tail = {0};
    int64_t start = 0;
    int rc;
    if (reader->is_fetching) {
        rc = reader_leader_bounds(reader, deadline_ns, &start, &tail.end_offset);
    } else {
        rc = shm_partition_tail(&reader->attachment.view, &tail);
        start = reader_page_start(reader);
    }
    if (rc < 0 || (reader->position >= start && reader->position <= tail.end_offset))
        return rc;
    return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
        "%s-%d has offsets %lld to %lld; offset %lld is out of range", reader->topic,
        reader->partition, (long long)start, (long long)tail.end_offset,
        (long long)reader->position);
}

int
reader_open(struct partition_reader *reader, const struct bus_consumer *consumer, int64_t offset,
    int32_t epoch, bool strict, int64_t deadline_ns)
{
    struct shm_tail tail;
    bool is_bound = offset < 0;
    cursor_init(&reader->cursor, &reader->attachment.view, 0, consumer->isolation);
    reader_move(reader, offset);
    reader->epoch = is_bound ? -1 : epoch;
    int rc = reader_connect(reader, deadline_ns);
    if (rc == 0 && !reader->is_fetching)
        rc = err_prefix(shm_partition_tail(&reader->attachment.view, &tail), "%s-%d", reader->topic,
            reader->partition);
    if (rc < 0)
        return rc;
    if (!is_bound)
        return strict ? check_range(reader, deadline_ns) : 0;
    rc = reader_resolve(reader, consumer, deadline_ns, &offset);
    return rc < 0 ? rc : reader_seek(reader, consumer, offset);
}

int
reader_back_off(struct partition_reader *reader)
{
    reader->retry_ns = clock_mono_ns() + RETRY_MS * NS_PER_MS;
    return 0;
}

bool
reader_is_transient(int rc)
{
    return router_is_retriable(rc) || rc == -BUS_ERR_NETWORK_EXCEPTION ||
           rc == -BUS_ERR_REQUEST_TIMED_OUT || rc == -BUS_ERR_RESOURCE_NOT_FOUND;
}

/* Returns an error for the application, and backs off so that other readers are not starved. */
static int
report_error(struct partition_reader *reader, int rc)
{
    reader_back_off(reader);
    return err_prefix(rc, "%s-%d", reader->topic, reader->partition);
}

int
reader_fail(struct partition_reader *reader, int rc)
{
    return reader_is_transient(rc) ? reader_back_off(reader) : report_error(reader, rc);
}

bool
reader_has_waited(struct partition_reader *reader)
{
    int64_t now_ns = clock_mono_ns();
    if (reader->waiting_since_ns == 0)
        reader->waiting_since_ns = now_ns;
    return now_ns - reader->waiting_since_ns >= REPLACE_WAIT_MS * NS_PER_MS;
}

/*
 * Reattaches after the shm generation ended (`fenced`) or busd restarted. Returns 1 to continue, 0
 * to back off, or a negative error.
 */
static int
reattach(struct partition_reader *reader, const struct bus_consumer *consumer, bool fenced)
{
    int rc = reader_attach(reader, consumer);
    if (rc == -BUS_ERR_PARTITION_OFFLINE) {
        /* busd is probably replacing the control page. Report it only if it lasts. */
        reader_back_off(reader);
        return reader_has_waited(reader) ? rc : 0;
    }
    reader->waiting_since_ns = 0;
    if (rc == ATTACH_CHANGED || (rc == ATTACH_DONE && !fenced))
        return 1;
    reader_back_off(reader);
    return rc < 0 && !reader_is_transient(rc) ? rc : 0;
}

/*
 * Handles a position outside the mapped log. Returns 1 if auto.offset.reset was applied, the log
 * continues in a new control page, or the leader will decide; 0 if a writer overwrote the log's
 * bounds, which busd will repair; or a negative error.
 */
static int
reset_position(struct partition_reader *reader, const struct bus_consumer *consumer)
{
    if (reader->is_routed) {
        reader_start_fetching(reader);
        return 1;
    }
    struct shm_tail tail = {0};
    int64_t start = reader_page_start(reader);
    bool known = shm_partition_tail(&reader->attachment.view, &tail) == 0;
    bool past_fenced_end = reader->position > tail.end_offset && tail.state == SHM_STATE_FENCED;
    if (known && (start > tail.end_offset || past_fenced_end))
        return reattach(reader, consumer, true);
    if (known && reader->position >= start && reader->position <= tail.end_offset)
        return 1;
    if (consumer->settings.auto_offset_reset == SETTING_RESET_NONE)
        return report_error(reader, -BUS_ERR_OFFSET_OUT_OF_RANGE);
    bool earliest = consumer->settings.auto_offset_reset == SETTING_RESET_EARLIEST;
    int64_t from = reader->position;
    int rc = reader_seek(reader, consumer, earliest ? BUS_OFFSET_BEGINNING : BUS_OFFSET_END);
    if (rc < 0)
        return report_error(reader, rc);
    reader_note_reset(reader, from);
    return 1;
}

/* Reports a batch that failed validation. The position stays, so the next read hits it again. */
static int
report_corrupt_batch(struct partition_reader *reader, int64_t next_offset, int rc)
{
    int64_t position = reader->position;
    if (rc != -BUS_ERR_NO_MEMORY)
        err_prefix(rc, "corrupt batch at offset %lld (seek to %lld to skip it)",
            (long long)position, (long long)next_offset);
    reader_set_position(reader, position);
    return report_error(reader, rc);
}

/*
 * Returns the offset below which the CRCs of batches are verified. With check.crcs=auto, those are
 * the batches that may have been read from the disk. Only a replica can be repaired.
 */
static inline int64_t
verify_below(const struct partition_reader *reader, const struct bus_consumer *consumer)
{
    const struct shm_segment *segment = reader->cursor.segment;
    if (consumer->settings.check_crcs != SETTING_CRCS_AUTO)
        return consumer->settings.check_crcs == SETTING_CRCS_TRUE ? INT64_MAX : 0;
    return reader->is_routed && segment && segment->next_offset >= 0 ? INT64_MAX
                                                                     : reader->live_from;
}

/* Starts reading a batch, or skips one without records. Returns like advance(). */
static int
begin_batch(struct partition_reader *reader, const struct bus_consumer *consumer,
    const uint8_t *bytes, const struct batch_header *header)
{
    size_t size = batch_bytes(header);
    int64_t next = batch_next_offset(header);
    int rc = 0;
    reader->batch_next = next;
    if (header->leader_epoch > reader->epoch)
        reader->epoch = header->leader_epoch;
    if ((header->attributes & BATCH_ATTR_CONTROL) || header->count == 0) {
        reader_move(reader, next);
        return 1;
    }
    held_buffer_reclaim(&reader->held_decompressed, &reader->decompressed);
    if (batch_codec(header) != 0 && !reader->is_fetching) {
        /* Copy the batch, so that a writer cannot modify it during decompression. */
        buf_clear(&reader->compressed);
        buf_put(&reader->compressed, bytes, size);
        if (buf_failed(&reader->compressed))
            return report_corrupt_batch(reader, next, err_no_memory());
        bytes = reader->compressed.data;
    }
    if (header->base_offset < verify_below(reader, consumer) && !batch_crc_ok(bytes, size)) {
        /* A leader trusts a batch for up to a second. Then it notices this too, and repairs it. */
        if (reader->is_fetching && reader->route.is_replicated && !reader_has_waited(reader)) {
            reader_set_position(reader, reader->position);
            return reader_back_off(reader);
        }
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "CRC mismatch");
    }
    if (rc == 0)
        rc = batch_iter_init(&reader->iter, bytes, size, header, &reader->decompressed,
            (size_t)consumer->settings.max_unpacked_batch_bytes);
    if (rc < 0)
        return report_corrupt_batch(reader, next, rc);
    reader->in_batch = true;
    return 1;
}

/*
 * Corrupt data may belong to an ended shm generation that an evicted writer is still writing to.
 * Returns true if there is a newer one to read from; otherwise preserves the error text.
 */
static bool
try_next_generation(struct partition_reader *reader, const struct bus_consumer *consumer)
{
    char text[ERR_TEXT_BYTES_MAX];
    memcpy(text, err_text(), sizeof text);
    if (reader_attach(reader, consumer) == ATTACH_CHANGED)
        return true;
    err_set(BUS_ERR_CORRUPT_MESSAGE, "%s", text);
    return false;
}

/* Continues at the leader, while busd repairs the local replica. Returns 1. */
static int
leave_corrupt_replica(struct partition_reader *reader)
{
    const struct shm_source *source = &reader->attachment.view.source;
    struct shm_segment *segment;
    uint32_t position;
    /* busd verifies the batch that it looks up, and so learns of the damage. */
    if (source->open(source->context, -1, reader->position, &segment, &position) == 0)
        shm_segment_unref(&segment);
    reader_start_fetching(reader);
    reader->next_attach_ns = clock_mono_ns() + REPLACE_WAIT_MS * NS_PER_MS;
    return 1;
}

/* Continues in the mapped log. Returns like advance(). */
static int
advance_in_place(struct partition_reader *reader, const struct bus_consumer *consumer)
{
    if (__builtin_expect(attachment_is_stale(&reader->attachment), 0)) {
        int rc = reattach(reader, consumer, false);
        if (rc != 0)
            return rc;
    }
    const uint8_t *bytes;
    struct batch_header header;
    int rc = cursor_next(&reader->cursor, &bytes, &header);
    /* What is below the local high watermark is valid even if the replica has left the ISR. */
    if (rc == CURSOR_EMPTY)
        return reader->is_routed && reader_route_is_stale(reader) ? reader_check_replica(reader)
                                                                  : 0;
    if (rc == CURSOR_BATCH)
        rc = begin_batch(reader, consumer, bytes, &header);
    else if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
        rc = reset_position(reader, consumer);
    else if (rc == CURSOR_FENCED || rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER ||
             rc == -BUS_ERR_UNKNOWN_TOPIC_ID)
        rc = reattach(reader, consumer, true);
    else if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return reader_fail(reader, rc);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && reader->is_routed)
        return leave_corrupt_replica(reader);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        rc = try_next_generation(reader, consumer) ? 1 : report_error(reader, rc);
    return rc;
}

/* Returns true if the reader cannot continue until the application seeks. */
static bool
needs_seek(const struct partition_reader *reader)
{
    return reader->lacks_position || reader->truncated_at >= 0;
}

static int
report_needs_seek(struct partition_reader *reader)
{
    if (reader->lacks_position)
        err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the group has no committed offset and auto.offset.reset=none: seek to an offset");
    else
        err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the log was truncated at offset %lld, before the position %lld, and may have other "
            "records there now: seek to %lld to read them",
            (long long)reader->truncated_at, (long long)reader->position,
            (long long)reader->truncated_at);
    return report_error(reader, -BUS_ERR_OFFSET_OUT_OF_RANGE);
}

/*
 * Takes one step towards the next batch, and sets `in_batch` once it is there. Returns 1 after
 * progress, 0 if the reader must wait, or a negative error.
 */
static int
advance(struct partition_reader *reader, struct bus_consumer *consumer)
{
    if (__builtin_expect(reader->reset_from >= 0, 0))
        report_reset(consumer, reader);
    if (__builtin_expect(reader->is_fetching != reader->reported_fetching, 0))
        report_path(consumer, reader);
    if (__builtin_expect(reader->retry_ns != 0, 0)) {
        if (clock_mono_ns() < reader->retry_ns)
            return 0;
        reader->retry_ns = 0;
    }
    if (__builtin_expect(needs_seek(reader), 0))
        return report_needs_seek(reader);
    if (__builtin_expect(!reader->is_fetching, 1))
        return advance_in_place(reader, consumer);
    const uint8_t *bytes;
    struct batch_header header;
    if (fetch_state_next(&reader->fetch, &bytes, &header))
        return begin_batch(reader, consumer, bytes, &header);
    return reader_refill(reader, consumer);
}

static inline void
export_record(
    const struct partition_reader *reader, const struct record *from, struct bus_record *to)
{
    to->topic = reader->topic;
    to->partition = reader->partition;
    to->header_count = from->header_count;
    to->offset = from->offset;
    to->timestamp_ms = from->timestamp;
    to->key = from->key;
    to->value = from->value;
    to->key_size = from->key ? (uint32_t)from->key_bytes : 0;
    to->value_size = from->value ? (uint32_t)from->value_bytes : 0;
    to->headers = from->headers;
    to->headers_size = (uint32_t)from->headers_bytes;
    to->private_bits = 0;
    memset(to->reserved, 0, sizeof to->reserved);
}

/*
 * Reads records from the current batch. Returns the count (0 if the batch is exhausted) or a
 * negative error.
 */
static int
take_records(struct partition_reader *reader, struct bus_record *records, int max)
{
    int taken = 0;
    int rc = 1;
    int64_t position = reader->position;
    struct record record;
    while (taken < max) {
        rc = batch_iter_next(&reader->iter, &record);
        if (__builtin_expect(rc <= 0, 0))
            break;
        if (__builtin_expect(record.offset < position, 0))
            continue;
        export_record(reader, &record, &records[taken++]);
    }
    if (taken > 0)
        reader_move(reader, records[taken - 1].offset + 1);
    if (rc < 0 && taken > 0) {
        reader->corrupt = true; /* return the valid records first */
        return taken;
    }
    if (rc < 0)
        return report_corrupt_batch(reader, reader->batch_next, rc);
    /* Finish an exhausted batch now, so that the position is correct without another poll. */
    if (rc == 0 || reader->iter.remaining == 0) {
        reader->in_batch = false;
        if (reader->batch_next > reader->position)
            reader_move(reader, reader->batch_next);
    }
    return taken;
}

static bool
is_misaligned(const void *value)
{
    return (uintptr_t)value % VALUE_ALIGNMENT != 0;
}

/* Copies the values that are not aligned. Returns their number, or NO_MEMORY. */
static int
align_values(struct partition_reader *reader, struct bus_record *records, int count)
{
    size_t bytes = 0;
    for (int i = 0; i < count; i++)
        if (is_misaligned(records[i].value))
            bytes += (size_t)records[i].value_size + VALUE_ALIGNMENT;
    if (bytes == 0)
        return 0;
    held_buffer_reclaim(&reader->held_aligned, &reader->aligned);
    buf_clear(&reader->aligned);
    if (buf_reserve(&reader->aligned, bytes) < 0)
        return err_no_memory();
    uint8_t *at = reader->aligned.data;
    int copied = 0;
    for (int i = 0; i < count; i++) {
        if (!is_misaligned(records[i].value))
            continue;
        at += -(uintptr_t)at % VALUE_ALIGNMENT;
        records[i].value = memcpy(at, records[i].value, records[i].value_size);
        at += records[i].value_size;
        copied++;
    }
    return copied;
}

/* Aligns and counts the records that a read is about to return. Returns `count` or an error. */
static int
finish_read(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int count)
{
    struct consumer_counters *counters = &consumer->counters;
    if (consumer->settings.value_alignment == SETTING_ALIGNMENT_16) {
        int copied = align_values(reader, records, count);
        if (copied < 0) {
            reader_set_position(reader, records[0].offset);
            return report_error(reader, copied);
        }
        consumer_count(&counters->copied_values, (uint64_t)copied);
    }
    uint64_t bytes = 0;
    for (int i = 0; i < count; i++)
        bytes += (uint64_t)records[i].key_size + records[i].value_size;
    consumer_count(&counters->bytes, bytes);
    consumer_count(reader->is_fetching ? &counters->broker_records : &counters->direct_records,
        (uint64_t)count);
    return count;
}

/* What take_batches() has read. */
struct taken {
    int records, batches;
    uint32_t last_bytes; /* size of the last batch */
    int32_t epoch;       /* the highest leader epoch, including the reader's */
};

/*
 * Reads whole, plain batches from the start of `range`, and removes them from it. Verifies the CRCs
 * of those that start below `verify_end`. Stops before a batch that does not fit, or is unusual
 * or corrupt in any way, and leaves it to read_one_batch(), which has the error handling.
 */
static struct taken
take_batches(const struct partition_reader *reader, struct batch_range *range, bool has_gaps,
    int64_t verify_end, struct bus_record *records, int max)
{
    struct taken taken = {.epoch = reader->epoch};
    size_t size = (size_t)(range->end - range->at);
    const uint8_t *stop = range->at + (size < READ_BYTES_MAX ? size : READ_BYTES_MAX);
    struct batch_iter it;
    while (range->at < stop &&
           batch_iter_init_plain(&it, range->at, (size_t)(range->end - range->at))) {
        int64_t next = it.base_offset + it.last_delta + 1;
        size = (size_t)(it.end - range->at);
        if (it.count > max - taken.records || next > range->end_offset)
            break;
        if (__builtin_expect(it.base_offset != range->offset, 0) &&
            (it.base_offset < range->offset || !has_gaps))
            break;
        if (__builtin_expect(it.base_offset < verify_end, 0) && !batch_crc_ok(range->at, size))
            break;
        struct bus_record *to = &records[taken.records];
        do {
            struct record record;
            if (__builtin_expect(!batch_iter_decode(&it, &record), 0))
                return taken;
            export_record(reader, &record, to++);
        } while (--it.remaining > 0);
        if (it.at != it.end)
            break;
        int32_t epoch = once_i32(range->at + BATCH_AT_LEADER_EPOCH);
        taken = (struct taken){.records = taken.records + it.count,
            .batches = taken.batches + 1,
            .last_bytes = (uint32_t)size,
            .epoch = epoch > taken.epoch ? epoch : taken.epoch};
        range->at = it.end;
        range->offset = next;
    }
    return taken;
}

/* Returns true if the reader is between two batches, and has nothing to report or to wait for. */
static inline bool
is_between_batches(const struct partition_reader *reader)
{
    return !(reader->in_batch | reader->corrupt | reader->deleted | reader->deletion_reported |
               reader->lacks_position) &&
           reader->retry_ns == 0 && (reader->reset_from & reader->truncated_at) < 0;
}

/* Returns true if the reader is between two batches of a mapped log that it can rely on. */
static inline bool
can_peek(const struct partition_reader *reader)
{
    return !(reader->is_fetching | reader->reported_fetching) && is_between_batches(reader) &&
           !attachment_is_stale(&reader->attachment);
}

/*
 * Each look at the end of the log takes cache lines from the writer, which slows it down several
 * times. So a reader that has just caught up with a dense stream lets a few records accumulate. It
 * never does so after a lone batch, which may be a request or a response.
 */
static __attribute__((noinline)) void
plan_pause(struct partition_reader *reader, const struct bus_consumer *consumer)
{
    if (reader->cursor.position == reader->cursor.end && consumer->settings.spin_us > 0)
        reader->pause_until_ns = clock_mono_ns() + TAIL_PAUSE_NS;
}

int
reader_read_simple(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max)
{
    struct cursor *cursor = &reader->cursor;
    struct batch_range range;
    if (reader->pause_until_ns != 0 || consumer->settings.value_alignment == SETTING_ALIGNMENT_16 ||
        !can_peek(reader) || !cursor_peek(cursor, &range) ||
        range.offset < verify_below(reader, consumer) || range.offset >= range.end_offset)
        return 0;
    /* Pages that are not mapped yet are left to read_mapped(), which prefaults them. */
    if (cursor->end > cursor->segment->populated) {
        if (cursor->position >= cursor->segment->populated)
            return 0;
        range.end = cursor->segment->bytes + cursor->segment->populated;
    }
    if (range.end_offset - range.offset > max)
        range.end_offset = range.offset + max;
    const uint8_t *last = NULL, *next;
    struct bus_record *to = records;
    struct record record;
    uint64_t bytes = 0;
    while ((next = batch_read_simple(range.at, range.end, range.offset, &record))) {
        export_record(reader, &record, to);
        bytes += (uint64_t)to->key_size + to->value_size;
        to++;
        last = range.at;
        range.at = next;
        if (++range.offset == range.end_offset)
            break;
    }
    if (!last)
        return 0;
    int32_t epoch = once_i32(last + BATCH_AT_LEADER_EPOCH); /* epochs never decrease in a log */
    if (!cursor_advance(cursor, &range, (uint32_t)(range.at - last)))
        return 0;
    int count = (int)(to - records);
    reader_move(reader, range.offset);
    if (epoch > reader->epoch)
        reader->epoch = epoch;
    consumer_count(&consumer->counters.bytes, bytes);
    consumer_count(&consumer->counters.direct_records, (uint64_t)count);
    if (count > 1)
        plan_pause(reader, consumer);
    return count;
}

/* Reads plain batches from the mapped log. Returns 0 if read_one_batch() must continue. */
static int
read_mapped(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max)
{
    struct cursor *cursor = &reader->cursor;
    struct batch_range range;
    if (!can_peek(reader) || !cursor_peek(cursor, &range))
        return 0;
    shm_segment_prefault(cursor->segment, cursor->position, cursor->end);
    int count = reader_read_simple(reader, consumer, records, max);
    if (count > 0)
        return count;
    struct taken taken = take_batches(
        reader, &range, cursor_has_gaps(cursor), verify_below(reader, consumer), records, max);
    if (taken.records == 0 || !cursor_advance(cursor, &range, taken.last_bytes))
        return 0;
    reader_move(reader, range.offset);
    reader->epoch = taken.epoch;
    if (taken.batches > 1)
        plan_pause(reader, consumer);
    return finish_read(reader, consumer, records, taken.records);
}

/* The same for fetched batches, whose offsets the fetcher has checked. */
static int
read_fetched(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max)
{
    struct fetch_state *fetch = &reader->fetch;
    if (fetch->at == fetch->size || !reader->reported_fetching || !is_between_batches(reader))
        return 0;
    struct batch_range range = {.at = fetch->batches + fetch->at,
        .end = fetch->batches + fetch->size,
        .offset = reader->position,
        .end_offset = fetch->offset};
    struct taken taken =
        take_batches(reader, &range, true, verify_below(reader, consumer), records, max);
    if (taken.records == 0)
        return 0;
    fetch->at = (size_t)(range.at - fetch->batches);
    reader_move(reader, range.offset);
    reader->epoch = taken.epoch;
    return finish_read(reader, consumer, records, taken.records);
}

/* The general path: reads from one batch of any kind, and handles every event and error. */
static int
read_one_batch(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max)
{
    if (__builtin_expect(reader->deletion_reported, 0))
        return 0;
    for (;;) {
        if (reader->corrupt)
            return report_corrupt_batch(reader, reader->batch_next,
                err_set(BUS_ERR_CORRUPT_MESSAGE, "a record is malformed"));
        if (!reader->in_batch) {
            int rc = advance(reader, consumer);
            if (rc != 0)
                reader->deleted = rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
            reader->deletion_reported =
                consumer->membership && rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
            if (rc <= 0)
                return rc;
            if (!reader->in_batch)
                continue;
        }
        int taken = take_records(reader, records, max);
        if (taken != 0)
            return taken < 0 ? taken : finish_read(reader, consumer, records, taken);
    }
}

int
reader_read(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max)
{
    while (reader->pause_until_ns != 0 && clock_mono_ns() < reader->pause_until_ns)
        cpu_relax();
    reader->pause_until_ns = 0;
    int rc = reader->is_fetching ? read_fetched(reader, consumer, records, max)
                                 : read_mapped(reader, consumer, records, max);
    return rc != 0 ? rc : read_one_batch(reader, consumer, records, max);
}

void
reader_release_deleted(struct partition_reader *reader, bool has_live_records)
{
    const struct shm_segment *segment = reader->cursor.segment;
    attachment_release_deleted(&reader->attachment);
    if (has_live_records || !segment ||
        !attachment_segment_is_deleted(&reader->attachment, segment))
        return;
    /* Not reader_set_position(): this may be the watcher thread, and the application's thread reads
     * the position without the lock. */
    reader->in_batch = false;
    reader->corrupt = false;
    cursor_seek(&reader->cursor, reader->position);
}

/* Returns true if the reader must ask busd before it knows that the topic is still the same. */
static bool
is_stale(const struct partition_reader *reader)
{
    if (reader->is_fetching)
        return reader_route_is_stale(reader);
    return reader_is_fenced(reader) || attachment_is_stale(&reader->attachment);
}

bool
reader_is_current(const struct partition_reader *reader)
{
    return conn_is_connected(reader->attachment.bus->conn) && !is_stale(reader);
}

int
reader_refresh(struct partition_reader *reader, const struct bus_consumer *consumer)
{
    if (!is_stale(reader) || reader->deleted || reader->lacks_position ||
        clock_mono_ns() < reader->next_refresh_ns)
        return 0;
    int rc = reader->is_fetching ? reader_update_route(reader, reader_deadline_ns())
                                 : reattach(reader, consumer, reader_is_fenced(reader));
    bool is_done = reader->is_fetching ? rc >= 0 : rc > 0;
    reader->deleted = rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    reader->next_refresh_ns = is_done ? 0 : clock_mono_ns() + PAUSED_RETRY_MS * NS_PER_MS;
    return 0;
}

bool
reader_ready(const struct partition_reader *reader, int64_t now_ns)
{
    if (reader->paused || reader->deletion_reported)
        return false;
    if (reader->retry_ns != 0)
        return reader->retry_ns <= now_ns;
    if (reader->in_batch || needs_seek(reader))
        return true;
    if (reader->is_fetching)
        return reader_fetch_ready(reader, now_ns);
    return cursor_ready(&reader->cursor) || attachment_is_stale(&reader->attachment) ||
           (reader->is_routed && reader_route_is_stale(reader));
}
