/* SPDX-License-Identifier: Apache-2.0
 * The steps that draining a broker and replacing it have in common.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_CLUSTER_DEPARTURE_H
#define API_CLUSTER_DEPARTURE_H

#include <stdint.h>

struct api_request;
struct metadata_record;

/** Returns INVALID_REQUEST if a broker is a member and is unfenced or connected, and otherwise 0.
 */
int departure_check_down(const struct api_request *r, int32_t node);

/**
 * Turns `record` into the NODE_LOST that --force puts before it. That cannot be undone, so this
 * fails if the broker is not down, or with any other objection to `record` than the loss of data.
 */
int departure_give_up(const struct api_request *r, int32_t node, struct metadata_record *record);

#endif
