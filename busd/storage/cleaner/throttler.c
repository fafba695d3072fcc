/* SPDX-License-Identifier: Apache-2.0
 * Two-bucket I/O throttler for the cleaner.
 */
#include "storage/cleaner/throttler.h"

#include "base/check.h"

#include <stdbool.h>

static bool
is_idle(const struct append_traffic *traffic, int64_t now_ms)
{
    return traffic->appended_ms == 0 || now_ms - traffic->appended_ms >= THROTTLER_IDLE_MS;
}

static double
max_double(double a, double b)
{
    return a > b ? a : b;
}

static void
measure_appends(struct throttler *throttler, const struct append_traffic *traffic, int64_t now_ms)
{
    int64_t span_ms = now_ms - throttler->window_ms;
    if (throttler->window_ms > 0 && span_ms < THROTTLER_WINDOW_MS)
        return;

    if (throttler->window_ms > 0)
        throttler->appended_per_ms =
            (double)(traffic->compacted_bytes - throttler->window_bytes) / (double)span_ms;
    throttler->window_ms = now_ms;
    throttler->window_bytes = traffic->compacted_bytes;
}

void
throttler_add(struct throttler *throttler, int64_t bytes)
{
    MUST(bytes >= 0);
    throttler->committed += (double)bytes;
    throttler->peak += (double)bytes;
}

int64_t
throttler_delay_ms(
    struct throttler *throttler, int64_t rate, const struct append_traffic *traffic, int64_t now_ms)
{
    double elapsed_ms = (double)(now_ms - throttler->updated_ms);
    throttler->updated_ms = now_ms;
    measure_appends(throttler, traffic, now_ms);

    if (rate == 0 || is_idle(traffic, now_ms)) {
        throttler->committed = throttler->peak = 0;
        return 0;
    }

    double per_ms = max_double(
        (double)rate / 1000, (double)THROTTLER_APPEND_FACTOR * throttler->appended_per_ms);
    double peak_per_ms = (double)THROTTLER_PEAK_FACTOR * per_ms;

    /* Both buckets drain with time. Only the committed one can go below zero, which is the credit
     * for lost time; the peak bucket limits how fast that credit is spent. */
    throttler->committed = max_double(
        throttler->committed - per_ms * elapsed_ms, -per_ms * (double)THROTTLER_CREDIT_MS);
    throttler->peak = max_double(throttler->peak - peak_per_ms * elapsed_ms, 0);
    return (int64_t)max_double(throttler->committed / per_ms, throttler->peak / peak_per_ms);
}
