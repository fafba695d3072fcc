/* SPDX-License-Identifier: Apache-2.0
 * Logging to stderr, with one write(2) per line.
 */
#include "base/trace.h"

#include "base/clock.h"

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

/** A child of a service inherits JOURNAL_STREAM even if its stderr is redirected; see
 * systemd.exec(5). */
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

/** Replaces control characters, so that untrusted input cannot forge a log line. */
static void
replace_control_chars(char *text, int n)
{
    for (int i = 0; i < n; i++)
        if ((unsigned char)text[i] < ' ' || text[i] == 0x7f)
            text[i] = '?';
}

void
trace(enum trace_level level, const char *format, ...)
{
    if ((int)level > atomic_load_explicit(&level_max, memory_order_relaxed))
        return;
    char line[LINE_BYTES_MAX];
    int used = put_prefix(line, level);
    va_list args;
    va_start(args, format);
    int length = vsnprintf(line + used, sizeof line - (size_t)used - 1, format, args);
    va_end(args);
    if (length > (int)sizeof line - used - 2)
        length = (int)sizeof line - used - 2;
    if (length > 0) {
        replace_control_chars(line + used, length);
        used += length;
    }
    line[used++] = '\n';
    ssize_t ignored = write(STDERR_FILENO, line, (size_t)used);
    (void)ignored;
}

int64_t
log_limit_advance(struct log_limit *limit, int64_t now_ms)
{
    if (now_ms - limit->window_start_ms < 1000)
        return 0;
    int64_t suppressed = limit->suppressed;
    *limit = (struct log_limit){.window_start_ms = now_ms};
    return suppressed;
}

bool
log_limit_allow(struct log_limit *limit, int64_t now_ms, int lines_per_second)
{
    log_limit_advance(limit, now_ms);
    if (limit->lines >= lines_per_second) {
        limit->suppressed++;
        return false;
    }
    limit->lines++;
    return true;
}
