/* SPDX-License-Identifier: Apache-2.0
 * The static layer of a cluster. All brokers must use the same shared settings, so each reports
 * those of its file (with its flags and environment) in a record, and the image derives one layer:
 *
 * - The layer begins as the file of the broker that issues the first invitation.
 * - A value, or its absence, stays until the last broker whose file has it reports another.
 * - A value that all files have applies, and so does allow.everyone.if.no.acl.found=false in any.
 *
 * A backup copies static values into the dynamic layer. Such a value may be a protection, so it
 * stays, but is marked as a copy until it is set or unset.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef METADATA_SHARED_STATIC_H
#define METADATA_SHARED_STATIC_H

#include "metadata/image.h"

/** Storage for the settings of a record. */
struct static_report {
    struct setting_change changes[BROKER_SETTINGS];
    char buffers[BROKER_SETTINGS][SETTING_FORMAT_BYTES];
};

/**
 * Gives `record` the shared settings of this broker's file. They are valid while `storage` is, and
 * until the file is reloaded.
 */
void shared_static_fill_record(const struct metadata_image *image, struct static_report *storage,
    struct metadata_record *record);

/** Returns true if a report of this broker's file would change the image. */
bool shared_static_needs_report(const struct metadata_image *image);

/** Returns true if two broker layers have the same value of their own, or both have none. */
bool layers_agree(const struct settings *a, const struct settings *b, unsigned id);

/** Returns true if the dynamic value of a broker setting may have been copied from a file. */
bool shared_static_is_copy(const struct metadata_image *image, unsigned id);

/** Marks a dynamic value in the image of a backup as a copy. Returns 0 or NO_MEMORY. */
int shared_static_mark_copy(struct metadata_image *backup, unsigned id);

/* The rest is internal to metadata/, and needs a delta with changes_settings. */

/** Applies the settings of the first NODE_INVITE. Returns 0, INVALID_CONFIG or NO_MEMORY. */
int shared_static_prepare_first(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/**
 * Applies a BROKER_ALTER of LAYER_STATIC, and sets delta->changes_rights. Returns 0,
 * INVALID_CONFIG, INVALID_REQUEST or NO_MEMORY.
 */
int shared_static_prepare_report(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Unmarks the copies that a BROKER_ALTER of LAYER_DYNAMIC names. Returns 0 or NO_MEMORY. */
int shared_static_prepare_alter(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

#endif
