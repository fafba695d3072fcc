/* SPDX-License-Identifier: Apache-2.0
 * Finds the channels of batches, and wakes their readers; see channel.h.
 */
#include "shm/channel.h"

#include "shm/wait.h"

#include <string.h>

enum {
    /* The event loop of busd scans too, so one scan decodes at most this many batches, records and
     * headers. So many replies at once would be for most of the requesters anyway. */
    SCAN_STEPS_MAX = 2048,
    WAKE_ALL_BYTES = 1 << 20, /* see passes_boundary() */
};

/* A writer's scan wakes each channel that it finds. A reader's scan stops at its own channel. */
struct scan {
    struct shm_partition *wakes; /* NULL for a reader */
    uint8_t own;
    int steps;
};

/* ---- scanning -------------------------------------------------------------------------------- */

/* Returns like scan_batches(). A record without the header is for no channel. */
static inline __attribute__((always_inline)) bool
scan_record(struct scan *scan, const struct record *record)
{
    const uint8_t *at = record->headers, *end = at + record->headers_bytes;
    scan->steps += 1 + record->header_count;
    if (scan->steps > SCAN_STEPS_MAX)
        return false;

    for (int32_t i = 0; i < record->header_count; i++) {
        struct record_header header;
        if (!batch_iter_bytes(&at, end, &header.key, &header.key_bytes) ||
            !batch_iter_bytes(&at, end, &header.value, &header.value_bytes))
            return false;
        if (header.key_bytes != sizeof CHANNEL_HEADER - 1 || header.value_bytes <= 0 ||
            memcmp(header.key, CHANNEL_HEADER, sizeof CHANNEL_HEADER - 1) != 0)
            continue;

        uint8_t channel = once_u8(header.value);
        if (!scan->wakes)
            return channel != scan->own;
        shm_wake_channel(scan->wakes, channel);
        break;
    }
    return true;
}

/*
 * Scans the batches from `*at` on that end in the offsets [from, to), and advances `*at` past them.
 * Returns false if it finds the reader's channel, or a batch that may concern any channel. That is
 * a compressed batch, or one of a transaction, whose marker makes earlier records readable.
 */
static inline __attribute__((always_inline)) bool
scan_batches(struct scan *scan, const uint8_t **at, const uint8_t *end, int64_t from, int64_t to)
{
    for (struct batch_iter iter; *at < end; *at = iter.end) {
        if (++scan->steps > SCAN_STEPS_MAX ||
            !batch_iter_init_plain(&iter, *at, (size_t)(end - *at)))
            return false;

        int64_t last_offset = iter.base_offset + iter.last_delta;
        if (last_offset >= to)
            break;
        if (last_offset < from)
            continue;

        struct record record;
        for (int32_t i = 0; i < iter.count; i++)
            if (!batch_iter_decode(&iter, &record) || !scan_record(scan, &record))
                return false;
    }
    return true;
}

/* ---- waking ---------------------------------------------------------------------------------- */

static void
wake_sleeping(struct shm_partition *mapping)
{
    for (int channel = 0; channel < SHM_CHANNELS; channel++)
        shm_wake_channel(mapping, (uint8_t)channel);
}

/*
 * A requester retains the replies that it has not read, also those to others. If it slept while the
 * log filled, the servers would have to wait. So all requesters are woken for the bytes [from, to)
 * of a segment if those begin it, or reach another megabyte of it.
 */
static bool
passes_boundary(size_t from, size_t to)
{
    return from == 0 || from / WAKE_ALL_BYTES != to / WAKE_ALL_BYTES;
}

void
channels_wake(struct shm_partition *mapping, const uint8_t *batches, size_t bytes, size_t position)
{
    struct scan scan = {.wakes = mapping};
    if (passes_boundary(position, position + bytes) ||
        !scan_batches(&scan, &batches, batches + bytes, 0, INT64_MAX))
        wake_sleeping(mapping);
}

/*
 * Wakes the channels of the batches from the mark to the offset `to`, except those before `from`,
 * and advances the mark. Returns false if the mark is not in the active segment, or the scan fails.
 */
static bool
scan_from_mark(struct shm_partition *mapping, const struct shm_tail *tail, int64_t from, int64_t to)
{
    struct shm_channel_mark *mark = &mapping->channel_mark;
    struct shm_segment *segment;
    if (mark->seq != tail->seq || mark->position > tail->position ||
        shm_partition_segment(mapping, tail->seq, &segment) < 0 ||
        tail->position > segment->capacity)
        return false;

    struct scan scan = {.wakes = mapping};
    const uint8_t *at = segment->bytes + mark->position;
    if (!scan_batches(&scan, &at, segment->bytes + tail->position, from, to))
        return false;

    mark->position = (uint32_t)(at - segment->bytes);
    return true;
}

void
channels_wake_range(
    struct shm_partition *mapping, const struct shm_tail *tail, int64_t from, int64_t to)
{
    /* The position of an offset is unknown, so each scan continues where the last one has ended. If
     * it cannot, the next starts at the present tail, and the batches before that wake all. */
    struct shm_channel_mark *mark = &mapping->channel_mark;
    size_t start = mark->position;
    bool is_scanned = scan_from_mark(mapping, tail, from, to);
    if (!is_scanned)
        *mark = (struct shm_channel_mark){tail->seq, tail->position, tail->end_offset};

    if (!is_scanned || from < mark->unscanned_end || passes_boundary(start, mark->position))
        wake_sleeping(mapping);
}

void
channels_wake_all(struct shm_control *control)
{
    for (int channel = 0; channel < SHM_CHANNELS; channel++)
        wait_word_wake(&control->channel_seqs[channel]);
}

/* ---- reading --------------------------------------------------------------------------------- */

bool
channel_is_quiet(const struct cursor *cursor, uint8_t channel)
{
    const struct shm_segment *segment = cursor->segment;
    struct shm_tail tail;

    /* A roll seals the segment, and so does the end of the generation. */
    if (!segment || segment->next_offset >= 0 ||
        !shm_slot_read(cursor->mapping->control, segment->seq, &tail) || tail.sealed)
        return false;
    if (tail.position <= cursor->position || tail.position > segment->capacity ||
        tail.position > tail.limit || passes_boundary(cursor->position, tail.position))
        return false;

    struct scan scan = {.own = channel};
    const uint8_t *at = segment->bytes + cursor->position;
    return scan_batches(&scan, &at, segment->bytes + tail.position, 0, INT64_MAX);
}
