/* SPDX-License-Identifier: Apache-2.0
 * Flushes a log to stable storage and computes its next checkpoint.
 *
 * A checkpoint promises that everything before it is durable and indexed. It is therefore computed
 * before the flush, and saved only after that flush has succeeded. A failed flush takes the log
 * offline, and is never retried. See docs/design/storage.md.
 */
#include "storage/log/flush.h"

#include "base/lock_check.h"
#include "shm/flush.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "metrics/metrics.h"
#include "shm/append.h"
#include "storage/log/age.h"
#include "storage/log/checkpoint.h"
#include "storage/log/directory.h"
#include "storage/log/generation.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

enum {
    BACKGROUND_FLUSH_TIMEOUT_MS = 30000, /* the next pass continues a slower flush */
    RETRY_MS = 1,                        /* poll interval while waiting for a new shm generation */
    OFFLINE_TIMEOUT_MS = 20,             /* limit for that wait; other logs need this thread too */
};

/* Takes a reference to the current shm generation and clamps *offset to the end of the log. */
static int
begin_flush(struct log *log, int64_t *offset, struct generation **generation)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0) {
        if (*offset > tail.end_offset)
            *offset = tail.end_offset;
        *generation = generation_ref(log->generation);
    }
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

static struct timespec
timespec_of(int64_t ns)
{
    return (struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000};
}

/* Only one busd thread at a time may use the flush mapping. Returns false on timeout. */
static bool
acquire_flush_mapping(struct generation *generation, int64_t deadline_ns)
{
    struct timespec deadline = timespec_of(deadline_ns);
    int rc = 0;
    pthread_mutex_lock(&generation->flush_mutex);
    while (generation->flushing && rc == 0)
        rc = pthread_cond_timedwait(&generation->flush_done, &generation->flush_mutex, &deadline);
    bool taken = !generation->flushing;
    generation->flushing = true;
    pthread_mutex_unlock(&generation->flush_mutex);
    return taken;
}

static void
release_flush_mapping(struct generation *generation)
{
    pthread_mutex_lock(&generation->flush_mutex);
    MUST(generation->flushing);
    generation->flushing = false;
    pthread_cond_broadcast(&generation->flush_done);
    pthread_mutex_unlock(&generation->flush_mutex);
}

/* Unmaps closed segments, which have had their final flush. */
static void
unmap_closed_segments(struct generation *generation)
{
    struct shm_segment **segments = generation->flush_mapping.segments;
    int64_t newest = -1;
    for (int i = 0; i < SHM_SLOTS; i++)
        if (segments[i] && segments[i]->seq > newest)
            newest = segments[i]->seq;

    for (int i = 0; i < SHM_SLOTS; i++)
        if (segments[i] && segments[i]->seq < newest)
            shm_segment_unref(&segments[i]);
}

/* Makes one flush attempt within one shm generation. */
static int
flush_generation(
    struct log *log, struct generation *generation, int64_t offset, int64_t deadline_ns)
{
    /* The records of a new log are durable only if its files have durable names. Direct writers
     * cannot flush the directory, and wait for the word in the control page. */
    int rc = log_flush_directory(log);
    if (rc < 0)
        return rc;
    shm_set_directory_durable(&generation->mapping);

    if (shm_durable_offset(&generation->mapping) >= offset)
        return FLUSH_DONE;
    if (!acquire_flush_mapping(generation, deadline_ns))
        return FLUSH_TIMED_OUT;

    int64_t start_ns = clock_mono_ns();
    rc = shm_flush_nowait(&generation->flush_mapping, offset);
    if (!log->in_memory)
        metrics_record_flush(clock_mono_ns() - start_ns);

    unmap_closed_segments(generation);
    release_flush_mapping(generation);
    return rc;
}

void
generation_unmap_segments(struct generation *generation)
{
    for (int i = 0; i < SHM_SLOTS; i++)
        shm_segment_unref(&generation->mapping.segments[i]);
    if (!acquire_flush_mapping(generation, 0))
        return;
    for (int i = 0; i < SHM_SLOTS; i++)
        shm_segment_unref(&generation->flush_mapping.segments[i]);
    release_flush_mapping(generation);
}

void
log_set_offline(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    log->flush_failed = true; /* also in the control page, which clients can overwrite */
    if (log->generation)
        shm_go_offline(&log->generation->mapping);
    pthread_mutex_unlock(&log->mutex);
}

/* Returns true if a newer shm generation, with other segments, has replaced `generation`. */
static bool
is_superseded(struct log *log, const struct generation *generation)
{
    pthread_mutex_lock(&log->mutex);
    bool superseded = log->generation != generation;
    pthread_mutex_unlock(&log->mutex);
    return superseded;
}

int
log_flush(struct log *log, int64_t offset, int64_t deadline_ns)
{
    int64_t offline_deadline_ns = clock_mono_ns() + OFFLINE_TIMEOUT_MS * NS_PER_MS;
    for (;;) {
        /* PARTITION_OFFLINE here means that the control page is corrupt. Maintenance will replace
         * it, but may fail to, so this wait has a shorter deadline. */
        struct generation *generation;
        int rc = begin_flush(log, &offset, &generation);
        bool retry = rc == -BUS_ERR_PARTITION_OFFLINE;
        int64_t until_ns =
            retry && offline_deadline_ns < deadline_ns ? offline_deadline_ns : deadline_ns;

        if (rc == 0) {
            rc = flush_generation(log, generation, offset, deadline_ns);

            /* The kernel reports a writeback error only once, so a later flush would succeed and
             * prove nothing. Take the log offline even if its shm generation has changed since. */
            bool failed = rc == -BUS_ERR_KAFKA_STORAGE_ERROR;
            if (failed)
                log_set_offline(log);

            /* If the shm generation has ended during the attempt, its successor has taken over the
             * unflushed segments, so flush that one. */
            retry = rc == FLUSH_FENCED || (rc < 0 && !failed && is_superseded(log, generation));
            generation_unref(&generation);
        }

        if (!retry)
            return err_prefix(rc, "%s", log->name);
        if (clock_mono_ns() >= until_ns)
            return LOG_FLUSH_TIMED_OUT;
        struct timespec pause = timespec_of(RETRY_MS * NS_PER_MS);
        nanosleep(&pause, NULL);
    }
}

/*
 * Returns the newest segment that is indexed at least up to `offset`, or NULL. This is not always
 * the active segment: a busy log may have just rolled every time the flusher runs. A closed segment
 * that ends at `offset` is ignored, because it may have been compacted since.
 */
static const struct segment *
last_indexed_segment(const struct log *log, int64_t offset)
{
    for (size_t i = log->count; i > 0; i--) {
        const struct segment *segment = log->segments[i - 1];
        if (i < log->count && segment->next_offset <= offset)
            break;
        if (segment->index.loaded && segment->index.offset >= offset)
            return segment;
    }
    return NULL;
}

/* Advances the checkpoint to the indexed position, a batch boundary with a known offset. */
static void
compute_checkpoint(struct log *log, struct log_checkpoint *checkpoint)
{
    const struct segment *active = segments_active(log);
    checkpoint->generation = log->generation_number;
    checkpoint->log_start_offset = log->start_offset;
    log_record_arrivals(log);
    log_stamp_checkpoint(log, checkpoint);

    /* Opening a log finds unsaved leader epochs only in the batches after the checkpoint. While
     * there are such epochs, the position stays, and only the fields above change. */
    if (!epochs_allow_checkpoint(log))
        return;

    const struct segment *indexed = last_indexed_segment(log, checkpoint->durable_offset);
    if (indexed) {
        checkpoint->segment_base = indexed->base_offset;
        checkpoint->position = indexed->index.position;
        /* If a closed segment ends before a gap, the log continues at the base offset of the next
         * segment, and not after the last indexed batch. */
        checkpoint->durable_offset =
            indexed->index.complete ? indexed->next_offset : indexed->index.offset;
    }

    /* The active segment is empty just after a roll, and everything before it is indexed. */
    bool empty = active->index.loaded && active->index.offset < 0 && log->end_position == 0;
    if (empty && active->base_offset >= checkpoint->durable_offset) {
        checkpoint->segment_base = active->base_offset;
        checkpoint->position = 0;
        checkpoint->durable_offset = active->base_offset;
    }
}

static bool
checkpoints_differ(const struct log_checkpoint *a, const struct log_checkpoint *b)
{
    bool has_moved = a->segment_base != b->segment_base || a->position != b->position ||
                     a->durable_offset != b->durable_offset;
    bool bounds_differ =
        a->log_start_offset != b->log_start_offset || a->high_watermark != b->high_watermark;

    return has_moved || bounds_differ || a->generation != b->generation || a->flags != b->flags ||
           memcmp(&a->arrivals, &b->arrivals, sizeof a->arrivals) != 0;
}

/*
 * Returns true if saving `next` does more than shorten a recovery, and so must not wait for the
 * schedule. For example, compaction takes only the segments that lie before both the recovery
 * checkpoint and the transaction checkpoint. Requires log->mutex.
 */
static bool
is_save_urgent(
    const struct log *log, const struct log_checkpoint *next, const struct log_checkpoint *saved)
{
    MUST_HOLD(&log->mutex);

    bool delays_compaction =
        next->segment_base != saved->segment_base || txns_need_save(log, next->segment_base);
    return delays_compaction || next->generation != saved->generation ||
           next->flags != saved->flags;
}

/* Updates the schedule, and returns true if the checkpoints are due. Requires log->mutex. */
static bool
is_save_due(struct log *log, const struct log_checkpoint *next, const struct log_checkpoint *saved)
{
    MUST_HOLD(&log->mutex);

    struct log_manager *manager = log->manager;
    struct background_flush *flush = &log->background;
    int64_t now_ms = clock_mono_ms();

    pthread_mutex_lock(&manager->mutex);
    if (checkpoints_differ(next, saved) || txns_need_save(log, log->end_offset)) {
        save_schedule_change(&flush->schedule, now_ms, log->growth_bytes - flush->scheduled_bytes);
        flush->scheduled_bytes = log->growth_bytes;
    }

    bool is_due =
        manager->flushes.is_final ||
        now_ms >= save_schedule_due_ms(&flush->schedule, manager->config.checkpoint_interval_ms, 0);
    pthread_mutex_unlock(&manager->mutex);
    return is_due || is_save_urgent(log, next, saved);
}

/*
 * Returns true if busd is stopping while the latest checkpoint is only in /dev/shm. That checkpoint
 * must reach the disk, so that the offsets of a memory topic continue after a reboot.
 */
static bool
must_move_to_disk(struct log *log)
{
    pthread_mutex_lock(&log->manager->mutex);
    bool must_move = log->manager->flushes.is_final && log->is_checkpoint_in_memory;
    pthread_mutex_unlock(&log->manager->mutex);
    return must_move;
}

int
log_background_flush(struct log *log, struct log_checkpoint *checkpoint, bool *advanced)
{
    struct shm_tail tail;
    *advanced = false;
    struct log_checkpoint saved = log_get_checkpoint(log);
    *checkpoint = saved;

    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0)
        compute_checkpoint(log, checkpoint);
    bool is_due = rc == 0 && is_save_due(log, checkpoint, &saved);
    log->background.covered_bytes = log->growth_bytes;
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0 || tail.state != SHM_STATE_OPEN)
        return 0;

    /* Records are flushed in every pass, even if no checkpoint is due. */
    rc = log_flush(log, tail.end_offset, clock_mono_ns() + BACKGROUND_FLUSH_TIMEOUT_MS * NS_PER_MS);
    if (rc != LOG_FLUSHED || !is_due)
        return rc < 0 ? rc : 0;

    txns_save(log);
    *advanced = checkpoints_differ(checkpoint, &saved) || must_move_to_disk(log);
    return 0;
}
