/* SPDX-License-Identifier: Apache-2.0
 * Requests about many partitions or groups: splits them by broker, and repeats the parts that fail
 * while a leader or coordinator changes.
 */
#ifndef ADMIN_FAN_OUT_H
#define ADMIN_FAN_OUT_H

#include "client/bus.h"

/** A set of items, numbered from 0, and the callbacks that send requests about them. */
struct fan_out {
    struct bus *bus;
    int64_t deadline_ns;
    size_t count;
    size_t chunk_max; /* items per request */
    void *context;
    /** Returns an item's topic and sets `*partition`, or with `by_group` returns its group. */
    const char *(*key_of)(void *context, size_t item, int32_t *partition);
    /**
     * Sends one request about `count` items, which are in ascending order, to broker `node`. Stores
     * the error code of each, negative or 0, in errors[items[i]]. Returns 0 or the call's error.
     */
    int (*send)(void *context, int32_t node, const size_t *items, size_t count, int *errors);
    bool by_group; /* the items go to coordinators, not to leaders */
};

/**
 * Gets an outcome for each item, and stores it in `errors`, which has `count` entries. An item that
 * no broker serves fails by itself, at once if it is a partition without a leader and otherwise
 * after two seconds. Returns 0, or an error that concerns the whole call. Blocks: until the
 * deadline.
 */
int fan_out_run(const struct fan_out *fan_out, int *errors);

/** Queries one broker. With `is_first`, it discards earlier results. Returns 0 or an error. */
typedef int fan_out_query(
    void *context, struct bus *bus, int32_t node, bool is_first, int64_t deadline_ns);

/**
 * Queries every live broker. Starts again if one fails, since another then takes over what it has
 * coordinated. Returns 0 or the last error. Blocks: until the deadline.
 */
int fan_out_brokers(struct bus *bus, fan_out_query *query, void *context, int64_t deadline_ns);

#endif
