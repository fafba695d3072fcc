/* SPDX-License-Identifier: Apache-2.0
 * `topic create`: creates topics.
 */
#include "base/array.h"
#include "busctl/cli/command.h"

#include <stdio.h>
#include <string.h>

enum { PARTITIONS_MAX = 10000, REPLICAS_MAX = 7, OPT_IF_NOT_EXISTS = OPT_LONG };

enum {
    SEGMENT_BYTES_MIN = 1 << 20,
    SEGMENT_BYTES_MAX = 1 << 30,
    MEMORY_SEGMENTS = 4, /* for --memory: two closed segments, the active one and the spare */
    NUMBER_BYTES = 24,
};

struct create_args {
    struct opt_settings settings;
    bool if_not_exists;
    int64_t partitions;
    int64_t replication_factor;                                      /* 0: the default */
    int64_t memory_bytes;                                            /* 0: not a memory topic */
    char segment_bytes[NUMBER_BYTES], retention_bytes[NUMBER_BYTES]; /* `settings` points here */
};

static const struct opt_def options[] = {
    {'p', "partitions", "N", "number of partitions, 1 to 10000; default: busd's num.partitions",
        OPT_NOTHING},
    {'r', "replication-factor", "N",
        "replicas of each partition, 1 to 7; default: 3, or the number of brokers if less",
        OPT_NOTHING},
    {'m', "memory", "SIZE",
        "keep only the newest records, in at most SIZE bytes of memory per partition; at least 4m",
        OPT_NOTHING},
    {'c', "config", "NAME=VALUE",
        "set a topic setting (see 'config list -s topic'); may be repeated", OPT_TOPIC_SETTING},
    {OPT_IF_NOT_EXISTS, "if-not-exists", NULL,
        "leave an existing topic as it is, instead of failing", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic create orders -p 4",
    "$0 topic create readings -c retention.ms=1w -c retention.bytes=1GiB",
    "$0 topic create --if-not-exists orders -p 4",
    "$0 topic create scratch -r 1 --memory 64m",
    NULL,
};

/** Adds the settings that --memory stands for, except those that -c has given. */
static int
add_memory_settings(struct ctl *ctl, struct create_args *args)
{
    int64_t segment = args->memory_bytes / MEMORY_SEGMENTS & ~INT64_C(4095);
    if (segment > SEGMENT_BYTES_MAX)
        segment = SEGMENT_BYTES_MAX;
    /* retention.bytes counts neither the active segment nor the spare. */
    long long retention = (args->memory_bytes / segment - 2) * segment;
    snprintf(args->segment_bytes, NUMBER_BYTES, "%lld", (long long)segment);
    snprintf(args->retention_bytes, NUMBER_BYTES, "%lld", retention);
    const struct bus_setting defaults[] = {
        {.name = "storage.type", .value = "memory"},
        {.name = "cleanup.policy", .value = "delete"},
        {.name = "retention.bytes", .value = args->retention_bytes},
        {.name = "segment.bytes", .value = args->segment_bytes},
        {.name = "max.message.bytes", .value = args->segment_bytes},
    };
    struct opt_settings *list = &args->settings;
    for (size_t i = 0; i < sizeof defaults / sizeof defaults[0]; i++) {
        bool is_given = false;
        for (size_t j = 0; j < list->count; j++)
            is_given |= strcmp(list->items[j].name, defaults[i].name) == 0;
        if (is_given)
            continue;
        if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
            return ctl_no_memory(ctl);
        list->items[list->count++] = defaults[i];
    }
    return CTL_OK;
}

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
        else if (key == 'm')
            code = opts_quantity(opts, "--memory", "bytes", MEMORY_SEGMENTS * SEGMENT_BYTES_MIN,
                INT64_MAX, &args->memory_bytes);
        else if (key == OPT_IF_NOT_EXISTS)
            args->if_not_exists = true;
        else
            code = opts_setting(opts, (char *)opts->value, false, &args->settings);
    }
    if (code == CTL_OK && args->memory_bytes > 0)
        code = add_memory_settings(opts->ctl, args);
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
        int one;
        if (rc == -BUS_ERR_TOPIC_ALREADY_EXISTS && args->if_not_exists)
            one = ctl_done(ctl, "topic", *topic, "already exists");
        else
            one =
                rc < 0 ? ctl_fail_bus(ctl, rc, *topic) : ctl_done(ctl, "topic", *topic, "created");
        code = one == CTL_OK ? code : one;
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
