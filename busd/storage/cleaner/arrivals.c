/* SPDX-License-Identifier: Apache-2.0
 * The table of arrival times.
 */
#include "storage/cleaner/arrivals.h"

#include "base/check.h"

static void
drop_entry(struct arrivals *arrivals, uint32_t at)
{
    MUST(at < arrivals->count);
    for (arrivals->count--; at < arrivals->count; at++)
        arrivals->entries[at] = arrivals->entries[at + 1];
    arrivals->entries[at] = (struct arrival){0};
}

/*
 * Returns the entry to drop from a full table. Its records then get the time of the next entry, so
 * the error is the span between its neighbors, in relation to their age. The first entry is never
 * chosen, or the oldest records could become younger again and again. Nor are the last two, which
 * may be those of the active segment.
 */
static uint32_t
find_least_useful(const struct arrivals *arrivals, int64_t now_ms, int64_t scale_ms)
{
    uint32_t best = 0;
    double min_error = 0;
    for (uint32_t i = 1; i + 2 < arrivals->count; i++) {
        double next_ms = (double)arrivals->entries[i + 1].time_ms;
        double error = (next_ms - (double)arrivals->entries[i - 1].time_ms) /
                       ((double)now_ms - next_ms + (double)scale_ms);
        if (best == 0 || error < min_error) {
            best = i;
            min_error = error;
        }
    }
    return best;
}

void
arrivals_add(
    struct arrivals *arrivals, struct arrival added, int64_t active_offset, int64_t scale_ms)
{
    struct arrival *entries = arrivals->entries;
    MUST(scale_ms > 0 && arrivals->count <= ARRIVALS_MAX);

    /* An entry with the same or a later time says nothing that the new one does not. */
    while (arrivals->count > 0 && entries[arrivals->count - 1].time_ms >= added.time_ms)
        drop_entry(arrivals, arrivals->count - 1);

    /* If no record was appended since the last entry, that has the better time. */
    if (arrivals->count > 0 && entries[arrivals->count - 1].end_offset >= added.end_offset)
        return;

    /* Make room. If the active segment has its two entries, the new one replaces the second. */
    if (arrivals->count >= 2 && entries[arrivals->count - 2].end_offset > active_offset)
        drop_entry(arrivals, arrivals->count - 1);
    else if (arrivals->count == ARRIVALS_MAX)
        drop_entry(arrivals, find_least_useful(arrivals, added.time_ms, scale_ms));
    entries[arrivals->count++] = added;
}

void
arrivals_trim(struct arrivals *arrivals, int64_t start_offset, int64_t end_offset)
{
    struct arrival *entries = arrivals->entries;
    while (arrivals->count >= 2 && entries[arrivals->count - 2].end_offset >= end_offset)
        drop_entry(arrivals, arrivals->count - 1);
    if (arrivals->count > 0 && entries[arrivals->count - 1].end_offset > end_offset)
        entries[arrivals->count - 1].end_offset = end_offset;

    while (arrivals->count > 0 && entries[0].end_offset <= start_offset)
        drop_entry(arrivals, 0);
}

int64_t
arrivals_time_ms(const struct arrivals *arrivals, int64_t offset)
{
    for (uint32_t i = 0; i < arrivals->count; i++)
        if (offset < arrivals->entries[i].end_offset)
            return arrivals->entries[i].time_ms;
    return INT64_MAX;
}

int64_t
arrivals_offset(const struct arrivals *arrivals, int64_t time_ms)
{
    int64_t offset = 0;
    for (uint32_t i = 0; i < arrivals->count && arrivals->entries[i].time_ms <= time_ms; i++)
        offset = arrivals->entries[i].end_offset;
    return offset;
}
