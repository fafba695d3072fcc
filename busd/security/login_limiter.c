/* SPDX-License-Identifier: Apache-2.0
 * A fixed-size table with one token bucket per source network.
 */
#include "security/login_limiter.h"

#include <stddef.h>

static struct token_rate
failure_rate(int64_t per_minute)
{
    return (struct token_rate){per_minute, LOGIN_WINDOW_MS, LOGIN_WAIT_MS_MAX};
}

/** Returns the slot of `network`, or the slot to evict for it. */
static size_t
find_slot(const struct login_limiter *limiter, uint64_t network)
{
    size_t victim = 0;
    for (size_t i = 0; i < LOGIN_SOURCES_MAX; i++) {
        const struct login_source *source = &limiter->sources[i];
        if (source->network == network)
            return i;
        if (source->failures.full_us < limiter->sources[victim].failures.full_us)
            victim = i;
    }
    return victim;
}

int64_t
login_limiter_record_failure(
    struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms)
{
    struct login_source *source = &limiter->sources[find_slot(limiter, network)];
    struct token_rate rate = failure_rate(per_minute);
    if (source->network != network)
        *source = (struct login_source){.network = network};
    return token_bucket_take(&source->failures, &rate, 1, now_ms);
}

int64_t
login_limiter_wait_ms(
    const struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms)
{
    const struct login_source *source = &limiter->sources[find_slot(limiter, network)];
    struct token_rate rate = failure_rate(per_minute);

    /* Taking no tokens from a copy of the bucket yields the delay without changing it. */
    struct token_bucket failures = source->failures;
    return source->network == network ? token_bucket_take(&failures, &rate, 0, now_ms) : 0;
}
