/* SPDX-License-Identifier: Apache-2.0
 * A worker's membership in its share group (KIP-932), and the leaders of its topics. A thread sends
 * the heartbeats and watches the metadata.
 *
 * Every member is assigned every partition, so the metadata says all that an assignment would.
 * Locks belong to sessions, so a worker continues while it has no coordinator.
 */
#ifndef WORKER_MEMBER_H
#define WORKER_MEMBER_H

#include "client/bus.h"

struct share_member;

/** The member's callbacks, which run on its thread. */
struct share_member_ops {
    /**
     * Passes the current metadata of a subscribed topic, or NULL if it does not exist. The first
     * call follows the first join. `topic` has the same address until share_member_free(). Returns
     * 0, or an error to be called again.
     */
    int (*on_topic)(void *context, const char *topic, const struct metadata_response_topic *found);
    /** Reports an error, with this thread's text, that the application must know of. */
    void (*on_error)(void *context, int rc);
    void *context;
};

/**
 * Creates a member of `settings->group_id`. `settings` is borrowed, and `topics` is copied. Fails
 * with NO_MEMORY or SYSTEM. Blocks: no.
 */
int share_member_new(struct bus *bus, const struct settings *settings, const char *const *topics,
    size_t count, struct share_member **member);

/** Starts the thread. Returns 0 or SYSTEM. Blocks: no. */
int share_member_start(struct share_member *member, struct share_member_ops ops);

/** Stops the thread, if it runs, and leaves the group. Blocks: briefly, for the coordinator. */
void share_member_stop(struct share_member *member, int64_t deadline_ns);

/** Frees a member that is not running. Accepts NULL. */
void share_member_free(struct share_member *member);

/** Returns the member id, which is valid as long as the member. Thread: any. */
const char *share_member_id(const struct share_member *member);

/** Returns true if this process serves all topics of the member as services. Thread: any. */
bool share_member_is_server(const struct share_member *member);

/** Returns the member epoch, or 0 if it is not in the group. Thread: any. */
int32_t share_member_epoch(const struct share_member *member);

#endif
