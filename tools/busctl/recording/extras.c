/* SPDX-License-Identifier: Apache-2.0
 * The encoding of extras. Differences of times wrap around, so that any timestamp can be stored.
 */
#include "busctl/recording/extras.h"

#include "record/varint.h"

enum { KIND_BITS = 2 };

static void
put_number(struct buf *to, uint64_t value)
{
    if (to->capacity - to->length >= VARINT_64_BYTES_MAX ||
        buf_reserve(to, VARINT_64_BYTES_MAX) == 0)
        to->length = (size_t)(varint_put_u64(to->data + to->length, value) - to->data);
}

static uint64_t
get_number(struct mcap_cursor *from, uint64_t max)
{
    const uint8_t *at = from->unread.data;
    uint64_t value;
    if (!at || !varint_get_u64(&at, at + from->unread.size, &value) || value > max) {
        *from = (struct mcap_cursor){.failed = true};
        return 0;
    }
    mcap_get_bytes(from, (size_t)(at - from->unread.data));
    return value;
}

void
extras_put_bytes(struct buf *to, struct slice bytes)
{
    put_number(to, bytes.data ? bytes.size + 1 : 0);
    buf_put(to, bytes.data, bytes.size);
}

struct slice
extras_get_bytes(struct mcap_cursor *from)
{
    uint64_t length = get_number(from, UINT64_MAX);
    return length > 0 ? mcap_get_bytes(from, length - 1) : (struct slice){0};
}

void
extras_put_topic(struct extras_writer *extras, const struct source_topic *topic)
{
    struct buf *to = &extras->bytes;
    put_number(to, topic->index << KIND_BITS | EXTRAS_TOPIC);
    put_number(to, (uint64_t)topic->partitions);
    extras_put_bytes(to, slice_of_text(topic->name));
    extras_put_bytes(to, slice_of_buf(&topic->definition));
}

void
extras_put_record(struct extras_writer *extras, const struct source_record *record)
{
    struct buf *to = &extras->bytes;
    enum extras_kind kind = record->value.data ? EXTRAS_MESSAGE : EXTRAS_TOMBSTONE;
    put_number(to, record->topic->index << KIND_BITS | kind);
    put_number(to, (uint64_t)record->partition);
    put_number(to, (uint64_t)record->timestamp_ms - (uint64_t)extras->timestamp_ms);
    put_number(to, (uint64_t)record->timestamp_ms - (uint64_t)record->due_ms);
    extras_put_bytes(to, record->key);
    extras_put_bytes(to, record->headers);
    extras->timestamp_ms = record->timestamp_ms;
}

static bool
are_valid_headers(struct slice headers)
{
    struct mcap_cursor from = {.unread = headers};
    while (from.unread.size > 0) {
        if (!extras_get_bytes(&from).data)
            return false;
        extras_get_bytes(&from);
    }
    return !from.failed;
}

bool
extras_get(struct extras_reader *extras, struct extras_entry *entry)
{
    struct mcap_cursor *from = &extras->cursor;
    uint64_t tag = get_number(from, UINT64_MAX);
    *entry = (struct extras_entry){
        .kind = (enum extras_kind)(tag % (1 << KIND_BITS)), .topic_index = tag >> KIND_BITS};

    if (entry->kind == EXTRAS_TOPIC) {
        entry->partitions = (int32_t)get_number(from, INT32_MAX);
        entry->name = extras_get_bytes(from);
        entry->definition = extras_get_bytes(from);
        return !from->failed && entry->partitions > 0 && entry->name.size > 0;
    }

    struct source_record *record = &entry->record;
    record->offset = -1;
    record->partition = (int32_t)get_number(from, INT32_MAX);
    record->timestamp_ms = (int64_t)((uint64_t)extras->timestamp_ms + get_number(from, UINT64_MAX));
    record->due_ms = (int64_t)((uint64_t)record->timestamp_ms - get_number(from, UINT64_MAX));
    record->key = extras_get_bytes(from);
    record->headers = extras_get_bytes(from);
    extras->timestamp_ms = record->timestamp_ms;
    return !from->failed && entry->kind < EXTRAS_TOPIC && are_valid_headers(record->headers);
}
