/* SPDX-License-Identifier: Apache-2.0
 * `queue create`: creates a topic, a dead-letter topic, and a share group that uses both.
 */
#include "busctl/cli/command.h"
#include "busctl/queue/queue.h"
#include "text/dead_letter_topic.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PARTITIONS_MAX = 10000, REPLICAS_MAX = 7 };

struct create_args {
    const char *name, *topic;
    struct opt_settings settings;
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
        if (key == 't')
            args->topic = opts->value;
        else if (key == 'p')
            code = opts_number(opts, "-p", 1, PARTITIONS_MAX, &args->partitions);
        else if (key == 'r')
            code = opts_number(opts, "-r", 1, REPLICAS_MAX, &args->replication_factor);
        else
            code = opts_setting(opts, (char *)opts->value, false, &args->settings);
    }

    if (code != CTL_OK || (code = opts_expect(opts, 1, 1, "queue name")) != CTL_OK)
        return code;
    args->name = opts_arguments(opts)[0];
    args->topic = args->topic ? args->topic : args->name;
    return CTL_OK;
}

/** Returns the value that the command line gives a setting, or NULL. */
static const char *
find_setting(const struct create_args *args, const char *name)
{
    for (size_t i = 0; i < args->settings.count; i++)
        if (strcmp(args->settings.items[i].name, name) == 0)
            return args->settings.items[i].value;
    return NULL;
}

/**
 * Changes those of the given settings that the group already has with another value.
 * bus_queue_ensure() would keep them, but an operator repeats the command in order to change them.
 * If the user may not do that, bus_queue_ensure() later warns of the differences.
 */
static int
replace_group_settings(struct bus *bus, const char *group, const struct bus_topic_options *given)
{
    struct bus_settings *current;
    if (bus_group_settings_fetch(bus, group, &current) < 0)
        return 0; /* the declaration reports what matters */

    int rc = 0;
    struct bus_setting_state has;
    for (size_t i = 0; rc == 0 && bus_settings_get(current, i, &has) == 0; i++) {
        for (size_t j = 0; rc == 0 && j < given->setting_count; j++) {
            const struct bus_setting *setting = &given->settings[j];
            if (has.source == BUS_SETTING_GROUP && strcmp(has.name, setting->name) == 0 &&
                strcmp(has.value, setting->value) != 0)
                rc = bus_group_settings_alter(bus, group, setting, 1);
        }
    }
    bus_settings_free(&current);
    return rc == -BUS_ERR_GROUP_AUTHORIZATION_FAILED ? 0 : rc;
}

/** Fails for a share.* setting of a hidden group, which bus_queue_ensure() would skip in silence.
 */
static int
check_group_visible(struct bus *bus, const struct create_args *args)
{
    bool has_setting = false;
    for (size_t i = 0; i < args->settings.count; i++)
        has_setting |= strncmp(args->settings.items[i].name, "share.", strlen("share.")) == 0;

    struct bus_groups *groups = NULL;
    int rc = has_setting ? bus_groups_fetch(bus, args->name, &groups) : 0;
    bus_groups_free(&groups);
    return rc == -BUS_ERR_GROUP_AUTHORIZATION_FAILED ? rc : 0;
}

/** Unlike a program's declaration, the command replaces a dead-letter topic that the group has. */
static int
create(struct ctl *ctl, struct bus *bus, const struct create_args *args)
{
    enum { DEFAULTS = 2 };
    char dead[DEAD_LETTER_TOPIC_BYTES];
    size_t count = 0;
    struct bus_setting *settings = calloc(args->settings.count + DEFAULTS, sizeof *settings);
    if (!settings)
        return ctl_no_memory(ctl);

    dead_letter_topic_name(args->name, dead);
    const struct bus_setting defaults[DEFAULTS] = {
        {QUEUE_DEAD_SETTING, dead}, {"errors.deadletterqueue.copy.record.enable", "true"}};
    for (size_t i = 0; i < DEFAULTS; i++)
        if (!find_setting(args, defaults[i].name))
            settings[count++] = defaults[i];
    for (size_t i = 0; i < args->settings.count; i++)
        settings[count++] = args->settings.items[i];

    const struct bus_topic_options requested = {.partitions = (int32_t)args->partitions,
        .replication_factor = (int32_t)args->replication_factor,
        .settings = settings,
        .setting_count = count};

    bus_on_log(bus, ctl_print_warning, ctl);
    int rc = check_group_visible(bus, args);
    if (rc == 0)
        rc = replace_group_settings(bus, args->name, &requested);
    if (rc == 0)
        rc = bus_queue_ensure(bus, args->name, args->topic, &requested);
    free(settings);

    /* This error means that a consumer group has the name. Complete its hint with the option. */
    if (rc == -BUS_ERR_GROUP_ID_NOT_FOUND)
        return ctl_fail(ctl, "%s with --topic", bus_error());
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    const char *letters = find_setting(args, QUEUE_DEAD_SETTING);
    if (!letters)
        letters = dead;
    else if (!*letters)
        letters = "none for dead letters";
    return ctl_done(ctl, "queue", args->name, "%s with topics %s and %s",
        rc == 0 ? "updated" : "created", args->topic, letters);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct create_args args = {0};
    int code = parse(opts, &args);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK)
        code = create(ctl, ctl->bus, &args);
    opts_settings_fini(&args.settings);
    return code;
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
