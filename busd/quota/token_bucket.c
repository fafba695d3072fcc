/* SPDX-License-Identifier: Apache-2.0
 * Token bucket arithmetic.
 */
#include "quota/token_bucket.h"

#include "base/check.h"

enum { US_PER_MS = 1000 };

int64_t
token_bucket_take(
    struct token_bucket *bucket, const struct token_rate *rate, int64_t tokens, int64_t now_ms)
{
    MUST(tokens >= 0 && rate->tokens > 0);
    int64_t now_us = now_ms * US_PER_MS;
    int64_t window_us = rate->window_ms * US_PER_MS;
    int64_t max_us = window_us + rate->wait_ms_max * US_PER_MS;

    /* Use a double, because the product can overflow 64 bits. */
    double cost_us = (double)tokens * (double)window_us / (double)rate->tokens;

    /* refill_us is the time until the bucket is full again. One window means that it is empty, and
     * any more is debt, for which the caller must wait. */
    int64_t refill_us = bucket->full_us > now_us ? bucket->full_us - now_us : 0;
    refill_us = cost_us < (double)(max_us - refill_us) ? refill_us + (int64_t)cost_us : max_us;
    bucket->full_us = now_us + refill_us;
    return refill_us > window_us ? (refill_us - window_us + US_PER_MS - 1) / US_PER_MS : 0;
}

bool
token_bucket_is_full(const struct token_bucket *bucket, int64_t now_ms)
{
    return bucket->full_us <= now_ms * US_PER_MS;
}
