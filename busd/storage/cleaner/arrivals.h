/* SPDX-License-Identifier: Apache-2.0
 * When the records of a log arrived. Every age in retention and compaction comes from this table,
 * and none from a timestamp of a record or a file, which is only as good as some wall clock.
 *
 * An entry states that all records below its offset had arrived by its time, on the age clock
 * (storage/log/data_dir.h). Dropping an entry only makes records look younger, so the table can
 * have a fixed size.
 *
 * Pure: reads no clock and does no I/O. Thread: one at a time.
 */
#ifndef STORAGE_CLEANER_ARRIVALS_H
#define STORAGE_CLEANER_ARRIVALS_H

#include <stdint.h>

enum { ARRIVALS_MAX = 24 };

/** Part of a checkpoint, so it has no padding. Empty when zeroed. */
struct arrivals {
    uint32_t clock_id; /* of the age clock that the times are from */
    uint32_t count;
    struct arrival {
        int64_t end_offset, time_ms;
    } entries[ARRIVALS_MAX]; /* both fields rise; unused entries are zero */
};

/**
 * Records that all records below `added.end_offset`, which must not be below that of any entry, had
 * arrived by `added.time_ms`. The active segment starts at `active_offset`, and keeps one entry for
 * its first records and one for its last. A full table drops the entry whose loss matters least in
 * relation to its age plus `scale_ms`, which must be positive.
 */
void arrivals_add(
    struct arrivals *arrivals, struct arrival added, int64_t active_offset, int64_t scale_ms);

/** Forgets the records outside [start_offset, end_offset), whose offsets may be used again. */
void arrivals_trim(struct arrivals *arrivals, int64_t start_offset, int64_t end_offset);

/** Returns a time by which the record at `offset` had arrived, or INT64_MAX if none is known. */
int64_t arrivals_time_ms(const struct arrivals *arrivals, int64_t offset);

/** Returns the offset below which all records had arrived by `time_ms`; 0 if none is known. */
int64_t arrivals_offset(const struct arrivals *arrivals, int64_t time_ms);

#endif
