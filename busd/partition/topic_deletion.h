/* SPDX-License-Identifier: Apache-2.0
 * Deleted topics whose files are still there: to remove gigabytes takes its time, so a thread does
 * it, and what fails is tried again.
 *
 * Thread: the loop, for every function here.
 */
#ifndef PARTITION_TOPIC_DELETION_H
#define PARTITION_TOPIC_DELETION_H

#include "runtime/task.h"

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

struct clock_source;
struct topic_image;
struct controller;
struct log;
struct topic_deletion;
struct pending_deletion;
struct log_manager;
struct worker;

struct topic_deletions {
    struct log_manager *manager;      /* borrowed, as the two below */
    struct controller *controller;    /* told when files are gone */
    struct worker *deleter;           /* deletes the files */
    const struct clock_source *clock; /* borrowed */
    struct task task;                 /* runs when a job has ended or a retry is due */
    struct wait_list waiters;         /* woken when the files of a topic have been deleted */
    struct topic_deletion *all;       /* owned */
    struct topic_deletion *prepared;  /* owned; not begun */
    pthread_mutex_t lock;             /* guards what jobs leave behind in their removals */
};

/** Goes on with the removals that are noted; the caller has filled the borrowed members. What
 * cannot be read is traced. Returns 0 or -BUS_ERR_NO_MEMORY. */
int topic_deletions_init(struct topic_deletions *deletions, struct task_queue *tasks);

/** Waits for the thread, and lets go; the next start goes on with what is left. */
void topic_deletions_fini(struct topic_deletions *deletions);

/** Makes sure that the next removal_new(), for this topic, cannot fail. 0 or NO_MEMORY. */
int topic_deletions_prepare(struct topic_deletions *deletions, const struct topic_image *topic);

/** A new removal, which begins with removal_start(); NULL without memory. Borrowed. */
struct topic_deletion *topic_deletion_new(
    struct topic_deletions *deletions, const struct pending_deletion *pending);

/** Gives it the open log of a partition, which is closed with the files. Takes the log. */
void topic_deletion_add_log(struct topic_deletion *deletion, int32_t partition, struct log *log);

/** One log more, or one less (-1), will be given later: the files wait for it. */
void topic_deletion_expect(struct topic_deletion *deletion, int logs);

/** All logs were given, or are expected. */
void topic_deletion_start(struct topic_deletion *deletion);

/** Whether files of a deleted topic of this name may be there. */
bool topic_deletions_contain(const struct topic_deletions *deletions, const char *topic);

/** Ends those that are done and has others tried again. */
void topic_deletions_reap(struct topic_deletions *deletions, int64_t now_ms);

#endif
