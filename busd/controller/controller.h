/* SPDX-License-Identifier: Apache-2.0
 * The controller makes all changes to the cluster metadata. It validates a record, writes it to the
 * metadata log together with the resulting state, and notifies its listeners. On a single node this
 * is synchronous; with several nodes the same call will go through the replicated metadata log.
 *
 * Thread: event loop.
 */
#ifndef CONTROLLER_CONTROLLER_H
#define CONTROLLER_CONTROLLER_H

#include "metadata/image.h"

struct pending_deletion;

/** A subscriber to committed changes. Called on the event loop, within controller_propose(). */
struct controller_listener {
    void (*changed)(void *context, const struct metadata_delta *delta);
    void *context;
    struct controller_listener *next; /* set by controller_listen() */
};

struct controller {
    struct metastore *metastore; /* borrowed */
    struct metadata_image image; /* modified only by controller_propose() */
    struct controller_listener *listeners;
};

/**
 * Loads the image from `metastore`. For `static_settings` see image_init(). Borrows both. Returns 0
 * or a negative error.
 */
int controller_open(struct controller *controller, struct metastore *metastore,
    const struct settings *static_settings);

/** Frees the image. */
void controller_close(struct controller *controller);

/** Adds a listener, borrowed until controller_close(). Listeners run in the order of addition. */
void controller_listen(struct controller *controller, struct controller_listener *listener);

/**
 * Validates a record without applying it, for requests with validate_only. Returns what
 * image_prepare() returns.
 */
int controller_check(struct controller *controller, const struct metadata_record *record);

/**
 * Applies a record. Returns 0 once it is durable, committed to the image, and the listeners have
 * run. Otherwise returns an error of image_prepare() or metastore_commit(), and nothing has
 * changed. Blocks on disk I/O.
 */
int controller_propose(struct controller *controller, const struct metadata_record *record);

/**
 * Calls `each` for every pending deletion, to resume them at start-up. Deleting a topic adds one
 * and controller_finish_deletion() removes it. Stops at the first error and returns it.
 */
int controller_each_deletion(struct controller *controller,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context);

/**
 * Records that the files of a deleted topic are durably deleted. Returns 0 or an error of
 * metastore_commit(). Thread: any. Blocks on disk I/O.
 */
int controller_finish_deletion(struct controller *controller, const struct uuid *id);

/** Stores this broker's own state in the image. Returns like metastore_commit(). Blocks. */
int controller_save_local(struct controller *controller);

/** Returns the id of this node. */
int32_t controller_node_id(const struct controller *controller);

/** Generates a random, nonzero id. Returns 0 or a system error. */
int controller_new_id(struct uuid *id);

#endif
