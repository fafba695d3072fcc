/* SPDX-License-Identifier: Apache-2.0
 * How fast somebody may use something: a token bucket, kept as the time when it is full again.
 *
 * Thread: the caller's. Nothing here blocks.
 */
#ifndef QUOTA_TOKEN_BUCKET_H
#define QUOTA_TOKEN_BUCKET_H

#include <stdbool.h>
#include <stdint.h>

/** What may be used: `tokens` > 0 in each `window_ms`, and all of them at once after a pause. */
struct bucket_size {
    int64_t tokens;
    int64_t window_ms;
    int64_t wait_ms_max; /* nobody waits longer: what is owed beyond that is forgiven */
};

/** Zeroed: full. */
struct bucket {
    int64_t full_us; /* CLOCK_MONOTONIC */
};

/**
 * Uses `tokens` >= 0, whether they are there or not. Returns for how many ms the user has to pause
 * to make up for it, 0 to wait_ms_max.
 */
int64_t bucket_take(
    struct bucket *bucket, const struct bucket_size *size, int64_t tokens, int64_t now_ms);

/** Whether it is as when zeroed, so that it can be forgotten. */
bool bucket_is_full(const struct bucket *bucket, int64_t now_ms);

#endif
