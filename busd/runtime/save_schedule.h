/* SPDX-License-Identifier: Apache-2.0
 * Decides when to save state that can be rebuilt from a log: every checkpoint and snapshot. Such a
 * save only shortens the next recovery, but writes tens of kilobytes, which wears flash memory.
 *
 * - Unchanged state is never saved.
 * - Changed state is saved once the log has grown by much more than the save will write. That
 *   bounds the work of a recovery.
 * - Otherwise it is saved at the end of the interval, or of one interval for each page that it
 *   takes. All intervals end together, so the saves of many logs share one transaction.
 * - The first save is not delayed. A host that often loses power would otherwise never save the
 *   ages of its records and offsets, which would then never expire.
 *
 * Pure: reads no clock and does no I/O. Thread: one at a time.
 */
#ifndef RUNTIME_SAVE_SCHEDULE_H
#define RUNTIME_SAVE_SCHEDULE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    SAVE_APPENDED_BYTES_MIN = 1 << 20,
    SAVE_APPENDED_FACTOR = 8,       /* times the size of the state */
    SAVE_BYTES_PER_INTERVAL = 4096, /* of the state */
};

/** The unsaved changes of one state. Starts zeroed. */
struct save_schedule {
    bool has_changes;
    bool may_wait;          /* false until the first save, and after save_schedule_expedite() */
    int64_t changed_ms;     /* monotonic time of the oldest unsaved change */
    int64_t appended_bytes; /* to the log, since the last save */
};

/** Records that the state has changed, because `appended_bytes` more were appended to its log. */
void save_schedule_change(struct save_schedule *schedule, int64_t now_ms, int64_t appended_bytes);

/** Makes the next save due as soon as there are changes, because other work depends on it. */
void save_schedule_expedite(struct save_schedule *schedule);

/** Records that all changes have been saved. */
void save_schedule_reset(struct save_schedule *schedule);

/**
 * Returns the monotonic time at which the save is due, or INT64_MAX if nothing has changed.
 * `interval_ms` is log.flush.offset.checkpoint.interval.ms. `state_bytes` is what a save writes
 * however little has changed; less than a page may be given as 0.
 */
int64_t save_schedule_due_ms(
    const struct save_schedule *schedule, int64_t interval_ms, size_t state_bytes);

#endif
