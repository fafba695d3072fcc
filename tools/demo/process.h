/* SPDX-License-Identifier: Apache-2.0
 * What both demos need to print their steps, wait for their child processes and stop on a signal.
 */
#ifndef DEMO_PROCESS_H
#define DEMO_PROCESS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

/** How long the demo waits for an event before it fails. */
enum { DEMO_TIMEOUT_MS = 120000 };

/** Starts a line of output with the name of a step. The caller prints the result. */
void demo_step(const char *name);

/** Catches the signals that would end the demo, so that it can clean up first. */
void demo_catch_signals(void);

/** Returns the number of the signal that was caught, or 0. */
int demo_signal(void);

/**
 * Forks a process that is killed when the demo ends. It has its own process group, so that Ctrl-C
 * reaches only the demo. Returns what fork() returns, after printing any error.
 */
pid_t demo_fork(void);

/**
 * Waits until `count` reaches `goal`. Returns false if `failed` is set, a signal is caught, or the
 * count stands still for DEMO_TIMEOUT_MS.
 */
bool demo_wait_for(_Atomic int64_t *count, int64_t goal, _Atomic int *failed);

/**
 * Waits for a child to exit, or kills it unless `is_good`. Returns true if `is_good` and the child
 * has succeeded.
 */
bool demo_reap(pid_t pid, bool is_good);

#endif
