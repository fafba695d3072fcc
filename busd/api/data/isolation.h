/* SPDX-License-Identifier: Apache-2.0
 * Isolation levels: how far into a log a reader may see.
 */
#ifndef API_DATA_ISOLATION_H
#define API_DATA_ISOLATION_H

#include <stdbool.h>
#include <stdint.h>

struct api_request;
struct log_bounds;

/** Values of the isolation_level field: Kafka's two, and one extension for the Unix socket. */
enum {
    ISOLATION_READ_UNCOMMITTED = 0,
    ISOLATION_READ_COMMITTED = 1,
    ISOLATION_READ_DURABLE = 2,
};

/** Converts an isolation_level to an enum log_isolation, or returns -BUS_ERR_INVALID_REQUEST. */
int isolation_of(const struct api_request *r, int8_t level);

/** Returns the end offset that is visible at an enum log_isolation. */
int64_t isolation_end(int isolation, const struct log_bounds *bounds);

/**
 * Returns true if the client must see nothing beyond replica_durable_end(): a Kafka client with
 * read_committed. libbus reads at once, and waits before it commits.
 */
bool isolation_awaits_flush(const struct api_request *r, int8_t level);

#endif
