/* SPDX-License-Identifier: Apache-2.0
 * The report of a crash: the signal, the thread and its call stack, in the busd log. The signal
 * then ends the process as it would without the report, with a core dump if those are enabled.
 */
#ifndef RUNTIME_CRASH_H
#define RUNTIME_CRASH_H

/**
 * Installs the handlers, except where a sanitizer has its own. Call it once on the main thread,
 * before other threads exist and before guard_add(), whose handler forwards to these.
 */
void crash_install_handlers(void);

/**
 * Gives the calling thread a stack for signal handlers, so that an overflow of its own stack is
 * reported too. Returns the stack, or NULL if the thread has one or memory is exhausted.
 */
void *crash_stack_new(void);

/** Frees a result of crash_stack_new(), which may be NULL. Thread: the one that has created it. */
void crash_stack_free(void *stack);

#endif
