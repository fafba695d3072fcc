/* SPDX-License-Identifier: Apache-2.0
 * Starting the client library's threads.
 */
#ifndef PROCESS_THREAD_H
#define PROCESS_THREAD_H

#include <pthread.h>
#include <signal.h>

/** The stack of a thread. Under mlockall(), all of it is locked. */
enum thread_stack {
    THREAD_STACK_SMALL,   /* for a thread that runs only the library's code */
    THREAD_STACK_DEFAULT, /* for the program's callbacks; small if the default does not fit */
};

/**
 * Gives the calling thread the signal mask that a new background thread should inherit, and stores
 * the previous mask in *old. All signals are blocked except those that report a fault of the thread
 * itself: if one of those is blocked, the kernel kills the process without running its handler.
 * Thread: any.
 */
void thread_block_signals(sigset_t *old);

/**
 * Starts a thread with the mask of thread_block_signals(), so that the kernel delivers asynchronous
 * signals to the program's threads. Returns 0 or an errno value. Thread: any.
 */
int thread_start(pthread_t *thread, enum thread_stack stack, void *(*run)(void *), void *arg);

#endif
