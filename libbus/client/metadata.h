/* SPDX-License-Identifier: Apache-2.0
 * Topic lookups with Metadata requests.
 */
#ifndef CLIENT_METADATA_H
#define CLIENT_METADATA_H

#include "client/bus.h"

#include <bus/security.h>

struct metadata_topic {
    struct uuid id;
    int32_t partitions;
    char cluster_id[32]; /* a restored bus has another one, but the same ids of topics */
};

/**
 * Looks up a topic, and waits if it is still being created. With `create`, busd may create the
 * topic if its settings allow that. Fails with UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION,
 * TOPIC_AUTHORIZATION_FAILED or an error of conn_call(). Thread: any. Blocks: until `deadline_ns`.
 */
int metadata_find(struct bus *bus, const char *name, bool create, int64_t deadline_ns,
    struct metadata_topic *topic);

/**
 * Like metadata_find() without `create`, but waits for an absent busd only as long as for a
 * restart. The program may be waiting for the poll to end, and the next poll can try again.
 */
int metadata_find_in_poll(
    struct bus *bus, const char *name, int64_t deadline_ns, struct metadata_topic *topic);

/**
 * Checks that a partition exists, and that the client has the right BUS_ACL_READ, BUS_ACL_WRITE or
 * BUS_ACL_DESCRIBE_CONFIGS on it. Unlike an attempt, this leaves no denial in the log of busd.
 * Fails with UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED, or an error of conn_call(),
 * which gets `flags`. Thread: any. Blocks: until `deadline_ns`.
 */
int metadata_check_access(struct bus *bus, const char *topic, int32_t partition,
    enum bus_acl_operation operation, unsigned flags, int64_t deadline_ns);

/** Sets the error message for a topic that does not exist, with a hint, and returns the error. */
int metadata_unknown_topic_error(const char *name);

/** Returns the number of partitions of a topic in a Metadata response. */
int32_t metadata_partition_count(const struct metadata_response_topic *topic);

#endif
