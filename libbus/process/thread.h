/* SPDX-License-Identifier: Apache-2.0
 * Starting the client library's threads.
 */
#ifndef PROCESS_THREAD_H
#define PROCESS_THREAD_H

#include <pthread.h>

/** The stack of a thread. Under mlockall(), all of it is locked. */
enum thread_stack {
    THREAD_STACK_SMALL,   /* for a thread that runs only the library's code */
    THREAD_STACK_DEFAULT, /* for a thread that runs the program's callbacks */
};

/**
 * Starts a thread that blocks all signals except SIGBUS (see shm/guard.h), so that the kernel
 * delivers them to the program's threads. Returns 0 or an errno value. Thread: any.
 */
int thread_start(pthread_t *thread, enum thread_stack stack, void *(*run)(void *), void *arg);

#endif
