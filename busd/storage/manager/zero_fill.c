/* SPDX-License-Identifier: Apache-2.0
 * Zero-fills ahead of the tail of a log that grows fast or is flushed often.
 *
 * A writer's first access to a page costs several times as much as zero-filling it. Flushing space
 * that was only preallocated takes 50% longer, because the file system must also mark the extents
 * as written.
 *
 * Zeros cost memory and disk writes, so three kinds of log get none: slow logs, logs that busd
 * itself appends to, and logs whose writers would wait longer for the zeros than they save (when
 * the host must first find memory, or no CPU is free).
 */
#include "shm/zero_fill.h"

#include "base/check.h"
#include "base/clock.h"
#include "storage/log/flush.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    APPEND_LOCK_TIMEOUT_MS = 5,
    FLUSH_AHEAD_BYTES = 8 * 1024 * 1024, /* fill distance for a frequently flushed log */
    FLUSHES_PER_S = 20,                  /* threshold for "frequently"; cf. flush.interval.ms */
    FLUSH_SAMPLE_MS = 100,               /* minimum window for counting flushes */
    FLUSH_BYTES_MAX = 256 * 1024,        /* larger flushes gain little and double the writes */
    FLUSH_CHUNK_BYTES = 64 * 1024,       /* a flush writes whole folios of a mapped file */
    FAST_BYTES_PER_MS = 64 * 1024,       /* slower logs are not filled */
    FAST_AHEAD_MS = 50,                  /* fill distance for a fast log, in time */
    FAST_BYTES_MAX = 128 * 1024 * 1024,
    FAST_CHUNK_BYTES = 256 * 1024,
    MIN_FILL_BYTES_PER_MS = 2 * 1024 * 1024, /* slower filling does not pay off */
    BACKOFF_MS = 10000,                      /* pause after filling was too slow */
};

/* Detects many small flushes, which means that producers are waiting for them. */
static void
count_flushes(struct log *log, int64_t now_ns, int64_t appended_bytes)
{
    struct zero_fill_state *fill = &log->zero_fill;
    int64_t ms = (now_ns - fill->flush_seq_ns) / NS_PER_MS;
    fill->appended_bytes += appended_bytes;
    if (ms < FLUSH_SAMPLE_MS)
        return;
    /* Relaxed: the counter is used only as a statistic. */
    uint32_t flush_seq =
        atomic_load_explicit(&log->generation->mapping.control->flush_seq, memory_order_relaxed);
    int32_t count = (int32_t)(flush_seq - fill->flush_seq);
    fill->frequent_flushes = INT64_C(1000) * count >= ms * FLUSHES_PER_S &&
                             fill->appended_bytes <= count * (int64_t)FLUSH_BYTES_MAX;
    fill->appended_bytes = 0;
    fill->flush_seq = flush_seq;
    fill->flush_seq_ns = now_ns;
}

/* Takes a new sample and returns how many bytes to keep zero-filled ahead of the tail. */
static int64_t
target_bytes(struct log *log, const struct shm_tail *tail, bool *frequent_flushes)
{
    struct zero_fill_state *fill = &log->zero_fill;
    int64_t now_ns = clock_mono_ns();
    int64_t ms = now_ns > fill->sampled_ns ? (now_ns - fill->sampled_ns) / NS_PER_MS + 1 : 1;
    int64_t appended_bytes = fill->seq == tail->seq ? tail->position - fill->position : 0;
    if (fill->seq != tail->seq)
        fill->until = 0;
    count_flushes(log, now_ns, appended_bytes);
    *frequent_flushes = appended_bytes > 0 && fill->frequent_flushes &&
                        (log->options.flags & SHM_FLAG_FLUSH_ON_ACK);
    fill->seq = tail->seq;
    fill->position = tail->position;
    fill->sampled_ns = now_ns;
    /* busd appends large batches with pwrite(), which allocates pages almost as cheaply as a fill.
     */
    int64_t rate = (appended_bytes - fill->broker_bytes) / ms;
    fill->broker_bytes = 0;
    bool worthwhile = rate >= FAST_BYTES_PER_MS && now_ns >= fill->backoff_until_ns;
    int64_t bytes = worthwhile ? rate * FAST_AHEAD_MS : 0;
    if (bytes > FAST_BYTES_MAX)
        bytes = FAST_BYTES_MAX;
    return *frequent_flushes && bytes < FLUSH_AHEAD_BYTES ? FLUSH_AHEAD_BYTES : bytes;
}

/*
 * Plans the next fill. If there is one, sets *path to its file, which the caller frees. Returns
 * true if the log needs zero-filling and should be checked again soon. Requires log->mutex.
 */
static bool
plan_fill(struct log *log, struct zero_fill_range *range, bool *frequent_flushes, char **path)
{
    struct shm_tail tail;
    if (log_tail(log, &tail) < 0 || tail.state != SHM_STATE_OPEN || tail.sealed || log->in_memory)
        return false;
    struct segment *active = segments_active(log);
    int64_t bytes = target_bytes(log, &tail, frequent_flushes);
    int64_t from = log->zero_fill.until > tail.position ? log->zero_fill.until : tail.position;
    int64_t until = tail.position + bytes;
    if (until > active->allocated)
        until = active->allocated;
    until &= -(int64_t)FAST_CHUNK_BYTES;
    /* Refill only when half is used up, because each fill ends with a flush. */
    if (log->zero_fill.until - tail.position >= bytes / 2 || from >= until)
        return bytes > 0;
    *range = (struct zero_fill_range){
        .seq = tail.seq, .from = (size_t)from, .until = (size_t)until, .fd = -1};
    *path = segment_path(log, active);
    return true;
}

/*
 * Fills one small chunk, so that writers and the event loop never wait long. Returns the number of
 * bytes filled, 0 if it cannot fill now, or an error.
 */
static int
fill_chunk(struct log *log, const struct zero_fill_range *all, size_t at, size_t chunk)
{
    MUST(at >= all->from && at < all->until);
    struct zero_fill_range range = *all;
    size_t end = (at / chunk + 1) * chunk;
    range.from = at;
    range.until = end < all->until ? end : all->until;
    int rc = ZERO_FILL_SKIPPED;
    pthread_mutex_lock(&log->mutex);
    if (log->generation && log->zero_fill.seq == all->seq)
        rc = shm_zero_fill(&log->generation->mapping, &range,
            clock_mono_ns() + APPEND_LOCK_TIMEOUT_MS * NS_PER_MS);
    if (rc == ZERO_FILL_DONE)
        log->zero_fill.until = (int64_t)range.until;
    pthread_mutex_unlock(&log->mutex);
    if (rc == ZERO_FILL_DONE)
        return (int)(range.until - at);
    return rc < 0 ? rc : 0;
}

/* A write error just ends the fill; a writer that appends there will get the error itself. */
static void
fill_range(struct log *log, const struct zero_fill_range *range, bool frequent_flushes)
{
    size_t chunk = frequent_flushes ? FLUSH_CHUNK_BYTES : FAST_CHUNK_BYTES;
    size_t at = range->from;
    int filled;
    int64_t start_ns = clock_mono_ns();
    while (at < range->until && (filled = fill_chunk(log, range, at, chunk)) > 0)
        at += (size_t)filled;
    int64_t now_ns = clock_mono_ns();
    /* A fill that ended early measures lock contention rather than fill speed. */
    if (at >= range->until &&
        (int64_t)(at - range->from) < (now_ns - start_ns) / NS_PER_MS * MIN_FILL_BYTES_PER_MS)
        log->zero_fill.backoff_until_ns = now_ns + BACKOFF_MS * NS_PER_MS;
    if (frequent_flushes && fdatasync(range->fd) < 0)
        log_set_offline(log);
}

bool
log_zero_fill(struct log *log)
{
    struct zero_fill_range range;
    bool frequent_flushes = false;
    char *path = NULL;
    pthread_mutex_lock(&log->mutex);
    bool again = plan_fill(log, &range, &frequent_flushes, &path);
    pthread_mutex_unlock(&log->mutex);
    if (!path)
        return again;
    range.fd = open(path, O_RDWR | O_CLOEXEC);
    free(path);
    if (range.fd < 0)
        return again;
    fill_range(log, &range, frequent_flushes);
    close(range.fd);
    return again;
}
