/* SPDX-License-Identifier: Apache-2.0
 * The writers whose records the next round must flush; see round.h. A writer becomes *dirty* when
 * it gets a record for which the calling thread does not wait. It becomes clean when a round takes
 * over its records, or when they are found to be safe.
 */
#ifndef PRODUCER_DIRTY_H
#define PRODUCER_DIRTY_H

#include <stdbool.h>

struct partition_writer;

/**
 * A writer's entry in producer->round.dirty. Changed with producer->lock held. `is_listed` changes
 * with the writer lock held too, unless the topic is being freed.
 */
struct writer_dirty {
    struct partition_writer *prev, *next;
    bool is_listed;
};

/**
 * Records that the calling thread adds a record for whose result it does not wait: for the next
 * round, and for that thread's next flush and its replies. Returns 0 or NO_MEMORY. Writer lock
 * held; see writer_track_send().
 */
int dirty_add(struct partition_writer *writer);

/** Makes the next writer_track_send() call dirty_add(), whatever its thread. Writer lock held. */
void dirty_forget_thread(struct partition_writer *writer);

/** Makes the writer clean. producer->lock held, and the writer lock unless the writer is unused. */
void dirty_remove(struct partition_writer *writer);

/** Moves a dirty writer to the end of the list. producer->lock held. */
void dirty_move_to_end(struct partition_writer *writer);

#endif
