/* SPDX-License-Identifier: Apache-2.0
 * The movers of a broker. A scheduled job waits in the later topic of its topic (text/later.h).
 * The leader of that later topic has a *mover*, which appends each job to the parent topic when it
 * is due, and then deletes it with a tombstone. See docs/design/queues.md.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef MOVER_MOVERS_H
#define MOVER_MOVERS_H

#include "replication/call.h"

struct clock_source;
struct log_cache;
struct metadata_delta;
struct movers;
struct task_queue;
struct topic_image;
struct worker;

/** Everything is borrowed. */
struct mover_deps {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
    struct replication *replication;
    struct peer_calls *calls;
    struct worker *worker; /* decodes and builds batches */
};

/** Creates the component, with a mover for each later topic that this broker leads. Returns 0 or
 * NO_MEMORY. */
int movers_new(const struct mover_deps *deps, struct movers **movers);

/** Frees the component, which may be NULL, and sets the pointer to NULL. */
void movers_free(struct movers **movers);

/** Starts and ends movers as the leaders change, and passes on changes of settings. */
void movers_on_metadata_change(struct movers *movers, const struct metadata_delta *delta);

/** Reports that a producer has appended to a topic. An idle mover does not keep its log open. */
void movers_on_append(struct movers *movers, const struct uuid *topic_id);

/**
 * Returns true if the mover of a later topic has sent copies, and has yet to append their
 * tombstones. Another leader would move those jobs again. Returns false once in each move, and also
 * if the move has taken two seconds.
 */
bool movers_have_copies(const struct movers *movers, const struct uuid *topic_id);

/** Lets no mover send further copies. Returns true once movers_have_copies() is false for all. */
bool movers_prepare_stop(struct movers *movers);

/**
 * Adjusts the timers to the wall clock, which may have been set, and finds overdue jobs. Call it
 * about once a second.
 */
void movers_poll(struct movers *movers);

/** Serves MOVER_CALL_COUNT. The count includes every job that was acknowledged before the call. */
void movers_serve_count(
    struct movers *movers, struct peer_caller caller, const struct mover_count_call *request);

/**
 * Returns the number of jobs that are scheduled for `parent`, which may be a lower bound, or -1
 * unless this broker has a mover for it that has read its log.
 */
int32_t movers_count(const struct movers *movers, const struct topic_image *parent);

/** Returns why the jobs that this broker moves to `parent` are overdue (borrowed), or NULL. */
const char *movers_find_problem(const struct movers *movers, const struct topic_image *parent);

#endif
