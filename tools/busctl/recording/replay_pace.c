/* SPDX-License-Identifier: Apache-2.0
 * The timing arithmetic of a replay.
 */
#include "busctl/recording/replay_pace.h"

#include "base/clock.h"
#include "base/err.h"
#include "busctl/cli/number.h"

#include <stdlib.h>
#include <string.h>

enum { SPEED_TEXT_MAX = 32 }; /* longer texts are rejected */

/* Delays are clamped to this value, so that no timestamp can cause an overflow. */
#define DELAY_MAX_MS INT64_C(4000000000000)

int
pace_parse(const char *text, double *speed)
{
    char number[SPEED_TEXT_MAX + 1];
    size_t length = strlen(text);
    if (strcmp(text, "max") == 0) {
        *speed = 0;
        return 0;
    }

    length -= length > 0 && text[length - 1] == 'x';
    if (length <= SPEED_TEXT_MAX) {
        memcpy(number, text, length);
        number[length] = '\0';
        if (decimal_parse(number, PACE_SPEED_MIN, PACE_SPEED_MAX, speed) == 0)
            return 0;
    }
    return err_set(BUS_ERR_INVALID_FORMAT,
        "invalid speed '%s': expected a factor such as 0.5, 1 or 10 (up to 1000000), or max", text);
}

void
pace_init(struct pace *pace, double speed)
{
    *pace = (struct pace){.speed = speed};
}

void
pace_begin(struct pace *pace, int64_t timestamp_ms, int64_t now_ns, int64_t wall_ms)
{
    pace->begun = true;
    pace->current = pace->previous = (struct pace_series){timestamp_ms, timestamp_ms};
    pace->at_ns = now_ns;
    pace->wall_ms = wall_ms;
}

/** Returns how long after the reference record this one is due; negative if before it. */
static double
scaled_delay_ms(const struct pace *pace, int64_t timestamp_ms)
{
    double span = (double)timestamp_ms - (double)pace->current.first_ms;
    double delay_ms = span / pace->speed;
    if (delay_ms > (double)DELAY_MAX_MS)
        return (double)DELAY_MAX_MS;
    return delay_ms < (double)-DELAY_MAX_MS ? (double)-DELAY_MAX_MS : delay_ms;
}

static bool
is_paced(const struct pace *pace, int64_t timestamp_ms)
{
    return pace->begun && pace->speed > 0 && timestamp_ms >= 0;
}

static bool
continues(const struct pace_series *series, int64_t timestamp_ms)
{
    return llabs(timestamp_ms - series->latest_ms) <= PACE_GAP_MAX_MS;
}

bool
pace_skip_gap(struct pace *pace, int64_t timestamp_ms)
{
    if (!is_paced(pace, timestamp_ms))
        return false;

    const struct pace_series old = pace->current;
    bool has_jumped = !continues(&old, timestamp_ms);
    if (has_jumped) {
        /* Return to the previous series if the timestamp continues it. Otherwise begin a new one,
         * shifted so that this record is due together with the latest of the old series. */
        int64_t elapsed_ms = old.latest_ms - old.first_ms;
        pace->current = pace->previous;
        pace->previous = old;
        if (!continues(&pace->current, timestamp_ms))
            pace->current = (struct pace_series){timestamp_ms - elapsed_ms, timestamp_ms};
    }

    if (timestamp_ms > pace->current.latest_ms)
        pace->current.latest_ms = timestamp_ms;
    return has_jumped;
}

int64_t
pace_wait_ns(const struct pace *pace, int64_t timestamp_ms, int64_t now_ns)
{
    if (!is_paced(pace, timestamp_ms))
        return 0;
    double delay_ms = scaled_delay_ms(pace, timestamp_ms);
    int64_t wait_ns = (int64_t)(delay_ms * NS_PER_MS) - (now_ns - pace->at_ns);
    return wait_ns > 0 ? wait_ns : 0;
}

int64_t
pace_stamp_ms(const struct pace *pace, int64_t timestamp_ms)
{
    if (!is_paced(pace, timestamp_ms))
        return -1;
    int64_t stamp_ms = pace->wall_ms + (int64_t)scaled_delay_ms(pace, timestamp_ms);
    return stamp_ms > 0 ? stamp_ms : 0;
}

int64_t
pace_length_ms(const struct pace *pace, int64_t last_ms)
{
    if (!is_paced(pace, last_ms))
        return 0;
    double delay_ms = scaled_delay_ms(pace, last_ms);
    return delay_ms > 0 ? (int64_t)delay_ms : 0;
}
