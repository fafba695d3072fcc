/* SPDX-License-Identifier: Apache-2.0
 * Resumable iteration over the partitions of a request. Each partition may need to be opened or
 * wait for the disk, so the iteration yields to other requests after each time slice.
 */
#ifndef API_REQUEST_PARTITION_ITER_H
#define API_REQUEST_PARTITION_ITER_H

#include <stdbool.h>
#include <stdint.h>

struct api_request;

/**
 * The callbacks of an iteration. `topic` and `partition` are indexes into the request, not
 * partition numbers.
 */
struct partition_iter_ops {
    int32_t (*count)(const struct api_request *r, int32_t topic); /* number of partitions listed */
    int (*begin)(struct api_request *r, int32_t topic); /* NULL, or may fail the request */
    void (*visit)(struct api_request *r, int32_t topic, int32_t partition);
    int (*end)(struct api_request *r); /* returns like a handler; NULL: the response is complete */
};

/** The position of an iteration. It must be the first member of r->state. */
struct partition_iter {
    const struct partition_iter_ops *ops;
    int32_t topics;
    int32_t topic, partition;
    int32_t begun;    /* number of topics for which begin() was called */
    int64_t delay_ms; /* before the next visit */
};

/**
 * Called from visit() to have the current partition visited again: after `delay_ms`, which may be
 * 0, or as soon as the request is woken.
 */
void partition_iter_retry(struct api_request *r, int64_t delay_ms);

/**
 * Iterates over the partitions of the request's `topics` topics, allocating r->state if it is NULL.
 * Returns like a handler, or INVALID_REQUEST from check_partition_count().
 */
int partition_iter_run(struct api_request *r, const struct partition_iter_ops *ops, int32_t topics);

#endif
