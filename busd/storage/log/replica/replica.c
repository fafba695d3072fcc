/* SPDX-License-Identifier: Apache-2.0
 * The role and the watermarks of a replica, and appends of the leader's batches to a follower.
 *
 * A log is unreplicated, a leader or a follower, and may change from any role to any other.
 * Invariants:
 *
 * - No direct writer outlasts the role and the epoch in which it has attached.
 * - replicated_offset <= high_watermark <= end_offset, and none falls within an shm generation.
 * - A follower stores the leader's bytes unchanged, and records a gap on disk before it writes the
 *   batch after that gap.
 *
 * An append to a follower first checks all batches. It then repeats choose_step(), which names what
 * the next batch still needs, until all are written. See docs/design/replication.md.
 */
#include "storage/log/replica/replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "shm/channel.h"
#include "shm/wait.h"
#include "storage/log/deferred.h"
#include "storage/log/generation_roll.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/reserve.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

/* ---- roles ----------------------------------------------------------------------------------- */

void
log_assign_role(struct log *log, enum log_role role, int32_t leader_epoch)
{
    MUST_HOLD(&log->mutex);

    uint32_t flags = log->options.flags & ~(uint32_t)LOG_ROLE_FLAGS;
    if (role != LOG_ROLE_UNREPLICATED)
        flags |= SHM_FLAG_REPLICATED;
    if (role == LOG_ROLE_FOLLOWER)
        flags |= SHM_FLAG_FOLLOWER;
    log->options.flags = flags;
    log->options.role = role;
    log->options.leader_epoch = leader_epoch;
}

/* Requires log->mutex, and also log->maintenance_lock if `ends_generation` is set. */
static int
change_role(struct log *log, enum log_role role, int32_t leader_epoch, bool ends_generation)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    int64_t durable_offset = 0;
    int rc = ends_generation ? log_end_generation(log, &durable_offset) : log_tail(log, &tail);
    if (rc < 0)
        return rc;

    /* Consumers could read all records of an unreplicated log, so those must remain visible. */
    if (!log_is_replicated(log))
        log->high_watermark = log->end_offset;

    enum log_role old_role = log->options.role;
    int32_t old_epoch = log->options.leader_epoch;
    log_assign_role(log, role, leader_epoch);
    rc = epochs_note_role(log);
    if (rc < 0) /* a leader must not append in an epoch that it has not noted */
        log_assign_role(log, old_role, old_epoch);
    else if (old_role == LOG_ROLE_FOLLOWER && role != LOG_ROLE_FOLLOWER)
        log->promoted_ms = clock_mono_ms();

    /* A fenced generation needs its successor, even if the role could not be changed. */
    int rolled = ends_generation ? generation_roll(log, false, durable_offset) : 0;
    if (rolled == 0)
        log_publish_settings(log);
    return rc < 0 ? rc : rolled;
}

int
log_set_role(struct log *log, enum log_role role, int32_t leader_epoch)
{
    int rc = 0;
    pthread_mutex_lock(&log->mutex);
    bool changes = role != log->options.role || leader_epoch != log->options.leader_epoch;

    /* Only the end of the shm generation stops a direct writer that is suspended inside an append.
     * A change to or from an unreplicated log needs a new control page too, because
     * SHM_FLAG_REPLICATED is fixed for a page. Any other change touches no file, and so does not
     * have to wait for maintenance. */
    bool ends_generation =
        log->access.has_direct_writer || log_is_replicated(log) != (role != LOG_ROLE_UNREPLICATED);
    if (changes && !ends_generation)
        rc = change_role(log, role, leader_epoch, false);
    pthread_mutex_unlock(&log->mutex);
    if (!changes || !ends_generation)
        return rc;

    if (!log_maintenance_trylock(log))
        return LOG_REPLICA_BUSY;
    pthread_mutex_lock(&log->mutex);
    rc = change_role(log, role, leader_epoch, true);
    pthread_mutex_unlock(&log->mutex);
    pthread_mutex_unlock(&log->maintenance_lock);
    return rc;
}

int
log_fence_writers(struct log *log)
{
    if (!log_maintenance_trylock(log))
        return LOG_REPLICA_BUSY;
    pthread_mutex_lock(&log->mutex);
    int rc = log->access.has_direct_writer ? log_evict(log) : 0;
    pthread_mutex_unlock(&log->mutex);
    pthread_mutex_unlock(&log->maintenance_lock);
    return rc;
}

/* ---- watermarks ------------------------------------------------------------------------------ */

/* Wakes the direct writers that wait for replication, if there can be any. Requires log->mutex. */
static void
wake_writers(struct log *log)
{
    MUST_HOLD(&log->mutex);
    if (log->access.has_direct_writer && log->generation)
        wait_word_wake(&log->generation->mapping.control->replicated_seq);
}

static void
raise_watermarks(
    struct log *log, const struct shm_tail *tail, int64_t high_watermark, int64_t replicated_offset)
{
    struct shm_partition *mapping = &log->generation->mapping;
    high_watermark = min_i64(high_watermark, log->end_offset);
    bool has_moved = high_watermark > log->high_watermark;
    if (has_moved) {
        int64_t previous = log->high_watermark;
        log->high_watermark = high_watermark;
        /* Seq_cst: the release pairs with visible_end() in cursor.c, and the total order with the
         * flag in wait.c ensures that shm_wake() sees a sleeping reader. */
        atomic_store_explicit(
            &mapping->control->high_watermark, high_watermark, memory_order_seq_cst);
        if (log->options.flags & SHM_FLAG_CHANNELS)
            channels_wake_range(mapping, tail, previous, high_watermark);
    }

    replicated_offset = min_i64(replicated_offset, log->high_watermark);
    if (replicated_offset > log->replicated_offset) {
        log->replicated_offset = replicated_offset;
        /* Seq_cst: as above, for read_durable. It also pairs with the load by a writer that waits
         * for its batch to be replicated. */
        atomic_store_explicit(
            &mapping->control->replicated_offset, replicated_offset, memory_order_seq_cst);
        wake_writers(log);
        has_moved = true;
    }

    if (has_moved)
        shm_wake(mapping);
}

void
log_set_watermarks(struct log *log, int64_t high_watermark, int64_t replicated_offset)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    if (log_is_replicated(log) && log_tail(log, &tail) == 0)
        raise_watermarks(log, &tail, high_watermark, replicated_offset);
    pthread_mutex_unlock(&log->mutex);
}

void
log_set_below_min_isr(struct log *log, bool is_below)
{
    pthread_mutex_lock(&log->mutex);
    bool was_below = log->options.flags & SHM_FLAG_BELOW_MIN_ISR;
    if (log->options.role == LOG_ROLE_LEADER && is_below != was_below) {
        log->options.flags ^= SHM_FLAG_BELOW_MIN_ISR;
        log_publish_settings(log);
        wake_writers(log);
    }
    pthread_mutex_unlock(&log->mutex);
}

int64_t
log_arm(struct log *log)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    if (log->generation) {
        /* Seq_cst: pairs with announce() in shm/append.c. The tail is read with acquire loads only,
         * so a fence must order them after the store. */
        atomic_store_explicit(&log->generation->mapping.control->armed, 1, memory_order_seq_cst);
        atomic_thread_fence(memory_order_seq_cst);
    }

    (void)log_tail(log, &tail);
    int64_t end_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);
    return end_offset;
}

void
log_raise_start_offset(struct log *log, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    offset = min_i64(offset, log->high_watermark);
    if (offset > log->start_offset && offset > log->leader_start_offset) {
        log->leader_start_offset = offset;
        log_wake_maintenance(log);
    }
    pthread_mutex_unlock(&log->mutex);
}

/* ---- appends to a follower ------------------------------------------------------------------- */

/*
 * A follower's control page has no direct writers, so log->mutex takes the place of the append
 * lock.
 */

/* What must happen before the next batch can be written. */
enum follower_step {
    STEP_WRITE = LOG_REPLICA_BUSY + 1,
    STEP_EXTEND,    /* preallocate more of the active segment */
    STEP_ADD_SPARE, /* the active segment is full */
    STEP_ROLL,
    STEP_ENLARGE,   /* the batch is larger than the mapping of an empty segment */
    STEP_ALLOW_GAP, /* record on disk that there is a gap */
};

/* The batches that remain to be appended. Their headers are valid. */
struct follower_append {
    const uint8_t *bytes; /* borrowed */
    size_t n;
    int64_t last_gap_offset; /* base offset of the last batch that follows a gap; -1 if none */
};

static struct batch_header
header_at(const struct follower_append *append, size_t at)
{
    struct batch_header header;
    int rc = batch_header_read(append->bytes + at, append->n - at, &header);
    MUST(rc == BATCH_OK);
    return header;
}

static int
invalid_batch_error(const struct log *log, int64_t offset, const char *reason)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "%s: cannot append the leader's batch at offset %" PRId64 ": %s", log->name, offset,
        reason);
}

/* Checks all batches, and skips those that the log already has. Runs without a lock. */
static int
check_batches(struct log *log, const struct log_bounds *bounds, struct follower_append *append)
{
    struct batch_header header;
    int64_t offset = bounds->end_offset;
    int32_t epoch = log_last_epoch(log);
    size_t skipped = 0;
    for (size_t at = 0; at < append->n; at += batch_bytes(&header)) {
        if (batch_header_read(append->bytes + at, append->n - at, &header) != BATCH_OK)
            return invalid_batch_error(log, offset, "it is incomplete or has an invalid header");

        /* The caller repeats a call that has appended only some of the batches. */
        bool is_first = at == skipped;
        if (is_first && batch_next_offset(&header) <= offset) {
            skipped += batch_bytes(&header);
            continue;
        }

        /* A follower that starts again does so at its leader's start offset, which may lie inside a
         * batch. So an empty log accepts an overlap, but only with its first batch. */
        if (header.base_offset < offset && !(is_first && bounds->start_offset == offset))
            return invalid_batch_error(log, header.base_offset, "it overlaps the previous batch");

        /* Epochs never fall within a log, and no batch can be newer than the current leader. */
        if (header.leader_epoch < epoch || header.leader_epoch > bounds->leader_epoch)
            return invalid_batch_error(log, header.base_offset, "its leader epoch is out of order");

        /* A segment counts its offsets in 32 bits, so not even an empty one could hold this
         * batch. */
        if (batch_next_offset(&header) - 1 - offset > INT32_MAX)
            return invalid_batch_error(log, header.base_offset, "it follows too large a gap");

        /* The CRC does not cover the base offset. Compaction adds a checksum of it to each batch
         * after a gap, so a gap without that checksum means a corrupt offset. */
        if (header.base_offset > offset && !batch_may_follow_gap(header.attributes, header.count))
            return invalid_batch_error(
                log, header.base_offset, "it follows a gap, but its offset has no checksum");
        if (!batch_crc_ok(append->bytes + at, batch_bytes(&header)))
            return invalid_batch_error(log, header.base_offset, "its CRC is wrong");

        if (header.base_offset > offset)
            append->last_gap_offset = header.base_offset;
        offset = batch_next_offset(&header);
        epoch = header.leader_epoch;
    }

    append->bytes += skipped;
    append->n -= skipped;
    return 0;
}

/* Returns true if a batch at `position` belongs in the active segment. Requires log->mutex. */
static bool
fits_segment(const struct log *log, const struct batch_header *header, int64_t position)
{
    MUST_HOLD(&log->mutex);
    return position + (int64_t)batch_bytes(header) <= prealloc_roll_position(log) &&
           batch_next_offset(header) - segments_active(log)->base_offset <= INT32_MAX;
}

static int
check_appendable(const struct log *log, const struct shm_tail *tail)
{
    if (tail->state != SHM_STATE_OPEN)
        return err_set(BUS_ERR_PARTITION_OFFLINE,
            "%s is offline after a failed flush; see the busd log", log->name);

    /* Maintenance can rebuild the log at any time, and find it shorter. The leader's next batches
     * would then look as if they followed a gap from compaction, and this replica would never fetch
     * the missing records. */
    if (log->loss != LOG_LOSS_NONE)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "%s has lost records", log->name);
    return 0;
}

/* Returns an enum follower_step, LOG_REPLICA_BUSY or an error. Requires log->mutex. */
static int
choose_step(struct log *log, const struct follower_append *append)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    int rc = log_tail(log, &tail);
    if (rc == 0)
        rc = check_appendable(log, &tail);
    if (rc < 0)
        return rc;

    log->writers_seen = true;
    prealloc_add_writer(log);
    const struct segment *active = segments_active(log);
    struct batch_header first = header_at(append, 0);
    int64_t bytes = (int64_t)batch_bytes(&first);
    log->replica_batch_bytes = bytes;

    /* An empty segment takes a batch of any size, since a roll would not help. A bounded memory
     * topic must delete its oldest segment before it gets another. */
    bool must_roll =
        tail.sealed || (tail.position > 0 && !fits_segment(log, &first, tail.position));
    if (must_roll && prealloc_awaits_retention(log)) {
        log_request_size_check(log);
        return LOG_REPLICA_BUSY;
    }
    if (must_roll)
        return log->spare ? STEP_ROLL : STEP_ADD_SPARE;

    /* The leader may have accepted a batch that is larger than this whole segment can become. */
    if (bytes > active->capacity)
        return STEP_ENLARGE;
    if (tail.position + bytes > active->allocated)
        return STEP_EXTEND;

    /* Readers and recovery accept gaps only up to the saved rewritten offset. A gap at the start of
     * a segment also needs the file's final name: under a spare name, recovery could not tell that
     * gap from lost records. */
    bool starts_with_gap = tail.position == 0 && first.base_offset > tail.end_offset;
    if (append->last_gap_offset > log->rewritten_offset ||
        (starts_with_gap && !active->may_start_with_gap))
        return STEP_ALLOW_GAP;

    return STEP_WRITE;
}

/* Writes `bytes` at the tail and publishes them. Requires log->mutex. */
static int
write_and_publish(struct log *log, const uint8_t *batches, size_t bytes, int64_t next_offset)
{
    MUST_HOLD(&log->mutex);

    struct shm_partition *mapping = &log->generation->mapping;
    const struct segment *active = segments_active(log);
    struct shm_segment *mapped;
    int rc = shm_partition_segment(mapping, active->seq, &mapped);
    if (rc < 0)
        return rc;
    int fd = shm_partition_get_fd(mapping, mapped);
    if (fd < 0)
        return fd;

    errno = ENOSPC; /* for a short write */
    ssize_t written = pwrite(fd, batches, bytes, log->end_position);
    int errnum = errno;
    shm_segment_put_fd(mapped, fd);
    if (written != (ssize_t)bytes) {
        /* After a failure of the disk, go offline: a rebuild would fail in a loop, and hold up the
         * leader's commits. Whole batches may lie past the end now. The rebuild publishes or erases
         * them, or the next start does if the log is offline. */
        if (errnum == EIO || errnum == EROFS)
            shm_go_offline(mapping);
        else
            (void)log_mark_corrupt(log, "a write to the active segment failed");
        return err_sys(errnum, "%s: cannot write %zu bytes to a segment", log->name, bytes);
    }

    uint64_t seen = SHM_PUBLISHED(log->end_position, log->end_offset - active->base_offset);
    uint64_t next =
        SHM_PUBLISHED(log->end_position + (int64_t)bytes, next_offset - active->base_offset);
    /* Release: pairs with the acquire in shm_slot_read(). It fails if a flush has just failed. */
    if (!atomic_compare_exchange_strong_explicit(
            &mapping->control->slots[active->seq % SHM_SLOTS].published, &seen, next,
            memory_order_release, memory_order_relaxed))
        return log_mark_corrupt(log, "the tail of a follower has changed");
    return 0;
}

/* Appends as many batches as fit, at least one, with one system call. Requires log->mutex. */
static int
write_batches(struct log *log, struct follower_append *append)
{
    MUST_HOLD(&log->mutex);

    struct segment *active = segments_active(log);
    int64_t position = log->end_position, next_offset = log->end_offset;
    size_t bytes = 0;
    bool has_empty = false;
    int rc = 0;

    /* choose_step() has made room for the first batch. Take the next ones while they fit, and
     * record what must be known before they are in the file. */
    while (rc == 0 && bytes < append->n) {
        struct batch_header header = header_at(append, bytes);
        int64_t at = position + (int64_t)bytes;
        if (bytes > 0 && (!fits_segment(log, &header, at) ||
                             at + (int64_t)batch_bytes(&header) > active->allocated))
            break;

        rc = epochs_assign(log, header.leader_epoch, header.base_offset);
        if (rc == 0 && batch_has_txn_records(&header))
            rc = txns_enable(log, log->end_offset);
        has_empty |= header.count == 0;
        active->codecs |= 1u << batch_codec(&header);
        next_offset = batch_next_offset(&header);
        bytes += batch_bytes(&header);
    }

    if (rc == 0)
        rc = write_and_publish(log, append->bytes, bytes, next_offset);
    if (rc < 0) {
        /* Forget the epochs of the batches that were not written. */
        epochs_truncate(log, log->end_offset - 1);
        return rc;
    }

    for (size_t at = 0; log_has_txns(log) && at < bytes;) {
        struct batch_header header = header_at(append, at);
        txns_apply(log, append->bytes + at, &header);
        at += batch_bytes(&header);
    }

    /* check_batches() has verified the CRCs, so a read need not do so again. But a read passes over
     * a verified range without seeing its headers, and it must stop at an empty batch: a loss batch
     * is returned alone, and kafka-go panics on an empty batch after records. So a run with an
     * empty batch is not marked as verified. */
    if (!has_empty)
        range_set_add(&active->verified, position, position + (int64_t)bytes);
    log->replica_batch_bytes = 0;
    append->bytes += bytes;
    append->n -= bytes;

    struct shm_tail tail;
    rc = log_tail(log, &tail);
    if (rc == 0 && prealloc_is_needed(log, &tail))
        log_wake_maintenance(log);
    return rc;
}

/*
 * Durably allows gaps up to offset `gap`, and as far again, so that copying a compacted log takes
 * few flushes. Requires log->maintenance_lock.
 */
static int
allow_gap(struct log *log, int64_t gap)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    struct segment *active = segments_active(log);
    int64_t offset = log->rewritten_offset;
    if (gap > offset)
        offset = gap + min_i64(max_i64(gap - log->start_offset, 0), INT64_MAX - gap);
    pthread_mutex_unlock(&log->mutex);

    int rc = prealloc_rename_spares(log);
    if (rc == 0)
        rc = cleaner_state_save_rewritten(log, offset);
    if (rc < 0)
        return rc;

    pthread_mutex_lock(&log->mutex);
    log->rewritten_offset = offset;
    if (active)
        active->may_start_with_gap = true;
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    return 0;
}

/* Handles a failed preallocation. Returns 0 if the batch now fits, LOG_REPLICA_BUSY or DISK_FULL.
 */
static int
handle_full_disk(struct log *log, const struct follower_append *append)
{
    /* Equal disks fill together, and a follower that rejected what its leader has accepted would
     * leave the ISR. So a follower may take a part of the reserve. */
    enum log_reserve_status reserve = log_use_reserve(log, SPACE_DERIVED, append->bytes, append->n);
    if (reserve == LOG_RESERVE_USED)
        return 0;

    pthread_mutex_lock(&log->mutex);
    bool waits = reserve == LOG_RESERVE_BUSY || prealloc_awaits_space(log);
    pthread_mutex_unlock(&log->mutex);
    return waits ? LOG_REPLICA_BUSY : prealloc_full_error(log);
}

/* Requires log->maintenance_lock. */
static int
add_spare(struct log *log, int64_t unused)
{
    MUST_HOLD(&log->maintenance_lock);

    (void)unused;
    int rc = prealloc_ensure_spare(log, SPARE_NOW);
    pthread_mutex_lock(&log->mutex);
    if (rc == 0 && !log->spare && prealloc_has_failed(log) && !prealloc_awaits_retention(log))
        rc = prealloc_full_error(log);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/* Takes a step that changes files. Returns 0, LOG_REPLICA_BUSY or an error. */
static int
prepare_files(struct log *log, const struct follower_append *append, enum follower_step step)
{
    if (step == STEP_EXTEND) {
        struct batch_header first = header_at(append, 0);
        return log_run_now(log, prealloc_extend, (int64_t)batch_bytes(&first));
    }
    if (step == STEP_ADD_SPARE)
        return prealloc_defer_spare(log, add_spare, 0);
    if (step == STEP_ALLOW_GAP)
        return log_defer(log, allow_gap, append->last_gap_offset);

    /* Readers have mapped the segment with its current capacity. A new shm generation creates one
     * that is large enough for log->replica_batch_bytes. */
    MUST(step == STEP_ENLARGE);
    if (!log_maintenance_trylock(log))
        return LOG_REPLICA_BUSY;
    pthread_mutex_lock(&log->mutex);
    int rc = log_evict(log);
    pthread_mutex_unlock(&log->mutex);
    pthread_mutex_unlock(&log->maintenance_lock);
    return rc;
}

static int
append_batches(struct log *log, struct follower_append *append)
{
    int rc = 0, previous = STEP_WRITE;
    while (rc == 0 && append->n > 0) {
        pthread_mutex_lock(&log->mutex);
        int step = choose_step(log, append);
        if (step == STEP_WRITE)
            rc = write_batches(log, append);
        /* The event loop must not wait for the append lock, so the deadline is now. A positive
         * result means that the roll has not happened, and the caller tries again. */
        if (step == STEP_ROLL && (rc = shm_roll(&log->generation->mapping, clock_mono_ns())) > 0)
            rc = LOG_REPLICA_BUSY;
        pthread_mutex_unlock(&log->mutex);
        if (step < 0 || step == LOG_REPLICA_BUSY)
            return step;

        /* A preallocation returns 0 even on a full disk. The failure shows only in that the same
         * step is needed again. */
        if (step == previous && (step == STEP_EXTEND || step == STEP_ADD_SPARE))
            rc = handle_full_disk(log, append);
        else if (step != STEP_WRITE && step != STEP_ROLL)
            rc = prepare_files(log, append, (enum follower_step)step);
        previous = step;
    }
    return rc;
}

int
log_append_replica(struct log *log, const uint8_t *batches, size_t n)
{
    struct follower_append append = {.bytes = batches, .n = n, .last_gap_offset = -1};
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc < 0 || n == 0)
        return rc;
    if (bounds.role != LOG_ROLE_FOLLOWER)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "%s: cannot append the leader's batches, because this is not a follower", log->name);

    rc = check_batches(log, &bounds, &append);
    if (rc < 0 || append.n == 0)
        return rc;

    /* After DeleteRecords, the leader's log may start inside a batch. This log is then empty and
     * ends at that start offset, so it must go back to the start of the batch. */
    int64_t base_offset = header_at(&append, 0).base_offset;
    if (base_offset < bounds.end_offset)
        rc = log_restart_at(log, base_offset, NULL);
    return rc != 0 ? rc : append_batches(log, &append);
}

bool
log_has_lost_offset(struct log *log, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    bool is_lost = log->count > 0 && log->segments[segments_find(log, offset)]->is_loss;
    pthread_mutex_unlock(&log->mutex);
    return is_lost;
}
