/* SPDX-License-Identifier: Apache-2.0
 * What the modules of share groups have in common: the components that they use, and the name of a
 * share-partition.
 *
 * Thread: event loop.
 */
#ifndef SHARE_DEPS_H
#define SHARE_DEPS_H

#include "protocol/schema.h"

struct age_clock;
struct cached_log;
struct clock_source;
struct controller;
struct groups;
struct log_bounds;
struct log_cache;
struct offsets;
struct peer_calls;
struct replication;
struct share_time;
struct state_log;
struct task_queue;
struct topic_image;
struct worker;

enum { SHARE_GROUP_ID_BYTES_MAX = 1024 };

/** Everything is borrowed. */
struct share_deps {
    const struct clock_source *clock;
    const struct age_clock *age_clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
    struct replication *replication;
    struct peer_calls *calls;
    struct state_log *state_log;
    const struct offsets *offsets;
    struct groups *groups; /* the other groups, whose limits apply to both kinds together */
    struct worker *worker; /* builds dead letters */
    /** Returns 0 if the group may write dead letters of `source` to `target`, or else an error. */
    int (*authorize_letters)(void *context, const char *group, const struct topic_image *source,
        const struct topic_image *target);
    void *context;
    int32_t boot; /* identifies the boot of this host; shares_new() sets it */
};

/** Names a share-partition. */
struct share_key {
    const char *group; /* borrowed; at most SHARE_GROUP_ID_BYTES_MAX bytes */
    struct uuid topic_id;
    int32_t partition;
};

/**
 * Finds the log of the key's partition, which this broker must lead, and reads its bounds. Returns
 * 0, UNKNOWN_TOPIC_OR_PARTITION, or an error of replication_get_leader_log() or log_bounds().
 * Blocks: to open the log.
 */
int share_open_log(const struct share_deps *deps, const struct share_key *key,
    struct cached_log **log, struct log_bounds *bounds);

/** Reads all clocks; see layers.h. */
struct share_time share_now(const struct share_deps *deps);

/** Returns the leader of the key's partition, or -1. */
int32_t share_find_leader(const struct share_deps *deps, const struct share_key *key);

#endif
