/* SPDX-License-Identifier: Apache-2.0
 * The SIGBUS handler for LMDB; see map_fault.h.
 */
#include "metastore/map_fault.h"

#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stddef.h>

static _Thread_local sigjmp_buf *volatile target;
static struct sigaction previous;

static void
on_sigbus(int number, siginfo_t *info, void *context)
{
    /* A positive code means a fault of this thread, and not a signal that a process has sent. */
    if (target && info->si_code > 0)
        siglongjmp(*target, 1);

    if (previous.sa_handler == SIG_DFL || previous.sa_handler == SIG_IGN) {
        signal(number, SIG_DFL);
        raise(number);
    } else if (previous.sa_flags & SA_SIGINFO) {
        previous.sa_sigaction(number, info, context);
    } else {
        previous.sa_handler(number);
    }
}

static void
install_handler(void)
{
    struct sigaction action = {.sa_flags = SA_SIGINFO | SA_ONSTACK};
    action.sa_sigaction = on_sigbus;
    sigaction(SIGBUS, &action, &previous);
}

bool
map_fault_try(void (*function)(void *context), void *context)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    sigjmp_buf here;
    pthread_once(&once, install_handler);

    /* Saving the signal mask would take a system call each time. */
    if (sigsetjmp(here, 0) == 0) {
        target = &here;
        function(context);
        target = NULL;
        return true;
    }

    /* The jump out of the handler has left SIGBUS blocked. */
    target = NULL;
    sigset_t blocked;
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGBUS);
    pthread_sigmask(SIG_UNBLOCK, &blocked, NULL);
    return false;
}
