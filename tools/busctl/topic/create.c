/* SPDX-License-Identifier: Apache-2.0
 * `topic create`: creates topics.
 */
#include "busctl/cli/command.h"

enum { PARTITIONS_MAX = 10000, REPLICAS_MAX = 7 };

struct create_args {
    struct opt_settings settings;
    int64_t partitions;
    int64_t replication_factor; /* 0: the default */
};

static const struct opt_def options[] = {
    {'p', "partitions", "N", "number of partitions, 1 to 10000; default: busd's num.partitions",
        OPT_NOTHING},
    {'r', "replication-factor", "N",
        "replicas of each partition, 1 to 7; default: 3, or the number of brokers if less",
        OPT_NOTHING},
    {'c', "config", "NAME=VALUE",
        "set a topic setting (see 'config list -s topic'); may be repeated", OPT_TOPIC_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 topic create orders -p 4",
    "$0 topic create readings -c retention.ms=3600000 -c segment.bytes=67108864",
    "$0 topic create scratch -r 1 -c storage.type=memory",
    NULL,
};

static int
parse(struct opts *opts, struct create_args *args)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPTS_EXIT)
            return -1;
        if (key == 'p')
            code = opts_number(opts, "-p", 1, PARTITIONS_MAX, &args->partitions);
        else if (key == 'r')
            code = opts_number(opts, "-r", 1, REPLICAS_MAX, &args->replication_factor);
        else
            code = opts_setting(opts, (char *)opts->value, false, &args->settings);
    }
    return code != CTL_OK ? code : opts_expect(opts, 1, -1, "topic name");
}

static int
create(struct ctl *ctl, struct opts *opts, const struct create_args *args)
{
    struct bus *bus;
    int code = ctl_connect(ctl, &bus);
    if (code != CTL_OK)
        return code;
    for (char **topic = opts_arguments(opts); *topic; topic++) {
        int rc = bus_topic_create_replicated(bus, *topic, (int32_t)args->partitions,
            (int32_t)args->replication_factor, args->settings.items, args->settings.count);
        if (rc < 0)
            code = ctl_fail_bus(ctl, rc, *topic);
    }
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct create_args args = {.partitions = -1};
    int code = parse(opts, &args);
    if (code == CTL_OK)
        code = create(ctl, opts, &args);
    opts_settings_fini(&args.settings);
    return code < 0 ? opts->exit_code : code;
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
