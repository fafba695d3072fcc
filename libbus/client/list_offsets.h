/* SPDX-License-Identifier: Apache-2.0
 * Offset lookups with ListOffsets.
 */
#ifndef CLIENT_LIST_OFFSETS_H
#define CLIENT_LIST_OFFSETS_H

#include "client/bus.h"

#include <bus/groups.h>

/** The isolation_level of Fetch and ListOffsets. The last is busd's extension. */
enum isolation_level {
    ISOLATION_LEVEL_UNCOMMITTED = 0,
    ISOLATION_LEVEL_COMMITTED = 1,
    ISOLATION_LEVEL_DURABLE = 2,
};

struct offset_query {
    const char *topic;
    int32_t partition;
    int64_t timestamp_ms;           /* or BUS_OFFSET_BEGINNING, BUS_OFFSET_END */
    enum isolation_level isolation; /* determines the end */
    bool needs_lease;               /* a leader without its lease fails with LEADER_NOT_AVAILABLE */
};

struct offset_result {
    int64_t offset;       /* -1 if there is no record at or after the time */
    int64_t timestamp_ms; /* -1 if none */
    int32_t leader_epoch; /* -1 if unknown */
};

/**
 * Looks up one offset at the leader. Fails with an error of router_call_leader() or from busd.
 * Blocks: until `deadline_ns`.
 */
int list_offsets(struct bus *bus, const struct offset_query *query, int64_t deadline_ns,
    struct offset_result *found);

/** Like bus_offsets_find(), with an explicit deadline. */
int list_offsets_many(
    struct bus *bus, struct bus_offset_query *queries, size_t count, int64_t deadline_ns);

#endif
