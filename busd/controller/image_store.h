/* SPDX-License-Identifier: Apache-2.0
 * Keeps a copy of the image in the metastore, with the index up to which it is applied. The
 * metadata log has everything after that index, so the copy may lag behind: changes are collected,
 * and many are saved in one transaction. Internal to controller/.
 *
 * Thread: event loop.
 */
#ifndef CONTROLLER_IMAGE_STORE_H
#define CONTROLLER_IMAGE_STORE_H

#include "base/buf.h"
#include "metadata/image.h"
#include "metadata/pending_deletion.h"

struct image_save;
struct metastore;
struct metastore_identity;
struct task;
struct worker;

struct image_store {
    struct metastore *metastore; /* borrowed */
    int64_t raft_id;             /* of this broker; 1 unless it has joined */
    int64_t saved_index;
    int64_t tried_index;     /* of the last attempt that has ended */
    struct image_save *save; /* owned; NULL unless an attempt is running */

    /* What has not been saved. */
    struct buf changes;
    bool is_all_changed;
    struct pending_deletion *deletions;
    size_t deletion_count, deletion_capacity;
    int failure; /* of the last attempt, or 0 */
};

/** Loads the stored entries into an empty image. Returns 0 or a negative error. Blocks. */
int image_store_load(
    struct image_store *store, struct metastore *metastore, struct metadata_image *image);

/** Frees what has not been saved. No attempt may be running. */
void image_store_fini(struct image_store *store);

/** Notes the entries that a prepared delta changes. Cannot fail. */
void image_store_add_delta(struct image_store *store, const struct metadata_delta *delta);

/** Notes that the files of a topic must be deleted. Returns 0 or NO_MEMORY. */
int image_store_add_deletion(struct image_store *store, const struct topic_image *topic);

/**
 * Saves the changes and this broker's own state, as of `applied_index`, and `identity` unless it is
 * NULL. Returns 0, or a negative error, which is logged; the changes are then kept. Waits for
 * a running attempt first. Blocks.
 */
int image_store_save(struct image_store *store, const struct metadata_image *image,
    int64_t applied_index, const struct metastore_identity *identity);

/**
 * Works like image_store_save() on a worker, which wakes `task` when it is done. No attempt may be
 * running. Blocks: no.
 */
void image_store_start_save(struct image_store *store, const struct metadata_image *image,
    int64_t applied_index, struct worker *worker, struct task *task);

/** Takes the result of the running attempt if it has ended. Blocks: no. */
void image_store_poll(struct image_store *store);

/** Calls `each` for every pending deletion. Stops at the first error and returns it. Blocks. */
int image_store_each_deletion(struct image_store *store,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context);

/** Appends the replicated state of an image, as the data of a snapshot. Returns 0 or NO_MEMORY. */
int snapshot_encode(const struct metadata_image *image, struct buf *out);

/**
 * Sets the empty `out` to all that the metastore of a single broker with this image needs, in the
 * form of a snapshot. Returns 0 or NO_MEMORY.
 */
int image_store_export(const struct metadata_image *image, struct buf *out);

/** Loads the data of a snapshot into an empty image. Fails like image_load_entry(). */
int snapshot_decode(const uint8_t *data, size_t size, struct metadata_image *image);

#endif
