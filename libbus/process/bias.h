/* SPDX-License-Identifier: Apache-2.0
 * Biased locking: a lock that one favored thread enters with plain loads and stores.
 *
 * That thread sets a flag, and then checks that the lock is still biased to it. A thread that wants
 * the lock revokes the bias, and then waits until the flag is clear. Each side needs a full fence
 * between its two steps. membarrier(2) lets the second side execute both fences, so the first needs
 * none (Dice, Huang and Yang, "Asymmetric Dekker Synchronization", 2001).
 *
 * This file has the barrier and a mutex for one process. shm/lock.h applies the same method to the
 * append lock.
 */
#ifndef PROCESS_BIAS_H
#define PROCESS_BIAS_H

#include "base/lock_check.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

/** Returns true if the kernel, and the sandbox if any, offer bias_barrier(). Thread: any. */
bool bias_is_supported(void);

/**
 * Makes bias_barrier() in any process reach the threads of this one, which must precede their use
 * of a bias. Returns false if that is not supported. Thread: any. Blocks: for a few milliseconds,
 * the first time.
 */
bool bias_register(void);

/**
 * Makes every running thread of the registered processes execute a full fence between two of its
 * instructions. Returns false if that is not supported. Thread: any. Blocks: for microseconds.
 */
bool bias_barrier(void);

/**
 * Like bias_barrier(), for a caller that cannot give up. If a sandbox has forbidden the call since
 * the bias was granted, sleeps for far longer than a processor delays a store.
 */
void bias_barrier_or_sleep(void);

enum { BIAS_THREADS_MAX = 4 };

/** Returns a number that no other living thread of the process has. */
static inline uintptr_t
bias_thread_id(void)
{
#ifdef __x86_64__
    return (uintptr_t)__builtin_thread_pointer();
#else
    return (uintptr_t)pthread_self();
#endif
}

/**
 * A thread to which a mutex is or was biased. Each has its own flag, because a thread may still set
 * and clear it once after the bias has passed to another.
 */
struct bias_thread {
    uintptr_t id; /* bias_thread_id() */
    _Atomic bool is_inside;
};

/** A mutex that can be biased to one of the first BIAS_THREADS_MAX threads that ask for that. */
struct biased_mutex {
    _Atomic(struct bias_thread *) favored; /* or NULL; changed with `mutex` held */
    pthread_mutex_t mutex;
    struct bias_thread threads[BIAS_THREADS_MAX];
    int thread_count;
};

/** Initializes an unbiased mutex. It must stay at the same address. */
void biased_mutex_init(struct biased_mutex *mutex);

/** Destroys a mutex that no thread holds. */
void biased_mutex_fini(struct biased_mutex *mutex);

/** Locks the mutex and revokes its bias. Thread: any. Blocks: while another thread is inside. */
void biased_mutex_lock(struct biased_mutex *mutex);

/** Like biased_mutex_lock(), but returns false instead of waiting. */
bool biased_mutex_trylock(struct biased_mutex *mutex);

/** Works like mutex_is_held(), but also counts a thread that has entered through its bias. */
static inline bool
biased_mutex_is_held(const struct biased_mutex *mutex)
{
    /* `favored` does not show which thread is inside, since another may be revoking the bias. */
    for (int i = 0; i < BIAS_THREADS_MAX; i++) {
        const struct bias_thread *thread = &mutex->threads[i];
        /* Relaxed: only this thread's own flag matters. The lock orders the stores of the ids. */
        if (atomic_load_explicit(&thread->is_inside, memory_order_relaxed) &&
            thread->id == bias_thread_id())
            return true;
    }
    return mutex_is_held(&mutex->mutex);
}

/** MUST_HOLD() for a biased mutex. */
#define MUST_HOLD_BIASED(mutex) LOCK_CHECK(biased_mutex_is_held(mutex), #mutex)

/** Unlocks a mutex that this thread has locked. */
static inline void
biased_mutex_unlock(struct biased_mutex *mutex)
{
    pthread_mutex_unlock(&mutex->mutex);
}

/**
 * Biases the mutex to this thread, unless too many threads have had the bias. The thread must have
 * locked or entered the mutex, and bias_register() must have succeeded.
 */
void biased_mutex_favor(struct biased_mutex *mutex);

/** Leaves a mutex, given the result of biased_mutex_enter(). */
static inline void
biased_mutex_leave(struct bias_thread *thread)
{
    /* Release: pairs with is_inside() in bias.c, and with the next biased_mutex_enter(). */
    atomic_store_explicit(&thread->is_inside, false, memory_order_release);
}

/**
 * Enters the mutex without a locked instruction, if it is biased to this thread. Otherwise returns
 * NULL. Other threads poll while they wait, so stay only briefly. Thread: any. Blocks: no.
 */
static inline struct bias_thread *
biased_mutex_enter(struct biased_mutex *mutex)
{
    /* Acquire: pairs with biased_mutex_favor(), which has set the id. */
    struct bias_thread *thread = atomic_load_explicit(&mutex->favored, memory_order_acquire);
    /* Acquire: pairs with biased_mutex_leave() in an ended thread that had the same id. */
    if (!thread || thread->id != bias_thread_id() ||
        atomic_load_explicit(&thread->is_inside, memory_order_acquire))
        return NULL;

    /* Relaxed: the barrier in the thread that revokes the bias orders the store and the load. */
    atomic_store_explicit(&thread->is_inside, true, memory_order_relaxed);
    atomic_signal_fence(memory_order_seq_cst);
    if (__builtin_expect(atomic_load_explicit(&mutex->favored, memory_order_relaxed) == thread, 1))
        return thread;
    biased_mutex_leave(thread);
    return NULL;
}

#endif
