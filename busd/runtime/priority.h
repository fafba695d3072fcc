/* SPDX-License-Identifier: Apache-2.0
 * How a thread that works in the background stands back. Each call is about the calling thread, and
 * needs no privilege.
 */
#ifndef RUNTIME_PRIORITY_H
#define RUNTIME_PRIORITY_H

enum priority {
    PRIORITY_NORMAL,
    /* Its full share of the processor, so others may depend on it; but a thread that wakes up goes
     * first. As PRIORITY_NORMAL before Linux 6.12. */
    PRIORITY_BACKGROUND,
    /* As that, but of the processor a share of 1.5 % against another thread, and of the disk what
     * nobody else wants. */
    PRIORITY_LOW,
};

/** Lowers the priority from that which busd was started with. 0 or a failure. Blocks: no. */
int priority_lower(enum priority priority);

#endif
