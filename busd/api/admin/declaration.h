/* SPDX-License-Identifier: Apache-2.0
 * Compares what a program declares at its start with the topic or group that exists. An operator
 * may have tuned that since, so most differences are only listed, and libbus logs them. A conflict
 * is a difference that could expose or lose the program's records.
 *
 * The lists are in the request's arena. Thread: event loop. No function blocks.
 */
#ifndef API_ADMIN_DECLARATION_H
#define API_ADMIN_DECLARATION_H

#include <stddef.h>

struct api_request;
struct create_topics_request_topic;
struct resource;
struct setting_change;
struct topic_image;

/**
 * Sets `*differences` to a list for the user, which may be empty. Returns 0, TOPIC_ALREADY_EXISTS
 * for a conflict, INVALID_CONFIG or NO_MEMORY.
 */
int declaration_compare_topic(struct api_request *r, const struct topic_image *topic,
    const struct create_topics_request_topic *declared, const char **differences);

/**
 * Removes the changes of a group that a declaration must not make: those of settings that a client
 * has set before, and all if this client lacks the right. Lists in `*differences` the ones that
 * would have had an effect. Returns 0, INVALID_CONFIG or NO_MEMORY.
 */
int declaration_filter_changes(struct api_request *r, const struct resource *group,
    struct setting_change *changes, size_t *count, const char **differences);

#endif
