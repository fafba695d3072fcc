/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/cleaner/throttler.h"

#include "base/check.h"

#include <stdbool.h>

static bool
is_quiet(const struct clean_traffic *traffic, int64_t now_ms)
{
    return traffic->appended_ms == 0 || now_ms - traffic->appended_ms >= CLEAN_PACE_QUIET_MS;
}

static double
larger(double a, double b)
{
    return a > b ? a : b;
}

static void
measure_appends(struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms)
{
    int64_t span_ms = now_ms - pace->window_ms;
    if (pace->window_ms > 0 && span_ms < CLEAN_PACE_WINDOW_MS)
        return;
    if (pace->window_ms > 0)
        pace->appended_per_ms =
            (double)(traffic->compacted_bytes - pace->window_bytes) / (double)span_ms;
    pace->window_ms = now_ms;
    pace->window_bytes = traffic->compacted_bytes;
}

void
clean_pace_add(struct clean_pace *pace, int64_t bytes)
{
    MUST(bytes >= 0);
    pace->committed += (double)bytes;
    pace->peak += (double)bytes;
}

int64_t
clean_pace_ahead_ms(
    struct clean_pace *pace, int64_t rate, const struct clean_traffic *traffic, int64_t now_ms)
{
    double passed_ms = (double)(now_ms - pace->asked_ms);
    pace->asked_ms = now_ms;
    measure_appends(pace, traffic, now_ms);
    if (rate == 0 || is_quiet(traffic, now_ms)) {
        pace->committed = pace->peak = 0;
        return 0;
    }
    double per_ms = larger((double)rate / 1000, CLEAN_PACE_FACTOR * pace->appended_per_ms);
    double peak_per_ms = CLEAN_PACE_PEAK * per_ms;
    pace->committed = larger(pace->committed - per_ms * passed_ms, -per_ms * CLEAN_PACE_CREDIT_MS);
    pace->peak = larger(pace->peak - peak_per_ms * passed_ms, 0);
    return (int64_t)larger(pace->committed / per_ms, pace->peak / peak_per_ms);
}
