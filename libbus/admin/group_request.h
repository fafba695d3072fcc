/* SPDX-License-Identifier: Apache-2.0
 * Helpers for the admin calls on consumer groups. busd returns each response as one message, so
 * these calls limit the number of groups or partitions per request.
 */
#ifndef ADMIN_GROUP_REQUEST_H
#define ADMIN_GROUP_REQUEST_H

#include "client/router.h"

enum {
    GROUPS_PER_REQUEST = 200,
    PARTITIONS_PER_REQUEST = 500,
};

/** The responses that a snapshot points into. Empty when zeroed. */
struct response_list {
    struct conn_response **items; /* owned */
    size_t count, capacity;
};

/** Adds a response. Takes ownership of it even on failure (NO_MEMORY). */
int response_list_add(struct response_list *responses, struct conn_response *response);

/** Frees all responses in the list. */
void response_list_fini(struct response_list *responses);

/**
 * Like router_call_coordinator(), but also retries while a single broker is loading the groups.
 * `error_of` extracts the relevant error code from a response.
 */
int groups_call(struct bus *bus, const char *group, int16_t api_key, const void *request,
    unsigned flags, int16_t (*error_of)(const void *body), int64_t deadline_ns,
    struct conn_response **response);

/**
 * Sends an idempotent request to one broker, like router_call_node(), and adds the response to
 * `responses`. On success, `*message` is its body.
 */
int response_list_call(struct response_list *responses, struct bus *bus, int32_t node,
    int16_t api_key, const void *request, int64_t deadline_ns, void **message);

/**
 * Converts a group's error code into an error with the group's name and a hint. Returns 0 for 0.
 */
int group_error(const char *group, int16_t wire);

/** Like group_error(), for an error about one partition of the group's offsets. */
int group_partition_error(const char *group, const char *topic, int32_t partition, int16_t wire);

/** Sets and returns the error for a response that omits the requested group. */
int group_missing_result(const char *group);

#endif
