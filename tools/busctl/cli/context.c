/* SPDX-License-Identifier: Apache-2.0
 * Error output, prompts and connection setup for busctl commands.
 */
#include "busctl/cli/context.h"

#include "busctl/cli/command.h"
#include "busctl/output/stdout.h"
#include "text/connection_log.h"
#include "text/other_layout.h"
#include "text/units.h"

#include <errno.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* How long a newly started busd may take to listen. Its first start flushes several files, which
 * takes most of a second on a busy machine or on slow flash memory. */
#define STARTUP_GRACE_MS "2000"

static void
print_message(const struct ctl *ctl, const char *format, va_list args)
{
    fflush(stdout);
    fprintf(stderr, "%s: ", ctl->program);
    if (ctl->command && ctl->command->group)
        fprintf(stderr, "%s ", ctl->command->group);
    if (ctl->command)
        fprintf(stderr, "%s: ", ctl->command->name);
    vfprintf(stderr, format, args);
}

int
ctl_fail(const struct ctl *ctl, const char *format, ...)
{
    stdout_flush();
    va_list args;
    va_start(args, format);
    print_message(ctl, format, args);
    va_end(args);
    fputc('\n', stderr);
    return CTL_FAILED;
}

void
ctl_note(const struct ctl *ctl, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print_message(ctl, format, args);
    va_end(args);
    fputc('\n', stderr);
}

static bool
starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static bool
concerns_connection(const char *message)
{
    return starts_with(message, CONNECTION_LOST_TEXT) ||
           starts_with(message, CONNECTION_BACK_TEXT) || strstr(message, CONNECTION_OTHER_BUS_TEXT);
}

/*
 * Returns true if a message about the connection should be printed.
 *
 * libbus logs a lost connection at once, and again as a warning if the outage lasts. A command
 * continues through a quick restart of busd, and a report of that would only look like an error.
 * So an outage is reported at the warning, or with --verbose at once. Its end is reported only if
 * its beginning was.
 */
static bool
should_report_connection(const struct ctl *ctl, enum bus_log_level level, const char *message)
{
    enum { CONNECTED, LOST, REPORTED };
    static atomic_int state = CONNECTED; /* relaxed: it publishes nothing */
    bool is_warning = level <= BUS_LOG_WARNING;

    if (starts_with(message, CONNECTION_BACK_TEXT)) {
        int previous = atomic_exchange_explicit(&state, CONNECTED, memory_order_relaxed);
        return previous == REPORTED || is_warning;
    }

    /* Another bus is news even if the outage has been reported, because the user must act. */
    if (strstr(message, CONNECTION_OTHER_BUS_TEXT)) {
        if (is_warning)
            atomic_compare_exchange_strong_explicit(
                &state, &(int){LOST}, REPORTED, memory_order_relaxed, memory_order_relaxed);
        return is_warning;
    }

    /* libbus delays repeated warnings, so one can arrive after its outage has ended. */
    int expected = is_warning ? LOST : CONNECTED;
    int next = is_warning || ctl->is_verbose ? REPORTED : LOST;
    bool has_changed = atomic_compare_exchange_strong_explicit(
        &state, &expected, next, memory_order_relaxed, memory_order_relaxed);
    return has_changed && next == REPORTED;
}

void
ctl_print_warning(void *ctl, enum bus_log_level level, const char *message)
{
    bool is_printed = level <= BUS_LOG_WARNING;
    if (concerns_connection(message))
        is_printed = should_report_connection(ctl, level, message);

    if (is_printed)
        ctl_note(ctl, "%s", message);
}

int
ctl_usage(const struct ctl *ctl, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    print_message(ctl, format, args);
    va_end(args);

    fprintf(stderr, ": see '%s", ctl->program);
    if (ctl->command && ctl->command->group)
        fprintf(stderr, " %s", ctl->command->group);
    if (ctl->command)
        fprintf(stderr, " %s", ctl->command->name);
    fputs(" --help'\n", stderr);
    return CTL_USAGE;
}

/** Hints that busctl appends to libbus's error messages. */
static const struct hint {
    int code;
    const char *text;
} hints[] = {
    {BUS_ERR_DAEMON_UNAVAILABLE, " (--socket)"},
    {BUS_ERR_OFFSET_OUT_OF_RANGE, ": start at an offset in that range, at 'beginning' or at 'end'"},
    {BUS_ERR_PARTITION_OFFLINE, ": see the busd log for the cause"},
    {BUS_ERR_COORDINATOR_NOT_AVAILABLE, ": see 'cluster status' for brokers that are down"},
    {BUS_ERR_CORRUPT_MESSAGE,
        ": run 'log verify' to find the extent; later records can still be read"},
};

static const struct hint *
find_hint(int code)
{
    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
        if (hints[i].code == code)
            return &hints[i];
    return NULL;
}

/** Skips a leading "topic NAME: " if the remainder of the text also contains the name. */
static const char *
strip_topic_prefix(const char *text, const char *subject)
{
    static const char topic[] = "topic ";
    size_t length = sizeof topic - 1;
    if (strncmp(text, topic, length) != 0 || !*subject)
        return text;

    size_t name = strlen(subject);
    if (strncmp(text + length, subject, name) != 0 || text[length + name] != ':')
        return text;

    const char *remainder = text + length + name + 2;
    return strstr(remainder, subject) ? remainder : text;
}

int
ctl_fail_bus(const struct ctl *ctl, int rc, const char *subject)
{
    int code = rc < 0 ? -rc : rc;
    const char *text = bus_error();
    if (text[0] == '\0')
        text = bus_err_text(code);

    /* Name the subject only once, whether or not libbus's text has it already. */
    if (subject)
        text = strip_topic_prefix(text, subject);
    if (subject && strstr(text, subject))
        subject = NULL;

    const struct hint *hint = find_hint(code);
    return ctl_fail(
        ctl, "%s%s%s%s", subject ? subject : "", subject ? ": " : "", text, hint ? hint->text : "");
}

int
ctl_no_memory(const struct ctl *ctl)
{
    return ctl_fail(ctl, "out of memory");
}

int
ctl_set_format(struct ctl *ctl, bool json)
{
    out_close(&ctl->out);
    ctl->json = json;
    ctl->out = ctl->json ? out_json_open(stdout) : out_text_open(stdout);
    return ctl->out ? CTL_OK : ctl_no_memory(ctl);
}

const char *
ctl_setting_value(const struct ctl *ctl, const char *value)
{
    return ctl->json ? value : units_display(value);
}

int
ctl_done(const struct ctl *ctl, const char *kind, const char *name, const char *format, ...)
{
    char *result;
    va_list args;
    va_start(args, format);
    int length = vasprintf(&result, format, args);
    va_end(args);
    if (length < 0)
        return ctl_no_memory(ctl);

    bool is_printed = !ctl->json;
    struct out *out = ctl->json ? out_json_open(stdout) : NULL;
    if (out) {
        out_object(out, NULL);
        out_text(out, kind, name);
        out_text(out, "result", result);
        out_end(out);
        is_printed = out_close(&out);
    } else if (!ctl->json) {
        printf("%s %s: %s\n", kind, name, result);
    }

    free(result);
    return is_printed ? CTL_OK : ctl_no_memory(ctl);
}

int
ctl_done_settings(const struct ctl *ctl, const char *kind, const char *owner,
    const struct bus_setting *settings, size_t count)
{
    int code = CTL_OK;
    for (size_t i = 0; i < count && code == CTL_OK; i++) {
        const char *name = settings[i].name, *value = settings[i].value;
        if (owner && value)
            code = ctl_done(ctl, kind, owner, "%s set to %s", name, *value ? value : "''");
        else if (owner)
            code = ctl_done(ctl, kind, owner, "%s unset", name);
        else if (value)
            code = ctl_done(ctl, "setting", name, "set to %s", *value ? value : "''");
        else
            code = ctl_done(ctl, "setting", name, "unset");
    }
    return code;
}

int
ctl_open_bus(const struct ctl *ctl, struct bus_config *config, struct bus **bus)
{
    int rc = ctl->socket ? bus_config_set(config, "socket.path", ctl->socket) : 0;

    /* Wait briefly, so that "busd & busctl …" works in a script. */
    if (rc == 0 && strcmp(bus_config_get(config, "daemon.wait.ms"), "0") == 0)
        rc = bus_config_set(config, "daemon.wait.ms", STARTUP_GRACE_MS);

    if (rc == 0)
        rc = bus_open(config, bus);
    if (rc == 0)
        bus_on_log(*bus, NULL, NULL); /* each command reports its own failures */
    return rc;
}

/*
 * Prints a lasting outage of busd and its end, so that a command which waits for busd does not
 * look idle. Also prints the first warning that busd has another layout of the shared memory. Other
 * log messages are ignored, because the commands report those events in their own words. Thread:
 * any, so stdout is not flushed.
 */
static void
print_log(void *ctl, enum bus_log_level level, const char *message)
{
    static atomic_flag has_warned = ATOMIC_FLAG_INIT;
    if (concerns_connection(message) && should_report_connection(ctl, level, message))
        ctl_note(ctl, "%s", message);

    /* Relaxed: the flag publishes nothing. */
    if (level <= BUS_LOG_WARNING && strstr(message, OTHER_LAYOUT_TEXT) &&
        !atomic_flag_test_and_set_explicit(&has_warned, memory_order_relaxed))
        fprintf(stderr, "%s: %s\n", program_invocation_short_name, message);
}

int
ctl_connect_with(const struct ctl *ctl, struct bus_config *config, struct bus **bus)
{
    int rc = ctl_open_bus(ctl, config, bus);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, ctl->socket);
    bus_on_log(*bus, print_log, (void *)(uintptr_t)ctl);
    return CTL_OK;
}

struct bus_config *
ctl_consumer_config_new(void)
{
    struct bus_config *config = bus_config_new();
    /* The last two keep a command's auxiliary consumers from inheriting them from -X. */
    static const char *const settings[][2] = {
        {"check.crcs", "true"}, {"group.id", ""}, {"consume.mode", "all"}};
    for (size_t i = 0; config && i < sizeof settings / sizeof *settings; i++)
        if (bus_config_set(config, settings[i][0], settings[i][1]) < 0)
            bus_config_free(&config);
    return config;
}

int
ctl_connect(struct ctl *ctl)
{
    return ctl_connect_new(ctl, &ctl->bus);
}

int
ctl_connect_new(const struct ctl *ctl, struct bus **bus)
{
    struct bus_config *config = bus_config_new();
    if (!config)
        return ctl_no_memory(ctl);
    int code = ctl_connect_with(ctl, config, bus);
    bus_config_free(&config);
    return code;
}

bool
ctl_is_interactive(void)
{
    return isatty(STDIN_FILENO) && isatty(STDERR_FILENO);
}

bool
ctl_confirm(void)
{
    char reply[16] = "";
    fputs("? [y/N] ", stderr);
    return fgets(reply, sizeof reply, stdin) && (reply[0] == 'y' || reply[0] == 'Y');
}

bool
ctl_confirm_names(const char *prompt, char **names)
{
    fputs(prompt, stderr);
    for (; *names; names++)
        fprintf(stderr, " %s", *names);
    return ctl_confirm();
}

int
ctl_flush(const struct ctl *ctl)
{
    /* The reader has closed the pipe, as `head` does, or the user has stopped the command. */
    if (stdout_flush() || stdout_error() == EPIPE || stdout_error() == ECANCELED)
        return CTL_OK;
    return ctl_fail(ctl, "cannot write to standard output: %s", strerror(stdout_error()));
}

int
ctl_finish(struct ctl *ctl, int code)
{
    bus_close(&ctl->bus);
    if (!out_close(&ctl->out) && code == CTL_OK)
        code = ctl_no_memory(ctl);
    int flushed = ctl_flush(ctl);
    return code == CTL_OK ? flushed : code;
}
