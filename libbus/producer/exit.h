/* SPDX-License-Identifier: Apache-2.0
 * Sends the records of the producers that are still open when the process calls exit(), or returns
 * from main(). A program without direct access would otherwise lose its last records in silence.
 */
#ifndef PRODUCER_EXIT_H
#define PRODUCER_EXIT_H

#include <stdbool.h>
#include <stdint.h>

struct bus_producer;

/** A producer's entry. Starts zeroed, and is protected by the lock of the list. */
struct producer_exit {
    struct bus_producer *prev, *next;
    bool is_listed;
    uint64_t round;      /* the number of the round that the exit waits for, or 0 */
    int64_t deadline_ns; /* of that wait */
};

/** Makes the exit wait for the producer. Thread: any. Blocks: while the process is exiting. */
void exit_list_add(struct bus_producer *producer);

/** Undoes exit_list_add(), if that was called. No lock held. Blocks: like exit_list_add(). */
void exit_list_remove(struct bus_producer *producer);

#endif
