/* SPDX-License-Identifier: Apache-2.0
 * MUST_HOLD(): asserts that the calling thread holds a mutex.
 *
 * Unlike MUST(), these checks run only after `configure --enable-lock-checks`, which the sanitizer
 * and coverage builds imply. Many are on the path of every record, and a wrong one on a rare path
 * must not abort a user's program. Other builds check the types, and generate no code.
 *
 * The checks use the owner that glibc stores in every mutex. So locking needs no wrapper, and
 * neither ThreadSanitizer nor the simulator, which intercept it, is affected.
 */
#ifndef BASE_LOCK_CHECK_H
#define BASE_LOCK_CHECK_H

#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#ifndef LOCK_CHECKS
#define LOCK_CHECKS 0
#endif

/** Aborts unless the calling thread holds `mutex`, a pointer to a pthread_mutex_t. */
#define MUST_HOLD(mutex) LOCK_CHECK(mutex_is_held(mutex), #mutex)

/** MUST_HOLD() for reading state that is changed only with two mutexes held. */
#define MUST_HOLD_EITHER(a, b) LOCK_CHECK(mutex_is_held(a) || mutex_is_held(b), #a " or " #b)

/** The base of MUST_HOLD() and its variants. Evaluates `is_held` only if the checks are on. */
#define LOCK_CHECK(is_held, name)                                                                  \
    (LOCK_CHECKS && !(is_held) ? lock_check_failed(name, __func__, __FILE__, __LINE__) : (void)0)

/** Writes one line to stderr and aborts. */
static inline _Noreturn void
lock_check_failed(const char *name, const char *function, const char *file, int line)
{
    fprintf(stderr, "shmbus: %s:%d: assertion failed: %s() requires the lock %s\n", file, line,
        function, name);
    abort();
}

#ifdef __GLIBC__
#define MUTEX_HAS_OWNER true
#else
#define MUTEX_HAS_OWNER false /* musl stores none */
#endif

/**
 * Returns true if the calling thread holds the mutex. Without MUTEX_HAS_OWNER, it returns true if
 * any thread does, which suffices only for assertions. Thread: any. Blocks: no.
 */
static inline bool
mutex_is_held(const pthread_mutex_t *mutex)
{
#ifdef __GLIBC__
    static _Thread_local int self = -1;

    /* Relaxed: only this thread stores its own id there. */
    int owner = __atomic_load_n(&mutex->__data.__owner, __ATOMIC_RELAXED);
    if (owner == self)
        return true;

    /* This may be the thread's first check, or fork() may have changed its id. Some tests forbid
     * system calls during a send, so get the id from a mutex of our own and not from gettid(). */
    pthread_mutex_t probe = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&probe);
    self = probe.__data.__owner;
    pthread_mutex_unlock(&probe);
    pthread_mutex_destroy(&probe);
    return owner == self;
#else
    if (pthread_mutex_trylock((pthread_mutex_t *)mutex) != 0)
        return true;
    pthread_mutex_unlock((pthread_mutex_t *)mutex);
    return false;
#endif
}

#endif
