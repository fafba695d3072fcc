/* SPDX-License-Identifier: Apache-2.0
 * The linker substitutes (--wrap) the functions here for the mutex operations and the exceptions.
 */
#include "sim/cluster/checks/loop.h"

#include "base/check.h"
#include "base/hash.h"
#include "controller/controller_internal.h"
#include "sim/cluster/machine/host.h"
#include "storage/log/generation_roll.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "storage/recovery/recovery.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

enum { HELD_MAX = 16 };

#define WRAP(name) __typeof__(name) __real_##name, __wrap_##name
WRAP(pthread_mutex_destroy);
WRAP(pthread_mutex_lock);
WRAP(pthread_mutex_trylock);
WRAP(pthread_mutex_unlock);

/** A mutex that a thread has held during a flush, or while it waited for such a mutex. */
struct slow_mutex {
    pthread_mutex_t *mutex;
    UT_hash_handle hh;
};

static enum sim_context context;
static struct slow_mutex *slow_mutexes;
static pthread_mutex_t *held[HELD_MAX];
static int held_count;
static int64_t contended_until_ms;

enum sim_context
sim_set_context(enum sim_context new_context)
{
    enum sim_context previous = context;
    context = new_context;
    return previous;
}

static struct slow_mutex *
find_slow(pthread_mutex_t *mutex)
{
    struct slow_mutex *slow;
    HASH_FIND_PTR(slow_mutexes, &mutex, slow);
    return slow;
}

/*
 * Fails if the event loop waits. If another thread does, its mutexes are marked as slow, because
 * the event loop would wait as long if it locked one of them.
 */
static void
check_wait(const char *what)
{
    if (!sim_host_current() || context == CONTEXT_EXEMPT)
        return;

    SIM_MUST(context != CONTEXT_LOOP, "the event loop of node %d waits for %s",
        sim_host_current()->node, what);

    for (int i = 0; i < held_count; i++) {
        if (find_slow(held[i]))
            continue;
        struct slow_mutex *slow = calloc(1, sizeof *slow);
        MUST(slow);
        slow->mutex = held[i];
        HASH_ADD_PTR(slow_mutexes, mutex, slow);
    }
}

void
sim_check_flush(void)
{
    check_wait("a flush");
}

/* ---- mutexes --------------------------------------------------------------------------------- */

static int
add_held(pthread_mutex_t *mutex, int rc)
{
    MUST(held_count < HELD_MAX);
    if (rc == 0 && cluster.sim)
        held[held_count++] = mutex;
    return rc;
}

int
__wrap_pthread_mutex_lock(pthread_mutex_t *mutex)
{
    if (find_slow(mutex))
        check_wait("a mutex that another thread holds during flushes");
    return add_held(mutex, __real_pthread_mutex_lock(mutex));
}

void
sim_contend_mutexes(int64_t until_ms)
{
    contended_until_ms = until_ms;
}

int
__wrap_pthread_mutex_trylock(pthread_mutex_t *mutex)
{
    if (sim_host_current() && context == CONTEXT_LOOP && sim_fault_lasts(contended_until_ms))
        return EBUSY;
    return add_held(mutex, __real_pthread_mutex_trylock(mutex));
}

int
__wrap_pthread_mutex_unlock(pthread_mutex_t *mutex)
{
    for (int i = 0; i < held_count; i++)
        if (held[i] == mutex)
            held[i] = held[--held_count];
    return __real_pthread_mutex_unlock(mutex);
}

int
__wrap_pthread_mutex_destroy(pthread_mutex_t *mutex)
{
    struct slow_mutex *slow = find_slow(mutex);
    if (slow)
        HASH_DEL(slow_mutexes, slow);
    free(slow);
    return __real_pthread_mutex_destroy(mutex);
}

/* ---- the exceptions -------------------------------------------------------------------------- */

/** Exempts the calls of a function from other files, if `condition` holds. */
#define EXEMPT(name, condition, parameters, arguments)                                             \
    WRAP(name);                                                                                    \
    int __wrap_##name parameters                                                                   \
    {                                                                                              \
        enum sim_context previous = sim_set_context((condition) ? CONTEXT_EXEMPT : context);       \
        int rc = __real_##name arguments;                                                          \
        context = previous;                                                                        \
        return rc;                                                                                 \
    }

// clang-format off

/* Recovery of a log that has existed before, and what follows a loss of records. */
EXEMPT(log_open, log_has_files(manager, options),
    (struct log_manager *manager, const struct log_options *options, struct log **log),
    (manager, options, log))
EXEMPT(log_verify_tail, true,
    (struct log *log, const struct recovery_options *options, struct recovery_result *end),
    (log, options, end))
EXEMPT(log_rebuild, true, (struct log *log), (log))
EXEMPT(log_clear_loss, true, (struct log *log), (log))
EXEMPT(controller_count_restart, true, (struct controller *controller), (controller))

/* Any shm generation but the first: after a leader with direct writers, an eviction, a revocation
 * or a truncation. */
EXEMPT(generation_roll, log->generation_number > 0,
    (struct log *log, bool reuse, int64_t durable_offset), (log, reuse, durable_offset))
EXEMPT(log_evict, true, (struct log *log), (log))
EXEMPT(log_truncate, true, (struct log *log, int64_t offset), (log, offset))
EXEMPT(log_restart_at, true,
    (struct log *log, int64_t offset, const struct buf *state), (log, offset, state))

/* A snapshot, the changes of must_save_first(), and new partitions after a failed save. */
EXEMPT(controller_save, true, (struct controller *controller), (controller))

// clang-format on
