/* SPDX-License-Identifier: Apache-2.0
 * Tests of MUST_HOLD() and its variants. This file enables them in every build.
 */
#undef LOCK_CHECKS
#define LOCK_CHECKS 1

#include "base/lock_check.h"
#include "process/bias.h"
#include "shm/lock.h"
#include "unit/unit.h"

#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void
check_with_lock(void)
{
    pthread_mutex_lock(&mutex);
    MUST_HOLD(&mutex);
    pthread_mutex_unlock(&mutex);
}

static void
check_after_unlock(void)
{
    pthread_mutex_lock(&mutex);
    pthread_mutex_unlock(&mutex);
    MUST_HOLD(&mutex);
}

/* Returns the wait status of a child that runs `function`, without a message or a core dump. */
static int
run_in_child(void (*function)(void))
{
    pid_t child = fork();
    CU_ASSERT_FATAL(child >= 0);
    if (child == 0) {
        prctl(PR_SET_DUMPABLE, 0);
        signal(SIGABRT, SIG_DFL);
        close(STDERR_FILENO);
        function();
        _exit(0);
    }

    int status = -1;
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    return status;
}

static void
test_aborts(void)
{
    int status = run_in_child(check_after_unlock);
    CU_ASSERT(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

static void
test_fork(void)
{
    check_with_lock();
    CU_ASSERT_EQUAL(run_in_child(check_with_lock), 0);
}

static void *
return_if_held(void *biased)
{
    return biased_mutex_is_held(biased) ? biased : NULL;
}

static bool
is_held_by_new_thread(struct biased_mutex *biased)
{
    pthread_t thread;
    void *result = NULL;
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, return_if_held, biased), 0);
    pthread_join(thread, &result);
    return result != NULL;
}

static void
test_owner(void)
{
    struct biased_mutex biased;
    biased_mutex_init(&biased);

    biased_mutex_lock(&biased);
    CU_ASSERT(biased_mutex_is_held(&biased));
#ifdef __GLIBC__
    CU_ASSERT_FALSE(is_held_by_new_thread(&biased));
#endif
    biased_mutex_favor(&biased);
    biased_mutex_unlock(&biased);
    CU_ASSERT_FALSE(biased_mutex_is_held(&biased));

    struct bias_thread *entered = biased_mutex_enter(&biased);
    CU_ASSERT_PTR_NOT_NULL_FATAL(entered);
    CU_ASSERT(biased_mutex_is_held(&biased));
    CU_ASSERT_FALSE(is_held_by_new_thread(&biased));
    biased_mutex_leave(entered);

    biased_mutex_fini(&biased);
}

static void
test_shared_memory(void)
{
    _Atomic uint32_t word = 0, other = 0;
    CU_ASSERT_EQUAL_FATAL(shm_lock_try(&word), SHM_LOCK_TAKEN);
    CU_ASSERT(shm_lock_is_held(&word));
    CU_ASSERT_FALSE(shm_lock_is_held(&other));

    word = 0; /* as a hostile process could */
    CU_ASSERT(shm_lock_is_held(&word));

    shm_unlock(&word);
    CU_ASSERT_FALSE(shm_lock_is_held(&word));
}

static const struct unit_case cases[] = {
    {"a check without the lock aborts", test_aborts},
    {"a check with the lock passes, also after a fork", test_fork},
    {"only the thread that has locked or entered a mutex holds it", test_owner},
    {"the check of a shared lock does not trust its word", test_shared_memory},
    {NULL, NULL},
};

void
register_lock_check(void)
{
    unit_register("lock_check", cases);
}
