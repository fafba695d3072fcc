/* SPDX-License-Identifier: Apache-2.0
 * Counting of forks.
 */
#include "process/fork.h"

#include "base/err.h"

#include <pthread.h>

unsigned fork_depth;

static void
count_fork(void)
{
    fork_depth++;
}

/* Registered at load time, so that the program's own child handlers run after it. */
__attribute__((constructor)) static void
register_fork_handler(void)
{
    pthread_atfork(NULL, NULL, count_fork);
}

int
fork_error(void)
{
    return err_set(BUS_ERR_WRONG_STATE,
        "the handle was opened before fork() and belongs to the parent process: call bus_open() in "
        "the child and use new handles");
}
