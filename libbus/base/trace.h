/* SPDX-License-Identifier: Apache-2.0
 * Logging, one line per event. Nothing is written until trace_open() is called, so the library is
 * silent in applications. busd logs to stderr.
 */
#ifndef BASE_TRACE_H
#define BASE_TRACE_H

#include <stdbool.h>
#include <stdint.h>

/** Log levels. The values are syslog's, because journald parses a "<4>" prefix on each line. */
enum trace_level {
    TRACE_ERROR = 3,
    TRACE_WARNING = 4,
    TRACE_NOTICE = 5,
    TRACE_INFO = 6,
    TRACE_DEBUG = 7,
};

/**
 * Enables logging to stderr up to `level`. Lines begin with the local time (RFC 3339) and the
 * level, or with a priority prefix if stderr is the journal. Thread: call it before other threads
 * exist; it may be called again at any time to change the level.
 */
void trace_open(enum trace_level level);

/**
 * Logs one line, replacing control characters with '?'. Thread: any. Blocks: like write(2) on
 * stderr.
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
