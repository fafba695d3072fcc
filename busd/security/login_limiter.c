/* SPDX-License-Identifier: Apache-2.0 */
#include "security/login_limiter.h"

#include <stddef.h>

static struct bucket_size
size_of(int64_t per_minute)
{
    return (struct bucket_size){per_minute, SUSPECT_WINDOW_MS, SUSPECT_WAIT_MS_MAX};
}

/** The row of a network, or the one that it may take. */
static size_t
place_of(const struct suspects *suspects, uint64_t network)
{
    size_t least = 0;
    for (size_t i = 0; i < SUSPECTS_MAX; i++) {
        const struct suspect *row = &suspects->rows[i];
        if (row->network == network)
            return i;
        if (row->failures.full_us < suspects->rows[least].failures.full_us)
            least = i;
    }
    return least;
}

int64_t
suspects_note(struct suspects *suspects, uint64_t network, int64_t per_minute, int64_t now_ms)
{
    struct suspect *row = &suspects->rows[place_of(suspects, network)];
    struct bucket_size size = size_of(per_minute);
    if (row->network != network)
        *row = (struct suspect){.network = network};
    return bucket_take(&row->failures, &size, 1, now_ms);
}

int64_t
suspects_wait_ms(
    const struct suspects *suspects, uint64_t network, int64_t per_minute, int64_t now_ms)
{
    const struct suspect *row = &suspects->rows[place_of(suspects, network)];
    struct bucket_size size = size_of(per_minute);
    struct bucket failures = row->failures;
    return row->network == network ? bucket_take(&failures, &size, 0, now_ms) : 0;
}
