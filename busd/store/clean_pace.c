/* SPDX-License-Identifier: Apache-2.0 */
#include "store/clean_pace.h"

#include <stdbool.h>

static bool
is_quiet(const struct clean_traffic *traffic, int64_t now_ms)
{
    return traffic->appended_ms == 0 || now_ms - traffic->appended_ms >= CLEAN_PACE_QUIET_MS;
}

int64_t
clean_pace_ahead_ms(struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms)
{
    if (pace->rate == 0 || pace->since_ms == 0 || is_quiet(traffic, now_ms)) {
        *pace = (struct clean_pace){
            .rate = pace->rate, .since_ms = now_ms, .compacted_bytes = traffic->compacted_bytes};
        return 0;
    }
    if (pace->written / 2 <= traffic->compacted_bytes - pace->compacted_bytes)
        return 0;
    int64_t ahead_ms = pace->since_ms + pace->written * 1000 / pace->rate - now_ms;
    return ahead_ms > 0 ? ahead_ms : 0;
}
