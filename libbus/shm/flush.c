/* SPDX-License-Identifier: Apache-2.0
 * Group commit among the writers of a partition. Flushes are numbered, and a waiter sleeps on the
 * futex bit of the flush that will cover its records.
 *
 * A thread in shm_flush() repeats these steps until the durable offset has reached its own:
 *
 *     the flush lock is free       take it, flush up to the tail, and wake the waiters
 *     its holder has stalled       take the lock over, and do the same
 *     otherwise                    sleep until the next flush ends, or may begin
 *
 * The durable offset only rises, and only if the page is still open after the flush. The design is
 * in docs/design/shared-memory.md.
 */
#include "shm/flush.h"

#include "base/clock.h"
#include "base/err.h"
#include "shm/append.h"
#include "shm/lock.h"
#include "shm/wait.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
    WAIT_MAX_MS = 20,   /* bounds each wait, since the flushing thread may have died */
    QUIET_NS = 30000,   /* stop gathering if nothing is appended for this long */
    GATHER_NS = 150000, /* limit on gathering, whatever the control page contains */
};

/* What a flush adds to `unfinished_flushes`. */
enum { CLIENT_FLUSH = 1, BUSD_FLUSH = 1 << 20 };

int64_t
shm_durable_offset(const struct shm_partition *mapping)
{
    /* Acquire: pairs with raise_durable(). */
    return atomic_load_explicit(&mapping->control->durable_offset, memory_order_acquire);
}

static void
raise_durable(struct shm_partition *mapping, int64_t offset)
{
    _Atomic int64_t *durable = &mapping->control->durable_offset;
    int64_t seen = atomic_load_explicit(durable, memory_order_relaxed);
    /* Seq_cst: the release pairs with shm_durable_offset(). The total order with the doorbell flag
     * in wait.c guarantees that shm_wake() sees a reader that is waiting for this offset. */
    while (seen < offset && !atomic_compare_exchange_weak_explicit(durable, &seen, offset,
                                memory_order_seq_cst, memory_order_relaxed)) {
    }
}

bool
shm_has_new_directory(const struct shm_partition *mapping)
{
    /* Acquire: pairs with shm_set_directory_durable(). */
    return atomic_load_explicit(&mapping->control->new_directory, memory_order_acquire) != 0;
}

void
shm_set_directory_durable(struct shm_partition *mapping)
{
    if (!shm_has_new_directory(mapping))
        return;
    /* Release: pairs with shm_has_new_directory(). */
    atomic_store_explicit(&mapping->control->new_directory, 0, memory_order_release);
    wait_word_wake(&mapping->control->durable_seq);
}

bool
shm_has_unfinished_flush(const struct shm_partition *mapping)
{
    /* Seq_cst: pairs with flush_now(). */
    return atomic_load_explicit(&mapping->control->unfinished_flushes, memory_order_seq_cst) != 0;
}

bool
shm_has_unfinished_client_flush(const struct shm_partition *mapping)
{
    /* Seq_cst: pairs with flush_now(). */
    uint32_t count =
        atomic_load_explicit(&mapping->control->unfinished_flushes, memory_order_seq_cst);
    return count % BUSD_FLUSH != 0;
}

static int
check_state(const struct shm_control *control)
{
    /* Acquire: pairs with the store in shm_fence(). */
    switch (atomic_load_explicit(&control->state, memory_order_acquire)) {
    case SHM_STATE_OPEN:
        return 0;
    case SHM_STATE_DELETED:
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "the topic was deleted");
    case SHM_STATE_FENCED:
    default: /* corrupt; busd will start a new shm generation */
        return FLUSH_FENCED;
    case SHM_STATE_OFFLINE:
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "the partition is offline because of a failed flush or corrupt data: see the busd log");
    }
}

/* A failed flush is final: the kernel may have dropped the pages, and reports it only once. */
static int
sync_failed(struct shm_partition *mapping)
{
    int rc = err_sys(errno, "flush a segment");
    uint32_t state = shm_go_offline(mapping);
    /* If the generation has ended already, taking this page offline does not reach its
     * successor. */
    mapping->late_flush_failure |=
        state != SHM_STATE_OPEN && state != SHM_STATE_OFFLINE && state != SHM_STATE_DELETED;
    err_prefix(rc, "taking the partition offline, because a failed flush cannot be retried");
    return -BUS_ERR_KAFKA_STORAGE_ERROR;
}

/*
 * Returns the oldest unflushed segment that still has a slot. Sets *complete if no older segment is
 * unflushed.
 */
static int64_t
first_dirty_segment(const struct shm_partition *mapping, int64_t durable,
    const struct shm_tail *tail, bool *complete)
{
    int64_t first = tail->seq, base_offset = tail->base_offset;
    struct shm_tail older;
    while (base_offset > durable && first > 0 && tail->seq - first < SHM_SLOTS - 1 &&
           shm_slot_read(mapping->control, first - 1, &older)) {
        base_offset = older.base_offset;
        first--;
    }
    *complete = base_offset <= durable;
    return first;
}

/* Returns the number of the active segment. Acquire: pairs with activate_spare() in append.c. */
static int64_t
active_segment_seq(const struct shm_partition *mapping)
{
    return atomic_load_explicit(&mapping->control->active_seq, memory_order_acquire);
}

/*
 * Syncs the file of `fd`, or the segment's mapping if that is -1. Returns false with errno set. On
 * FUSE, a signal for the program's thread can interrupt the call, which is no failure of the disk.
 */
static bool
sync_data(const struct shm_segment *segment, int fd)
{
    while ((fd < 0 ? msync(segment->bytes, segment->capacity, MS_SYNC) : fdatasync(fd)) < 0)
        if (errno != EINTR)
            return false;
    return true;
}

/* Syncs a segment, and before it the file system if `with_file_system` is set. */
static int
sync_segment(
    struct shm_partition *mapping, const struct shm_segment *segment, bool with_file_system)
{
    /* The descriptor was closed to save descriptors, and a new one would need busd. */
    if (segment->fd < 0 && !with_file_system && segment->capacity == segment->full_capacity) {
        /* This is fdatasync() on the mapped file, unless the guard has replaced the mapping. */
        if (!sync_data(segment, -1))
            return sync_failed(mapping);
        if (!segment->corrupt)
            return 0;
    }

    int fd = shm_partition_get_fd(mapping, segment);
    if (fd < 0)
        return fd;
    int rc =
        (with_file_system && syncfs(fd) < 0) || !sync_data(segment, fd) ? sync_failed(mapping) : 0;
    shm_segment_put_fd(segment, fd);
    return rc;
}

/*
 * Syncs the segments from the durable offset to the tail, oldest first. If more segments are
 * unflushed than there are slots, only busd knows the oldest ones. In that case, syncs the whole
 * file system first and then the remaining segments, which also flushes the disk's write cache.
 * That is also the only way to flush a directory that busd has not flushed.
 */
static int
sync_segments(struct shm_partition *mapping, int64_t durable, const struct shm_tail *tail)
{
    bool complete;
    int64_t first = first_dirty_segment(mapping, durable, tail, &complete);
    complete = complete && !shm_has_new_directory(mapping);

    for (int64_t seq = first; seq <= tail->seq; seq++) {
        struct shm_segment *segment;
        int rc = shm_partition_segment(mapping, seq, &segment);
        if (rc == 0)
            rc = sync_segment(mapping, segment, !complete);
        /* Retention has already deleted the segment, so it needs no flush. */
        if (rc == -BUS_ERR_RESOURCE_NOT_FOUND && seq < active_segment_seq(mapping))
            continue;
        if (rc < 0)
            return rc;
        complete = true;
    }

    shm_set_directory_durable(mapping);
    return 0;
}

/*
 * Briefly waits for the writers that the last flush woke, since they often append again at once.
 * Including them doubles the group size; otherwise two groups would flush alternately.
 */
static void
gather_writers(const struct shm_partition *mapping)
{
    int64_t expected =
        atomic_load_explicit(&mapping->control->flush_expected, memory_order_relaxed);
    if (expected == 0)
        return;

    struct shm_tail tail;
    int64_t seen = -1, now_ns = clock_mono_ns();
    int64_t quiet_ns = now_ns, until_ns = now_ns + GATHER_NS;
    while (now_ns < until_ns && shm_partition_tail(mapping, &tail) == 0 &&
           tail.end_offset < expected) {
        if (tail.end_offset != seen)
            quiet_ns = now_ns + QUIET_NS;
        else if (now_ns >= quiet_ns)
            break;
        seen = tail.end_offset;
        sched_yield();
        now_ns = clock_mono_ns();
    }
}

/* Returns the futex bit on which the waiters for this flush sleep. */
static uint32_t
futex_bit(uint32_t flush_seq)
{
    return UINT32_C(1) << flush_seq % 32;
}

/*
 * Flushes up to the tail. The state is checked afterwards for two reasons: after the shm generation
 * has ended, the source may have returned a different segment; and if another writer's flush
 * failed, this one may have succeeded only because the dirty pages were dropped.
 */
static int
flush_now(struct shm_partition *mapping, int64_t offset, struct shm_tail *tail)
{
    int rc = shm_partition_tail(mapping, tail);
    if (rc < 0)
        return rc;
    if (tail->end_offset < offset)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the log ends at offset %lld, so it cannot be flushed up to %lld",
            (long long)tail->end_offset, (long long)offset);

    /* A process that dies during the flush may take a writeback error with it. The count then stays
     * raised, which shows busd that a result is missing. */
    uint32_t unit = mapping->flushes_for_busd ? BUSD_FLUSH : CLIENT_FLUSH;
    /* Seq_cst: a caller of shm_has_unfinished_flush() sees either the count or the result. */
    atomic_fetch_add_explicit(&mapping->control->unfinished_flushes, unit, memory_order_seq_cst);
    rc = sync_segments(mapping, shm_durable_offset(mapping), tail);
    atomic_fetch_sub_explicit(&mapping->control->unfinished_flushes, unit, memory_order_seq_cst);

    if (rc == 0)
        rc = check_state(mapping->control);
    if (rc == 0)
        raise_durable(mapping, tail->end_offset);
    return rc;
}

/*
 * Wakes all waiters for flush `flush_seq`, and one waiter for the next flush, which will find the
 * lock free and perform it. Returns the number of waiters for this flush.
 */
static long
wake_flush_waiters(struct shm_control *control, uint32_t flush_seq)
{
    _Atomic uint32_t *word = &control->durable_seq;
    /* Release: pairs with the acquire in shm_flush(). */
    atomic_fetch_add_explicit(word, 1, memory_order_release);
    long woken =
        syscall(SYS_futex, word, FUTEX_WAKE_BITSET, INT_MAX, NULL, NULL, futex_bit(flush_seq));
    syscall(SYS_futex, word, FUTEX_WAKE_BITSET, 1, NULL, NULL, futex_bit(flush_seq + 1));
    return woken;
}

static int64_t
clamp_timeout_ms(int64_t ms)
{
    if (ms < FLUSH_TIMEOUT_MS_MIN)
        return FLUSH_TIMEOUT_MS_MIN;
    return ms < FLUSH_TIMEOUT_MS_MAX ? ms : FLUSH_TIMEOUT_MS_MAX;
}

/* Relaxed, here and in adapt_timeout(): any value is correct. */
static int64_t
timeout_ms(const struct shm_control *control)
{
    return clamp_timeout_ms(atomic_load_explicit(&control->flush_timeout_ms, memory_order_relaxed));
}

/*
 * Sets the flush timeout to twice the expected duration of a flush. With a fixed timeout, every
 * waiter on a slow disk would in turn take the lock over and flush.
 */
static void
adapt_timeout(struct shm_control *control, int64_t flush_ms)
{
    atomic_store_explicit(
        &control->flush_timeout_ms, (uint32_t)clamp_timeout_ms(2 * flush_ms), memory_order_relaxed);
}

/* Performs one flush. The caller holds the flush lock, and this function releases it. */
static int
flush_locked(struct shm_partition *mapping, int64_t offset)
{
    MUST_HOLD_SHM(&mapping->control->flush_lock);

    struct shm_control *control = mapping->control;
    struct shm_tail tail, later;
    gather_writers(mapping);
    int64_t before = shm_durable_offset(mapping);

    /* Seq_cst: pairs with the load in shm_flush(). A waiter that read the old number had already
     * appended, so the following read of the tail includes its records. If a CPU reorders that
     * read, the waiter merely sleeps for WAIT_MAX_MS. */
    uint32_t flush_seq =
        atomic_fetch_add_explicit(&control->flush_seq, 1, memory_order_seq_cst) + 1;
    int64_t start_ns = clock_mono_ns();
    int rc = flush_now(mapping, offset, &tail);

    /* If another flush has started, this thread may have been stopped, so its time says nothing
     * about the disk. Relaxed: see timeout_ms(). */
    if (atomic_load_explicit(&control->flush_seq, memory_order_relaxed) == flush_seq)
        adapt_timeout(control, (clock_mono_ns() - start_ns) / NS_PER_MS);

    shm_unlock(&control->flush_lock);
    long woken = wake_flush_waiters(control, flush_seq);

    /* Estimate for gather_writers() that the woken writers append as much again as was flushed. */
    bool expect_more = rc == 0 && woken > 0 && shm_partition_tail(mapping, &later) == 0;
    atomic_store_explicit(&control->flush_expected,
        expect_more ? later.end_offset + (tail.end_offset - before) : 0, memory_order_relaxed);

    /* Readers with CURSOR_DURABLE wait for the durable offset. */
    shm_wake(mapping);
    return rc;
}

/* Performs one flush without the lock, for a thread that cannot take it. */
static int
flush_unlocked(struct shm_partition *mapping, int64_t offset)
{
    struct shm_tail tail;
    int rc = flush_now(mapping, offset, &tail);
    wait_word_wake(&mapping->control->durable_seq);
    shm_wake(mapping);
    return rc;
}

static bool
is_locked(enum shm_lock_status lock)
{
    return lock == SHM_LOCK_TAKEN || lock == SHM_LOCK_OWNER_DIED;
}

/* Works like flush_locked() after a takeover, which also covers the previous holder's waiters. */
static int
flush_taken_over(struct shm_partition *mapping, int64_t offset)
{
    int rc = flush_locked(mapping, offset);
    wait_word_wake(&mapping->control->durable_seq);
    return rc;
}

/*
 * Takes the lock over if the same flush has held it for the flush timeout. Returns true if so. Only
 * one waiter succeeds; the others see a new holder and wait for it.
 */
static bool
take_over_if_stalled(struct shm_partition *mapping, uint32_t flush_seq, int64_t now_ns)
{
    struct shm_control *control = mapping->control;
    struct shm_flush_holder *holder = &mapping->flush_holder;
    uint32_t owner = shm_lock_owner(&control->flush_lock);
    if (owner != holder->owner || flush_seq != holder->flush_seq)
        *holder = (struct shm_flush_holder){owner, flush_seq, now_ns};

    int64_t limit_ms = timeout_ms(control);
    if (owner == 0 || now_ns - holder->since_ns < limit_ms * NS_PER_MS ||
        !is_locked(shm_lock_take_over(&control->flush_lock, owner)))
        return false;

    /* The disk may only be slow, so double the timeout before the next waiter takes over too. */
    adapt_timeout(control, limit_ms);
    return true;
}

static void
sleep_until_flushed(
    struct shm_partition *mapping, uint32_t seen, uint32_t flush_seq, int64_t deadline_ns)
{
    int64_t until_ns = clock_mono_ns() + WAIT_MAX_MS * NS_PER_MS;
    if (deadline_ns < until_ns)
        until_ns = deadline_ns;
    struct timespec until = {.tv_sec = until_ns / 1000000000, .tv_nsec = until_ns % 1000000000};
    syscall(SYS_futex, &mapping->control->durable_seq, FUTEX_WAIT_BITSET, seen, &until, NULL,
        futex_bit(flush_seq));
}

/* A waiter that was woken to start the next flush but returns instead must wake another one. */
static int
pass_wakeup(struct shm_control *control, uint32_t flush_seq, int status)
{
    /* Relaxed: at worst, a waiter is woken spuriously or sleeps for WAIT_MAX_MS. */
    if (atomic_load_explicit(&control->flush_seq, memory_order_relaxed) == flush_seq - 1)
        syscall(SYS_futex, &control->durable_seq, FUTEX_WAKE_BITSET, 1, NULL, NULL,
            futex_bit(flush_seq));
    return status;
}

/* Returns true if busd is still expected to flush the directory of a new log. */
static bool
awaits_directory(struct shm_partition *mapping, int64_t now_ns)
{
    if (!shm_has_new_directory(mapping))
        return false;
    if (mapping->directory_deadline_ns == 0)
        mapping->directory_deadline_ns = now_ns + FLUSH_TIMEOUT_MS_MAX * NS_PER_MS;
    return now_ns < mapping->directory_deadline_ns;
}

/* Performs a flush, or returns FLUSH_TIMED_OUT if another thread is making progress with one. */
static int
try_flush(struct shm_partition *mapping, int64_t offset, uint32_t flush_seq, int64_t now_ns)
{
    enum shm_lock_status lock = shm_lock_try(&mapping->control->flush_lock);
    if (is_locked(lock))
        return flush_locked(mapping, offset);
    /* A thread can hold only one shared lock, and this one has the append lock for a loan. */
    if (lock == SHM_LOCK_NESTED)
        return flush_unlocked(mapping, offset);
    return take_over_if_stalled(mapping, flush_seq, now_ns) ? flush_taken_over(mapping, offset)
                                                            : FLUSH_TIMED_OUT;
}

static bool
is_in_memory(const struct shm_control *control)
{
    return atomic_load_explicit(&control->flags, memory_order_relaxed) & SHM_FLAG_MEMORY;
}

int
shm_flush(struct shm_partition *mapping, int64_t offset, int64_t deadline_ns)
{
    struct shm_control *control = mapping->control;
    if (is_in_memory(control))
        return FLUSH_DONE;

    uint32_t awaited_seq = 0; /* the flush that this thread last slept for; 0 if none */
    for (;;) {
        /* Acquire: pairs with wake_flush_waiters(). Must be read before the durable offset. */
        uint32_t seen = atomic_load_explicit(&control->durable_seq, memory_order_acquire);
        /* The next flush to start will cover our append. Seq_cst: see flush_locked(). */
        uint32_t flush_seq = atomic_load_explicit(&control->flush_seq, memory_order_seq_cst) + 1;

        if (shm_durable_offset(mapping) >= offset)
            return awaited_seq ? pass_wakeup(control, awaited_seq, FLUSH_DONE) : FLUSH_DONE;
        int rc = check_state(control);
        if (rc != 0)
            return rc;

        int64_t now_ns = clock_mono_ns();
        /* A writer could flush a new directory only with syncfs(), so first give busd time for
         * it. */
        rc = awaits_directory(mapping, now_ns) ? FLUSH_TIMED_OUT
                                               : try_flush(mapping, offset, flush_seq, now_ns);
        if (rc != FLUSH_TIMED_OUT)
            return rc;

        if (now_ns >= deadline_ns)
            return awaited_seq ? pass_wakeup(control, awaited_seq, FLUSH_TIMED_OUT)
                               : FLUSH_TIMED_OUT;
        sleep_until_flushed(mapping, seen, flush_seq, deadline_ns);
        awaited_seq = flush_seq;
    }
}

int
shm_flush_nowait(struct shm_partition *mapping, int64_t offset)
{
    struct shm_control *control = mapping->control;
    if (is_in_memory(control) || shm_durable_offset(mapping) >= offset)
        return FLUSH_DONE;
    int rc = check_state(control);
    if (rc != 0)
        return rc;

    mapping->flushes_for_busd = true;
    uint32_t owner = shm_lock_owner(&control->flush_lock);
    if (!is_locked(shm_lock_take_over(&control->flush_lock, owner)))
        return flush_unlocked(mapping, offset);
    return owner == 0 ? flush_locked(mapping, offset) : flush_taken_over(mapping, offset);
}
