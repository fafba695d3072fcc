/* SPDX-License-Identifier: Apache-2.0
 * A token bucket for rate limits, represented by the time at which it will be full again.
 *
 * Thread: the caller's. No function blocks.
 */
#ifndef QUOTA_TOKEN_BUCKET_H
#define QUOTA_TOKEN_BUCKET_H

#include <stdbool.h>
#include <stdint.h>

/** A rate of `tokens` (> 0) per `window_ms`. `tokens` is also the maximum burst. */
struct token_rate {
    int64_t tokens;
    int64_t window_ms;
    int64_t wait_ms_max; /* maximum delay; debt beyond it is forgiven */
};

/** A zeroed bucket is full. */
struct token_bucket {
    int64_t full_us; /* CLOCK_MONOTONIC */
};

/**
 * Takes `tokens` (>= 0), going into debt if necessary. Returns how many milliseconds the user must
 * pause to repay the debt, from 0 to wait_ms_max.
 */
int64_t token_bucket_take(
    struct token_bucket *bucket, const struct token_rate *rate, int64_t tokens, int64_t now_ms);

/** Returns true if the bucket is full, in which case it can be discarded. */
bool token_bucket_is_full(const struct token_bucket *bucket, int64_t now_ms);

#endif
