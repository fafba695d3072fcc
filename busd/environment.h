/* SPDX-License-Identifier: Apache-2.0
 * Start-up checks of the kernel, the process limits and the file systems, so that what cannot work
 * is reported before the first record. Thread: main.
 */
#ifndef BUSD_ENVIRONMENT_H
#define BUSD_ENVIRONMENT_H

#include <stdint.h>

/**
 * Tries the recent system calls and flags that have no fallback, and /proc. Returns 0, or an error
 * if the kernel is older than Linux 5.8 or a sandbox rejects one.
 */
int environment_check_kernel(void);

/** Raises the soft resource limits to the hard ones. Returns 0, or SYSTEM if one is too low. */
int environment_raise_limits(void);

/**
 * Returns the number of file descriptors that processes of busd's user, such as an earlier busd,
 * have sent and that are not received yet; 0 if the kernel does not limit that number for busd.
 * Briefly lowers the limit on open files, so no other thread may exist.
 */
int64_t environment_count_fds_in_flight(void);

/**
 * Returns the size to which segments must be limited on this host, because it has little address
 * space, or 0 if they need no limit.
 */
uint32_t environment_segment_bytes_max(void);

/**
 * Tries the file operations that logs need, in the data directory and in the shm
 * directory, and maps segments of `segment_bytes`. Returns 0, or an error if one is not supported.
 * A full or failing disk is not an error here. Blocks: on file operations, but flushes nothing.
 */
int environment_check(const char *data_dir, const char *shm_dir, int64_t segment_bytes);

#endif
