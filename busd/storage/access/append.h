/* SPDX-License-Identifier: Apache-2.0
 * The checks before an append by busd.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_ACCESS_APPEND_H
#define STORAGE_ACCESS_APPEND_H

#include "storage/log/log_internal.h"

/** Works like log_check_stall() on the current shm generation, for a caller that holds both locks.
 */
int log_evict_if_stalled(struct log *log);

/** Returns 0 if producers may append, or NOT_LEADER_OR_FOLLOWER. Requires log->mutex. */
int log_check_writable(const struct log *log);

/** Returns the initial log->stall, or NULL if out of memory. */
struct stall_sample *stall_sample_new(void);

#endif
