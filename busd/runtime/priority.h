/* SPDX-License-Identifier: Apache-2.0
 * Scheduling priorities of background threads. They apply to the calling thread and need no
 * privileges.
 */
#ifndef RUNTIME_PRIORITY_H
#define RUNTIME_PRIORITY_H

enum priority {
    PRIORITY_NORMAL,
    PRIORITY_LOW, /* preempts no other thread, and gets a quarter of a contended CPU */
};

/** Sets the calling thread's priority. Returns 0 or a negative error. Blocks: no. */
int priority_lower(enum priority priority);

#endif
