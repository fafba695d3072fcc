/* SPDX-License-Identifier: Apache-2.0
 * What is known of idempotent producers, partition by partition, for the batches that go through
 * busd. Direct producers append without asking: the keeper tells of their batches when it writes
 * indexes, at the latest before it removes them, and before a batch is judged, the headers of what
 * is new in the log are taken in. A snapshot in LMDB, saved every few seconds with the offset up to
 * which it is right, outlives restarts and the deletion of old segments.
 *
 * Thread: the loop.
 */
#ifndef PARTITION_PRODUCER_TRACKER_H
#define PARTITION_PRODUCER_TRACKER_H

#include "partition/producer_state.h"

struct clock_source;
struct cluster_topic;
struct controller;
struct open_log;
struct producings;
struct store;
struct task_queue;
struct worker;

/** What the producer trackers use. Everything is borrowed. */
struct producer_tracker_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct store *store;
    struct worker *flusher; /* writes the snapshots */
};

/** Nothing known yet. Gives *producings. Before the first log is opened. 0 or NO_MEMORY. */
int producings_new(const struct producer_tracker_options *options, struct producings **producings);

/** Saves what has changed, while the logs are still open. NULL does nothing. Blocks: for the disk.
 */
void producings_settle(struct producings *producings);

/** Saves what is known and frees. After the last log was closed. Blocks: for the disk. */
void producings_free(struct producings **producings);

/** Outcomes of producing_judge(), beside those of producers_check(), and of producing_look(). */
enum { PRODUCING_LATER = 2 };

/**
 * Judges a batch before it is appended, as producers_check() does. PRODUCING_LATER: the log has
 * too much that is new for one turn of the loop, ask again in a moment. Other failures as of
 * log_read(), or NO_MEMORY.
 */
int producing_judge(struct producings *producings, struct open_log *log,
    const struct producer_batch *batch, struct producer_batch *known);

/** The batch that was judged last was appended at batch->base_offset. */
void producing_note(
    struct producings *producings, const struct open_log *log, const struct producer_batch *batch);

/**
 * Shows `look` what is known of the producers of a log, all that it holds taken in. Returns what it
 * returns, PRODUCING_LATER, or a failure as of producing_judge().
 */
int producing_look(struct producings *producings, struct open_log *log,
    int (*look)(void *context, const struct producers *state), void *context);

/** Takes changed settings into use. */
void producings_configure(struct producings *producings);

/** A topic was deleted, and its logs know it: nothing is known of it any more. Blocks: for the
 * disk. */
void producings_delete(struct producings *producings, const struct cluster_topic *topic);

#endif
