/* SPDX-License-Identifier: Apache-2.0
 * `backup` and `restore`: copy a running bus into a directory, and make a new bus of that copy.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"

#include <bus/cluster.h>

enum { EXIT_INCOMPLETE = 3 }; /* the result is usable, but lacks what stderr names */

/* What libbus has reported to on_problem(). */
struct problems {
    struct ctl *ctl;
    int64_t omitted_ranges, corrupt_files;
};

static void
on_problem(void *context, enum bus_backup_problem problem, const char *text)
{
    struct problems *found = context;
    found->omitted_ranges += problem == BUS_BACKUP_OMITTED;
    found->corrupt_files += problem == BUS_BACKUP_CORRUPT;

    ctl_note(found->ctl, "%s%s", problem == BUS_BACKUP_OMITTED ? "not in the backup: " : "", text);
}

static bool
is_interrupted(void *context)
{
    (void)context;
    return interrupted();
}

/* Prints the result. `bytes` is what bus_backup() or bus_restore() returned, perhaps an error. */
static int
print(const struct problems *found, const char *key, const char *dir, int64_t bytes)
{
    struct ctl *ctl = found->ctl;

    /* The usual hint for corruption is about the logs of a bus, and not about a backup. */
    if (bytes == -BUS_ERR_CORRUPT_MESSAGE)
        return ctl_fail(ctl, "%s", bus_error());
    if (bytes < 0)
        return ctl_fail_bus(ctl, (int)bytes, NULL);

    out_object(ctl->out, NULL);
    out_text(ctl->out, key, dir);
    out_integer(ctl->out, "bytes", bytes);
    out_integer(ctl->out, "omitted_ranges", found->omitted_ranges);
    out_end(ctl->out);
    return CTL_OK;
}

static int
run_backup(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 1, 1, "a directory for the backup");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    const char *dir = opts_arguments(opts)[0];
    struct problems found = {.ctl = ctl};
    const struct bus_backup_options options = {on_problem, is_interrupted, &found};
    interrupt_catch(NULL);
    int64_t bytes = bus_backup(ctl->bus, dir, &options);
    interrupt_release();

    code = print(&found, "backup", dir, bytes);
    if (code != CTL_OK || found.omitted_ranges == 0)
        return code;

    /* Some records could not be read, so an earlier backup may have their only copy. The exit
     * status lets a script notice that before it deletes the earlier one. */
    ctl_note(ctl, "all other records can be restored; keep an earlier backup, and see '%s health'",
        ctl->program);
    return EXIT_INCOMPLETE;
}

static const char *const backup_examples[] = {"$0 backup /mnt/backup/monday", NULL};

const struct command command_backup = {
    .name = "backup",
    .arguments = "DIR",
    .text = "Copy all topics, settings, users and committed offsets into a directory.",
    .examples = backup_examples,
    .first = OPT_FILE,
    .run = run_backup,
};

/*
 * Returns a connection to the bus of this host, or NULL. A restore needs no bus, but one that is
 * running may use the same disk.
 */
static struct bus *
connect_if_running(const struct ctl *ctl)
{
    struct bus *bus = NULL;
    struct bus_config *config = bus_config_new();
    if (config && bus_config_set(config, "daemon.wait.ms", "1") == 0)
        (void)ctl_open_bus(ctl, config, &bus);
    bus_config_free(&config);
    return bus;
}

static int
verify_backup(struct ctl *ctl, const char *backup)
{
    /* Without a directory, bus_restore() writes nothing. A signal then has nothing to remove, and
     * ends the program as usual. */
    struct problems found = {.ctl = ctl};
    const struct bus_backup_options options = {on_problem, is_interrupted, &found};
    int64_t bytes = bus_restore(ctl->bus, backup, NULL, &options);

    /* A corrupt file fails a verification, because the user can still make another backup. */
    if (bytes >= 0 && found.corrupt_files > 0)
        return ctl_fail(ctl, "a restore would have only the intact records: make another backup");
    return print(&found, "verified", backup, bytes);
}

static int
restore_backup(struct ctl *ctl, const char *backup, const char *dir)
{
    struct problems found = {.ctl = ctl};
    const struct bus_backup_options options = {on_problem, is_interrupted, &found};
    ctl->bus = connect_if_running(ctl);
    interrupt_catch(NULL);
    int64_t bytes = bus_restore(ctl->bus, backup, dir, &options);
    interrupt_release();

    /* A restore keeps all intact records, and only reports that it is incomplete. */
    if (bytes >= 0 && found.corrupt_files > 0)
        ctl_note(ctl, "all intact records are restored; consumers must seek past any others");

    /* A negative `bytes` is an error, which print() reports. The hint is for a person, not for a
     * script that reads JSON. */
    if (bytes >= 0 && !ctl->json)
        ctl_note(ctl, "start the new bus with: busd --data %s", dir);
    int code = print(&found, "data_directory", dir, bytes);
    return code == CTL_OK && found.corrupt_files > 0 ? EXIT_INCOMPLETE : code;
}

static int
run_restore(struct ctl *ctl, struct opts *opts)
{
    /* --verify is the only option. */
    bool verifies = false;
    while (opts_next(opts) != OPTS_END)
        verifies = true;

    int count = verifies ? 1 : 2;
    char **words = opts_arguments(opts);
    int code = opts_expect(opts, count, count, words[0] ? "a new data directory" : "a backup");
    if (code != CTL_OK)
        return code;

    return verifies ? verify_backup(ctl, words[0]) : restore_backup(ctl, words[0], words[1]);
}

static const struct opt_def restore_options[] = {
    {OPT_LONG, "verify", NULL, "only check that the backup is complete and intact", OPT_NOTHING},
    {0},
};

static const char *const restore_examples[] = {
    "$0 restore --verify /mnt/backup/monday",
    "$0 restore /mnt/backup/monday /srv/new-bus",
    NULL,
};

const struct command command_restore = {
    .name = "restore",
    .arguments = "DIR [DATA]",
    .text = "Make the data directory of a new bus from a backup.",
    .options = restore_options,
    .examples = restore_examples,
    .first = OPT_FILE,
    .others = OPT_FILE,
    .run = run_restore,
};
