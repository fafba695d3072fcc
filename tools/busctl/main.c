/* SPDX-License-Identifier: Apache-2.0
 * The entry point of busctl: parses the global options and dispatches to a command.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/context.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"
#include "busctl/records/supervisor.h"
#include "process/fd.h"

#include <locale.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

/**
 * Suggests the full commands for a bare subcommand such as "list". Returns false if no group has a
 * command of that name.
 */
static bool
suggest_groups(const struct ctl *ctl, const char *name)
{
    char words[400];
    size_t at = 0;
    const struct command *command;
    for (size_t i = 0; (command = command_at(i)) && at < sizeof words; i++)
        if (command->group && command_has_name(command, name))
            at += (size_t)snprintf(words + at, sizeof words - at, "%s'%s %s'", at ? " or " : "",
                command->group, command->name);

    if (at > 0)
        ctl_fail(ctl, "unknown command '%s': did you mean %s?", name, words);
    return at > 0;
}

/** Returns true for a word with which users try to control the daemon, as with systemctl. */
static bool
is_service_action(const char *name)
{
    static const char *const actions[] = {"start", "stop", "restart", "reload", "shutdown", "kill"};
    for (size_t i = 0; i < sizeof actions / sizeof actions[0]; i++)
        if (strcmp(name, actions[i]) == 0)
            return true;
    return false;
}

/** Returns our command for a word that other tools use, or NULL. `group` may be NULL. */
static const char *
find_equivalent(const char *group, const char *name)
{
    static const struct {
        const char *group, *name, *equivalent;
    } words[] = {
        {"", "pub", "produce"},
        {"", "publish", "produce"},
        {"", "send", "produce"},
        {"", "write", "produce"},
        {"", "enqueue", "produce"},
        {"", "sub", "consume"},
        {"", "subscribe", "consume"},
        {"", "cat", "consume --exit TOPIC"},
        {"", "read", "consume"},
        {"", "receive", "consume"},
        {"", "tail", "consume --offset -10 TOPIC"},
        {"", "call", "request"},
        {"", "ping", "status"},
        {"", "info", "status"},
        {"", "version", "--version"},
        {"", "kv", "table"},
        {"", "keys", "table list TABLE"},
        {"", "stream", "topic"},
        {"config", "get", "config list"},
        {"group", "alter", "config set --group GROUP NAME=VALUE"},
        {"queue", "alter", "config set --group QUEUE NAME=VALUE"},
        {"queue", "info", "queue describe"},
        {"queue", "purge", "queue reset QUEUE --to end --execute"},
        {"table", "set", "table put"},
        {"table", "del", "table delete"},
        {"table", "keys", "table list"},
        {"topic", "info", "topic describe"},
        {"topic", "purge", "topic delete-records TOPIC --before end"},
    };

    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++)
        if (strcmp(group ? group : "", words[i].group) == 0 && strcmp(name, words[i].name) == 0)
            return words[i].equivalent;
    return NULL;
}

static int
unknown_command(const struct ctl *ctl, const char *group, const char *name)
{
    if (!group && is_service_action(name)) {
        ctl_fail(ctl,
            "unknown command '%s': run busd to start the daemon, stop it with Ctrl-C or SIGTERM, "
            "and reload it with SIGHUP. For the system service, use systemctl, as in "
            "'systemctl stop shmbus'",
            name);
        return CTL_USAGE;
    }

    if (!group && (strcmp(name, "console") == 0 || strcmp(name, "dashboard") == 0)) {
        ctl_fail(ctl,
            "unknown command '%s': for the web console, start busd with --set "
            "http.listener=127.0.0.1:9644, and open that address. For the terminal, there is 'top'",
            name);
        return CTL_USAGE;
    }

    const char *equivalent = find_equivalent(group, name);
    const char *nearest = command_suggest(group, name);
    if (!group && suggest_groups(ctl, name))
        return CTL_USAGE;

    const char *space = group ? " " : "";
    group = group ? group : "";
    if (equivalent)
        ctl_fail(
            ctl, "unknown command '%s%s%s': did you mean '%s'?", group, space, name, equivalent);
    else if (nearest)
        ctl_fail(ctl, "unknown command '%s%s%s': did you mean '%s%s%s'?", group, space, name, group,
            space, nearest);
    else
        ctl_fail(ctl, "unknown command '%s%s%s': see '%s %s%s--help'", group, space, name,
            ctl->program, group, space);
    return CTL_USAGE;
}

static int
run_command(struct ctl *ctl, const struct command *command, int argc, char **argv)
{
    ctl->command = command;
    struct opts opts;
    opts_init(&opts, ctl, command->options, argc, argv, false);
    if (!command->options)
        (void)opts_next(&opts); /* the global ones */
    return command->run(ctl, &opts);
}

static bool
is_help(const char *word)
{
    return strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0;
}

/** Runs a command of the group named by argv[0]. */
static int
run_group(struct ctl *ctl, int argc, char **argv)
{
    const char *group = argv[0];
    if (argc < 2 || is_help(argv[1])) {
        help_program(ctl, group, argc < 2);
        return argc < 2 ? CTL_USAGE : CTL_OK;
    }

    const struct command *command = command_find(group, argv[1]);
    if (!command)
        return unknown_command(ctl, group, argv[1]);
    return run_command(ctl, command, argc - 1, argv + 1);
}

/** Handles "help", "help topic" and "help topic create". */
static int
run_help(struct ctl *ctl, int argc, char **argv)
{
    const struct command *command = NULL;
    if (argc > 1)
        command = command_find(NULL, argv[1]);
    if (argc > 2 && !command)
        command = command_find(argv[1], argv[2]);

    if (command)
        help_command(ctl, command);
    else if (argc < 2 || (argc == 2 && command_is_group(argv[1])))
        help_program(ctl, argc < 2 ? NULL : argv[1], false);
    else
        return unknown_command(ctl, argc > 2 ? argv[1] : NULL, argv[argc > 2 ? 2 : 1]);
    return CTL_OK;
}

static int
dispatch(struct ctl *ctl, int argc, char **argv)
{
    if (strcmp(argv[0], "help") == 0)
        return run_help(ctl, argc, argv);
    if (command_is_group(argv[0]))
        return run_group(ctl, argc, argv);

    const struct command *command = command_find(NULL, argv[0]);
    if (!command)
        return unknown_command(ctl, NULL, argv[0]);
    return run_command(ctl, command, argc, argv);
}

static void
print_help(const struct ctl *ctl)
{
    if (ctl->command)
        help_command(ctl, ctl->command);
    else
        help_program(ctl, NULL, false);
}

static int
run(struct ctl *ctl, int argc, char **argv)
{
    /* The words to complete must not go through option parsing. */
    if (argc > 1 && strcmp(argv[1], "__complete") == 0)
        return complete_words(ctl, argc - 2, argv + 2);

    struct opts opts;
    opts_init(&opts, ctl, NULL, argc, argv, true);
    (void)opts_next(&opts);

    char **words = opts_arguments(&opts);
    if (!words[0]) {
        help_program(ctl, NULL, true);
        return CTL_USAGE;
    }
    return dispatch(ctl, argc - (int)(words - argv), words);
}

int
main(int argc, char **argv)
{
    fd_reserve_standard();
    setlocale(LC_CTYPE, "");
    /* A closed pipe or a limit on the file size must fail the write, not kill the process. */
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);

    supervisor_init(argc, argv);
    struct ctl ctl = {.program = "busctl", .help = print_help};
    if (argc > 0 && argv[0][0])
        ctl.program = strrchr(argv[0], '/') ? strrchr(argv[0], '/') + 1 : argv[0];

    if (!stdout_init(interrupted))
        return ctl_no_memory(&ctl);
    int code = ctl_set_format(&ctl, false);
    return ctl_finish(&ctl, code == CTL_OK ? run(&ctl, argc, argv) : code);
}
