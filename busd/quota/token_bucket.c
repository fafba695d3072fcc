/* SPDX-License-Identifier: Apache-2.0 */
#include "quota/token_bucket.h"

#include "base/check.h"

enum { US_PER_MS = 1000 };

int64_t
bucket_take(struct bucket *bucket, const struct bucket_size *size, int64_t tokens, int64_t now_ms)
{
    MUST(tokens >= 0 && size->tokens > 0);
    int64_t now_us = now_ms * US_PER_MS;
    int64_t window_us = size->window_ms * US_PER_MS;
    int64_t most_us = window_us + size->wait_ms_max * US_PER_MS;
    /* As a double, since no integer holds all products. */
    double cost_us = (double)tokens * (double)window_us / (double)size->tokens;
    int64_t left_us = bucket->full_us > now_us ? bucket->full_us - now_us : 0;
    left_us = cost_us < (double)(most_us - left_us) ? left_us + (int64_t)cost_us : most_us;
    bucket->full_us = now_us + left_us;
    return left_us > window_us ? (left_us - window_us + US_PER_MS - 1) / US_PER_MS : 0;
}

bool
bucket_is_full(const struct bucket *bucket, int64_t now_ms)
{
    return bucket->full_us <= now_ms * US_PER_MS;
}
