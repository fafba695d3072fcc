/* SPDX-License-Identifier: Apache-2.0
 * The context of a busctl command: global options, error output and the connection to busd.
 */
#ifndef BUSCTL_CLI_CONTEXT_H
#define BUSCTL_CLI_CONTEXT_H

#include "busctl/output/out.h"

#include <bus/bus.h>

struct command;

/** Exit codes, also returned by the run function of a command. */
enum ctl_exit {
    CTL_OK = 0,
    CTL_FAILED = 1, /* the operation failed; reported on stderr */
    CTL_USAGE = 2,  /* invalid command line; reported on stderr */
};

struct ctl {
    const char *program;           /* basename of argv[0]; borrowed */
    const char *socket;            /* --socket; NULL: libbus's default; borrowed */
    bool json;                     /* --json */
    bool is_verbose;               /* --verbose */
    const struct command *command; /* the running command; NULL until it is known */
    struct out *out;               /* the formatter for data output */
    struct bus *bus;               /* NULL until ctl_connect() */
    /** Prints the help for `command`, or for the program if that is NULL, to stdout. */
    void (*help)(const struct ctl *ctl);
};

/**
 * Prints an error as "busctl: topic create: …" and a newline on stderr. Returns CTL_FAILED. The
 * message should say what failed and, after a colon, what to do about it.
 */
int ctl_fail(const struct ctl *ctl, const char *format, ...) __attribute__((format(printf, 2, 3)));

/** Like ctl_fail(), for an invalid command line; adds a pointer to --help. Returns CTL_USAGE. */
int ctl_usage(const struct ctl *ctl, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * A callback for bus_on_log() that prints warnings, and the end of a reported outage. Its context
 * is a `struct ctl`. Thread: any.
 */
void ctl_print_warning(void *ctl, enum bus_log_level level, const char *message);

/** Prints a notice on stderr in the format of ctl_fail(). */
void ctl_note(const struct ctl *ctl, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * Reports the libbus error `rc` with the text of bus_error() and, for some errors, a hint. The text
 * is prefixed with `subject` (may be NULL) unless it already contains it. Returns CTL_FAILED.
 */
int ctl_fail_bus(const struct ctl *ctl, int rc, const char *subject);

/** Reports that memory ran out. Returns CTL_FAILED. */
int ctl_no_memory(const struct ctl *ctl);

/** Opens ctl->out on stdout, as text or JSON, before any output. Returns an exit code. */
int ctl_set_format(struct ctl *ctl, bool json);

/** Returns the value of a setting as it is printed: INT64_MAX is "unlimited", except in JSON. */
const char *ctl_setting_value(const struct ctl *ctl, const char *value);

/**
 * Confirms a change on stdout, as "KIND NAME: RESULT" or as {"KIND":NAME,"result":RESULT}. `kind`
 * is a static word such as "topic", and `format` gives the result. Returns an exit code.
 */
int ctl_done(const struct ctl *ctl, const char *kind, const char *name, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/**
 * Confirms, with a line each, that the settings of `owner` have been changed, or those of all
 * brokers if it is NULL. `kind` is "topic", "group" or "broker". Returns an exit code.
 */
int ctl_done_settings(const struct ctl *ctl, const char *kind, const char *owner,
    const struct bus_setting *settings, size_t count);

/**
 * Works like bus_config_new(), for a command that passes records on. Its polls return verified
 * copies, which a truncation of the log cannot turn into zeros.
 */
struct bus_config *ctl_consumer_config_new(void);

/** Connects ctl->bus to busd. Call it once. Reports errors and returns an exit code. */
int ctl_connect(struct ctl *ctl);

/** Like ctl_connect(), for a connection that the caller closes. */
int ctl_connect_new(const struct ctl *ctl, struct bus **bus);

/** Returns true if stdin and stderr are terminals, so that the user can be prompted. */
bool ctl_is_interactive(void);

/**
 * Completes the question that the caller has begun on stderr and reads the reply. Returns true for
 * "y" and "yes".
 */
bool ctl_confirm(void);

/** Prints `prompt` and the NULL-terminated `names` to stderr. Returns true if the user confirms. */
bool ctl_confirm_names(const char *prompt, char **names);

/** Like ctl_connect_new(), but uses `config`, to which it adds --socket and the client id. */
int ctl_connect_with(const struct ctl *ctl, struct bus_config *config, struct bus **bus);

/** Like ctl_connect_with(), but reports nothing, and returns what bus_open() returns. */
int ctl_open_bus(const struct ctl *ctl, struct bus_config *config, struct bus **bus);

/** Flushes stdout. A closed pipe is not an error. Returns an exit code. */
int ctl_flush(const struct ctl *ctl);

/** Closes ctl->bus and ctl->out, and flushes stdout. Returns the exit code of the process. */
int ctl_finish(struct ctl *ctl, int code);

#endif
