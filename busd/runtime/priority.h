/* SPDX-License-Identifier: Apache-2.0
 * Scheduling priorities of background threads. They apply to the calling thread and need no
 * privileges.
 */
#ifndef RUNTIME_PRIORITY_H
#define RUNTIME_PRIORITY_H

enum priority {
    PRIORITY_NORMAL,
    /* Keeps its full CPU share, so other threads may depend on it, but is preempted by any thread
     * that wakes up. Equivalent to PRIORITY_NORMAL before Linux 6.12. */
    PRIORITY_BACKGROUND,
    /* Like PRIORITY_BACKGROUND, but gets only 1.5% of a contended CPU and only idle disk time. */
    PRIORITY_LOW,
};

/**
 * Lowers the calling thread's priority, relative to the one busd was started with. Returns 0 or a
 * negative error. Blocks: no.
 */
int priority_lower(enum priority priority);

#endif
