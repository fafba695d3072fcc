/* SPDX-License-Identifier: Apache-2.0
 * Detection of handles that a forked child inherited. Such a handle has no threads, descriptors or
 * mappings, and its locks and lists may be in any state, so the child must not even free it.
 */
#ifndef PROCESS_FORK_H
#define PROCESS_FORK_H

#include <stdbool.h>

/**
 * The number of forks that led to this process. A handle stores it when it is opened. It changes
 * only while the process has one thread.
 */
extern unsigned fork_depth __attribute__((visibility("hidden")));

/** Returns true if a handle that stored `depth` belongs to an ancestor. Thread: any. */
static inline bool
fork_is_inherited(unsigned depth)
{
    return __builtin_expect(depth != fork_depth, 0);
}

/** Sets and returns the WRONG_STATE error for a call on an inherited handle. */
int fork_error(void);

#endif
