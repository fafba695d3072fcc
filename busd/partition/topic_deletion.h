/* SPDX-License-Identifier: Apache-2.0
 * Deletion of the files of deleted topics and of moved replicas. Deleting gigabytes is slow, so the
 * deleter thread does it. Failures are retried.
 *
 * Thread: event loop, for every function here.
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
struct producer_trackers;
struct worker;

struct topic_deletions {
    struct log_manager *manager;        /* borrowed, like the next two */
    struct controller *controller;      /* notified once the files are deleted */
    struct worker *deleter;             /* deletes the files */
    const struct clock_source *clock;   /* borrowed */
    struct producer_trackers *trackers; /* borrowed; may be NULL */
    /** Returns true once files may be deleted, and their topic's name reused. May be NULL. */
    bool (*may_start)(void *context);
    void *context;
    struct task task;                /* runs when a job has ended or a retry is due */
    struct wait_list waiters;        /* woken when the files of a topic have been deleted */
    struct topic_deletion *all;      /* owned */
    struct topic_deletion *prepared; /* owned; preallocated and not yet started */
    pthread_mutex_t lock;            /* protects the results of jobs */
};

/**
 * Resumes the pending deletions that are recorded in the metastore, and logs any that cannot be
 * read. The caller has set the borrowed members. Returns 0 or -BUS_ERR_NO_MEMORY.
 */
int topic_deletions_init(struct topic_deletions *deletions, struct task_queue *tasks);

/** Waits for the deleter and frees everything. Unfinished deletions resume at the next start. */
void topic_deletions_fini(struct topic_deletions *deletions);

/**
 * Preallocates, so that topic_deletion_new() cannot fail for this topic. Returns 0 or NO_MEMORY.
 */
int topic_deletions_prepare(struct topic_deletions *deletions, const struct topic_image *topic);

/**
 * Registers a deletion, to be started with topic_deletion_start(). Returns a borrowed pointer, or
 * NULL if out of memory.
 */
struct topic_deletion *topic_deletion_new(
    struct topic_deletions *deletions, const struct pending_deletion *pending);

/** Like topic_deletion_new(), for one replica. It is not recorded, so a restart forgets it. */
struct topic_deletion *topic_deletion_new_moved(
    struct topic_deletions *deletions, const struct topic_image *topic, int32_t partition);

/** Takes ownership of a partition's open log, which is closed when its files are deleted. */
void topic_deletion_add_log(struct topic_deletion *deletion, int32_t partition, struct log *log);

/** Adjusts by +1 or -1 the number of logs still to be added; the deletion waits for them. */
void topic_deletion_expect(struct topic_deletion *deletion, int logs);

/** Starts the deletion once the image is saved, unless logs are still expected. */
void topic_deletion_start(struct topic_deletion *deletion);

/** Returns true while files of a partition (-1: any) of a topic of this name are being deleted. */
bool topic_deletions_contain(
    const struct topic_deletions *deletions, const char *topic, int32_t partition);

/** Completes the deletions that have finished, and retries those that are due. */
void topic_deletions_reap(struct topic_deletions *deletions, int64_t now_ms);

#endif
