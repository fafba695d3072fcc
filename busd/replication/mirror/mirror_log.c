/* SPDX-License-Identifier: Apache-2.0
 * Writes the shared memory of a mirror, and opens it for readers.
 */
#include "replication/mirror/mirror_log.h"

#include "base/array.h"
#include "base/err.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "shm/channel.h"
#include "shm/wait.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

/* A slot is reused only after its segment has been dropped. */
static_assert((int)MIRROR_SEGMENTS < (int)SHM_SLOTS, "every segment has a slot");

/* Opens an anonymous file again. Returns the descriptor or an error. */
static int
reopen(int fd, int access)
{
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    int copy = open(path, access | O_CLOEXEC);
    return copy < 0 ? err_sys(errno, "cannot open the shared memory of a mirror") : copy;
}

static void
close_fd(int fd)
{
    if (fd >= 0)
        close(fd);
}

/* ---- dropped segments ------------------------------------------------------------------------ */

/*
 * Closes a segment, and remembers it if a reader still has it open. files_check_use() finds that
 * out with a file lease, which works only on a memfd that has been reopened.
 */
static void
drop_segment(struct held_segments *held, int fd)
{
    if (fd < 0)
        return;
    int copy = reopen(fd, O_RDONLY);
    close(fd);
    if (copy >= 0 && files_check_use(copy) == FILES_USE_OPEN &&
        ARRAY_RESERVE(held->fds, held->capacity, held->count + 1))
        held->fds[held->count++] = copy;
    else
        close_fd(copy);
}

void
held_segments_release(struct held_segments *held, bool all)
{
    for (size_t i = held->count; i-- > 0;) {
        if (!all && files_check_use(held->fds[i]) == FILES_USE_OPEN)
            continue;
        close(held->fds[i]);
        held->fds[i] = held->fds[--held->count];
    }
    if (all) {
        free(held->fds);
        *held = (struct held_segments){0};
    }
}

/* ---- writing --------------------------------------------------------------------------------- */

void
mirror_log_raise_start(struct mirror_log *log, int64_t offset)
{
    if (offset > log->end.offset)
        offset = log->end.offset;
    if (offset <= log->start_offset)
        return;
    log->start_offset = offset;
    /* Relaxed: a reader that misses the store reads a valid record, or cannot open the segment. */
    atomic_store_explicit(&log->mapping.control->log_start_offset, offset, memory_order_relaxed);
}

/* Starts the next segment at the end of the log, in place of the oldest one. */
static int
roll(struct mirror_log *log)
{
    struct shm_control *control = log->mapping.control;
    int64_t seq = log->active_seq + 1;
    struct mirror_segment *segment = &log->segments[seq % MIRROR_SEGMENTS];

    if (segment->fd >= 0)
        mirror_log_raise_start(log, log->segments[(seq + 1) % MIRROR_SEGMENTS].base_offset);
    drop_segment(log->held, segment->fd);

    *segment = (struct mirror_segment){
        .fd = memfd_create("shmbus-mirror", MFD_CLOEXEC), .base_offset = log->end.offset};
    /* With the default mode, a reader could reopen the file for writing through /proc. */
    if (segment->fd < 0 || fchmod(segment->fd, 0600) < 0 ||
        ftruncate(segment->fd, log->segment_bytes) < 0)
        return err_sys(errno, "cannot create a segment of a mirror");

    shm_slot_prepare(control, seq, segment->base_offset, 0, 0, log->segment_bytes);
    /* Release, both: pair with shm_slot_read() and with the loads of active_seq in cursor.c. */
    if (seq > 0)
        atomic_fetch_or_explicit(
            &control->slots[(seq - 1) % SHM_SLOTS].published, SHM_SEALED, memory_order_release);
    atomic_store_explicit(&control->active_seq, seq, memory_order_release);
    log->active_seq = seq;
    return 0;
}

/* Writes the batches that fit into the active segment. Returns their size or an error. */
static ssize_t
fill_segment(struct mirror_log *log, const uint8_t *batches, size_t n)
{
    struct mirror_segment *active = &log->segments[log->active_seq % MIRROR_SEGMENTS];
    struct batch_header header;
    size_t size = 0;

    /* Validate the batches, and find how many fit. The published end counts offsets from the
     * segment's base in 32 bits, so a large gap also ends the segment. */
    for (; size < n; size += batch_bytes(&header)) {
        if (batch_header_read(batches + size, n - size, &header) != BATCH_OK ||
            header.base_offset < log->end.offset ||
            !batch_crc_ok(batches + size, batch_bytes(&header)))
            return err_set(BUS_ERR_CORRUPT_MESSAGE,
                "the leader's batch does not continue the mirror at offset %" PRId64,
                log->end.offset);
        if (active->bytes + size + batch_bytes(&header) > log->segment_bytes ||
            batch_next_offset(&header) - active->base_offset > INT32_MAX)
            break;

        /* Remember where the previous epoch has ended, for mirror_log_epoch_end(). */
        if (header.leader_epoch > log->end.epoch) {
            log->previous = log->end;
            log->end.epoch = header.leader_epoch;
        }
        log->end.offset = batch_next_offset(&header);
    }

    errno = ENOMEM; /* for a short write */
    if (size > 0 && pwrite(active->fd, batches, size, active->bytes) != (ssize_t)size)
        return err_sys(errno, "cannot write to a mirror");
    active->bytes += (uint32_t)size;

    /* Release: pairs with the acquire in shm_slot_read(). */
    atomic_store_explicit(&log->mapping.control->slots[log->active_seq % SHM_SLOTS].published,
        SHM_PUBLISHED(active->bytes, log->end.offset - active->base_offset), memory_order_release);
    return (ssize_t)size;
}

static void
publish_end(struct mirror_log *log)
{
    /* Seq_cst: the release pairs with visible_end() in cursor.c, and the total order with the flag
     * in wait.c ensures that shm_wake() sees a sleeping reader. */
    atomic_store_explicit(
        &log->mapping.control->high_watermark, log->end.offset, memory_order_seq_cst);
    shm_wake(&log->mapping);
}

int
mirror_log_append(struct mirror_log *log, const uint8_t *batches, size_t n)
{
    for (size_t at = 0; at < n;) {
        size_t position = log->segments[log->active_seq % MIRROR_SEGMENTS].bytes;
        ssize_t size = fill_segment(log, batches + at, n - at);
        if (size < 0)
            return (int)size;
        /* The next batch does not even fit into an empty segment, so rolling would not help. */
        if (size == 0 && position == 0)
            return err_set(BUS_ERR_MESSAGE_TOO_LARGE,
                "the batch at offset %" PRId64 " does not fit into the mirror", log->end.offset);

        publish_end(log);
        if (channels_are_enabled(log->mapping.control))
            channels_wake(&log->mapping, batches + at, (size_t)size, position);
        at += (size_t)size;
        int rc = at < n ? roll(log) : 0;
        if (rc < 0)
            return rc;
    }
    return 0;
}

/* ---- opening and closing --------------------------------------------------------------------- */

static int
map_pages(struct mirror_log *log, const struct shm_control_options *options)
{
    if ((log->fds.control = shm_control_create(NULL, options)) < 0)
        return log->fds.control;
    if ((log->fds.doorbell = shm_doorbell_create()) < 0)
        return log->fds.doorbell;

    struct shm_partition_fds fds = {
        reopen(log->fds.control, O_RDWR), reopen(log->fds.doorbell, O_RDWR)};
    if (fds.control >= 0 && fds.doorbell >= 0)
        return shm_partition_init(&log->mapping, fds, true, NULL, -1, (struct shm_source){0});
    close_fd(fds.control);
    close_fd(fds.doorbell);
    return fds.doorbell < 0 ? fds.doorbell : fds.control;
}

int
mirror_log_open(struct mirror_log *log, const struct topic_image *topic, int32_t partition,
    struct mirror_position start, int64_t bytes, struct held_segments *held)
{
    *log = (struct mirror_log){.fds = {-1, -1},
        .held = held,
        .segment_bytes = (uint32_t)(bytes / MIRROR_SEGMENTS),
        .start_offset = start.offset,
        .end = start,
        .previous = {-1, -1},
        .active_seq = -1};
    for (int i = 0; i < MIRROR_SEGMENTS; i++)
        log->segments[i].fd = -1;

    /* The generation is random, because a counter would repeat one that a reader remembers from an
     * earlier run of busd. */
    if (getrandom(&log->generation, sizeof log->generation, 0) != sizeof log->generation)
        return err_sys(errno, "getrandom");
    log->generation |= MIRROR_GENERATION_BIT;

    /* The durable offset stays at 0, because nothing is known about the leader's flushes. */
    struct shm_control_options options = {.partition = partition,
        .generation = log->generation,
        .leader_epoch = -1,
        .flags = SHM_FLAG_MIRROR | SHM_FLAG_REPLICATED | SHM_FLAG_FOLLOWER | SHM_FLAG_OFFSET_GAPS,
        .max_message_bytes = log->segment_bytes,
        .segment_bytes = log->segment_bytes,
        .log_start_offset = start.offset};
    memcpy(options.topic_id, topic->id.b, sizeof options.topic_id);
    if (origin_has_reply_name(topic->name))
        options.flags |= SHM_FLAG_CHANNELS;

    int rc = map_pages(log, &options);
    if (rc == 0)
        rc = roll(log);
    if (rc == 0)
        publish_end(log);
    else
        mirror_log_close(log, SHM_STATE_FENCED);
    return rc;
}

void
mirror_log_close(struct mirror_log *log, enum shm_state state)
{
    if (log->mapping.control) {
        shm_fence(&log->mapping, state);
        shm_partition_fini(&log->mapping);
    }
    close_fd(log->fds.control);
    close_fd(log->fds.doorbell);
    for (int i = 0; i < MIRROR_SEGMENTS; i++)
        drop_segment(log->held, log->segments[i].fd);
}

/* ---- readers --------------------------------------------------------------------------------- */

/*
 * Only the last two epochs are known. A reader in an older epoch uses Fetch until it has reached
 * one of them.
 */
struct log_epoch_end
mirror_log_epoch_end(const struct mirror_log *log, int32_t epoch)
{
    const struct mirror_position *end = epoch == log->end.epoch ? &log->end : &log->previous;
    return epoch >= 0 && epoch == end->epoch ? (struct log_epoch_end){epoch, end->offset}
                                             : (struct log_epoch_end){-1, -1};
}

int
mirror_log_open_segment(const struct mirror_log *log, const struct log_segment_query *query,
    struct log_segment *segment)
{
    int64_t seq = query->seq;
    /* A query without a sequence number is for the segment that contains its offset. */
    if (seq < 0 && query->offset >= log->start_offset && query->offset <= log->end.offset) {
        seq = log->active_seq;
        while (log->segments[seq % MIRROR_SEGMENTS].base_offset > query->offset)
            seq--;
    }

    if (seq < 0 || seq > log->active_seq || seq <= log->active_seq - MIRROR_SEGMENTS)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the mirror has only offsets %" PRId64 " to %" PRId64, log->start_offset,
            log->end.offset);

    const struct mirror_segment *found = &log->segments[seq % MIRROR_SEGMENTS];
    bool is_active = seq == log->active_seq;
    *segment = (struct log_segment){.fd = reopen(found->fd, O_RDONLY),
        .seq = seq,
        .base_offset = found->base_offset,
        .next_offset = is_active ? -1 : log->segments[(seq + 1) % MIRROR_SEGMENTS].base_offset,
        .end = is_active ? 0 : found->bytes,
        .capacity = log->segment_bytes};
    return segment->fd < 0 ? segment->fd : 0;
}

int
mirror_log_attach(const struct mirror_log *log, struct log_attachment *attachment)
{
    const struct log_segment_query active = {.seq = log->active_seq};
    *attachment = (struct log_attachment){
        .generation = log->generation, .control = -1, .doorbell = -1, .writers = -1};

    int rc = attachment->control = reopen(log->fds.control, O_RDONLY);
    if (rc >= 0)
        rc = attachment->doorbell = reopen(log->fds.doorbell, O_RDWR);
    if (rc >= 0)
        rc = mirror_log_open_segment(log, &active, &attachment->segments[0]);

    if (rc < 0)
        log_attachment_close(attachment);
    else
        attachment->segment_count = 1;
    return rc;
}
