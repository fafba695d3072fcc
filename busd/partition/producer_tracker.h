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
struct topic_image;
struct controller;
struct cached_log;
struct producer_trackers;
struct log_manager;
struct task_queue;
struct worker;

/** What the producer trackers use. Everything is borrowed. */
struct producer_tracker_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_manager *manager;
    struct worker *flusher; /* writes the snapshots */
};

/** Nothing known yet. Gives *producings. Before the first log is opened. 0 or NO_MEMORY. */
int trackers_new(const struct producer_tracker_options *options, struct producer_trackers **out);

/** Saves what has changed, while the logs are still open. NULL does nothing. Blocks: for the disk.
 */
void trackers_checkpoint(struct producer_trackers *trackers);

/** Saves what is known and frees. After the last log was closed. Blocks: for the disk. */
void trackers_free(struct producer_trackers **trackers_ptr);

/** Outcomes of producing_judge(), beside those of producers_check(), and of producing_look(). */
enum { TRACKER_CATCHING_UP = 2 };

/**
 * Judges a batch before it is appended, as producers_check() does. PRODUCING_LATER: the log has
 * too much that is new for one turn of the loop, ask again in a moment. Other failures as of
 * log_read(), or NO_MEMORY.
 */
int trackers_check_batch(struct producer_trackers *trackers, struct cached_log *log,
    const struct batch_metadata *batch, struct batch_metadata *original);

/** The batch that was judged last was appended at batch->base_offset. */
void trackers_record_append(struct producer_trackers *trackers, const struct cached_log *log,
    const struct batch_metadata *batch);

/**
 * Shows `look` what is known of the producers of a log, all that it holds taken in. Returns what it
 * returns, PRODUCING_LATER, or a failure as of producing_judge().
 */
int trackers_inspect(struct producer_trackers *trackers, struct cached_log *log,
    int (*inspect)(void *context, const struct producer_state *state), void *context);

/** Takes changed settings into use. */
void trackers_configure(struct producer_trackers *trackers);

/** A topic was deleted, and its logs know it: nothing is known of it any more. Blocks: for the
 * disk. */
void trackers_delete_topic(struct producer_trackers *trackers, const struct topic_image *topic);

#endif
