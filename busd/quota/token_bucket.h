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
struct token_rate {
    int64_t tokens;
    int64_t window_ms;
    int64_t wait_ms_max; /* nobody waits longer: what is owed beyond that is forgiven */
};

/** Zeroed: full. */
struct token_bucket {
    int64_t full_us; /* CLOCK_MONOTONIC */
};

/**
 * Uses `tokens` >= 0, whether they are there or not. Returns for how many ms the user has to pause
 * to make up for it, 0 to wait_ms_max.
 */
int64_t token_bucket_take(
    struct token_bucket *bucket, const struct token_rate *rate, int64_t tokens, int64_t now_ms);

/** Whether it is as when zeroed, so that it can be forgotten. */
bool token_bucket_is_full(const struct token_bucket *bucket, int64_t now_ms);

#endif
