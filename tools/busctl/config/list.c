/* SPDX-License-Identifier: Apache-2.0
 * `config list`: lists the available settings, or the effective values for a topic or busd.
 */
#include "busctl/cli/command.h"
#include "busctl/config/settings.h"

#include <string.h>

struct list_args {
    const char *scope; /* list only the settings of this scope */
    const char *topic; /* list the effective values of this topic */
    bool busd;         /* list the effective values of busd */
};

static const struct opt_def options[] = {
    {'t', "topic", "TOPIC", "show the effective values for this topic, and their sources",
        OPT_TOPIC},
    {'b', "busd", NULL, "show the effective values for busd, and their sources", OPT_NOTHING},
    {'s', "scope", "topic|busd|client|producer|consumer", "list only the settings of this scope",
        OPT_NOTHING},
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
        [BUS_SETTING_TOPIC] = "topic"};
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
list_values(struct ctl *ctl, const char *topic)
{
    struct bus *bus;
    struct bus_settings *settings;
    int code = ctl_connect(ctl, &bus);
    if (code != CTL_OK)
        return code;
    int rc = bus_settings_fetch(bus, topic, &settings);
    if (rc < 0) {
        code = ctl_fail_bus(ctl, rc, topic);
    } else {
        print_values(ctl, settings);
        bus_settings_free(&settings);
    }
    bus_close(&bus);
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
        if (key == OPTS_EXIT)
            return -1;
        if (key == 't')
            args->topic = opts->value;
        else if (key == 's')
            args->scope = opts->value;
        else
            args->busd = true;
    }
    if (args->scope && !scope_exists(args->scope))
        return ctl_usage(
            opts->ctl, "invalid -s '%s': expected one of %s", args->scope, options[2].value);
    if ((args->topic != NULL) + args->busd + (args->scope != NULL) > 1)
        return ctl_usage(opts->ctl, "--topic, --busd and --scope are mutually exclusive");
    return opts_expect(opts, 0, 0, "");
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct list_args args = {0};
    int code = parse(opts, &args);
    if (code < 0)
        return opts->exit_code;
    if (code == CTL_OK)
        code = ctl_out(ctl);
    if (code != CTL_OK)
        return code;
    if (args.topic || args.busd)
        return list_values(ctl, args.topic);
    print_table(ctl, args.scope);
    return CTL_OK;
}

const struct command command_config_list = {
    .group = "config",
    .name = "list",
    .arguments = "",
    .text = "List the available settings, or the effective values for a topic or for busd.",
    .options = options,
    .examples = examples,
    .run = run,
};
