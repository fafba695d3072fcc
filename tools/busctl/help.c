/* SPDX-License-Identifier: Apache-2.0
 * Help output, generated from the command and option tables.
 */
#include "busctl/cli/command.h"

#include <stdio.h>
#include <string.h>

enum {
    LEFT_COLUMN = 30,  /* where descriptions start */
    LINE_COLUMNS = 80, /* where descriptions wrap */
};

/** Prints `text` word-wrapped and indented to column `left`. The cursor must be at that column. */
static void
print_wrapped(FILE *to, int left, const char *text)
{
    int at = left;
    while (*text) {
        int word = (int)strcspn(text, " ");
        if (at > left && at + 1 + word > LINE_COLUMNS) {
            fprintf(to, "\n%*s", left, "");
            at = left;
        } else if (at > left) {
            fputc(' ', to);
            at++;
        }

        fprintf(to, "%.*s", word, text);
        at += word;
        text += word;
        text += strspn(text, " ");
    }
    fputc('\n', to);
}

/** Prints `text` in the description column. The cursor is at column `at`. */
static void
print_description(FILE *to, int at, const char *text)
{
    if (at + 2 > LEFT_COLUMN) {
        fputc('\n', to);
        at = 0;
    }
    fprintf(to, "%*s", LEFT_COLUMN - at, "");
    print_wrapped(to, LEFT_COLUMN, text);
}

static bool
has_key(const struct opt_def *options, int key)
{
    while (options && options->key && options->key != key)
        options++;
    return options && options->key;
}

/** Prints `options`, without the short forms that `overriding` (may be NULL) redefines. */
static void
print_options(FILE *to, const struct opt_def *options, const struct opt_def *overriding)
{
    for (; options->key; options++) {
        int at;
        if (options->key < OPT_LONG && !has_key(overriding, options->key))
            at = fprintf(to, "  -%c, --%s", options->key, options->name);
        else
            at = fprintf(to, "      --%s", options->name);
        if (options->value)
            at += fprintf(to, " %s", options->value);
        print_description(to, at, options->text);
    }
}

static void
print_example(FILE *to, const char *program, const char *line)
{
    fputs("  ", to);
    for (const char *at; (at = strstr(line, "$0")); line = at + 2)
        fprintf(to, "%.*s%s", (int)(at - line), line, program);
    fprintf(to, "%s\n", line);
}

void
help_command(const struct ctl *ctl, const struct command *command)
{
    FILE *to = stdout;
    fprintf(to, "usage: %s ", ctl->program);
    if (command->group)
        fprintf(to, "%s ", command->group);
    fprintf(to, "%s [option]...%s%s\n\n", command->name, *command->arguments ? " " : "",
        command->arguments);

    print_wrapped(to, 0, command->text);
    if (command_alias(command))
        fprintf(to, "\nAlias: %s %s\n", command->group, command_alias(command));

    if (command->options && command->options->key) {
        fputs("\nOptions:\n", to);
        print_options(to, command->options, NULL);
    }

    fputs("\nGlobal options:\n", to);
    print_options(to, opt_global, command->options);

    fputs("\nExamples:\n", to);
    for (size_t i = 0; command->examples[i]; i++)
        print_example(to, ctl->program, command->examples[i]);
}

/** Prints the names of a group's commands in the description column. */
static void
print_command_names(FILE *to, int at, const char *group)
{
    char names[4 * LINE_COLUMNS] = "";
    size_t used = 0;

    const struct command *command;
    for (size_t i = 0; (command = command_at(i)) && used < sizeof names; i++)
        if (command->group && strcmp(command->group, group) == 0)
            used += (size_t)snprintf(
                names + used, sizeof names - used, "%s%s", used > 0 ? ", " : "", command->name);

    print_wrapped(to, at, names);
}

static void
print_overview(FILE *to)
{
    static const struct {
        const char *heading; /* starts a section; may be NULL */
        const char *name;
        const char *summary; /* NULL for a group, whose commands are listed instead */
    } rows[] = {
        {"Topics and their records", "topic", NULL},
        {NULL, "produce", "Send each line of standard input, or of files, as a record"},
        {NULL, "consume", "Print the records of topics"},
        {NULL, "group", NULL},
        {NULL, "table", NULL},
        {NULL, "transaction", NULL},
        {NULL, "export", "Write topics to an MCAP file"},
        {NULL, "replay", "Play topics or an MCAP file back, with the original timing"},

        {"Job queues, services and locks", "queue", NULL},
        {NULL, "work", "Pass the jobs of a queue to a command"},
        {NULL, "request", "Send requests to a service, and print the replies"},
        {NULL, "reply", "Provide a service: run a command for each request"},
        {NULL, "lock", "Run a command on one host at a time"},

        {"Monitoring", "status", "Show the status of busd"},
        {NULL, "health", "Check busd for problems"},
        {NULL, "top", "Watch the rates of topics and the lag of consumers"},
        {NULL, "client", NULL},

        {"Administration", "apply", "Create topics, with their settings and rights, from files"},
        {NULL, "config", NULL},
        {NULL, "user", NULL},
        {NULL, "acl", NULL},
        {NULL, "cluster", NULL},
        {NULL, "backup", "Copy a running bus into a directory"},
        {NULL, "restore", "Make a data directory from a backup"},

        {"Testing and debugging", "sandbox", "Run a command with a temporary bus of its own"},
        {NULL, "bench", NULL},
        {NULL, "log", NULL},
    };

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        if (rows[i].heading)
            fprintf(to, "\n%s:\n", rows[i].heading);

        int at = fprintf(to, "  %-13s", rows[i].name);
        if (rows[i].summary)
            print_wrapped(to, at, rows[i].summary);
        else
            print_command_names(to, at, rows[i].name);
    }
}

static void
print_group(FILE *to, const char *group)
{
    fputs("\nCommands:\n", to);

    const struct command *command;
    for (size_t i = 0; (command = command_at(i)); i++) {
        if (!command->group || strcmp(command->group, group) != 0)
            continue;

        int at = fprintf(to, "  %s %s", group, command->name);
        if (command_alias(command))
            at += fprintf(to, ", %s", command_alias(command));
        print_description(to, at, command->text);
    }
}

void
help_program(const struct ctl *ctl, const char *group, bool to_stderr)
{
    FILE *to = to_stderr ? stderr : stdout;
    if (group) {
        fprintf(to, "usage: %s [option]... %s command [argument]...\n", ctl->program, group);
        print_group(to, group);
    } else {
        fprintf(to, "usage: %s [option]... command [subcommand] [argument]...\n", ctl->program);
        print_overview(to);
    }

    fputs("\nOptions:\n", to);
    print_options(to, opt_global, NULL);

    fprintf(to, "\nFor details and examples, add --help, as in '%s topic create --help'.\n",
        ctl->program);
    fprintf(to, "The manual is %s(1).\n", ctl->program);
}
