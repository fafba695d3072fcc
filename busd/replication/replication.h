/* SPDX-License-Identifier: Apache-2.0
 * The replication component of a broker. It keeps the log of every replicated partition open in the
 * role that the metadata assigns, exchanges records with the other brokers, proposes changes to the
 * ISRs that it leads, deletes the replicas that have moved away, and owns the broker page. On a
 * single broker it has no timer or thread.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_REPLICATION_H
#define REPLICATION_REPLICATION_H

#include <stdbool.h>
#include <stdint.h>

struct cached_log;
struct clock_source;
struct controller;
struct log_cache;
struct metadata_delta;
struct producer_trackers;
struct replication;
struct task_queue;
struct topic_image;
struct transport_event;
struct uuid;

/** What replication uses. Everything is borrowed and must outlive it, also the transport. */
struct replication_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
    struct producer_trackers *trackers;
    /* Is called as a handover begins, and may still append to the partition. */
    void (*before_handover)(void *context, const char *topic, int32_t partition);
    /* Returns true while this broker has begun work that an append to the topic will complete. No
     * handover begins meanwhile, so that must end soon. */
    bool (*owes_append)(void *context, const struct uuid *topic_id);
    /* Is polled during a handover. Returns true once the successor would find all state that this
     * broker keeps for the partition outside its log. */
    bool (*prepare_handover)(void *context, const struct uuid *topic_id, int32_t partition);
    void *context;
};

/**
 * Creates the component in *replication, before the controller applies any entry. The logs are
 * opened later, in time slices. Returns 0 or -BUS_ERR_NO_MEMORY.
 */
int replication_new(const struct replication_options *options, struct replication **replication);

/** Frees the component and sets the pointer, which may be NULL, to NULL. Blocks: for flushes. */
void replication_free(struct replication **replication);

/** Acts on a change of the metadata. Call it before a deleted topic's logs leave the cache. */
void replication_on_metadata_change(
    struct replication *replication, const struct metadata_delta *delta);

/**
 * Reports whether a client that has lost a right may still have a log mapped. While one may, the
 * leaders are not told that this broker enforces the new rights, and so send it no records.
 */
void replication_set_revoking(struct replication *replication, bool is_revoking);

/** Returns the last value that was passed to replication_set_revoking(). */
bool replication_is_revoking(const struct replication *replication);

/**
 * Looks up the log of an existing partition for a client's request, which only the leader serves.
 * Returns 0, -BUS_ERR_NOT_LEADER_OR_FOLLOWER or an error of log_cache_get(). Blocks: for the disk,
 * if the log must be opened or change its role.
 */
int replication_get_leader_log(struct replication *replication, const struct topic_image *topic,
    int32_t partition, struct cached_log **log);

/** Returns the connection on which this broker fetches from `node`, or 0 if there is none. */
uint64_t replication_connection(struct replication *replication, int32_t node);

/** Returns the monotonic time at which the last such connection to `node` closed, or 0. */
int64_t replication_closed_ms(struct replication *replication, int32_t node);

/** Sets the receiver of the messages of call.h, which use the same connections, or NULL. */
void replication_subscribe_calls(struct replication *replication,
    void (*receive)(void *context, const struct transport_event *event), void *context);

/** Returns the descriptor of the broker page (borrowed), creating it on first use, or an error. */
int replication_broker_page_fd(struct replication *replication);

/** Begins a graceful stop: stops appends to replicated partitions for good, and hands them over. */
void replication_hand_over(struct replication *replication);

/** Returns true once replication_hand_over() has been called. */
bool replication_is_stopping(const struct replication *replication);

/** Returns true if every partition has been handed over, or has no follower that could take it. */
bool replication_is_handed_over(const struct replication *replication);

#endif
