/* SPDX-License-Identifier: Apache-2.0
 * The partitions that a request names, one after another. Each may have to be opened, or to wait
 * for the disk: many of them take several turns, and other requests come in between.
 */
#ifndef API_REQUEST_PARTITION_ITER_H
#define API_REQUEST_PARTITION_ITER_H

#include <stdbool.h>
#include <stdint.h>

struct api_request;

/** What a walk does. `topic` and `partition` are places in the request, not numbers of partitions.
 */
struct partition_iter_ops {
    int32_t (*count)(const struct api_request *r, int32_t topic); /* partitions it names */
    int (*begin)(struct api_request *r, int32_t topic);           /* 0 or a failure of all */
    void (*visit)(struct api_request *r, int32_t topic, int32_t partition);
    int (*end)(struct api_request *r); /* returns as a handler; NULL: the response is complete */
};

/** Where it stands. What r->state points at begins with one. */
struct partition_iter {
    const struct partition_iter_ops *ops;
    int32_t topics;
    int32_t topic, partition;
    int32_t begun; /* topics */
    bool retry;
};

/** Within visit(): this partition is to be visited once more, in LOG_RETRY_MS. */
void partition_iter_retry(struct api_request *r);

/**
 * Walks through so many topics of the request; returns as a handler. With r->state NULL it makes
 * one. Fails with INVALID_REQUEST as peer_check_count().
 */
int partition_iter_run(struct api_request *r, const struct partition_iter_ops *ops, int32_t topics);

#endif
