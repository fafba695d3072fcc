/* SPDX-License-Identifier: Apache-2.0
 * Zero-fills ahead of the tail of a log that has many small flushes.
 *
 * Flushing space that was only preallocated takes 50% longer, because the file system must also
 * mark the extents as written. Zeros cost memory and disk writes, so other logs get none.
 *
 * The next flush writes the zeros, and a producer waits for it. So a log is filled only as far as
 * it will grow in the next seconds, and never by much.
 */
#include "shm/zero_fill.h"
#include "base/lock_check.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/math.h"
#include "storage/log/preallocate_private.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    APPEND_LOCK_TIMEOUT_MS = 5,
    FLUSHES_PER_S = 20,            /* threshold for "frequently"; cf. flush.interval.ms */
    FLUSH_SAMPLE_MS = 100,         /* minimum window for counting flushes */
    FLUSH_BYTES_MAX = 64 * 1024,   /* larger flushes gain little and double the writes */
    FLUSH_CHUNK_BYTES = 64 * 1024, /* a flush writes whole folios of a mapped file */
    AHEAD_S = 3, /* half of this must outlast the interval between two maintenance passes */
    AHEAD_BYTES_MIN = 2 * FLUSH_CHUNK_BYTES,
    AHEAD_BYTES_MAX = 512 * 1024, /* takes about 50 ms on an SD card */
};

/* Measures the rate of a log with many small flushes, which show that producers wait for them. */
static void
count_flushes(struct log *log, int64_t now_ns, int64_t appended_bytes)
{
    struct zero_fill_state *fill = &log->prealloc->zero_fill;
    int64_t ms = (now_ns - fill->flush_seq_ns) / NS_PER_MS;
    fill->appended_bytes += appended_bytes;
    if (ms < FLUSH_SAMPLE_MS)
        return;

    /* Relaxed: the counter is used only as a statistic. */
    uint32_t flush_seq =
        atomic_load_explicit(&log->generation->mapping.control->flush_seq, memory_order_relaxed);
    int32_t count = (int32_t)(flush_seq - fill->flush_seq);
    bool is_frequent = INT64_C(1000) * count >= ms * FLUSHES_PER_S &&
                       fill->appended_bytes <= count * (int64_t)FLUSH_BYTES_MAX;
    fill->bytes_per_s = is_frequent ? 1000 * fill->appended_bytes / ms : 0;

    fill->appended_bytes = 0;
    fill->flush_seq = flush_seq;
    fill->flush_seq_ns = now_ns;
}

/* Takes a new sample. Returns true if the log should be zero-filled ahead of its tail. */
static bool
needs_fill(struct log *log, const struct shm_tail *tail)
{
    struct zero_fill_state *fill = &log->prealloc->zero_fill;
    int64_t appended_bytes = fill->seq == tail->seq ? tail->position - fill->position : 0;
    if (fill->seq != tail->seq)
        fill->until = 0;

    count_flushes(log, clock_mono_ns(), appended_bytes);
    fill->seq = tail->seq;
    fill->position = tail->position;
    return fill->bytes_per_s > 0 && (log->options.flags & SHM_FLAG_FLUSH_ON_ACK);
}

/*
 * Plans the next fill. If there is one, sets *path to its file, which the caller frees. Returns
 * true if the log grows so fast that the zeros will not last until the next periodic pass. Requires
 * log->mutex.
 */
static bool
plan_fill(struct log *log, struct zero_fill_range *range, char **path)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    if (log_tail(log, &tail) < 0 || tail.state != SHM_STATE_OPEN || tail.sealed || log->in_memory)
        return false;
    if (!needs_fill(log, &tail))
        return false;

    const struct zero_fill_state *fill = &log->prealloc->zero_fill;
    bool is_fast = AHEAD_S * fill->bytes_per_s > AHEAD_BYTES_MAX;
    int64_t ahead =
        is_fast ? AHEAD_BYTES_MAX : max_i64(AHEAD_S * fill->bytes_per_s, AHEAD_BYTES_MIN);

    struct segment *active = segments_active(log);
    int64_t from = max_i64(fill->until, tail.position);
    int64_t until = min_i64(tail.position + ahead, active->allocated);
    until &= -(int64_t)FLUSH_CHUNK_BYTES;

    /* Refill only when half is used up, because each fill delays a flush. */
    if (fill->until - tail.position >= ahead / 2 || from >= until)
        return is_fast;

    *range = (struct zero_fill_range){
        .seq = tail.seq, .from = (size_t)from, .until = (size_t)until, .fd = -1};
    *path = segment_path(log, active);
    return is_fast;
}

/*
 * Fills one small chunk, so that writers and the event loop never wait long. Returns the number of
 * bytes filled, 0 if it cannot fill now, or an error.
 */
static int
fill_chunk(struct log *log, const struct zero_fill_range *all, size_t at)
{
    MUST(at >= all->from && at < all->until);
    struct zero_fill_range range = *all;
    size_t end = (at / FLUSH_CHUNK_BYTES + 1) * FLUSH_CHUNK_BYTES;
    range.from = at;
    range.until = end < all->until ? end : all->until;

    int rc = ZERO_FILL_SKIPPED;
    pthread_mutex_lock(&log->mutex);
    if (log->generation && log->prealloc->zero_fill.seq == all->seq)
        rc = shm_zero_fill(&log->generation->mapping, &range,
            clock_mono_ns() + APPEND_LOCK_TIMEOUT_MS * NS_PER_MS);
    if (rc == ZERO_FILL_DONE)
        log->prealloc->zero_fill.until = (int64_t)range.until;
    pthread_mutex_unlock(&log->mutex);

    if (rc == ZERO_FILL_DONE)
        return (int)(range.until - at);
    return rc < 0 ? rc : 0;
}

/*
 * A write error just ends the fill; a writer that appends there will get the error itself. The
 * log's next flush writes the zeros. A flush here would hold up the maintenance of all other logs.
 */
static void
fill_range(struct log *log, const struct zero_fill_range *range)
{
    size_t at = range->from;
    int filled;
    while (at < range->until && (filled = fill_chunk(log, range, at)) > 0)
        at += (size_t)filled;
}

bool
log_zero_fill(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    struct zero_fill_range range;
    char *path = NULL;
    pthread_mutex_lock(&log->mutex);
    bool again = plan_fill(log, &range, &path);
    pthread_mutex_unlock(&log->mutex);
    if (!path)
        return again;

    range.fd = open(path, O_RDWR | O_CLOEXEC);
    free(path);
    if (range.fd < 0)
        return again;

    fill_range(log, &range);
    close(range.fd);
    return again;
}
