/* SPDX-License-Identifier: Apache-2.0
 * Option parsing. One table of definitions feeds getopt_long(), the help and the completion.
 */
#ifndef BUSCTL_CLI_OPT_H
#define BUSCTL_CLI_OPT_H

#include "busctl/cli/context.h"

#include <getopt.h>

enum {
    OPT_DEFS_MAX = 32, /* per command, including the global options */
    OPT_LONG = 256,    /* first key for options without a short form */
};

/** The kind of value that completion offers for an option or argument. */
enum opt_complete {
    OPT_NOTHING = 0,
    OPT_TOPIC,
    OPT_GROUP,
    OPT_QUEUE,
    OPT_TRANSACTIONAL_ID,
    OPT_FILE,
    OPT_TOPIC_SETTING,  /* name=value */
    OPT_QUEUE_SETTING,  /* name=value */
    OPT_CLIENT_SETTING, /* name=value */
    OPT_BUSD_SETTING,   /* name=value */
    OPT_ANY_SETTING,    /* name */
};

struct opt_def {
    int key;           /* the short option, or OPT_LONG and up; 0 ends the table */
    const char *name;  /* the long name */
    const char *value; /* "N", or choices as in "none|zstd"; NULL: a flag */
    const char *text;  /* description for the help */
    enum opt_complete complete;
};

/** The options that every command accepts, terminated by key 0. */
extern const struct opt_def opt_global[];

/** Keys of the global options. */
enum {
    OPT_HELP = 'h',
    OPT_JSON = 'J',
    OPT_SOCKET = OPT_LONG + 1000,
    OPT_VERBOSE,
    OPT_VERSION,
    OPT_JSON_LONG, /* --json in a command that has its own -J */
};

/** What opts_next() returns after the last option; the arguments follow. */
enum { OPTS_END = -1 };

struct opts {
    struct ctl *ctl;
    int argc;
    char **argv; /* permuted by getopt */
    const char *value;
    int (*on_invalid)(
        struct ctl *ctl); /* optional; returns the exit code after an invalid option */
    bool has_own_j;       /* the command defines -J */
    struct option longs[OPT_DEFS_MAX + 1];
    char shorts[2 * OPT_DEFS_MAX + 3];
};

/**
 * Prepares to parse argv, skipping its first word, with the options in `defs` (may be NULL) and the
 * global ones. With `stop_at_argument`, parsing stops at the first word that is not an option.
 */
void opts_init(struct opts *opts, struct ctl *ctl, const struct opt_def *defs, int argc,
    char **argv, bool stop_at_argument);

/**
 * Returns the key of the next option and stores its value in opts->value. Returns OPTS_END after
 * the last option. Global options are handled internally. Exits the process after printing the
 * help, the version or an error.
 */
int opts_next(struct opts *opts);

/** Consumes the next word, for an option with a two-word value. Returns NULL if there is none. */
const char *opts_next_word(struct opts *opts);

/** Returns the NULL-terminated arguments that remain after the options. */
char **opts_arguments(struct opts *opts);

/**
 * Checks that the command has between `min` and `max` arguments (-1: no limit). Returns CTL_OK, or
 * reports the error and returns CTL_USAGE. `what` names a missing argument.
 */
int opts_expect(struct opts *opts, int min, int max, const char *what);

/**
 * Parses opts->value as an integer between `min` and `max`, with an optional suffix k, m or g
 * (powers of 1024). Returns CTL_OK, or reports an error for option `name` and returns CTL_USAGE.
 */
int opts_number(
    const struct opts *opts, const char *name, int64_t min, int64_t max, int64_t *number);

/**
 * Like opts_number(), for a size or a duration. `unit` and the suffixes are as in units_parse().
 */
int opts_quantity(const struct opts *opts, const char *name, const char *unit, int64_t min,
    int64_t max, int64_t *number);

/** Like opts_quantity(), for a duration in milliseconds. The value needs a unit, unless it is 0. */
int opts_duration(const struct opts *opts, const char *name, int64_t min, int64_t max, int64_t *ms);

/** A list of name=value arguments. */
struct opt_settings {
    struct bus_setting *items; /* owned; the strings are borrowed from argv */
    size_t count, capacity;
};

/**
 * Appends "name=value" to `list`, splitting `argument` in place. With `allow_reset`, a bare name is
 * accepted and gets a NULL value. Reports errors and returns an exit code.
 */
int opts_setting(struct opts *opts, char *argument, bool allow_reset, struct opt_settings *list);

/**
 * Sets a client setting in `config`. Returns CTL_OK, or reports an invalid name or value and
 * returns CTL_USAGE.
 */
int opts_config(
    const struct opts *opts, struct bus_config *config, const char *name, const char *value);

/** Like opts_config(), for the "name=value" of -X, which is split in place. */
int opts_config_pair(const struct opts *opts, struct bus_config *config);

/** Frees the list. */
void opts_settings_fini(struct opt_settings *list);

/** Adds the value of --memory to the list, as BUS_SETTING_MEMORY. Returns like opts_setting(). */
int opts_memory(struct opts *opts, struct opt_settings *list);

#endif
