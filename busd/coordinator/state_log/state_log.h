/* SPDX-License-Identifier: Apache-2.0
 * The state log: the replicated store of all coordinators, in the internal topic
 * __consumer_offsets. Each record belongs to a name, such as a group id, which selects its
 * partition. The leader of that partition is the coordinator of the name.
 *
 * Changes are queued as jobs (job.h). At the end of a loop iteration, state_log_run() appends them
 * as one batch per partition, in the order of queueing. A change is applied, and its caller is
 * notified, only when the batch is committed, so a power loss never undoes anything that a client
 * has seen. Followers apply committed records too, so that a new coordinator has little to replay.
 *
 * The resulting state is cached in memory and, with a short delay, saved to LMDB as a snapshot
 * together with the log positions it covers. Start-up therefore replays only the last few records.
 *
 * A record is either an entry (object.h), or has one of Kafka's formats and is passed to
 * coordinator/offsets (cache.h).
 *
 * Thread: event loop, including the callbacks. Only state_log_start(), state_log_stop(), replays
 * and the creation of __consumer_offsets on a single broker block.
 */
#ifndef COORDINATOR_STATE_LOG_STATE_LOG_H
#define COORDINATOR_STATE_LOG_STATE_LOG_H

#include "metadata/offsets_topic.h"

#include <stdbool.h>
#include <stdint.h>

struct clock_source;
struct controller;
struct limit_visitor;
struct log_cache;
struct state_log;
struct task_queue;
struct worker;

/** What the state log uses. Everything is borrowed. */
struct state_log_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
    struct worker *worker; /* does the LMDB transactions */
};

/** Creates a state log in `*log`, to be started by its cache. Returns 0 or NO_MEMORY. */
int state_log_new(const struct state_log_options *options, struct state_log **log);

/** Frees `*log`, which may be NULL. Stop it and remove its owners first. */
void state_log_free(struct state_log **log);

/**
 * Does the work that is due: appends, completed flushes, retries and the snapshot. The state log
 * schedules this itself, as a task; only tests and benchmarks call it directly.
 */
void state_log_run(struct state_log *log);

/** Returns the monotonic time by which state_log_run() must be called, or -1 if nothing is due. */
int64_t state_log_deadline_ms(const struct state_log *log);

/** Returns the partition of __consumer_offsets for a name, or 0 if the topic does not exist. */
int32_t state_log_partition_for(const struct state_log *log, const char *name);

/**
 * Returns 0 if this broker can serve the name, or else NOT_COORDINATOR,
 * COORDINATOR_LOAD_IN_PROGRESS or COORDINATOR_NOT_AVAILABLE.
 */
int state_log_ready(const struct state_log *log, const char *name);

/** Like state_log_ready(), for the names of a partition, which need not exist. */
int state_log_partition_ready(const struct state_log *log, int32_t partition);

/** Returns the number of partitions of __consumer_offsets, or 0 if the topic does not exist. */
int32_t state_log_partition_count(const struct state_log *log);

/**
 * Creates __consumer_offsets unless it exists. A single broker blocks for that; a member of a
 * cluster only proposes it. Returns 0 or a negative error.
 */
int state_log_ensure_topic(struct state_log *log);

/**
 * Returns the node id of a name's coordinator, or COORDINATOR_NOT_AVAILABLE if it has none. In a
 * cluster without __consumer_offsets, proposes that topic and returns COORDINATOR_LOAD_IN_PROGRESS.
 */
int32_t state_log_find_coordinator(struct state_log *log, const char *name);

/**
 * Returns true if a partition that this broker leads is not loaded yet, so that the set of names
 * may be incomplete. Partitions that are offline until the next start do not count.
 */
bool state_log_is_loading(const struct state_log *log);

/** Returns true if the last attempt to load a partition of __consumer_offsets has failed. */
bool state_log_is_unreadable(const struct state_log *log, int32_t partition);

/** Reports the use of the space in the snapshot, in total and by user. */
void state_log_report_limits(const struct state_log *log, const struct limit_visitor *visitor);

#endif
