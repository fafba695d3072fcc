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
 * Like trace() at TRACE_NOTICE, for a failure that a client or another broker can repeat. The
 * lines about one `user`, which may be empty, cannot displace those about another.
 */
void trace_failure(const char *user, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * From now on, logs repeated warnings, errors and lines of trace_failure() less and less often,
 * unless the level is TRACE_DEBUG; see base/repeats.h. Callers therefore log every failure.
 * Thread: call it before other threads exist.
 */
void trace_limit_repeats(void);

/**
 * Logs the counts of omitted lines whose failure has ended, or with `all` every count. Call it at
 * least once a minute, and before the exit. Thread: any. Blocks: like trace().
 */
void trace_flush_repeats(bool all);

#endif
