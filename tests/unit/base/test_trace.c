/* SPDX-License-Identifier: Apache-2.0
 * Tests of logging.
 */
#include "base/repeats.h"
#include "base/trace.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <pty.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CAPTURE_BYTES_MAX = 4096 };

struct capture {
    int memory;       /* replaces stderr */
    int saved_stderr; /* the real stderr */
};

/* Redirects stderr to `fd`. Returns a duplicate of the original stderr. */
static int
redirect_stderr(int fd)
{
    int saved_stderr = dup(STDERR_FILENO);
    CU_ASSERT_FATAL(fd >= 0 && saved_stderr >= 0);
    CU_ASSERT_EQUAL_FATAL(dup2(fd, STDERR_FILENO), STDERR_FILENO);
    return saved_stderr;
}

static void
capture_open(struct capture *capture)
{
    capture->memory = memfd_create("stderr", MFD_CLOEXEC);
    capture->saved_stderr = redirect_stderr(capture->memory);
}

/* Restores stderr and copies the captured output to `text`. */
static size_t
capture_close(struct capture *capture, char text[CAPTURE_BYTES_MAX])
{
    dup2(capture->saved_stderr, STDERR_FILENO);
    close(capture->saved_stderr);

    ssize_t length = pread(capture->memory, text, CAPTURE_BYTES_MAX - 1, 0);
    close(capture->memory);
    CU_ASSERT_FATAL(length >= 0);
    text[length] = '\0';
    return (size_t)length;
}

/** Declares the current stderr to be the journal, as systemd does. */
static void
set_journal_stream(void)
{
    struct stat status;
    char stream[48];
    CU_ASSERT_EQUAL_FATAL(fstat(STDERR_FILENO, &status), 0);
    snprintf(stream, sizeof stream, "%ju:%ju", (uintmax_t)status.st_dev, (uintmax_t)status.st_ino);
    setenv("JOURNAL_STREAM", stream, 1);
}

static void
test_levels(void)
{
    struct capture capture;
    char text[CAPTURE_BYTES_MAX];
    capture_open(&capture);
    set_journal_stream();

    trace_open(TRACE_WARNING);
    trace(TRACE_ERROR, "one %d", 1);
    trace(TRACE_WARNING, "two");
    trace(TRACE_NOTICE, "three");
    trace_open((enum trace_level) - 1);
    trace(TRACE_ERROR, "four");

    capture_close(&capture, text);
    CU_ASSERT_STRING_EQUAL(text, "<3>one 1\n<4>two\n");
}

static void
test_long_lines(void)
{
    struct capture capture;
    char text[CAPTURE_BYTES_MAX];
    char words[2000];
    memset(words, 'w', sizeof words);

    for (int length = 1015; length <= 1030; length++) {
        capture_open(&capture);
        trace_open(TRACE_INFO);
        trace(TRACE_INFO, "%.*s", length, words);
        trace_open((enum trace_level) - 1);

        size_t used = capture_close(&capture, text);
        CU_ASSERT_EQUAL(text[used - 1], '\n');
        CU_ASSERT(used <= 1024);
        CU_ASSERT_EQUAL(strchr(text, '\n'), text + used - 1);
        CU_ASSERT_EQUAL(strlen(text), used);
    }
}

/* Topic, group and user names are untrusted input. */
static void
test_one_line(void)
{
    struct capture capture;
    char text[CAPTURE_BYTES_MAX];
    capture_open(&capture);
    set_journal_stream();

    trace_open(TRACE_INFO);
    trace(TRACE_INFO, "group %s",
        "g\n<3>\x1b[2Jmade up\x7f \xc3\xa4\xc2\x9b\xc2\xb0\xe2\x80\xa8\x9b.\xe2\x80");
    trace_open((enum trace_level) - 1);

    capture_close(&capture, text);
    CU_ASSERT_STRING_EQUAL(text, "<6>group g?<3>?[2Jmade up? \xc3\xa4?\xc2\xb0??.\n");
}

/* Anything but the journal gets a timestamp and a level, even if JOURNAL_STREAM is inherited. */
static void
test_terminal(void)
{
    char text[CAPTURE_BYTES_MAX];
    int reader, terminal, length = 0;
    CU_ASSERT_EQUAL_FATAL(openpty(&reader, &terminal, NULL, NULL, NULL), 0);
    setenv("JOURNAL_STREAM", "1:1", 1);
    int saved_stderr = redirect_stderr(terminal);

    trace_open(TRACE_INFO);
    trace(TRACE_INFO, "one");
    trace_open((enum trace_level) - 1);
    dup2(saved_stderr, STDERR_FILENO);

    ssize_t n = read(reader, text, sizeof text - 1);
    text[n > 0 ? n : 0] = '\0';
    sscanf(text, "%*4d-%*2d-%*2dT%*2d:%*2d:%*2d.%*3d%*1[+-]%*2d:%*2d INFO one%n", &length);
    CU_ASSERT_EQUAL(length, (int)strlen("2026-01-02T12:34:56.789+01:00 INFO one"));

    close(saved_stderr);
    close(terminal);
    close(reader);
}

enum { MINUTE_MS = 60000, HOUR_MS = 60 * MINUTE_MS };

static struct repeats repeats;
static int64_t counted; /* the lines that were logged, and those that they report as omitted */

__attribute__((format(printf, 3, 4))) static bool
admit(int64_t now_ms, const char *user, const char *format, ...)
{
    struct repeats_line line = {0};
    va_list args;
    va_start(args, format);
    vsnprintf(line.text, sizeof line.text, format, args);
    va_end(args);

    bool is_admitted = repeats_admit(&repeats, now_ms, &repeats, user, &line);
    counted += is_admitted ? 1 + line.omitted : 0;
    return is_admitted;
}

static void
expect_total(int64_t now_ms, int64_t total)
{
    struct repeats_line line;
    while (repeats_take_overdue(&repeats, now_ms, &line))
        counted += 1 + line.omitted;
    CU_ASSERT_EQUAL(counted, total);

    memset(&repeats, 0, sizeof repeats);
    counted = 0;
}

static void
test_backoff(void)
{
    /* The pause between two lines doubles from a minute up to an hour. */
    static const int minutes[] = {0, 1, 3, 7, 15, 31, 63, 123, 183, -1};
    int lines = 0, port_lines = 0, now_ms = 0;

    for (; now_ms < 4 * HOUR_MS; now_ms += 1000) {
        if (admit(now_ms, "", "t-0: broker 2 is full"))
            CU_ASSERT_EQUAL_FATAL(now_ms, minutes[lines++] * MINUTE_MS);
        port_lines += admit(now_ms, "", "10.0.0.1:%d: no TLS", now_ms / 1000);
    }
    CU_ASSERT(lines == 9 && port_lines == 8 + REPEATS_VARIANTS);

    /* Another cause, broker, partition or address is not a repetition. */
    CU_ASSERT(admit(now_ms, "", "t-0: broker 2 is down"));
    CU_ASSERT(admit(now_ms, "", "t-0: broker 3 is full"));
    CU_ASSERT(admit(now_ms, "", "t-1: broker 2 is full"));
    CU_ASSERT(admit(now_ms, "", "10.0.0.2:1: no TLS"));

    expect_total(now_ms + HOUR_MS, 2 * 4 * 3600 + 4);
}

static void
test_flood(void)
{
    int lines = 0;
    for (int i = 0; i < 10000; i++)
        lines += admit(0, "eve", "no topic t%d", i);
    CU_ASSERT_EQUAL(lines, REPEATS_USER_KINDS);

    CU_ASSERT(admit(0, "anna", "no topic orders"));

    CU_ASSERT(admit(MINUTE_MS, "eve", "no topic a"));
    CU_ASSERT_FALSE(admit(MINUTE_MS, "eve", "no topic b"));

    expect_total(INT64_MAX, 10003);
}

static const struct unit_case cases[] = {
    {"lines above the level are not written", test_levels},
    {"a long line is truncated and still ends in a newline", test_long_lines},
    {"control characters cannot split a line", test_one_line},
    {"a terminal gets timestamps instead of priorities", test_terminal},
    {"a lasting failure is logged less and less often, and hides no other", test_backoff},
    {"the names of one user do not flood the log", test_flood},
    {NULL, NULL},
};

void
register_trace(void)
{
    unit_register("trace", cases);
}
