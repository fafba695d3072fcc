/* SPDX-License-Identifier: Apache-2.0
 * Keeps zeros ahead of the tail of a log that grows fast, or that is flushed again and again. The
 * first touch of a page costs a writer several times what filling it costs; and a flush of bytes
 * that were only reserved takes half as long again, since the file system must note that they are
 * written now. A log that grows slowly goes without: zeros are memory, and writes to the disk. So
 * does one that grows by what busd appends for others, and one whose writers would wait longer for
 * the zeros than they gain: where the host has to find memory first, or no processor is free.
 */
#include "shm/zero_fill.h"

#include "base/check.h"
#include "base/clock.h"
#include "shm/append.h"
#include "storage/manager/manager_internal.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    LOCK_MS = 5,
    FLUSHED_BYTES = 8 * 1024 * 1024, /* ahead of a log that is flushed again and again */
    FLUSHES_PER_S = 20,              /* or more; see flush.interval.ms for those of busd itself */
    FLUSHES_MS = 100,                /* they are counted over so long at least */
    FLUSH_BYTES_MAX = 256 * 1024,    /* larger ones gain little, and the disk would write twice */
    FLUSHED_PIECE_BYTES = 64 * 1024, /* a flush writes whole folios of a mapped file */
    FAST_BYTES_PER_MS = 64 * 1024,   /* slower logs get nothing */
    FAST_AHEAD_MS = 50,              /* worth of growth that lies ahead of a fast log */
    FAST_BYTES_MAX = 128 * 1024 * 1024,
    FAST_PIECE_BYTES = 256 * 1024,
    WORTH_BYTES_PER_MS = 2 * 1024 * 1024, /* zeros that come slower are not worth it */
    REST_MS = 10000,                      /* and not tried again for so long */
};

/* Notes whether there are those who wait for flushes, and so cause many small ones. */
static void
count_flushes(struct log *log, int64_t now_ns, int64_t grown)
{
    struct log_fill *fill = &log->fill;
    int64_t ms = (now_ns - fill->turn_ns) / 1000000;
    fill->grown += grown;
    if (ms < FLUSHES_MS)
        return;
    /* Relaxed: a number that only says that something went on. */
    uint32_t turn =
        atomic_load_explicit(&log->generation->view.control->flush_turn, memory_order_relaxed);
    int32_t count = (int32_t)(turn - fill->turn);
    fill->flushed = INT64_C(1000) * count >= ms * FLUSHES_PER_S &&
                    fill->grown <= count * (int64_t)FLUSH_BYTES_MAX;
    fill->grown = 0;
    fill->turn = turn;
    fill->turn_ns = now_ns;
}

/* Bytes to have ahead, from what happened since the last look, which this one becomes. */
static int64_t
wanted(struct log *log, const struct shm_tail *tail, bool *flushed)
{
    struct log_fill *fill = &log->fill;
    int64_t now_ns = clock_mono_ns();
    int64_t ms = now_ns > fill->looked_ns ? (now_ns - fill->looked_ns) / 1000000 + 1 : 1;
    int64_t grown = fill->seq == tail->seq ? tail->position - fill->position : 0;
    if (fill->seq != tail->seq)
        fill->until = 0;
    count_flushes(log, now_ns, grown);
    *flushed = grown > 0 && fill->flushed && (log->options.flags & SHM_FLAG_FLUSH_ON_ACK);
    fill->seq = tail->seq;
    fill->position = tail->position;
    fill->looked_ns = now_ns;
    /* busd appends large batches by pwrite(), which makes new pages nearly as cheaply as zeros. */
    int64_t rate = (grown - fill->own) / ms;
    fill->own = 0;
    bool worth = rate >= FAST_BYTES_PER_MS && now_ns >= fill->rest_ns;
    int64_t bytes = worth ? rate * FAST_AHEAD_MS : 0;
    if (bytes > FAST_BYTES_MAX)
        bytes = FAST_BYTES_MAX;
    return *flushed && bytes < FLUSHED_BYTES ? FLUSHED_BYTES : bytes;
}

/* What is to be filled now: *path is its file, to be freed, or NULL for nothing. Returns whether
 * the log needs zeros, and so another look soon. Under log->mutex. */
static bool
plan(struct log *log, struct fill_range *range, bool *flushed, char **path)
{
    struct shm_tail tail;
    if (log_tail(log, &tail) < 0 || tail.state != SHM_STATE_OPEN || tail.sealed || log->memory)
        return false;
    struct segment *active = segments_active(log);
    int64_t bytes = wanted(log, &tail, flushed);
    int64_t from = log->fill.until > tail.position ? log->fill.until : tail.position;
    int64_t until = tail.position + bytes;
    if (until > active->reserved)
        until = active->reserved;
    until &= -(int64_t)FAST_PIECE_BYTES;
    /* Half of it at once: each time ends with a flush. */
    if (log->fill.until - tail.position >= bytes / 2 || from >= until)
        return bytes > 0;
    *range = (struct fill_range){
        .seq = tail.seq, .from = (size_t)from, .until = (size_t)until, .fd = -1};
    *path = segment_path(log, active);
    return true;
}

/* One piece, so that neither writers nor the loop wait for long. Returns its bytes, 0 when it has
 * to wait, or a failure. */
static int
fill_piece(struct log *log, const struct fill_range *all, size_t at, size_t piece)
{
    MUST(at >= all->from && at < all->until);
    struct fill_range range = *all;
    size_t end = (at / piece + 1) * piece;
    range.from = at;
    range.until = end < all->until ? end : all->until;
    int rc = FILL_NOT_NOW;
    pthread_mutex_lock(&log->mutex);
    if (log->generation && log->fill.seq == all->seq)
        rc = shm_fill(&log->generation->view, &range, clock_mono_ns() + LOCK_MS * INT64_C(1000000));
    if (rc == FILL_DONE)
        log->fill.until = (int64_t)range.until;
    pthread_mutex_unlock(&log->mutex);
    if (rc == FILL_DONE)
        return (int)(range.until - at);
    return rc < 0 ? rc : 0;
}

/* A failure to write ends it, and harms nobody: whoever appends there meets it by himself. */
static void
fill_range(struct log *log, const struct fill_range *range, bool flushed)
{
    size_t piece = flushed ? FLUSHED_PIECE_BYTES : FAST_PIECE_BYTES;
    size_t at = range->from;
    int filled;
    int64_t began_ns = clock_mono_ns();
    while (at < range->until && (filled = fill_piece(log, range, at, piece)) > 0)
        at += (size_t)filled;
    int64_t now_ns = clock_mono_ns();
    /* An end before that says more of the lock. */
    if (at >= range->until &&
        (int64_t)(at - range->from) < (now_ns - began_ns) / 1000000 * WORTH_BYTES_PER_MS)
        log->fill.rest_ns = now_ns + REST_MS * INT64_C(1000000);
    if (flushed && fdatasync(range->fd) < 0)
        log_go_offline(log);
}

bool
log_fill(struct log *log)
{
    struct fill_range range;
    bool flushed = false;
    char *path = NULL;
    pthread_mutex_lock(&log->mutex);
    bool again = plan(log, &range, &flushed, &path);
    pthread_mutex_unlock(&log->mutex);
    if (!path)
        return again;
    range.fd = open(path, O_RDWR | O_CLOEXEC);
    free(path);
    if (range.fd < 0)
        return again;
    fill_range(log, &range, flushed);
    close(range.fd);
    return again;
}
