/* SPDX-License-Identifier: Apache-2.0
 * Builds the catalog of settings from topic.def, group.def, broker.def and libbus's table.
 */
#include "busctl/config/settings.h"

#include "text/units.h"

#include <bus/client.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

enum value_type { BOOL, STRING, INT, LONG, DOUBLE, LIST, ENUM };

static const char *const type_names[] = {"bool", "string", "int", "long", "double", "list", "enum"};

struct setting_def {
    const char *name;
    enum value_type type;
    const char *default_value;
    double min, max;
    const char *unit;
    const char *remark;
    const char *text;
};

static const struct setting_def topic_defs[] = {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    {name, type, standard, (double)(min), (double)(max), unit, broker_name, text},
#include "config/topic.def"
#undef X
};

static const struct setting_def group_defs[] = {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    {name, type, standard, (double)(min), (double)(max), unit, broker_name, text},
#include "config/group.def"
#undef X
};

/* The busd settings that provide defaults: the same definitions under their broker names. */
static const struct setting_def default_defs[] = {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    {broker_name, type, standard, (double)(min), (double)(max), unit, name, text},
#include "config/group.def"
#include "config/topic.def"
#undef X
};

#define RESTART "takes effect after a restart"
#define DYNAMIC "takes effect immediately"

static const struct setting_def busd_defs[] = {
#define X(name, row, type, standard, min, max, unit, when, since, text)                            \
    {name, type, standard, (double)(min), (double)(max), unit, when, text},
#include "config/broker.def"
#undef X
};

enum {
    TOPIC_DEF_COUNT = sizeof topic_defs / sizeof topic_defs[0],
    GROUP_DEF_COUNT = sizeof group_defs / sizeof group_defs[0],
    DEFAULT_DEF_COUNT = TOPIC_DEF_COUNT + GROUP_DEF_COUNT,
    BUSD_DEF_COUNT = sizeof busd_defs / sizeof busd_defs[0],
};

static bool
is_number(const struct setting_def *def)
{
    return def->type == INT || def->type == LONG || def->type == DOUBLE;
}

/** Returns true if the unit column lists the allowed values, as for ENUM and most LIST settings. */
static bool
has_choices(const struct setting_def *def)
{
    return strchr(def->unit, '|') || def->type == ENUM;
}

static void
put_limit(char *to, size_t capacity, double limit, bool octal)
{
    /* The tables store their limits as doubles, in which INT64_MAX is about 9.22e18. */
    if (limit >= 9.2e18)
        snprintf(to, capacity, UNITS_UNLIMITED);
    else if (limit <= -9.2e18) /* all negative values mean the same */
        snprintf(to, capacity, "-1");
    else if (octal)
        snprintf(to, capacity, "0%llo", (unsigned long long)limit);
    else
        snprintf(to, capacity, "%.0f", limit);
}

static void
describe_setting(const struct setting_def *def, const char *scope, struct setting *setting)
{
    *setting = (struct setting){.name = def->name,
        .scope = scope,
        .type = type_names[def->type],
        .default_value = def->default_value,
        .unit = has_choices(def) ? "" : def->unit,
        .text = def->text,
        .remark = def->remark};

    if (has_choices(def)) {
        snprintf(setting->range, sizeof setting->range, "%s", def->unit);
    } else if (is_number(def)) {
        bool octal = strcmp(def->unit, "octal") == 0;
        put_limit(setting->range, sizeof setting->range, def->min, octal);
        size_t used = strlen(setting->range);
        snprintf(setting->range + used, sizeof setting->range - used, "..");
        put_limit(setting->range + used + 2, sizeof setting->range - used - 2, def->max, octal);
    } else if (def->type == BOOL) {
        snprintf(setting->range, sizeof setting->range, def->max > 0 ? "true|false" : "false");
    }
}

bool
settings_at(size_t index, struct setting *setting)
{
    struct bus_config_info def;
    if (index < TOPIC_DEF_COUNT) {
        describe_setting(&topic_defs[index], "topic", setting);
        return true;
    }

    index -= TOPIC_DEF_COUNT;
    if (index < GROUP_DEF_COUNT) {
        describe_setting(&group_defs[index], "group", setting);
        return true;
    }

    index -= GROUP_DEF_COUNT;
    if (index < BUSD_DEF_COUNT) {
        describe_setting(&busd_defs[index], "busd", setting);
        return true;
    }

    index -= BUSD_DEF_COUNT;
    if (index < DEFAULT_DEF_COUNT) {
        describe_setting(&default_defs[index], "busd", setting);
        /* In this table, `remark` holds the name of the topic or group setting. */
        setting->default_of = setting->remark;
        setting->remark = DYNAMIC;
        return true;
    }

    /* The client settings come last, from libbus. */
    if (bus_config_info_get(index - DEFAULT_DEF_COUNT, &def) < 0)
        return false;
    *setting = (struct setting){.name = def.name,
        .scope = def.scope,
        .type = def.type,
        .default_value = def.default_value,
        .unit = def.unit,
        .text = def.description};
    snprintf(setting->range, sizeof setting->range, "%s", def.range);
    return true;
}
