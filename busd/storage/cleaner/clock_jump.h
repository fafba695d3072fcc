/* SPDX-License-Identifier: Apache-2.0
 * Computes the age of timestamps in the presence of wall-clock jumps.
 *
 * The wall clock is compared with CLOCK_BOOTTIME, which cannot be set. If their difference changes
 * by more than a minute, the wall clock has jumped. Forward jumps are recorded and subtracted from
 * the age of earlier timestamps. A backward jump cancels earlier forward jumps; any remainder makes
 * data look younger, which is harmless. An age is therefore never overestimated.
 *
 * Pure: reads no clock and does no I/O. Thread: one at a time.
 */
#ifndef STORAGE_CLEANER_CLOCK_JUMP_H
#define STORAGE_CLEANER_CLOCK_JUMP_H

#include <stddef.h>
#include <stdint.h>

enum {
    CLOCK_JUMPS_MAX = 16,           /* beyond this, the oldest two are merged */
    CLOCK_JUMP_TOLERANCE_MS = 60000 /* smaller changes count as drift */
};

struct clock_jump {
    int64_t before_ms; /* wall-clock time expected without the jump */
    int64_t after_ms;  /* wall-clock time observed; always greater */
};

struct clock_history {
    int64_t wall_ms, boot_ms; /* reference sample of both clocks; boot_ms is -1 if none */
    struct clock_jump jumps[CLOCK_JUMPS_MAX]; /* oldest first */
    size_t count;
};

/** Results of clock_history_update(). */
enum clock_change {
    CLOCK_JUMP_NONE = 0,
    CLOCK_JUMP_FORWARD = 1, /* since the previous sample */
    CLOCK_JUMP_BACKWARD = 2,
};

/** Initializes a history with no jumps and no sample. */
void clock_history_init(struct clock_history *history);

/**
 * Processes a sample of both clocks; call it about once per second. Returns the direction of a
 * jump, and sets *jump_ms to its signed size, or to 0 if there was none.
 */
enum clock_change clock_history_update(
    struct clock_history *history, int64_t wall_ms, int64_t boot_ms, int64_t *jump_ms);

/**
 * Returns the cutoff timestamp: at wall-clock time `wall_ms`, anything with a lower timestamp is at
 * least `age_ms` old. Returns INT64_MIN if nothing can be that old.
 */
int64_t clock_history_cutoff(const struct clock_history *history, int64_t wall_ms, int64_t age_ms);

#endif
