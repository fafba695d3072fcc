/* SPDX-License-Identifier: Apache-2.0
 * `apply`: makes the topics, tables, queues, services, groups and locks match files of definitions.
 *
 * files.c finds the files, parser.c splits them into sections, and definition.c validates each
 * section. ensure.c then creates what is missing, and correct.c changes what differs. An error
 * skips its file, section or setting, and the remainder is applied. See
 * docs/design/administration.md.
 */
#include "base/err.h"
#include "busctl/apply/boot.h"
#include "busctl/apply/ensure.h"
#include "busctl/apply/files.h"
#include "busctl/apply/private_replies.h"
#include "busctl/cli/command.h"

#include <bus/cluster.h>
#include <string.h>

enum { OPT_FORCE = OPT_LONG, OPT_BOOT, OPT_RELOAD };

/** What has started the command: a user, or shmbus.service. */
enum trigger { TRIGGER_USER, TRIGGER_BOOT, TRIGGER_RELOAD };

static const struct opt_def options[] = {
    {'n', "dry-run", NULL, "validate and print the changes, but do not make them", OPT_NOTHING},
    {OPT_FORCE, "force", NULL,
        "also add partitions, turn existing records into jobs, and make the changes that can "
        "delete records, such as a shorter retention",
        OPT_NOTHING},
    {OPT_BOOT, "boot", NULL,
        "for shmbus.service: use its socket, end within 30 s, and apply nothing unless this broker "
        "is the only voter",
        OPT_NOTHING},
    {OPT_RELOAD, "reload", NULL,
        "for shmbus.service: like --boot, but with other voters, fail if anything differs",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "echo '[topic drafts]' | $0 apply --dry-run /dev/stdin",
    "printf '[queue letters]\\nworkers = user:root\\n' | $0 apply /dev/stdin",
    NULL,
};

/* ---- the files ------------------------------------------------------------------------------- */

/** Finds the files that `paths` names, or the system's files if it is empty. */
static int
find_files(struct definition_files *files, char **paths)
{
    if (!*paths)
        return definition_files_add_system(files);

    int rc = 0;
    for (; rc == 0 && *paths; paths++)
        rc = definition_files_add(files, *paths);
    return rc;
}

/** Parses the files, and reports those that are invalid. Returns the number of sections. */
static size_t
load_files(struct apply_run *run, struct definition_files *files)
{
    size_t sections = 0;
    for (size_t i = 0; i < files->count; i++) {
        struct definition_file *file = &files->items[i];
        unsigned line;
        int rc = definition_file_load(file, &line);
        sections += file->sections.count;

        if (rc < 0 && line > 0)
            ctl_fail(run->ctl, "%s:%u: %s; the file is ignored", file->path, line, err_text());
        else if (rc < 0)
            ctl_fail(run->ctl, "%s: %s", file->path, err_text());
        run->has_failed |= rc < 0;
    }
    return sections;
}

/**
 * Fails if another section defines the same thing. Neither is applied, or a new file whose name
 * sorts first would take over the rights.
 */
static int
check_unique(const struct definition_files *files, const struct section *section)
{
    for (const struct definition_file *file = files->items; file < files->items + files->count;
         file++) {
        for (size_t i = 0; i < file->sections.count; i++) {
            const struct section *other = &file->sections.items[i];
            if (other != section && sections_conflict(other, section))
                return err_set(BUS_ERR_INVALID_CONFIG, "%.249s is also defined at %s:%u",
                    section->name, file->path, other->line);
        }
    }
    return 0;
}

/** Returns the section that would create `topic` in a form that a queue can read, or NULL. */
static const struct section *
find_topic_section(const struct definition_files *files, const char *topic)
{
    for (size_t i = 0; topic && i < files->count; i++) {
        const struct section_list *sections = &files->items[i].sections;
        for (const struct section *s = sections->items; s && s < sections->items + sections->count;
             s++) {
            bool fits = strcmp(s->kind, "topic") == 0 || strcmp(s->kind, "queue") == 0;
            if (fits && strcmp(s->name, topic) == 0 && !section_foreign_topic(s))
                return s;
        }
    }
    return NULL;
}

static void
apply_section(
    struct apply_run *run, const struct definition_files *files, const struct section *section)
{
    struct definition definition = {0};
    unsigned line = section->line;
    int rc = check_unique(files, section);
    if (rc == 0)
        rc = definition_init(&definition, section, &line);
    if (rc == 0)
        rc = check_private_section(files, &definition);

    for (size_t i = 0; i < definition.mistake_count; i++) {
        const struct definition_mistake *mistake = &definition.mistakes[i];
        ctl_fail(run->ctl, "%s:%u: %s%s", run->path, mistake->line, mistake->text,
            rc < 0 ? "" : "; the section is applied without that, but creates nothing");
        run->has_failed = true;
    }

    if (rc < 0) {
        ctl_fail(run->ctl, "%s:%u: %s; the section [%.20s %.249s] is ignored", run->path, line,
            err_text(), section->kind, section->name);
        run->has_failed = true;
    } else {
        run->definition = &definition;
        run->topic_section = find_topic_section(files, definition.foreign_topic);
        ensure_definition(run);
        run->definition = NULL;
    }
    definition_fini(&definition);
}

/** Calls ensure_queue_start() for each queue on a foreign topic. Errors are reported later. */
static void
start_foreign_queues(struct apply_run *run, const struct definition_files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        for (size_t j = 0; j < files->items[i].sections.count; j++) {
            const struct section *section = &files->items[i].sections.items[j];
            if (!section_foreign_topic(section) || check_unique(files, section) < 0)
                continue;

            struct definition definition;
            unsigned line;
            run->definition = &definition;
            if (definition_init(&definition, section, &line) == 0)
                ensure_queue_start(run);
            run->definition = NULL;
            definition_fini(&definition);
        }
    }
}

/** Applies either the queues on foreign topics, or all other sections. Returns an exit code. */
static int
apply_sections(struct apply_run *run, const struct definition_files *files, bool of_foreign_topics)
{
    run->files = files;
    for (size_t i = 0; i < files->count; i++) {
        const struct section_list *sections = &files->items[i].sections;
        run->path = files->items[i].path;

        for (size_t j = 0; j < sections->count; j++) {
            if ((section_foreign_topic(&sections->items[j]) != NULL) != of_foreign_topics)
                continue;
            if (run->has_lost_busd)
                return ctl_fail(run->ctl, "busd does not respond, so the remaining definitions are "
                                          "not applied: run the command again");
            apply_section(run, files, &sections->items[j]);
        }
    }
    return CTL_OK;
}

/* ---- the cluster ----------------------------------------------------------------------------- */

static bool
is_only_voter(const struct bus_cluster *cluster, int32_t node_id)
{
    bool is_voter = false;
    struct bus_broker_state broker;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++) {
        if (broker.is_voter && broker.id != node_id)
            return false;
        is_voter |= broker.is_voter;
    }
    return is_voter;
}

static int
apply_to_cluster(struct apply_run *run, const struct definition_files *files, enum trigger trigger)
{
    struct ctl *ctl = run->ctl;
    struct bus_cluster *cluster;
    int rc = bus_cluster_fetch(ctl->bus, &cluster);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    struct bus_cluster_state state;
    bus_cluster_summary(cluster, &state);
    bool decides_alone = is_only_voter(cluster, state.node_id);
    bus_cluster_free(&cluster);

    /* Hosts with different files would undo each other's rights whenever one of them started. */
    if (trigger == TRIGGER_BOOT && !decides_alone) {
        ctl_note(ctl,
            "the service applies no definitions, because the cluster has other voters: run '%s "
            "apply' on one host",
            ctl->program);
        return CTL_OK;
    }

    /* A reload must not succeed, though, while a right that the files have revoked still holds. */
    if (trigger == TRIGGER_RELOAD && !decides_alone)
        run->is_dry = run->only_compares = true;

    /* Each change would wait for its timeout. */
    if (!decides_alone && state.controller < 0)
        return ctl_fail(ctl,
            "nothing is applied, because the cluster has no quorum: see '%s cluster status'",
            ctl->program);

    /* This command reports differences itself, so libbus must not print its own warnings. */
    bus_on_log(ctl->bus, NULL, NULL);

    if (!run->is_dry)
        start_foreign_queues(run, files);

    /* A queue needs its topic, whose section may come later. */
    int code = apply_sections(run, files, false);
    return code == CTL_OK ? apply_sections(run, files, true) : code;
}

/** Connects to the system service. That is ready or has ended, so there is no point in waiting. */
static int
connect_at_boot(struct ctl *ctl)
{
    char socket[PATH_MAX] = "";
    int rc = ctl->socket ? 0 : boot_find_socket(socket);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    struct bus_config *config = bus_config_new();
    if (!config)
        return ctl_no_memory(ctl);
    rc = bus_config_set(config, "socket.path", ctl->socket ? ctl->socket : socket);
    if (rc == 0)
        rc = bus_open(config, &ctl->bus);
    bus_config_free(&config);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
}

/* ---- the command ----------------------------------------------------------------------------- */

/** `watchdog` is NULL if a user has started the command. Returns an exit code. */
static int
apply_paths(
    struct apply_run *run, char **paths, enum trigger trigger, struct boot_watchdog *watchdog)
{
    struct ctl *ctl = run->ctl;
    struct definition_files files = {0};

    /* If a directory cannot be read, apply nothing: it may replace the files of the other one. */
    int rc = find_files(&files, paths);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;

    if (code == CTL_OK && load_files(run, &files) > 0) {
        code = watchdog ? connect_at_boot(ctl) : ctl_connect(ctl);
        if (code == CTL_OK && watchdog)
            boot_watchdog_observe(watchdog, ctl->bus);
        if (code == CTL_OK)
            code = apply_to_cluster(run, &files, trigger);
    }

    definition_files_fini(&files);
    return run->has_failed ? CTL_FAILED : code;
}

static int
run_apply(struct ctl *ctl, struct opts *opts)
{
    struct apply_run run = {.ctl = ctl};
    enum trigger trigger = TRIGGER_USER;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        run.is_dry |= key == 'n';
        run.forces |= key == OPT_FORCE;
        if (key == OPT_BOOT || key == OPT_RELOAD)
            trigger = key == OPT_BOOT ? TRIGGER_BOOT : TRIGGER_RELOAD;
    }

    if (trigger == TRIGGER_USER)
        return apply_paths(&run, opts_arguments(opts), trigger, NULL);

    struct boot_watchdog watchdog;
    int rc = boot_watchdog_start(&watchdog, ctl->program);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    int code = apply_paths(&run, opts_arguments(opts), trigger, &watchdog);
    boot_watchdog_stop(&watchdog);

    /* systemd reports only that the reload has failed, although its first steps have not. */
    if (code != CTL_OK && run.only_compares)
        ctl_fail(ctl,
            "busd.conf was reloaded, but in a cluster the service applies no definitions: run '%s "
            "apply' on one host",
            ctl->program);
    else if (code != CTL_OK && trigger == TRIGGER_RELOAD)
        ctl_fail(ctl, "busd.conf was reloaded, but the bus may not match the definitions: correct "
                      "the errors above, and reload again");
    return code;
}

const struct command command_apply = {
    .name = "apply",
    .arguments = "[FILE|DIR]...",
    .text = "Create and correct the topics, tables, queues and services that files define, with "
            "their settings and rights, and reserve groups and locks. The default is the files in "
            "/etc/shmbus/definitions.d; see "
            "shmbus-definitions(5).",
    .options = options,
    .examples = examples,
    .first = OPT_FILE,
    .others = OPT_FILE,
    .run = run_apply,
};
