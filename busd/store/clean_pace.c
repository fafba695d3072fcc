/* SPDX-License-Identifier: Apache-2.0 */
#include "store/clean_pace.h"

#include <stdbool.h>

static bool
is_quiet(const struct clean_traffic *traffic, int64_t now_ms)
{
    return traffic->appended_ms == 0 || now_ms - traffic->appended_ms >= CLEAN_PACE_QUIET_MS;
}

static double
bytes_per_ms(const struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms)
{
    int64_t span_ms = now_ms - pace->since_ms;
    double appended = (double)(traffic->compacted_bytes - pace->compacted_bytes) /
                      (double)(span_ms > CLEAN_PACE_LOOK_MS ? span_ms : CLEAN_PACE_LOOK_MS);
    double needed = CLEAN_PACE_FACTOR * appended, modest = (double)pace->rate / 1000;
    return needed > modest ? needed : modest;
}

int64_t
clean_pace_ahead_ms(struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms)
{
    if (pace->rate == 0 || pace->since_ms == 0 || is_quiet(traffic, now_ms)) {
        *pace = (struct clean_pace){.rate = pace->rate,
            .since_ms = now_ms,
            .compacted_bytes = traffic->compacted_bytes,
            .asked_ms = now_ms};
        return 0;
    }
    double rate = bytes_per_ms(pace, traffic, now_ms);
    double ahead = pace->ahead_bytes - rate * (double)(now_ms - pace->asked_ms);
    pace->ahead_bytes = ahead > 0 ? ahead : 0;
    pace->asked_ms = now_ms;
    return (int64_t)(pace->ahead_bytes / rate);
}
