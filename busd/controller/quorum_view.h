/* SPDX-License-Identifier: Apache-2.0
 * Translates between the metadata and the quorum, which do not know each other. It has no I/O, so
 * the simulator uses it too.
 *
 * Thread: any. No function blocks.
 */
#ifndef CONTROLLER_QUORUM_VIEW_H
#define CONTROLLER_QUORUM_VIEW_H

#include "metadata/image.h"
#include "raft/quorum.h"

/**
 * Sets the settings and the nodes of a view, and zeroes the rest. Unless `hears_others`, the only
 * node is the local one, because a broker must make no decisions about those that it cannot hear.
 */
void quorum_view_init(
    struct quorum_view *view, const struct metadata_image *image, bool hears_others);

/** Implements quorum_options.encode_decision. */
int quorum_view_encode_decision(int32_t node, enum quorum_decision decision, struct buf *out);

#endif
