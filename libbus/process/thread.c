/* SPDX-License-Identifier: Apache-2.0
 * The signal mask and stack size of the client library's threads.
 */
#include "process/thread.h"

#include <errno.h>
#include <link.h>

enum { SMALL_STACK_BYTES = 512 * 1024 };

static int
add_tls_bytes(struct dl_phdr_info *object, size_t size, void *context)
{
    (void)size;
    size_t *bytes = context;
    for (int i = 0; i < object->dlpi_phnum; i++)
        if (object->dlpi_phdr[i].p_type == PT_TLS)
            *bytes += object->dlpi_phdr[i].p_memsz + object->dlpi_phdr[i].p_align;
    return 0;
}

/* glibc takes the thread-local variables of the whole program from the requested stack size. */
static size_t small_stack_bytes = SMALL_STACK_BYTES;

/* Runs at load time, because dl_iterate_phdr() takes a lock that fork() may leave held. */
__attribute__((constructor)) static void
measure_tls(void)
{
    dl_iterate_phdr(add_tls_bytes, &small_stack_bytes);
}

void
thread_block_signals(sigset_t *old)
{
    static const int faults[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
    sigset_t blocked;
    sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigdelset(&blocked, faults[i]);
    pthread_sigmask(SIG_SETMASK, &blocked, old);
}

int
thread_start(pthread_t *thread, enum thread_stack stack, void *(*run)(void *), void *arg)
{
    pthread_attr_t small;
    pthread_attr_init(&small);
    pthread_attr_setstacksize(&small, small_stack_bytes);

    sigset_t old;
    thread_block_signals(&old);
    int errnum = pthread_create(thread, stack == THREAD_STACK_SMALL ? &small : NULL, run, arg);

    /* After mlockall(MCL_FUTURE), the usual stack of 8 MiB exceeds the usual RLIMIT_MEMLOCK. Many
     * threads start only on demand, so a program that has long been running would then fail. */
    if (errnum == EAGAIN && stack == THREAD_STACK_DEFAULT)
        errnum = pthread_create(thread, &small, run, arg);
    pthread_sigmask(SIG_SETMASK, &old, NULL);

    pthread_attr_destroy(&small);
    return errnum;
}
