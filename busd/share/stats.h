/* SPDX-License-Identifier: Apache-2.0
 * The unfinished records of a share-partition, as its coordinator counts them: from the stored
 * state, and from what the leader reports about its log and its locks. The stored state of a
 * service may be a minute old, so its leader reports its progress too.
 *
 * The metrics, the console and the health checks cannot wait for a leader, and a leader knows
 * nothing of a group without workers. So each entry has a monitor, which counts every two seconds,
 * or less often if that would take more than 1000 calls a second.
 *
 * Thread: event loop. No function blocks, except in a call to this broker.
 */
#ifndef SHARE_STATS_H
#define SHARE_STATS_H

#include "replication/call.h"
#include "runtime/task.h"
#include "share/deps.h"
#include "share/layers.h"

struct metadata_image;
struct state_log_object;
struct topic_image;

/** The counts other than `dead` are valid only if `lag` is not negative. */
struct share_stats {
    int64_t start_offset; /* -1 if there is no valid state */
    int64_t lag;          /* the sum of the next four; -1 if the leader has not responded */
    int64_t waiting, acquired, delayed, dead;
    int64_t expired;          /* were deleted unfinished; 0 if a leader has loaded the state */
    int64_t oldest_timestamp; /* of the batch at start_offset, or -1 */
    bool is_unusable;         /* the state cannot be decoded */
};

/** What the monitors of a broker share. The owner sets the borrowed members. */
struct share_monitors {
    const struct share_deps *deps;
    struct peer_calls *calls;
    int64_t count;
};

/** The owner sets the borrowed members and the key, and zeroes the rest. */
struct share_monitor {
    struct share_monitors *all;
    struct share_key key;
    const struct share_layers *layers;
    const struct state_log_object *object; /* of the entry */
    const int64_t *token;                  /* likewise */

    struct share_stats stats; /* the last result */
    int64_t unloaded_count;   /* of results in a row with dead records that no leader has loaded */
    struct mover_count_result scheduled; /* the last result of share_stats_read_scheduled() */
    struct task task;
    struct peer_call call, scheduled_call;
    int64_t due_ms;
};

/** Starts a monitor, which must not move from then on. Returns 0 or NO_MEMORY. */
int share_monitor_start(struct share_monitor *monitor);

/** Stops a monitor. Does nothing unless it has started. */
void share_monitor_stop(struct share_monitor *monitor);

/** Returns the age of the oldest record in the monitor's last result, or -1 if it has none. */
int64_t share_monitor_age_ms(const struct share_monitor *monitor);

/** Returns the dead-letter topic of a group (borrowed), or NULL. */
const struct topic_image *share_find_dead_letter_topic(
    const struct metadata_image *image, const char *group);

/**
 * Starts SHARE_CALL_DESCRIBE in an idle `call`, for a caller that needs a current result. The call
 * stays idle if that fails.
 */
void share_stats_start_call(
    const struct share_monitor *monitor, struct peer_call *call, struct task *task);

/**
 * Counts the records. `leader` is the response to that call, or NULL. Returns 0, CORRUPT_MESSAGE or
 * NO_MEMORY.
 */
int share_stats_count(const struct share_monitor *monitor,
    const struct share_describe_result *leader, struct share_stats *stats);

/**
 * Starts MOVER_CALL_COUNT in an idle `call`. The call stays idle if that fails, and unless the
 * monitor is that of partition 0, which stands for the topic.
 */
void share_stats_request_scheduled(
    const struct share_monitor *monitor, struct peer_call *call, struct task *task);

/** Returns the result of that call. Its count is -1 if the call is pending or has failed. */
struct mover_count_result share_stats_read_scheduled(
    const struct share_monitor *monitor, const struct peer_call *call);

#endif
