/* SPDX-License-Identifier: Apache-2.0
 * Logging to stderr, with one write(2) per line.
 */
#include "base/trace.h"

#include "base/clock.h"
#include "base/repeats.h"
#include "base/utf8.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { LINE_BYTES_MAX = 1024 };

/* Any thread reads these. They publish no other data, so relaxed ordering is sufficient. */
static _Atomic int level_max = -1;
static _Atomic bool to_journal;

static struct repeats *repeats; /* NULL until trace_limit_repeats() */
static pthread_mutex_t repeats_lock = PTHREAD_MUTEX_INITIALIZER; /* never held during a write */

/**
 * Returns true if stderr is the stream that JOURNAL_STREAM names. A child of a service inherits
 * that variable even if its stderr is redirected; see systemd.exec(5).
 */
static bool
stderr_is_journal(void)
{
    const char *stream = getenv("JOURNAL_STREAM");
    struct stat status;
    char own[48];
    if (!stream || fstat(STDERR_FILENO, &status) < 0)
        return false;
    snprintf(own, sizeof own, "%ju:%ju", (uintmax_t)status.st_dev, (uintmax_t)status.st_ino);
    return strcmp(stream, own) == 0;
}

void
trace_open(enum trace_level level)
{
    atomic_store_explicit(&to_journal, stderr_is_journal(), memory_order_relaxed);
    atomic_store_explicit(&level_max, (int)level, memory_order_relaxed);
}

static int
put_prefix(char *line, enum trace_level level)
{
    static const char *const names[] = {[TRACE_ERROR] = "ERROR",
        [TRACE_WARNING] = "WARNING",
        [TRACE_NOTICE] = "NOTICE",
        [TRACE_INFO] = "INFO",
        [TRACE_DEBUG] = "DEBUG"};
    if (atomic_load_explicit(&to_journal, memory_order_relaxed))
        return snprintf(line, LINE_BYTES_MAX, "<%d>", (int)level);

    struct timespec now;
    struct tm local;
    clock_gettime(CLOCK_REALTIME, &now);
    localtime_r(&now.tv_sec, &local);
    size_t used = strftime(line, LINE_BYTES_MAX, "%Y-%m-%dT%H:%M:%S", &local);
    long minutes = labs(local.tm_gmtoff) / 60;
    return (int)used + snprintf(line + used, LINE_BYTES_MAX - used, ".%03ld%c%02ld:%02ld %s ",
                           now.tv_nsec / NS_PER_MS, local.tm_gmtoff < 0 ? '-' : '+', minutes / 60,
                           minutes % 60, names[level]);
}

/** A line that `is_late` says how old it is, so that a failure that has ended does not look new. */
static void
write_line(const struct repeats_line *from, bool is_late)
{
    char line[LINE_BYTES_MAX];
    int used = put_prefix(line, (enum trace_level)from->level);
    if (is_late)
        used += snprintf(line + used, sizeof line - (size_t)used, "(last seen %" PRId64 " s ago) ",
            (clock_mono_ms() - from->time_ms) / 1000);

    /* The count precedes the text, because the text may end with a command for the operator. */
    if (from->omitted > 0)
        used += snprintf(line + used, sizeof line - (size_t)used, "(%" PRId64 " similar omitted) ",
            from->omitted);

    /* The text may quote untrusted input, which must not forge a log line. */
    size_t length = strnlen(from->text, sizeof line - (size_t)used - 2);
    memcpy(line + used, from->text, length);
    used += (int)utf8_replace_controls(line + used, length, '?');
    line[used++] = '\n';

    ssize_t ignored = write(STDERR_FILENO, line, (size_t)used);
    (void)ignored;
}

/** `user` is NULL for a line that is never omitted. */
__attribute__((format(printf, 3, 0))) static void
log_line(enum trace_level level, const char *user, const char *format, va_list args)
{
    int max = atomic_load_explicit(&level_max, memory_order_relaxed);
    if ((int)level > max)
        return;

    struct repeats_line line = {.level = (int)level};
    vsnprintf(line.text, sizeof line.text, format, args);

    bool is_admitted = !user || !repeats || max == TRACE_DEBUG;
    if (!is_admitted) {
        pthread_mutex_lock(&repeats_lock);
        is_admitted = repeats_admit(repeats, clock_mono_ms(), format, user, &line);
        pthread_mutex_unlock(&repeats_lock);
    }

    if (is_admitted)
        write_line(&line, false);
}

void
trace(enum trace_level level, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    log_line(level, level <= TRACE_WARNING ? "" : NULL, format, args);
    va_end(args);
}

void
trace_failure(const char *user, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    log_line(TRACE_NOTICE, user, format, args);
    va_end(args);
}

void
trace_limit_repeats(void)
{
    static struct repeats table;
    repeats = &table;
}

void
trace_flush_repeats(bool all)
{
    struct repeats_line line;
    for (bool has_line = repeats != NULL; has_line;) {
        pthread_mutex_lock(&repeats_lock);
        has_line = repeats_take_overdue(repeats, all ? INT64_MAX : clock_mono_ms(), &line);
        pthread_mutex_unlock(&repeats_lock);
        if (has_line)
            write_line(&line, true);
    }
}
