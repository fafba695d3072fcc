/* SPDX-License-Identifier: Apache-2.0
 * MUST(): assertions for internal invariants, enabled in every build.
 */
#ifndef BASE_CHECK_H
#define BASE_CHECK_H

/**
 * Reports the file and line and aborts if `x` is false. Use it only for conditions that nothing but
 * a bug in this code can violate, never for data from a socket, a file or shared memory.
 */
#define MUST(x) ((x) ? (void)0 : check_failed(#x, __FILE__, __LINE__))

/** Writes one line to stderr and aborts. Async-signal-safe. */
_Noreturn void check_failed(const char *condition, const char *file, int line);

#endif
