/* SPDX-License-Identifier: Apache-2.0
 * `config list`: lists the available settings, or the effective values for a topic, a group or
 * busd.
 */
#include "busctl/cli/command.h"
#include "busctl/config/resource.h"
#include "busctl/config/settings.h"

#include <string.h>

struct list_args {
    const char *scope;        /* list only the settings of this scope */
    struct resource resource; /* list its effective values */
    bool busd;                /* list the effective values of busd */
};

static const struct opt_def options[] = {
    {RESOURCE_TOPIC, "topic", "TOPIC",
        "show the effective values for this topic, and their sources", OPT_TOPIC},
    {RESOURCE_GROUP, "group", "GROUP", "show them for this group", OPT_GROUP},
    {RESOURCE_BROKER, "broker", "ID", "show them for this broker", OPT_NOTHING},
    {'b', "busd", NULL, "show the effective values for busd, and their sources", OPT_NOTHING},
    {'s', "scope", "topic|group|busd|client|producer|consumer",
        "list only the settings of this scope", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 config list",
    "$0 config list --scope topic",
    "$0 config list --topic orders",
    "$0 config list --busd --json",
    NULL,
};

static void
print_table(const struct ctl *ctl, const char *scope)
{
    struct out *out = ctl->out;
    struct setting setting;
    out_list(out, NULL);
    for (size_t i = 0; settings_at(i, &setting); i++) {
        if (scope && strcmp(scope, setting.scope) != 0)
            continue;

        out_object(out, NULL);
        out_text(out, "name", setting.name);
        out_text(out, "scope", setting.scope);
        out_text(out, "type", setting.type);
        out_text(out, "default", ctl_setting_value(ctl, setting.default_value));
        out_text(out, "range", setting.range);
        out_text(out, "unit", setting.unit);
        out_end(out);
    }
    out_end(out);
}

static void
print_values(const struct ctl *ctl, const struct bus_settings *settings)
{
    static const char *const sources[] = {[BUS_SETTING_DEFAULT] = "default",
        [BUS_SETTING_STATIC] = "static",
        [BUS_SETTING_DYNAMIC] = "dynamic",
        [BUS_SETTING_BROKER] = "broker",
        [BUS_SETTING_TOPIC] = "topic",
        [BUS_SETTING_GROUP] = "group"};
    struct out *out = ctl->out;
    struct bus_setting_state state;

    out_list(out, NULL);
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++) {
        out_object(out, NULL);
        out_text(out, "name", state.name);
        out_text(out, "value", ctl_setting_value(ctl, state.value));
        out_text(out, "source", sources[state.source]);
        out_boolean(out, "default", state.is_default);
        out_boolean(out, "read_only", state.read_only);
        out_end(out);
    }
    out_end(out);
}

static int
list_values(struct ctl *ctl, const struct resource *resource)
{
    struct bus_settings *settings;
    int code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    code = resource_fetch(ctl, ctl->bus, resource, &settings);
    if (code == CTL_OK) {
        print_values(ctl, settings);
        bus_settings_free(&settings);
    }
    return code;
}

static bool
scope_exists(const char *scope)
{
    struct setting setting;
    for (size_t i = 0; settings_at(i, &setting); i++)
        if (strcmp(scope, setting.scope) == 0)
            return true;
    return false;
}

static int
parse(struct opts *opts, struct list_args *args)
{
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (key == 's')
            args->scope = opts->value;
        else if (key == 'b')
            args->busd = true;
        else if (resource_parse(opts, key, &args->resource) != CTL_OK)
            return CTL_USAGE;
    }

    if (args->scope && !scope_exists(args->scope))
        return ctl_usage(
            opts->ctl, "invalid -s '%s': expected one of %s", args->scope, options[4].value);
    if ((args->resource.name != NULL) + args->busd + (args->scope != NULL) > 1)
        return ctl_usage(
            opts->ctl, "--topic, --group, --broker, --busd and --scope are mutually exclusive");
    return opts_expect(opts, 0, 0, "");
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct list_args args = {0};
    int code = parse(opts, &args);
    if (code != CTL_OK)
        return code;

    if (args.resource.name || args.busd)
        return list_values(ctl, &args.resource);
    print_table(ctl, args.scope);
    return CTL_OK;
}

const struct command command_config_list = {
    .group = "config",
    .name = "list",
    .arguments = "",
    .text = "List the available settings, or the effective values for a topic, a group or busd.",
    .options = options,
    .examples = examples,
    .run = run,
};
