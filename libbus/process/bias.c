/* SPDX-License-Identifier: Apache-2.0
 * membarrier(2), and the locked side of a biased mutex.
 */
#include "process/bias.h"

#include "base/lock_check.h"

#include <linux/membarrier.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { POLL_NS = 20000, DRAIN_NS = 10000000 };

static long
call_membarrier(int command)
{
    return syscall(SYS_membarrier, command, 0, 0);
}

bool
bias_is_supported(void)
{
    long commands = call_membarrier(MEMBARRIER_CMD_QUERY);
    return commands > 0 && (commands & MEMBARRIER_CMD_GLOBAL_EXPEDITED);
}

bool
bias_register(void)
{
    return call_membarrier(MEMBARRIER_CMD_REGISTER_GLOBAL_EXPEDITED) == 0;
}

bool
bias_barrier(void)
{
    return call_membarrier(MEMBARRIER_CMD_GLOBAL_EXPEDITED) == 0;
}

void
bias_barrier_or_sleep(void)
{
    if (bias_barrier())
        return;
    atomic_thread_fence(memory_order_seq_cst);
    nanosleep(&(struct timespec){.tv_nsec = DRAIN_NS}, NULL);
}

void
biased_mutex_init(struct biased_mutex *mutex)
{
    *mutex = (struct biased_mutex){.thread_count = 0};
    pthread_mutex_init(&mutex->mutex, NULL);
}

void
biased_mutex_fini(struct biased_mutex *mutex)
{
    pthread_mutex_destroy(&mutex->mutex);
}

static bool
is_inside(const struct bias_thread *thread)
{
    /* Acquire: pairs with biased_mutex_leave(). */
    return atomic_load_explicit(&thread->is_inside, memory_order_acquire);
}

/* Revokes the bias, with the mutex locked. Returns the thread that had it, or NULL. */
static struct bias_thread *
revoke_bias(struct biased_mutex *mutex)
{
    MUST_HOLD(&mutex->mutex);

    /* Relaxed, both: the mutex orders the changes, and the barrier pairs with the compiler barrier
     * in biased_mutex_enter(). */
    struct bias_thread *thread = atomic_load_explicit(&mutex->favored, memory_order_relaxed);
    if (!thread)
        return NULL;

    atomic_store_explicit(&mutex->favored, NULL, memory_order_relaxed);
    if (thread->id != bias_thread_id())
        bias_barrier_or_sleep();
    return thread;
}

void
biased_mutex_lock(struct biased_mutex *mutex)
{
    pthread_mutex_lock(&mutex->mutex);
    const struct bias_thread *thread = revoke_bias(mutex);
    while (thread && is_inside(thread))
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
}

bool
biased_mutex_trylock(struct biased_mutex *mutex)
{
    if (pthread_mutex_trylock(&mutex->mutex) != 0)
        return false;

    struct bias_thread *thread = revoke_bias(mutex);
    if (!thread || !is_inside(thread))
        return true;

    /* The favored thread is still inside. Restore its bias, or the next thread to lock the mutex
     * would not wait for it. Release: as in biased_mutex_favor(). */
    atomic_store_explicit(&mutex->favored, thread, memory_order_release);
    pthread_mutex_unlock(&mutex->mutex);
    return false;
}

void
biased_mutex_favor(struct biased_mutex *mutex)
{
    MUST_HOLD_BIASED(mutex);

    struct bias_thread *thread = mutex->threads, *end = thread + mutex->thread_count;
    while (thread < end && thread->id != bias_thread_id())
        thread++;
    if (thread == mutex->threads + BIAS_THREADS_MAX)
        return;

    if (thread == end) {
        thread->id = bias_thread_id();
        mutex->thread_count++;
    }

    /* A thread that has entered through its bias does not hold the mutex, so another thread may be
     * revoking the bias now. Do not undo that. Release: pairs with biased_mutex_enter(). */
    if (!is_inside(thread))
        atomic_store_explicit(&mutex->favored, thread, memory_order_release);
}
