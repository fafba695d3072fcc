/* SPDX-License-Identifier: Apache-2.0
 * What the calls about consumer groups share. busd answers a large question in one message, so they
 * ask for a number of groups or partitions at a time.
 */
#ifndef ADMIN_GROUP_REQUEST_H
#define ADMIN_GROUP_REQUEST_H

#include "client/bus.h"

enum {
    GROUPS_PER_REQUEST = 200,     /* named in one request */
    PARTITIONS_PER_REQUEST = 500, /* named in one request */
};

/** The answers that a snapshot refers to. All zeros: none. */
struct response_list {
    struct conn_response **items; /* owned */
    size_t count, capacity;
};

/** Adds an answer; takes it, also when it fails with NO_MEMORY. */
int response_list_add(struct response_list *responses, struct conn_response *response);

/** Releases them. */
void response_list_fini(struct response_list *responses);

/**
 * Asks, and asks again while busd says that it is still loading what it knows of groups: `error_of`
 * finds the error code in the answer that tells so. Else as conn_call().
 */
int groups_call(struct bus *bus, int16_t api_key, const void *request, unsigned flags,
    int16_t (*error_of)(const void *body), int64_t deadline_ns, struct conn_response **response);

/** Turns an error code about a group into a failure that names it and the remedy; 0 stays 0. */
int group_error(const char *group, int16_t wire);

/** The same about a partition that a group has committed for. */
int group_partition_error(const char *group, const char *topic, int32_t partition, int16_t wire);

/** The failure for an answer that leaves out what was asked for. */
int group_missing_result(const char *group);

#endif
