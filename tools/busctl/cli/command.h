/* SPDX-License-Identifier: Apache-2.0
 * The commands of busctl. Each is defined in its own file and listed in commands.def.
 */
#ifndef BUSCTL_CLI_COMMAND_H
#define BUSCTL_CLI_COMMAND_H

#include "busctl/cli/opt.h"

#include <stddef.h>

struct command {
    const char *group;     /* "topic" in "topic create"; NULL: none */
    const char *name;      /* "create" */
    const char *arguments; /* "TOPIC [FILE]..." for the usage line */
    const char *text;      /* one sentence */
    const struct opt_def *options;
    const char *const *examples; /* NULL-terminated; $0 stands for the program */
    enum opt_complete first;     /* completion of the first argument */
    enum opt_complete others;    /* completion of the other arguments */
    /** Runs the command, which parses its `options`, if it has any. Returns an exit code. */
    int (*run)(struct ctl *ctl, struct opts *opts);
};

/** Returns command number `index` in the order of commands.def, or NULL past the last. */
const struct command *command_at(size_t index);

/** Returns "ls" for a command named list, "rm" for delete and remove, and otherwise NULL. */
const char *command_alias(const struct command *command);

/** Returns true if `name` is the name of the command, or its alias. */
bool command_has_name(const struct command *command, const char *name);

/**
 * Returns the command `name` in `group` (NULL for a top-level command), or NULL if there is none.
 */
const struct command *command_find(const char *group, const char *name);

/** Returns true if `name` is a command group, such as "topic". */
bool command_is_group(const char *name);

/**
 * Returns the name closest to `name` among the commands of `group`, or among the top-level commands
 * and groups if `group` is NULL. Returns NULL if nothing is close.
 */
const char *command_suggest(const char *group, const char *name);

/** Prints the list of all commands, or of those in `group`, to stdout or stderr. */
void help_program(const struct ctl *ctl, const char *group, bool to_stderr);

/** Prints the help of one command to stdout. */
void help_command(const struct ctl *ctl, const struct command *command);

/**
 * Implements the hidden command used by bash completion. Prints the candidates for the last of
 * `words`, one per line; the line ":files" requests file name completion. Returns an exit code.
 */
int complete_words(struct ctl *ctl, int count, char **words);

#endif
