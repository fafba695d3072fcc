/* SPDX-License-Identifier: Apache-2.0
 * Remembers, for a day, each partition in which this broker has continued after a loss of data.
 * Most health checks inspect the current state, but these events leave no trace in it, so they are
 * kept in a file. For the losses that do leave a trace, see loss_marks.h.
 *
 * Thread: event loop, which blocks briefly to read or write the file, and never flushes it.
 */
#ifndef PARTITION_DATA_LOSS_H
#define PARTITION_DATA_LOSS_H

#include "base/buf.h"
#include "runtime/task.h"
#include "storage/log/data_loss_cause.h"

#include <pthread.h>

struct controller;
struct log_cache;
struct topic_image;

/** The name of the file, in the directory of the metadata store. */
#define DATA_LOSS_FILE "data-loss"

/** The state of this module in a log cache. */
struct data_loss_list {
    struct controller *controller; /* borrowed */
    pthread_mutex_t lock;          /* guards `unsaved`; taken after the locks of storage */
    struct buf unsaved; /* rows for the file; they remain here while it cannot be written */
    struct task save_task;
    struct loss_marks *marks; /* owned */
};

/** Also makes this module the loss handler of storage. Returns 0 or NO_MEMORY. */
int data_loss_init(struct log_cache *cache);

/** Tries to write the file if that is due, and frees the state. No log may be open. */
void data_loss_fini(struct log_cache *cache);

/** Counts a loss, and makes health report it. The caller logs the details. Thread: any. */
void data_loss_report(struct log_cache *cache, const uint8_t *topic_id, int32_t partition,
    enum data_loss_cause cause);

/** Ends the reports of the losses so far, also those of loss_marks.h. Returns 0 or a system error.
 */
int data_loss_acknowledge(struct log_cache *cache);

/** Returns the time of the age clock, by which the reports end. Thread: any. */
int64_t data_loss_now_ms(const struct log_cache *cache);

/** Returns true if a loss at `time_ms` is still reported at `now_ms`. */
bool data_loss_is_recent(int64_t time_ms, int64_t now_ms);

/** `cause` is a phrase for an operator. All arguments are borrowed. */
typedef void data_loss_visit(
    void *context, const struct topic_image *topic, int32_t partition, const char *cause);

/**
 * Visits the losses of the last day in existing partitions, once for each cause. Returns 0, or
 * NO_MEMORY or a system error if it may have missed some.
 */
int data_loss_each(struct log_cache *cache, data_loss_visit *visit, void *context);

#endif
