/* SPDX-License-Identifier: Apache-2.0
 * A robust futex lock that keeps no pointers in shared memory. See lock.h for the protocol.
 */
#include "shm/lock.h"

#include "base/clock.h"
#include "base/cpu.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
    SPINS_BEFORE_SLEEP = 200, /* about 5 µs, longer than appending a full batch */
    SLEEP_MS = 20,            /* bounds each sleep: a hostile holder may never wake us */
};

/*
 * Per-thread state: the thread id and the robust list head. `fallback_head` is used if the thread
 * has no robust list.
 */
static _Thread_local struct {
    uint32_t tid;
    struct robust_list_head *head;
    struct robust_list_head fallback_head;
} self;

static pthread_once_t once = PTHREAD_ONCE_INIT;

/*
 * Records for the kernel which word this thread is acquiring, holding or releasing. The kernel
 * reads the field only after the thread has died, so a compiler barrier is sufficient.
 */
static void
set_pending(_Atomic uint32_t *word)
{
    *(void *volatile *)&self.head->list_op_pending = (char *)word - self.head->futex_offset;
    atomic_signal_fence(memory_order_seq_cst);
}

static bool
has_pending(void)
{
    return *(void *volatile *)&self.head->list_op_pending != NULL;
}

static void
clear_pending(void)
{
    atomic_signal_fence(memory_order_seq_cst);
    *(void *volatile *)&self.head->list_op_pending = NULL;
}

/* A forked child has a new thread id and does not own its parent's lock. */
static void
reset_after_fork(void)
{
    if (self.head)
        clear_pending();
    self.tid = 0;
}

static void
register_atfork(void)
{
    pthread_atfork(NULL, NULL, reset_after_fork);
}

static void
init_self(void)
{
    size_t bytes = 0;
    pthread_once(&once, register_atfork);
    long rc = syscall(SYS_get_robust_list, 0, &self.head, &bytes);
    if (rc < 0 || bytes != sizeof *self.head || !self.head)
        self.head = &self.fallback_head;
    self.tid = (uint32_t)gettid();
}

/*
 * Acquires a word that is free or whose owner died. Preserves FUTEX_WAITERS, so that the unlock
 * wakes a waiter. Acquire: pairs with the release in shm_unlock().
 */
static bool
try_acquire(_Atomic uint32_t *word, uint32_t seen, uint32_t waiters)
{
    uint32_t locked = self.tid | waiters | (seen & FUTEX_WAITERS);
    return atomic_compare_exchange_strong_explicit(
        word, &seen, locked, memory_order_acquire, memory_order_relaxed);
}

static bool
is_free(uint32_t value)
{
    return (value & FUTEX_TID_MASK) == 0;
}

static enum shm_lock_status
acquired_status(uint32_t seen)
{
    return seen & FUTEX_OWNER_DIED ? SHM_LOCK_OWNER_DIED : SHM_LOCK_TAKEN;
}

static void
sleep_on(_Atomic uint32_t *word, uint32_t value, int64_t deadline_ns)
{
    int64_t left_ns = deadline_ns - clock_mono_ns();
    if (left_ns > SLEEP_MS * NS_PER_MS)
        left_ns = SLEEP_MS * NS_PER_MS;
    if (left_ns <= 0)
        return;
    struct timespec left = {.tv_sec = 0, .tv_nsec = (long)left_ns};
    syscall(SYS_futex, word, FUTEX_WAIT, value, &left, NULL, 0);
}

static enum shm_lock_status
lock_slow(_Atomic uint32_t *word, int64_t deadline_ns)
{
    uint32_t waiters = 0;
    for (unsigned spins = 0;; spins++) {
        uint32_t seen = atomic_load_explicit(word, memory_order_relaxed);
        if (is_free(seen) && try_acquire(word, seen, waiters))
            return acquired_status(seen);
        if (spins < SPINS_BEFORE_SLEEP) {
            cpu_relax();
            continue;
        }
        if (clock_mono_ns() >= deadline_ns)
            return SHM_LOCK_TIMED_OUT;
        if (is_free(seen))
            continue;
        if (!(seen & FUTEX_WAITERS) &&
            !atomic_compare_exchange_strong_explicit(
                word, &seen, seen | FUTEX_WAITERS, memory_order_relaxed, memory_order_relaxed))
            continue;
        /* Other threads may also be sleeping, and an unlock clears FUTEX_WAITERS. A thread that has
         * slept must therefore set the bit again when it acquires the lock. */
        waiters = FUTEX_WAITERS;
        sleep_on(word, seen | FUTEX_WAITERS, deadline_ns);
    }
}

enum shm_lock_status
shm_lock(_Atomic uint32_t *word, int64_t deadline_ns)
{
    if (self.tid == 0)
        init_self();
    if (has_pending())
        return SHM_LOCK_NESTED;
    set_pending(word);
    if (try_acquire(word, 0, 0))
        return SHM_LOCK_TAKEN;
    enum shm_lock_status status = lock_slow(word, deadline_ns);
    if (status == SHM_LOCK_TIMED_OUT)
        clear_pending();
    return status;
}

enum shm_lock_status
shm_lock_take_over(_Atomic uint32_t *word, uint32_t owner)
{
    if (self.tid == 0)
        init_self();
    if (has_pending())
        return SHM_LOCK_NESTED;
    set_pending(word);
    uint32_t seen = atomic_load_explicit(word, memory_order_relaxed);
    if ((seen & FUTEX_TID_MASK) == owner && try_acquire(word, seen, 0))
        return acquired_status(seen);
    clear_pending();
    return SHM_LOCK_TIMED_OUT;
}

enum shm_lock_status
shm_lock_try(_Atomic uint32_t *word)
{
    return shm_lock_take_over(word, 0);
}

void
shm_unlock(_Atomic uint32_t *word)
{
    uint32_t seen = self.tid;
    /* Release: pairs with the next owner's try_acquire(). */
    bool released = atomic_compare_exchange_strong_explicit(
        word, &seen, 0, memory_order_release, memory_order_relaxed);
    if (!released && self.tid != 0 && (seen & FUTEX_TID_MASK) == self.tid) {
        /* Release, as above. Only FUTEX_WAITERS can have been set in the meantime. */
        seen = atomic_exchange_explicit(word, 0, memory_order_release);
        if (seen & FUTEX_WAITERS)
            syscall(SYS_futex, word, FUTEX_WAKE, 1, NULL, NULL, 0);
    }
    clear_pending();
}

uint32_t
shm_lock_owner(const _Atomic uint32_t *word)
{
    return atomic_load_explicit(word, memory_order_relaxed) & FUTEX_TID_MASK;
}
