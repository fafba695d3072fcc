/* SPDX-License-Identifier: Apache-2.0
 * What the files of the controller offer each other. Internal to controller/.
 */
#ifndef CONTROLLER_CONTROLLER_INTERNAL_H
#define CONTROLLER_CONTROLLER_INTERNAL_H

#include "controller/controller.h"

/* ---- controller.c ---------------------------------------------------------------------------- */

/** Returns the monotonic time, or 0 if the controller is not started. */
int64_t controller_now_ms(const struct controller *controller);

/** Saves the image now; see image_store_save(). A failure is retried in the background. */
int controller_save(struct controller *controller);

/** Describes the image and this broker for the quorum. */
void controller_get_view(const struct controller *controller, struct quorum_view *view);

/**
 * Applies what has been delivered, and tells the quorum. Returns the number of items, or the error
 * of one that cannot be applied, which stays first.
 */
int controller_process(struct controller *controller);

/** Makes the task run soon, if the controller is started. */
void controller_wake(struct controller *controller);

/* ---- apply.c --------------------------------------------------------------------------------- */

/**
 * Applies a delivered item. Returns 0, also if the state machine rejects its record, or else
 * NO_MEMORY, DATA_VERSION or CORRUPT_MESSAGE; then nothing has changed.
 */
int apply_item(struct controller *controller, const struct quorum_item *item);

/**
 * Checks that an encoded record can be decoded, since one that cannot would stop every broker.
 * Returns 0, INVALID_REQUEST or NO_MEMORY.
 */
int apply_check_encoding(const uint8_t *bytes, size_t size);

/** Sets the index of an image that was loaded from the disk or from a snapshot. */
void apply_set_loaded_index(struct controller *controller, int64_t index);

/** Offers the image to the quorum as a snapshot, unless memory is short. */
void apply_offer_snapshot(struct controller *controller);

/* ---- proposal.c ------------------------------------------------------------------------------ */

/** Runs the callback of a proposal and frees it. Does nothing if it is not pending. */
void proposal_complete(
    struct controller *controller, int64_t sequence, int rc, const struct metadata_delta *delta);

/** Fails the proposals whose deadline has passed. Returns the next deadline, or INT64_MAX. */
int64_t proposal_expire_all(struct controller *controller);

/** Frees all proposals without running their callbacks. */
void proposal_free_all(struct controller *controller);

/* ---- local_node.c ---------------------------------------------------------------------------- */

/** Returns what the holder of a revoked key is told (static). */
const char *local_node_explain_revocation(enum revocation_cause cause);

/** Returns INVALID_CONFIG, with the reason and a hint, if a rollback ends this broker, or else 0.
 */
int local_node_check_rollback(const struct controller *controller);

/** Proposes a registration if the image needs one. Returns when to call again, or INT64_MAX. */
int64_t local_node_register(struct controller *controller);

#endif
