/* SPDX-License-Identifier: Apache-2.0
 * The topic __cluster_metadata. It is not in the image and has no log: Metadata, ListOffsets and
 * Fetch serve it from this broker's history (controller/history.h).
 */
#ifndef API_REQUEST_METADATA_TOPIC_H
#define API_REQUEST_METADATA_TOPIC_H

#include "controller/history.h"
#include "protocol/schema.h"

struct api_request;

#define METADATA_TOPIC "__cluster_metadata"

/** Its topic id. */
extern const struct uuid metadata_topic_id;

/** Returns true if `name` is that of the topic, or if `name` is NULL and `id`, if given, is. */
bool metadata_topic_matches(const char *name, const struct uuid *id);

/**
 * Authorizes the client to read the topic, and gets the loaded history (borrowed). Returns 0,
 * TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION or an error of history_load().
 */
int metadata_topic_open(const struct api_request *r, int32_t partition, struct history **history);

#endif
