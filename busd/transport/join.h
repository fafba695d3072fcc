/* SPDX-License-Identifier: Apache-2.0
 * The side of a broker that joins a cluster: the request to the inviting broker, and the file that
 * keeps the list of members until the metadata has arrived.
 *
 * Thread: any. All functions block.
 */
#ifndef TRANSPORT_JOIN_H
#define TRANSPORT_JOIN_H

#include "transport/token.h"

/** What the cluster has assigned to a broker. */
struct join_result {
    int32_t node;
    int64_t raft_id;
};

/**
 * Asks the inviting broker to admit the broker with the key and address in `self` and these
 * node_addresses.omitted_roles, and durably
 * saves the answer in `path`. Repeating this has the same result. Returns 0 or a negative error.
 */
int join_cluster(const struct join_token *token, const struct transport_options *self,
    uint8_t omitted_roles, int32_t max_metadata_version, const char *path,
    struct join_result *result);

/** Gives the transport the members that join_cluster() saved in `path`. Returns 0 or an error. */
int join_load_members(const char *path, struct transport *transport);

#endif
