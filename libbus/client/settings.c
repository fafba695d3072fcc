/* SPDX-License-Identifier: Apache-2.0
 * Parsing, validation and formatting of client settings, and the bus_config API.
 */
#include "client/settings.h"

#include "base/check.h"
#include "base/err.h"
#include "record/codec.h"
#include "text/ascii.h"
#include "text/memory_topic.h"
#include "text/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum setting_type { SETTING_TYPE_INT, SETTING_TYPE_BOOL, SETTING_TYPE_ENUM, SETTING_TYPE_STRING };

struct setting_def {
    const char *name;
    const char *default_value;
    const char *unit;
    const char *scope;
    const char *choices;
    const char *description;
    const char *range;
    size_t offset; /* of the member in struct settings */
    int64_t min, max;
    enum setting_type type;
};

#define SCOPE_CONNECTION "connection"
#define SCOPE_CLIENT "client"
#define SCOPE_PRODUCER "producer"
#define SCOPE_CONSUMER "consumer"

#define RANGE_INT(min, max, choices) #min ".." #max
#define RANGE_BOOL(min, max, choices) "true|false"
#define RANGE_ENUM(min, max, choices) choices
#define RANGE_STRING(min, max, choices) ""

static const struct setting_def setting_defs[] = {
#define X(row_name, field, kind, value, low, high, row_unit, row_scope, row_choices, row_text)     \
    {.name = row_name,                                                                             \
        .default_value = value,                                                                    \
        .unit = row_unit,                                                                          \
        .scope = SCOPE_##row_scope,                                                                \
        .choices = row_choices,                                                                    \
        .description = row_text,                                                                   \
        .range = RANGE_##kind(low, high, row_choices),                                             \
        .offset = offsetof(struct settings, field),                                                \
        .min = low,                                                                                \
        .max = high,                                                                               \
        .type = SETTING_TYPE_##kind},
#include "client/client.def"
#undef X
};

enum { SETTING_DEF_COUNT = sizeof setting_defs / sizeof setting_defs[0] };

struct bus_config {
    struct settings settings;
    char texts[SETTING_DEF_COUNT][SETTINGS_STRING_BYTES_MAX]; /* the effective values as text */
    bool is_set[SETTING_DEF_COUNT];                           /* a handle inherits the others */
};

static const struct setting_def *
find_setting(const char *name)
{
    for (size_t i = 0; i < SETTING_DEF_COUNT; i++)
        if (strcmp(setting_defs[i].name, name) == 0)
            return &setting_defs[i];
    return NULL;
}

static void *
setting_field(struct settings *settings, const struct setting_def *def)
{
    return (char *)settings + def->offset;
}

static int
reject_value(const struct setting_def *def, const char *value)
{
    if (def->type == SETTING_TYPE_STRING)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s: the value is longer than %" PRId64 " characters: use a shorter one", def->name,
            def->max);
    return err_set(BUS_ERR_INVALID_CONFIG, "%s: invalid value \"%s\": expected %s%s%s%s", def->name,
        value, def->range, *def->unit ? " " : "", def->unit, units_hint(value, def->unit));
}

static int
parse_int(const struct setting_def *def, const char *value, int64_t *out)
{
    int64_t result;
    if (!units_parse(value, def->unit, &result) || result < def->min || result > def->max)
        return reject_value(def, value);
    *out = result;
    return 0;
}

static int
parse_bool(const struct setting_def *def, const char *value, bool *out)
{
    bool yes = strcasecmp(value, "true") == 0;
    if (!yes && strcasecmp(value, "false") != 0)
        return reject_value(def, value);
    *out = yes;
    return 0;
}

/* Returns the length of the choice at `at`, which is 0 at the end of the list. */
static size_t
choice_length(const char *at)
{
    return strcspn(at, "|");
}

static int
parse_enum(const struct setting_def *def, const char *value, int *out)
{
    /* Kafka's clients also write acks=all as -1. */
    if (def->offset == offsetof(struct settings, acks) && strcmp(value, "-1") == 0)
        value = "all";

    int number = 0;
    for (const char *at = def->choices; *at; number++) {
        size_t length = choice_length(at);
        if (strlen(value) == length && ascii_equal_ignoring_case(at, value, length)) {
            *out = number;
            return 0;
        }
        at += length;
        at += *at == '|';
    }
    return reject_value(def, value);
}

static int
parse(const struct setting_def *def, const char *value, struct settings *settings)
{
    switch (def->type) {
    case SETTING_TYPE_INT:
        return parse_int(def, value, setting_field(settings, def));
    case SETTING_TYPE_BOOL:
        return parse_bool(def, value, setting_field(settings, def));
    case SETTING_TYPE_ENUM:
        return parse_enum(def, value, setting_field(settings, def));
    default:
        if (strlen(value) > (size_t)def->max)
            return reject_value(def, value);
        memcpy(setting_field(settings, def), value, strlen(value) + 1);
        return 0;
    }
}

static bool
is_valid_storage(const char *storage)
{
    struct memory_topic memory;
    return strcmp(storage, SETTING_STORAGE_MEMORY) == 0 ||
           strcmp(storage, SETTING_STORAGE_DISK) == 0 || memory_topic_init(&memory, storage) == 0;
}

/* Performs the checks that a setting's definition cannot express. */
static int
validate_settings(const struct settings *settings)
{
    if (!codec_available(settings->compression_type))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "compression.type: this build of libbus does not support %s; none and zstd are always "
            "available",
            codec_name(settings->compression_type));

    /* The publishers of the bindings call this setting `storage`. */
    if (*settings->create_topics && !is_valid_storage(settings->create_topics))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "invalid storage \"%.40s\" (create.topics): expected memory, disk, or a size of memory "
            "such as 64m, of at least %dk, which is %d bytes",
            settings->create_topics, MEMORY_TOPIC_BYTES_MIN >> 10, MEMORY_TOPIC_BYTES_MIN);
    return 0;
}

static void
set_defaults(struct settings *settings)
{
    memset(settings, 0, sizeof *settings);
    for (size_t i = 0; i < SETTING_DEF_COUNT; i++)
        MUST(parse(&setting_defs[i], setting_defs[i].default_value, settings) == 0);
}

static void
choice_text(const struct setting_def *def, int number, char *text)
{
    const char *at = def->choices;
    while (number-- > 0)
        at += choice_length(at) + 1;
    snprintf(text, SETTINGS_STRING_BYTES_MAX, "%.*s", (int)choice_length(at), at);
}

/* Stores the canonical text form of a setting's value. */
static void
format_value(struct bus_config *config, const struct setting_def *def)
{
    const void *value = setting_field(&config->settings, def);
    char *text = config->texts[def - setting_defs];
    switch (def->type) {
    case SETTING_TYPE_INT:
        snprintf(text, SETTINGS_STRING_BYTES_MAX, "%" PRId64, *(const int64_t *)value);
        break;
    case SETTING_TYPE_BOOL:
        snprintf(text, SETTINGS_STRING_BYTES_MAX, "%s", *(const bool *)value ? "true" : "false");
        break;
    case SETTING_TYPE_ENUM:
        choice_text(def, *(const int *)value, text);
        break;
    case SETTING_TYPE_STRING:
        memcpy(text, value, SETTINGS_STRING_BYTES_MAX);
        break;
    }
}

void
settings_from_config(const struct bus_config *config, struct settings *settings)
{
    if (config)
        *settings = config->settings;
    else
        set_defaults(settings);
}

int
settings_override(
    struct settings *settings, const struct bus_config *connection, const struct bus_config *config)
{
    for (size_t i = 0; config && i < SETTING_DEF_COUNT; i++) {
        const struct setting_def *def = &setting_defs[i];
        const char *text = config->texts[i];
        if (!config->is_set[i] || strcmp(text, connection->texts[i]) == 0)
            continue;
        /* The connection may have found its socket by itself. Naming that path changes nothing. */
        if (def->type == SETTING_TYPE_STRING && strcmp(text, setting_field(settings, def)) == 0)
            continue;

        if (strcmp(def->scope, SCOPE_CONNECTION) == 0)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "cannot set %s=%s for one handle: it is a setting of the connection, which has "
                "\"%s\": set it when opening the connection",
                def->name, text, connection->texts[i]);
        MUST(parse(def, text, settings) == 0);
    }
    return 0;
}

bool
settings_is_given(const struct bus_config *config, const char *name)
{
    const struct setting_def *def = find_setting(name);
    MUST(def);
    return config && config->is_set[def - setting_defs];
}

struct bus_config *
bus_config_new(void)
{
    struct bus_config *config = calloc(1, sizeof *config);
    if (!config) {
        err_no_memory();
        return NULL;
    }
    set_defaults(&config->settings);
    for (size_t i = 0; i < SETTING_DEF_COUNT; i++)
        format_value(config, &setting_defs[i]);
    return config;
}

struct bus_config *
settings_copy_config(const struct bus_config *config)
{
    struct bus_config *copy = bus_config_new();
    if (copy && config)
        *copy = *config;
    return copy;
}

void
bus_config_free(struct bus_config **config)
{
    free(*config);
    *config = NULL;
}

int
bus_config_set(struct bus_config *config, const char *name, const char *value)
{
    const struct setting_def *def = find_setting(name);
    if (!def && strcmp(name, "bootstrap.servers") == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "no such setting: bootstrap.servers; libbus connects only to the busd of its own host, "
            "at socket.path: to reach another host, use a Kafka client, or run a busd here and "
            "join the two in a cluster");
    if (!def)
        return err_set(BUS_ERR_INVALID_CONFIG, "no such setting: %s; see libbus(3)", name);

    /* Change a copy, so that a rejected value leaves the configuration as it was. */
    struct settings changed = config->settings;
    int rc = parse(def, value, &changed);
    if (rc == 0)
        rc = validate_settings(&changed);
    if (rc < 0)
        return rc;

    config->settings = changed;
    config->is_set[def - setting_defs] = true;
    format_value(config, def);
    return 0;
}

const char *
bus_config_get(const struct bus_config *config, const char *name)
{
    const struct setting_def *def = find_setting(name);
    return def ? config->texts[def - setting_defs] : NULL;
}

int
bus_config_info_get(size_t index, struct bus_config_info *info)
{
    static const char *const type_names[] = {"int", "bool", "enum", "string"};
    if (index >= SETTING_DEF_COUNT)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d settings",
            SETTING_DEF_COUNT);

    const struct setting_def *from = &setting_defs[index];
    *info = (struct bus_config_info){.name = from->name,
        .type = type_names[from->type],
        .default_value = from->default_value,
        .range = from->range,
        .unit = from->unit,
        .scope = from->scope,
        .description = from->description};
    return 0;
}
