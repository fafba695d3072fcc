/* SPDX-License-Identifier: Apache-2.0
 * `topic create`: creates topics.
 */
#include "busctl/cli/command.h"

#include <stdio.h>
#include <string.h>

enum { PARTITIONS_MAX = 10000, REPLICAS_MAX = 7, OPT_IF_NOT_EXISTS = OPT_LONG };

struct create_args {
    struct opt_settings settings;
    bool if_not_exists;
    int64_t partitions;
    int64_t replication_factor; /* 0: the default */
};

static const struct opt_def options[] = {
    {'p', "partitions", "N", "number of partitions, 1 to 10000; default: busd's num.partitions",
        OPT_NOTHING},
    {'r', "replication-factor", "N",
        "replicas of each partition, 1 to 7; default: 3, or the number of brokers if less",
        OPT_NOTHING},
    {'m', "memory", "SIZE",
        "keep only the newest records, in at most SIZE bytes of memory per partition; "
        "at least 256k",
        OPT_NOTHING},
    {'c', "config", "NAME=VALUE",
        "set a topic setting (see 'config list -s topic'); may be repeated", OPT_TOPIC_SETTING},
    {OPT_IF_NOT_EXISTS, "if-not-exists", NULL,
        "accept an existing topic, with a warning if it differs from the options", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic create orders -p 4",
    "$0 topic create readings -c retention.ms=1w -c retention.bytes=1GiB",
    "$0 topic create --if-not-exists orders -p 4",
    "$0 topic create scratch -r 1 --memory 64m",
    NULL,
};

static int
parse(struct opts *opts, struct create_args *args)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'p')
            code = opts_number(opts, "-p", 1, PARTITIONS_MAX, &args->partitions);
        else if (key == 'r')
            code = opts_number(opts, "-r", 1, REPLICAS_MAX, &args->replication_factor);
        else if (key == 'm')
            code = opts_memory(opts, &args->settings);
        else if (key == OPT_IF_NOT_EXISTS)
            args->if_not_exists = true;
        else
            code = opts_setting(opts, (char *)opts->value, false, &args->settings);
    }
    return code != CTL_OK ? code : opts_expect(opts, 1, -1, "topic name");
}

static int
create(struct ctl *ctl, struct opts *opts, const struct create_args *args)
{
    int code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;
    if (args->if_not_exists)
        bus_on_log(ctl->bus, ctl_print_warning, ctl);

    const struct bus_topic_options requested = {.partitions = (int32_t)args->partitions,
        .replication_factor = (int32_t)args->replication_factor,
        .settings = args->settings.items,
        .setting_count = args->settings.count,
        .if_not_exists = args->if_not_exists};

    for (char **topic = opts_arguments(opts); *topic; topic++) {
        int rc = bus_topic_create(ctl->bus, *topic, &requested);
        const char *result = rc == 0 ? "already exists" : "created";
        int one =
            rc < 0 ? ctl_fail_bus(ctl, rc, *topic) : ctl_done(ctl, "topic", *topic, "%s", result);
        code = one == CTL_OK ? code : one;
    }
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct create_args args = {0};
    int code = parse(opts, &args);
    if (code == CTL_OK)
        code = create(ctl, opts, &args);
    opts_settings_fini(&args.settings);
    return code;
}

const struct command command_topic_create = {
    .group = "topic",
    .name = "create",
    .arguments = "TOPIC...",
    .text = "Create topics.",
    .options = options,
    .examples = examples,
    .run = run,
};
