/* SPDX-License-Identifier: Apache-2.0
 * `queue create`: creates a topic, a dead-letter topic, and a share group that uses both. Each step
 * accepts its own result, so the command can be repeated.
 */
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/group/group.h"
#include "busctl/queue/queue.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PARTITIONS_MAX = 10000, REPLICAS_MAX = 7, NAME_BYTES = 512 };

struct create_args {
    const char *name, *topic;
    char dead_letter_topic[NAME_BYTES]; /* busd rejects one that is truncated here */
    struct opt_settings topic_settings, group_settings;
    int64_t partitions;
    int64_t replication_factor; /* 0: the default */
};

static const struct opt_def options[] = {
    {'t', "topic", "TOPIC", "the topic with the jobs; default: the queue's name", OPT_TOPIC},
    {'p', "partitions", "N", "number of partitions, 1 to 10000; default: busd's num.partitions",
        OPT_NOTHING},
    {'r', "replication-factor", "N",
        "replicas of each partition, 1 to 7; default: 3, or the number of brokers if less",
        OPT_NOTHING},
    {'c', "config", "NAME=VALUE",
        "set a share.* setting of the group, or a setting of the topic; may be repeated",
        OPT_QUEUE_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 queue create jobs",
    "$0 queue create mail -c share.retry.backoff.ms=10s -c share.delivery.count.limit=10",
    "$0 queue create thumbnails --topic uploads",
    NULL,
};

static int
parse(struct opts *opts, struct create_args *args)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPTS_EXIT)
            return -1;
        if (key == 't')
            args->topic = opts->value;
        else if (key == 'p')
            code = opts_number(opts, "-p", 1, PARTITIONS_MAX, &args->partitions);
        else if (key == 'r')
            code = opts_number(opts, "-r", 1, REPLICAS_MAX, &args->replication_factor);
        else
            code = opts_setting(opts, (char *)opts->value, false,
                strncmp(opts->value, "share.", 6) == 0 ? &args->group_settings
                                                       : &args->topic_settings);
    }
    if (code != CTL_OK || (code = opts_expect(opts, 1, 1, "queue name")) != CTL_OK)
        return code;
    args->name = opts_arguments(opts)[0];
    args->topic = args->topic ? args->topic : args->name;
    snprintf(args->dead_letter_topic, NAME_BYTES, "%s" QUEUE_DEAD_SUFFIX, args->name);
    return CTL_OK;
}

/** Copies a setting to `to` if the topic has its own value. Returns the number copied, 0 or 1. */
static size_t
copy_setting(const struct bus_settings *of_topic, const char *name, struct bus_setting *to)
{
    struct bus_setting_state setting;
    for (size_t i = 0; bus_settings_get(of_topic, i, &setting) == 0; i++) {
        if (setting.source == BUS_SETTING_TOPIC && strcmp(setting.name, name) == 0) {
            *to = (struct bus_setting){setting.name, setting.value};
            return 1;
        }
    }
    return 0;
}

/** A letter is a copy of a job and can become one again, so it needs the same rights and size. */
static int
create_dead_letter_topic(struct bus *bus, const struct create_args *args)
{
    enum { OWN = 3, INHERITED = 3 };
    struct bus_setting settings[OWN + INHERITED] = {
        {"errors.deadletterqueue.group.enable", "true"},
        {"cleanup.policy", "delete"},
        {"retention.ms", "-1"},
    };
    size_t count = OWN;
    struct bus_settings *of_jobs;
    int rc = bus_settings_fetch(bus, args->topic, &of_jobs);
    if (rc < 0)
        return rc;
    count += copy_setting(of_jobs, "max.message.bytes", &settings[count]);
    int32_t factor = (int32_t)args->replication_factor;
    settings[count] = (struct bus_setting){QUEUE_PARENT_SETTING, args->topic};
    rc = bus_topic_ensure(bus, args->dead_letter_topic, -1, factor, settings, count + 1);
    /* The cluster has not been upgraded to a version with parents, or this busd is older. */
    bool lacks_parents = rc == -BUS_ERR_INVALID_REQUEST || rc == -BUS_ERR_INVALID_CONFIG;
    if (lacks_parents) {
        count += copy_setting(of_jobs, "access.read", &settings[count]);
        count += copy_setting(of_jobs, "access.write", &settings[count]);
    }
    /* An existing topic gets no parent, or `queue retry` would trust the records that it has. */
    if (lacks_parents || rc == -BUS_ERR_TOPIC_ALREADY_EXISTS)
        rc = bus_topic_ensure(bus, args->dead_letter_topic, -1, factor, settings, count);
    bus_settings_free(&of_jobs);
    return rc;
}

/** Creates the topics, and changes the group's settings. Returns 0 or an error of libbus. */
static int
configure(struct bus *bus, const struct create_args *args)
{
    const struct bus_setting of_group[] = {
        {QUEUE_DEAD_SETTING, args->dead_letter_topic},
        {"errors.deadletterqueue.copy.record.enable", "true"},
        {"share.auto.offset.reset", "earliest"},
    };
    int32_t factor = (int32_t)args->replication_factor;
    int rc = bus_topic_ensure(bus, args->topic, (int32_t)args->partitions, factor,
        args->topic_settings.items, args->topic_settings.count);
    if (rc >= 0)
        rc = create_dead_letter_topic(bus, args);
    if (rc >= 0)
        rc =
            bus_group_settings_alter(bus, args->name, of_group, sizeof of_group / sizeof *of_group);
    if (rc >= 0 && args->group_settings.count > 0)
        rc = bus_group_settings_alter(
            bus, args->name, args->group_settings.items, args->group_settings.count);
    return rc;
}

/** Creates the group at the start of its topic, so that jobs are counted before a worker runs. */
static int
start_group(struct bus *bus, const struct create_args *args)
{
    struct bus_commits *commits;
    struct bus_offset_query *starts = NULL;
    int rc = bus_commits_fetch(bus, &args->name, 1, &commits);
    if (rc == 0 && !queue_reads_topic(commits, args->topic))
        rc = queue_find_offsets(bus, args->topic, BUS_OFFSET_BEGINNING, &starts);
    size_t count = rc > 0 ? (size_t)rc : 0;
    struct bus_commit_change *changes = calloc(count + 1, sizeof *changes);
    for (size_t i = 0; changes && i < count; i++)
        changes[i] = (struct bus_commit_change){
            .topic = args->topic, .partition = (int32_t)i, .offset = starts[i].offset};
    if (count > 0)
        rc = changes ? bus_commits_set_shared(bus, args->name, changes, count) : err_no_memory();
    bus_commits_free(&commits);
    free(starts);
    free(changes);
    return rc == -BUS_ERR_NON_EMPTY_GROUP ? 0 : rc; /* its workers start by the setting */
}

static int
create(struct ctl *ctl, struct bus *bus, const struct create_args *args)
{
    struct bus_groups *groups;
    int rc = bus_groups_fetch(bus, args->name, &groups);
    bool exists = rc == 0, is_shared = exists && group_is_shared(groups, 0);
    bus_groups_free(&groups);
    if (exists && !is_shared)
        return ctl_fail(ctl,
            "a consumer group is named %s: choose another name, and select the topic with --topic",
            args->name);
    if ((rc < 0 && rc != -BUS_ERR_GROUP_ID_NOT_FOUND) || (rc = configure(bus, args)) < 0 ||
        (rc = start_group(bus, args)) < 0)
        return ctl_fail_bus(ctl, rc, NULL);
    return ctl_done(ctl, "queue", args->name, "%s with topics %s and %s",
        exists ? "updated" : "created", args->topic, args->dead_letter_topic);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct create_args args = {.partitions = -1};
    struct bus *bus = NULL;
    int code = parse(opts, &args);
    if (code == CTL_OK)
        code = ctl_connect(ctl, &bus);
    if (code == CTL_OK)
        code = create(ctl, bus, &args);
    bus_close(&bus);
    opts_settings_fini(&args.topic_settings);
    opts_settings_fini(&args.group_settings);
    return code < 0 ? opts->exit_code : code;
}

const struct command command_queue_create = {
    .group = "queue",
    .name = "create",
    .arguments = "QUEUE",
    .text = "Create a job queue: a topic, a share group, and a topic for its dead letters.",
    .options = options,
    .examples = examples,
    .run = run,
};
