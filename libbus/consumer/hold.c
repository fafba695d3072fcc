/* SPDX-License-Identifier: Apache-2.0
 * bus_record_hold(): references to the segment or the buffers that contain a record.
 *
 * A reference to a segment suffices. Truncation and compaction create new files, busd frees a
 * deleted file only when no process has it mapped, and the reference pins a recyclable file.
 */
#include "base/err.h"
#include "consumer/consumer.h"
#include "process/fork.h"

#include <stdlib.h>

struct held_buffer {
    _Atomic size_t references; /* the holds, and the reader until it gives the buffer up */
    void *data;
};

struct bus_hold {
    unsigned fork_depth;         /* of the process that created it */
    struct shm_segment *segment; /* contains the record, unless `batch` does */
    struct held_buffer *batch;
    struct held_buffer *value; /* its copy for value.alignment, or NULL */
};

/* Returns true if that was the last reference. The memory is then the caller's. */
static bool
drop_reference(struct held_buffer *held)
{
    /* Acq_rel: the thread that drops the last reference sees all other threads' accesses. */
    if (atomic_fetch_sub_explicit(&held->references, 1, memory_order_acq_rel) > 1)
        return false;
    free(held);
    return true;
}

bool
held_buffer_give_up(struct held_buffer **held)
{
    struct held_buffer *old = *held;
    *held = NULL;
    return old && !drop_reference(old);
}

static void
release_buffer(struct held_buffer *held)
{
    void *data = held ? held->data : NULL;
    if (held && drop_reference(held))
        free(data);
}

/* Adds a reference to a buffer of the reader, which keeps its own in `*shared`. */
static int
hold_buffer(struct held_buffer **shared, void *data, struct held_buffer **held)
{
    if (!*shared) {
        *shared = malloc(sizeof **shared);
        if (!*shared)
            return err_no_memory();
        **shared = (struct held_buffer){.references = 1, .data = data};
    }
    /* Relaxed: the reader holds a reference. */
    atomic_fetch_add_explicit(&(*shared)->references, 1, memory_order_relaxed);
    *held = *shared;
    return 0;
}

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

static int
hold_memory(struct partition_reader *reader, const struct bus_record *record, struct bus_hold *hold)
{
    struct shm_segment *segment = reader->cursor.segment;
    struct fetch_state *fetch = &reader->fetch;
    struct buf *unpacked = &reader->decompressed;
    const void *inside = record->headers; /* the only pointer that is never NULL or a copy */
    int rc = 0;
    if (segment && contains(segment->bytes, segment->capacity, inside)) {
        hold->segment = shm_segment_ref(segment);
        shm_segment_keep_in_fork(segment, 1);
    } else if (contains(unpacked->data, unpacked->length, inside)) {
        rc = hold_buffer(&reader->held_decompressed, unpacked->data, &hold->batch);
    } else if (contains(fetch->batches, fetch->size, inside)) {
        rc = hold_buffer(&fetch->held, fetch->batches, &hold->batch);
    } else {
        rc = reject_record();
    }
    if (rc == 0 && contains(reader->aligned.data, reader->aligned.capacity, record->value))
        rc = hold_buffer(&reader->held_aligned, reader->aligned.data, &hold->value);
    return rc;
}

int
bus_record_hold(
    struct bus_consumer *consumer, const struct bus_record *record, struct bus_hold **hold)
{
    *hold = NULL;
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();
    struct partition_reader *reader = consumer->last_read;
    if (!reader || reader->topic != record->topic)
        return reject_record();
    *hold = malloc(sizeof **hold);
    if (!*hold)
        return err_no_memory();
    **hold = (struct bus_hold){.fork_depth = fork_depth};
    fd_watcher_lock(consumer);
    int rc = hold_memory(reader, record, *hold);
    fd_watcher_unlock(consumer);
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
    shm_segment_unref(&old->segment);
    release_buffer(old->batch);
    release_buffer(old->value);
    free(old);
}
