/* SPDX-License-Identifier: Apache-2.0
 * Computes when each record of a replay is due and which timestamp it gets. Callers pass in the
 * time, so that tests need not wait.
 */
#ifndef BUSCTL_RECORDING_REPLAY_PACE_H
#define BUSCTL_RECORDING_REPLAY_PACE_H

#include <stdbool.h>
#include <stdint.h>

#define PACE_SPEED_MIN 1e-6
#define PACE_SPEED_MAX 1e6

/** A larger jump is taken for a wrong clock. */
#define PACE_GAP_MAX_MS (INT64_C(365) * 86400000)

/** A series of timestamps without such a jump. */
struct pace_series {
    int64_t first_ms;  /* the timestamp that is due at the start of the replay */
    int64_t latest_ms; /* the largest one so far */
};

struct pace {
    double speed; /* 1: original speed; 2: twice as fast; 0: no waiting */
    bool begun;   /* the fields below are valid */
    struct pace_series current;
    struct pace_series previous; /* a wrong clock and a correct one may alternate */
    int64_t at_ns;               /* monotonic time at which the reference record is due */
    int64_t wall_ms;             /* the same moment on the wall clock */
};

/**
 * Parses a speed: "max" (stored as 0), or a number from PACE_SPEED_MIN to PACE_SPEED_MAX such as
 * "10", "0.5" or "10x". Returns 0, or -BUS_ERR_INVALID_FORMAT with a message that lists the forms.
 */
int pace_parse(const char *text, double *speed);

/** Initializes `pace` without a reference record. */
void pace_init(struct pace *pace, double speed);

/**
 * Makes the record with `timestamp_ms` the reference: it is due now, and others are timed from it.
 */
void pace_begin(struct pace *pace, int64_t timestamp_ms, int64_t now_ns, int64_t wall_ms);

/**
 * Must be called for each record, before the functions below. Returns true if the record is more
 * than PACE_GAP_MAX_MS from the earlier ones. It is then due with the latest of them.
 */
bool pace_skip_gap(struct pace *pace, int64_t timestamp_ms);

/**
 * Returns how long after `now_ns` the record with `timestamp_ms` is due, or 0 if it is due already.
 * A record that is older than the reference, or has no timestamp (negative), is always due.
 */
int64_t pace_wait_ns(const struct pace *pace, int64_t timestamp_ms, int64_t now_ns);

/**
 * Returns a record's new timestamp: the time at which it is due, so that the original intervals are
 * divided by the speed. Returns -1 (use the send time) if the record has no timestamp or the speed
 * is "max".
 */
int64_t pace_stamp_ms(const struct pace *pace, int64_t timestamp_ms);

/** Returns the duration of the whole replay in milliseconds, given its largest timestamp. */
int64_t pace_length_ms(const struct pace *pace, int64_t last_ms);

#endif
