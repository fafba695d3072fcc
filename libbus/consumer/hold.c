/* SPDX-License-Identifier: Apache-2.0
 * bus_record_hold(): references to the segment or the buffers that contain a record.
 *
 * A reference to a segment suffices. Truncation and compaction create new files, busd frees a
 * deleted file only when no process has it mapped, and the reference pins a recyclable file.
 */
#include "base/err.h"
#include "client/hold_limit.h"
#include "consumer/consumer.h"
#include "consumer/consumer_eventfd.h"
#include "process/fork.h"
#include "reader/held_buffer.h"
#include "reader/mapping_fault.h"

#include <stdlib.h>

struct bus_hold {
    unsigned fork_depth;         /* of the process that created it */
    struct shm_segment *segment; /* contains the record, unless `batch` does */
    struct held_file *file;      /* counts `segment` if it is in shared memory, or NULL */
    struct held_span *span;      /* watches `segment` for faults, or NULL */
    struct held_buffer *batch;
    struct held_buffer *value; /* its copy for value.alignment, or NULL */
};

/* Includes the end, which is where an empty field of the last record points. */
static bool
contains(const void *start, size_t size, const void *pointer)
{
    return start && (uintptr_t)pointer - (uintptr_t)start <= size;
}

static int
reject_record(void)
{
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "cannot hold the record, because it is no longer valid or belongs to another consumer: "
        "call bus_record_hold() before the next poll, seek or assignment");
}

/* References the cursor's segment. Only one in shared memory counts towards max.held.segments. */
static int
hold_segment(const struct partition_reader *reader, int64_t max_segments, struct bus_hold *hold)
{
    hold->segment = shm_segment_ref(reader->cursor.segment);
    shm_segment_keep_in_fork(hold->segment, 1);

    const struct shm_control *control = reader->attachment.mapping.control;
    /* Relaxed: these two flags never change. */
    if (!control || !(atomic_load_explicit(&control->flags, memory_order_relaxed) &
                        (SHM_FLAG_MEMORY | SHM_FLAG_MIRROR)))
        return 0;
    return hold_limit_acquire(
        reader->topic, reader->partition, hold->segment, max_segments, &hold->file);
}

/* Finds which of the reader's memory contains the record, and adds a reference to it to `hold`. */
static int
hold_memory(struct partition_reader *reader, const struct bus_record *record, int64_t max_segments,
    struct bus_hold *hold)
{
    struct shm_segment *segment = reader->cursor.segment;
    struct fetch_state *fetch = &reader->fetch;
    struct buf *unpacked = &reader->decompressed;
    const void *inside = record->headers; /* the only pointer that is never NULL or a copy */
    int rc = 0;

    if (segment && contains(segment->bytes, segment->capacity, inside)) {
        rc = hold_segment(reader, max_segments, hold);
        if (rc == 0)
            rc = held_span_acquire(reader, record, &hold->span);
    } else if (contains(unpacked->data, unpacked->length, inside)) {
        rc = held_buffer_acquire(&reader->held_decompressed, unpacked->data, &hold->batch);
    } else if (contains(reader->copies.data, reader->copies.length, inside)) {
        rc = held_buffer_acquire(&reader->held_copies, reader->copies.data, &hold->batch);
    } else if (contains(fetch->batches, fetch->size, inside)) {
        rc = held_buffer_acquire(&fetch->held, fetch->batches, &hold->batch);
    } else {
        rc = reject_record();
    }

    /* With value.alignment, the value may be a copy in yet another buffer. */
    if (rc == 0 && contains(reader->aligned.data, reader->aligned.capacity, record->value))
        rc = held_buffer_acquire(&reader->held_aligned, reader->aligned.data, &hold->value);
    return rc;
}

int
bus_record_hold(
    struct bus_consumer *consumer, const struct bus_record *record, struct bus_hold **hold)
{
    *hold = NULL;
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();

    /* Each reader has its own copy of the topic's name, so the pointer identifies the reader. */
    struct partition_reader *reader = consumer->last_read;
    if (!reader || reader->topic != record->topic)
        return reject_record();

    *hold = malloc(sizeof **hold);
    if (!*hold)
        return err_no_memory();
    **hold = (struct bus_hold){.fork_depth = fork_depth};

    fd_watcher_lock(&consumer->watcher);
    int rc = hold_memory(reader, record, consumer->settings.max_held_segments, *hold);
    fd_watcher_unlock(&consumer->watcher);
    if (rc < 0)
        bus_hold_release(hold);
    return rc;
}

void
bus_hold_release(struct bus_hold **hold)
{
    struct bus_hold *old = *hold;
    *hold = NULL;
    /* A child has closed the segment's descriptor, and may have reused its number. */
    if (!old || fork_is_inherited(old->fork_depth))
        return;

    if (old->segment)
        shm_segment_keep_in_fork(old->segment, -1);
    held_span_release(old->span);
    hold_limit_release(old->file);
    shm_segment_unref(&old->segment);
    held_buffer_release(old->batch);
    held_buffer_release(old->value);
    free(old);
}
