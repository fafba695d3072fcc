/* SPDX-License-Identifier: Apache-2.0
 * `config set` and `config unset`: change the dynamic settings of all brokers, or of one broker,
 * topic or group.
 */
#include "busctl/cli/command.h"
#include "busctl/config/resource.h"

#include <string.h>

static const struct opt_def options[] = {
    {RESOURCE_TOPIC, "topic", "TOPIC", "change the settings of this topic instead", OPT_TOPIC},
    {RESOURCE_GROUP, "group", "GROUP", "change the settings of this group instead", OPT_GROUP},
    {RESOURCE_BROKER, "broker", "ID", "change the settings of this broker only", OPT_NOTHING},
    {0},
};

static const char *const set_examples[] = {
    "$0 config set log.retention.ms=3d num.partitions=4",
    "$0 config set --topic orders retention.ms=1d",
    "$0 config set --group billing consumer.session.timeout.ms=10s",
    "$0 config set --broker 1 max.connections=4000",
    NULL,
};

static const char *const unset_examples[] = {
    "$0 config unset log.retention.ms num.partitions",
    NULL,
};

static int
alter(struct ctl *ctl, const struct resource *resource, const struct opt_settings *settings)
{
    int code = ctl_connect(ctl);
    return code == CTL_OK ? resource_alter(ctl, ctl->bus, resource, settings) : code;
}

static int
run(struct ctl *ctl, struct opts *opts, bool is_unset)
{
    struct opt_settings settings = {0};
    struct resource resource = {0};
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (resource_parse(opts, key, &resource) != CTL_OK)
            return CTL_USAGE;
    }

    int code = opts_expect(opts, 1, -1, "setting");
    for (char **word = opts_arguments(opts); code == CTL_OK && *word; word++) {
        if (is_unset && strchr(*word, '='))
            code = ctl_usage(ctl, "invalid setting '%s': expected a name without a value", *word);
        else
            code = opts_setting(opts, *word, is_unset, &settings);
    }

    if (code == CTL_OK)
        code = alter(ctl, &resource, &settings);
    opts_settings_fini(&settings);
    return code;
}

static int
run_set(struct ctl *ctl, struct opts *opts)
{
    return run(ctl, opts, false);
}

static int
run_unset(struct ctl *ctl, struct opts *opts)
{
    return run(ctl, opts, true);
}

const struct command command_config_set = {
    .group = "config",
    .name = "set",
    .arguments = "NAME=VALUE...",
    .text = "Change dynamic busd settings on all brokers, overriding their configuration files.",
    .options = options,
    .examples = set_examples,
    .first = OPT_ANY_SETTING,
    .others = OPT_ANY_SETTING,
    .run = run_set,
};

const struct command command_config_unset = {
    .group = "config",
    .name = "unset",
    .arguments = "NAME...",
    .text =
        "Remove busd settings that were made at run time, with 'config set' or by a Kafka client.",
    .options = options,
    .examples = unset_examples,
    .first = OPT_ANY_SETTING,
    .others = OPT_ANY_SETTING,
    .run = run_unset,
};
