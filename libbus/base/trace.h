/* SPDX-License-Identifier: Apache-2.0
 * The trace: one line per event worth telling. A library has no voice of its own, so without
 * trace_open() nothing is written; busd opens it on stderr.
 */
#ifndef BASE_TRACE_H
#define BASE_TRACE_H

#include <stdbool.h>
#include <stdint.h>

/** The levels, with syslog's numbers: journald reads "<4>" at the start of a line. */
enum trace_level {
    TRACE_ERROR = 3,
    TRACE_WARNING = 4,
    TRACE_NOTICE = 5,
    TRACE_INFO = 6,
    TRACE_DEBUG = 7,
};

/**
 * Sends the lines up to `level` to stderr; time stamps on a terminal, priority prefixes
 * otherwise. Thread: before others exist; the level may be set again at any time.
 */
void trace_open(enum trace_level level);

/** One line; control characters in it become '?'. Thread: any. Blocks: as write(2) on stderr does.
 */
void trace(enum trace_level level, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * Limits how many log lines of one kind are written per second, so that a client cannot flood the
 * log. A zeroed struct is ready for use. Not thread-safe.
 */
struct log_limit {
    int64_t window_start_ms; /* start of the current one-second window, on the monotonic clock */
    int lines;               /* lines allowed in this window */
    int64_t suppressed;      /* lines suppressed in this window */
};

/** Returns true if a line may be written at `now_ms`, and counts it as allowed or suppressed. */
bool log_limit_allow(struct log_limit *limit, int64_t now_ms, int lines_per_second);

/**
 * Starts a new window if the current one has ended. Returns the number of lines suppressed in the
 * window that ended, otherwise 0. To report that number, call this before log_limit_allow().
 */
int64_t log_limit_advance(struct log_limit *limit, int64_t now_ms);

#endif
