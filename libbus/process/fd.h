/* SPDX-License-Identifier: Apache-2.0
 * The client library's file descriptors. They are never 0, 1 or 2, where the program's output would
 * overwrite a log, and a forked child closes them, so that it holds no connection or file lock.
 *
 *     fd_begin();
 *     int fd = fd_adopt(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
 *     fd_end();
 *
 * All functions may be called from any thread.
 */
#ifndef PROCESS_FD_H
#define PROCESS_FD_H

#include <stdbool.h>

/**
 * Begins a section in which descriptors are created or received. Until fd_end(), placeholders
 * occupy the closed ones of descriptors 0 to 2, fork() waits, and the thread cannot be cancelled.
 * The section must not block, take a lock or call fd_close().
 */
void fd_begin(void);

/**
 * Takes ownership of a new close-on-exec descriptor, inside a section. Returns the descriptor,
 * which may have another number, or -1 with errno set. An argument of -1 is returned with errno
 * unchanged. The result must be closed with fd_close().
 */
int fd_adopt(int fd);

/** Ends the section. Preserves errno. */
void fd_end(void);

/** Returns a new adopted, non-blocking eventfd, or -1 with errno set. */
int fd_eventfd(void);

/** Closes a descriptor, whether or not it was adopted. Does nothing for -1. */
void fd_close(int fd);

/**
 * Returns true if the process had used half of RLIMIT_NOFILE when it got `fd`, and a mapping keeps
 * the file open. The caller should then close it if it can do without, and leave the other half to
 * the program. Thread: any.
 */
bool fd_is_scarce(int fd);

/**
 * Permanently occupies the closed ones of descriptors 0 to 2. Reading from 0 and writing to 1 or 2
 * still fail with EBADF. For the start of main(); a library must not call it.
 */
void fd_reserve_standard(void);

#endif
