/* SPDX-License-Identifier: Apache-2.0
 * Printing to the standard error of the host program, without ever stopping that program.
 */
#ifndef PROCESS_PRINT_H
#define PROCESS_PRINT_H

#include <stdbool.h>

/**
 * Writes "shmbus: " and `message` as one line to standard error. Raises no signal, and changes no
 * flag of the descriptor. Returns false if the line has not been written because that would block,
 * as with a full pipe or a stopped terminal. Other errors are ignored. Thread: any, outside
 * fd_begin(). Blocks: only for a regular file.
 */
bool print_without_blocking(const char *message);

#endif
