/* SPDX-License-Identifier: Apache-2.0
 * The settings tables, and the lookup of values through their layers.
 *
 * The broker's table ends with a copy of the group table and a copy of the topic table, under the
 * broker's names for those settings. They hold the values that groups and topics inherit. So a
 * lookup that passes from a group or topic to a broker's layer adds `parent_first` to the id.
 *
 * In one layer, a setting is in one of three states:
 * - unset: the lookup continues in the parent;
 * - set: the value applies;
 * - set aside: the stored text cannot be used, but is kept in `unusable`. A safe value applies
 *   instead if the setting has one (config/protection.h), and otherwise the inherited value.
 */
#include "config/settings.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"
#include "base/suggest.h"
#include "config/protection.h"
#include "config/setting_value.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SETTING_DEF(name, type, standard, min, max, unit, when, since, text)                       \
    {                                                                                              \
        (name), (standard), (unit), (text), (double)(min), (double)(max), (int64_t)(min),          \
            (int64_t)(max), SETTING_##type, SETTING_##when, (since)                                \
    }

static const struct setting_def topic_defs[] = {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    SETTING_DEF(name, type, standard, min, max, unit, DYNAMIC, since, text),
#include "config/topic.def"
#undef X
};

static const struct setting_def group_defs[] = {
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    SETTING_DEF(name, type, standard, min, max, unit, DYNAMIC, since, text),
#include "config/group.def"
#undef X
};

/* Only settings_fit_defaults() changes this table. */
static struct setting_def broker_defs[] = {
#define X(name, row, type, standard, min, max, unit, when, since, text)                            \
    SETTING_DEF(name, type, standard, min, max, unit, when, since, text),
#include "config/broker.def"
#undef X
#define X(name, row, type, standard, min, max, unit, broker_name, since, text)                     \
    SETTING_DEF(broker_name, type, standard, min, max, unit, DYNAMIC, since, text),
#include "config/group.def"
#include "config/topic.def"
#undef X
};

const struct setting_table setting_table_topic = {
    "topic", topic_defs, TOPIC_SETTINGS, (int)BROKER_SETTINGS - TOPIC_SETTINGS};
const struct setting_table setting_table_group = {
    "group", group_defs, GROUP_SETTINGS, (int)BROKER_SETTINGS - TOPIC_SETTINGS - GROUP_SETTINGS};
const struct setting_table setting_table_broker = {"busd", broker_defs, BROKER_SETTINGS, 0};

bool
setting_is_shared(unsigned broker_id)
{
    switch (broker_id) {
    /* A client could get around a rule by choosing another broker. */
    case BROKER_SUPER_USERS:
    case BROKER_ALLOW_EVERYONE_IF_NO_ACL_FOUND:
    case BROKER_AUTO_CREATE_TOPICS_ENABLE:
    case BROKER_DELETE_TOPIC_ENABLE:

    /* A new controller would decide differently. */
    case BROKER_CLUSTER_VOTERS:
    case BROKER_CLUSTER_AUTO_REBALANCE:
    case BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND:
    case BROKER_BROKER_RESTART_GRACE_MS:

    /* One broker would expire what another one considers alive, and renews too rarely. */
    case BROKER_BROKER_SESSION_TIMEOUT_MS:
    case BROKER_REPLICA_LAG_TIME_MAX_MS:
    case BROKER_OFFSETS_RETENTION_MINUTES:
    case BROKER_PRODUCER_ID_EXPIRATION_MS:
    case BROKER_TRANSACTIONAL_ID_EXPIRATION_MS:

    /* A new coordinator would reject the clients of the previous one. */
    case BROKER_GROUP_MIN_SESSION_TIMEOUT_MS:
    case BROKER_GROUP_MAX_SESSION_TIMEOUT_MS:
    case BROKER_GROUP_MAX_SIZE:
    case BROKER_TRANSACTION_MAX_TIMEOUT_MS:
        return true;

    default: /* the defaults of groups and topics are last in the table */
        return broker_id >= setting_table_group.parent_first;
    }
}

void
settings_init(struct settings *settings, const struct setting_table *table,
    enum setting_source source, const struct settings *parent)
{
    *settings = (struct settings){.table = table, .source = source, .parent = parent};
}

void
settings_fini(struct settings *settings)
{
    if (!settings->values)
        return;

    for (unsigned i = 0; i < settings->table->count; i++)
        setting_value_fini(&settings->table->defs[i], &settings->values[i]);
    free(settings->values);
    settings->values = NULL;
}

static int
allocate_values(struct settings *settings)
{
    if (!settings->values)
        settings->values = calloc(settings->table->count, sizeof settings->values[0]);
    return settings->values ? 0 : err_no_memory();
}

static int
copy_value(struct settings *to, const struct settings *from, unsigned id)
{
    const struct setting_value *value = &from->values[id];
    struct setting_value *copy = &to->values[id];
    enum setting_type type = from->table->defs[id].type;
    bool has_string = value->set && (type == SETTING_STRING || type == SETTING_LIST);

    /* The assignment copies pointers. Replace all of them before checking for a failure, or the
     * caller would free strings that still belong to `from`. */
    *copy = *value;
    if (has_string)
        copy->string = strdup(value->string);
    copy->unusable = value->unusable ? strdup(value->unusable) : NULL;
    copy->spelling = value->spelling ? strdup(value->spelling) : NULL;

    if (has_string && !copy->string)
        return err_no_memory();
    if ((value->unusable && !copy->unusable) || (value->spelling && !copy->spelling))
        return err_no_memory();
    return 0;
}

int
settings_copy(struct settings *to, const struct settings *from)
{
    MUST(to->table == from->table);
    settings_fini(to);
    if (!from->values)
        return 0;

    int rc = allocate_values(to);
    for (unsigned i = 0; rc == 0 && i < from->table->count; i++)
        if (settings_is_set(from, i))
            rc = copy_value(to, from, i);
    if (rc < 0)
        settings_fini(to);
    return rc;
}

void
settings_swap(struct settings *a, struct settings *b)
{
    MUST(a->table == b->table);
    struct setting_value *values = a->values;
    a->values = b->values;
    b->values = values;
}

/** Returns the setting name closest to `name`, or NULL if none is close. */
static const char *
nearest_name(const struct setting_table *table, const char *name)
{
    struct suggest suggest;
    suggest_init(&suggest, name);
    for (unsigned i = 0; i < table->count; i++)
        suggest_try(&suggest, table->defs[i].name);
    return suggest.best;
}

int
settings_find(const struct setting_table *table, const char *name)
{
    for (unsigned i = 0; i < table->count; i++)
        if (strcmp(table->defs[i].name, name) == 0)
            return (int)i;

    /* A queue has the name of its topic, so users expect its settings there. */
    if (table == &setting_table_topic && strncmp(name, "share.", strlen("share.")) == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s has no setting \"%.100s\"; change the settings of a queue with `" BUSCTL
            " config set --group QUEUE NAME=VALUE`",
            table->owner, name);

    const char *suggestion = nearest_name(table, name);
    if (suggestion)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s has no setting \"%.100s\"; did you mean %s?",
            table->owner, name, suggestion);
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s has no setting \"%.100s\"; `" BUSCTL " config list` lists all settings", table->owner,
        name);
}

/** Makes `value` keep the unusable text `stored`, with the safe value if the setting has one. */
static int
set_aside(
    const struct setting_table *table, unsigned id, const char *stored, struct setting_value *value)
{
    const char *safe = setting_safe_value(table, id);
    setting_value_fini(&table->defs[id], value);

    int rc = safe ? setting_value_parse(&table->defs[id], safe, value) : 0;
    if (rc == 0 && !(value->unusable = strdup(stored)))
        rc = err_no_memory();
    return rc;
}

/** Returns 0 if `value` now reads back as `text`, INVALID_CONFIG if it cannot, or NO_MEMORY. */
static int
keep_spelling(const struct setting_def *def, struct setting_value *value, const char *text)
{
    char buffer[SETTING_FORMAT_BYTES];
    const char *canonical = setting_value_format(def, value, buffer);
    if (strcmp(text, canonical) == 0)
        return 0;
    if (!setting_spelling_is_portable(def, text, canonical))
        return -BUS_ERR_INVALID_CONFIG;

    free(value->spelling);
    value->spelling = strdup(text);
    return value->spelling ? 0 : err_no_memory();
}

int
settings_keep_spelling(struct settings *settings, unsigned id, const char *text)
{
    MUST(settings_is_set(settings, id));
    if (settings_is_set_aside(settings, id))
        return 0;

    /* A spelling that is not portable is no error: the value reads back in canonical form. */
    int rc = keep_spelling(&settings->table->defs[id], &settings->values[id], text);
    return rc == -BUS_ERR_NO_MEMORY ? rc : 0;
}

void
settings_mark_implicit(struct settings *settings, unsigned id)
{
    MUST(settings_is_set(settings, id));
    settings->values[id].is_implicit = true;
}

bool
settings_is_implicit(const struct settings *settings, unsigned id)
{
    return settings_is_set(settings, id) && settings->values[id].is_implicit;
}

int
settings_load(struct settings *settings, unsigned id, const char *stored)
{
    MUST(id < settings->table->count);
    const struct setting_def *def = &settings->table->defs[id];

    struct setting_value value;
    int rc = setting_value_parse(def, stored, &value);
    if (rc == 0)
        rc = keep_spelling(def, &value, stored);

    /* The text is already stored, so it is too late to reject it. Ignoring it would apply the
     * inherited value, which may grant rights or delete records. */
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY)
        rc = set_aside(settings->table, id, stored, &value);

    if (rc == 0)
        rc = allocate_values(settings);
    if (rc < 0) {
        setting_value_fini(def, &value);
        return rc;
    }

    /* Replace the old value only now that nothing can fail. */
    settings_unset(settings, id);
    settings->values[id] = value;
    return 0;
}

int
settings_set(struct settings *settings, unsigned id, const char *text)
{
    MUST(id < settings->table->count);
    const struct setting_def *def = &settings->table->defs[id];

    /* Load the canonical text instead of keeping the parsed value. A restart loads that text too,
     * so it cannot arrive at another value. */
    char buffer[SETTING_FORMAT_BYTES];
    struct setting_value value;
    int rc = setting_value_parse(def, text, &value);
    if (rc == 0)
        rc = settings_load(settings, id, setting_value_format(def, &value, buffer));
    setting_value_fini(def, &value);
    return rc;
}

int
settings_set_named(struct settings *settings, const char *name, const char *text)
{
    int id = settings_find(settings->table, name);
    return id < 0 ? id : settings_set(settings, (unsigned)id, text);
}

void
settings_unset(struct settings *settings, unsigned id)
{
    MUST(id < settings->table->count);
    if (settings->values)
        setting_value_fini(&settings->table->defs[id], &settings->values[id]);
}

/** Sets a list to `head`, followed by those of `items` that are not in `excluded`. */
static int
set_joined(struct settings *settings, unsigned id, const char *head, const char *items,
    const char *excluded)
{
    size_t used = strlen(head);
    char *joined = calloc(used + strlen(items) + 2, 1);
    if (!joined)
        return err_no_memory();
    memcpy(joined, head, used);

    while (*items) {
        size_t n = strcspn(items, ",");
        if (!setting_list_has(excluded, items, n)) {
            if (used > 0)
                joined[used++] = ',';
            memcpy(joined + used, items, n);
            used += n;
        }
        items += n + (items[n] == ',');
    }

    int rc = settings_set(settings, id, joined);
    free(joined);
    return rc;
}

int
settings_alter(struct settings *settings, unsigned id, enum setting_op op, const char *text)
{
    MUST(id < settings->table->count);
    const struct setting_def *def = &settings->table->defs[id];

    if (op == SETTING_OP_DELETE) {
        settings_unset(settings, id);
        return 0;
    }

    if (op == SETTING_OP_SET || op == SETTING_OP_SET_IMPLICIT) {
        int rc = settings_set(settings, id, text);
        if (rc == 0 && op == SETTING_OP_SET_IMPLICIT)
            settings_mark_implicit(settings, id);
        return rc;
    }

    if (op != SETTING_OP_APPEND && op != SETTING_OP_SUBTRACT)
        return err_set(BUS_ERR_INVALID_REQUEST, "%s: unknown operation %d", def->name, (int)op);
    if (def->type != SETTING_LIST)
        return err_set(
            BUS_ERR_INVALID_CONFIG, "%s is not a list: cannot append or subtract items", def->name);

    /* Each item of one list is searched in the other, so the time is the product of their lengths.
     * The shorter limit therefore applies here even to a list of replicas. */
    if (!text || strlen(text) >= SETTING_TEXT_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s: the value is missing or too long", def->name);

    /* Both operations start from the effective list, which may be inherited. */
    const char *old = settings_text(settings, id);
    return op == SETTING_OP_APPEND ? set_joined(settings, id, old, text, old)
                                   : set_joined(settings, id, "", old, text);
}

/** Returns true if a topic has the settings that bus_table_ensure() gives a table with a ttl. */
static bool
is_table_with_ttl(const struct settings *topic)
{
    return topic->has_one_partition && settings_list_has(topic, TOPIC_CLEANUP_POLICY, "compact") &&
           settings_list_has(topic, TOPIC_CLEANUP_POLICY, "delete") &&
           settings_int(topic, TOPIC_MESSAGE_TIMESTAMP_TYPE) == TOPIC_LOG_APPEND_TIME;
}

bool
settings_inherits(const struct settings *settings, unsigned id)
{
    /* A table has the policy "delete" only for its ttl. A default size limit, which is meant for
     * streams, would delete the keys that change least often. */
    if (settings->table == &setting_table_topic && id == TOPIC_RETENTION_BYTES)
        return !is_table_with_ttl(settings);

    /* If a topic inherited storage.type, a new default would change where its existing segments are
     * expected. */
    if (settings->table == &setting_table_topic)
        return id != TOPIC_STORAGE_TYPE;

    /* A shared setting must be equal on all brokers, so its lookup ends before it reaches the file
     * and the flags of this one. */
    return !settings->ends_shared || !setting_is_shared(id);
}

/**
 * Returns the value from the nearest layer that sets it, or NULL if the default applies. Updates
 * `*settings` and `*id` to the last layer searched and the id in its table.
 */
static const struct setting_value *
find_effective(const struct settings **settings, unsigned *id)
{
    MUST(*id < (*settings)->table->count);
    for (const struct settings *at = *settings; at; at = at->parent) {
        *settings = at;
        if (at->values && at->values[*id].set)
            return &at->values[*id];
        if (!settings_inherits(at, *id))
            break;

        /* The setting of a topic or group has another id in the broker's table. */
        if (at->parent && at->parent->table != at->table)
            *id += at->table->parent_first;
    }
    return NULL;
}

bool
settings_is_set(const struct settings *settings, unsigned id)
{
    MUST(id < settings->table->count);
    return settings->values && (settings->values[id].set || settings->values[id].unusable);
}

bool
settings_is_set_aside(const struct settings *settings, unsigned id)
{
    return settings_is_set(settings, id) && settings->values[id].unusable;
}

bool
settings_is_empty(const struct settings *settings)
{
    for (unsigned id = 0; id < settings->table->count; id++)
        if (settings_is_set(settings, id))
            return false;
    return true;
}

enum setting_source
settings_source(const struct settings *settings, unsigned id)
{
    return find_effective(&settings, &id) ? settings->source : SETTING_FROM_DEFAULT;
}

static bool
is_integral(const struct setting_def *def)
{
    return def->type == SETTING_BOOL || def->type == SETTING_INT || def->type == SETTING_LONG ||
           def->type == SETTING_ENUM;
}

/* The tables give the defaults as text. Each request reads many settings, so the numbers are parsed
 * only once. The index is the id in the broker's table, which includes topics and groups. */
static int64_t integral_defaults[BROKER_SETTINGS];

static void
parse_integral_defaults(void)
{
    for (unsigned id = 0; id < BROKER_SETTINGS; id++) {
        const struct setting_def *def = &broker_defs[id];
        struct setting_value value;
        if (!is_integral(def))
            continue;
        MUST(setting_value_parse(def, def->default_value, &value) == 0);
        integral_defaults[id] = value.number;
    }
}

/* The default of each of these limits is at most the memory divided by `divisor`. */
static const struct memory_fraction {
    enum broker_setting id;
    int64_t divisor;
} memory_fractions[] = {
    {BROKER_CLIENTS_MAX_BYTES, 2},
    {BROKER_CLIENT_MAX_BYTES, 4},
    {BROKER_SOCKET_REQUEST_MAX_BYTES, 8},
    {BROKER_GROUPS_MAX_BYTES, 16},
    {BROKER_LOG_CLEANER_DEDUPE_BUFFER_SIZE, 8},
    {BROKER_METADATA_MAP_BYTES, 2},
    {BROKER_MIRRORS_MAX, 64 << 20},
};

void
settings_fit_defaults(int64_t memory_bytes)
{
    enum { FRACTIONS = sizeof memory_fractions / sizeof memory_fractions[0] };
    enum { STEP_BYTES = 16 << 20 }; /* gives whole MiB, and room for a request with a full batch */
    static char texts[FRACTIONS][SETTING_FORMAT_BYTES];

    memory_bytes = max_i64(memory_bytes / STEP_BYTES, 1) * STEP_BYTES;
    for (size_t i = 0; i < FRACTIONS; i++) {
        struct setting_def *def = &broker_defs[memory_fractions[i].id];
        snprintf(texts[i], sizeof texts[i], "%" PRId64,
            min_i64(
                strtoll(def->default_value, NULL, 10), memory_bytes / memory_fractions[i].divisor));
        def->default_value = texts[i];
    }
}

int64_t
settings_int(const struct settings *settings, unsigned id)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    MUST(id < settings->table->count && is_integral(&settings->table->defs[id]));

    const struct setting_value *value = find_effective(&settings, &id);
    if (value)
        return value->number;

    pthread_once(&once, parse_integral_defaults);
    return integral_defaults[settings->table->parent_first + id];
}

int64_t
settings_retention_ms(const struct settings *topic)
{
    bool is_bounded_in_memory = settings_int(topic, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY &&
                                settings_int(topic, TOPIC_RETENTION_BYTES) >= 0;
    return is_bounded_in_memory && !settings_is_set(topic, TOPIC_RETENTION_MS)
               ? -1
               : settings_int(topic, TOPIC_RETENTION_MS);
}

bool
settings_bool(const struct settings *settings, unsigned id)
{
    return settings_int(settings, id) != 0;
}

double
settings_real(const struct settings *settings, unsigned id)
{
    MUST(id < settings->table->count && settings->table->defs[id].type == SETTING_DOUBLE);
    const struct setting_value *value = find_effective(&settings, &id);
    return value ? value->real : strtod(settings->table->defs[id].default_value, NULL);
}

const char *
settings_text(const struct settings *settings, unsigned id)
{
    MUST(id < settings->table->count);
    enum setting_type type = settings->table->defs[id].type;
    MUST(type == SETTING_STRING || type == SETTING_LIST);

    const struct setting_value *value = find_effective(&settings, &id);
    return value ? value->string : settings->table->defs[id].default_value;
}

bool
settings_list_has(const struct settings *settings, unsigned id, const char *word)
{
    return setting_list_has(settings_text(settings, id), word, strlen(word));
}

const char *
settings_format(const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES])
{
    const struct setting_value *value = find_effective(&settings, &id);
    const struct setting_def *def = &settings->table->defs[id];
    return value ? setting_value_format(def, value, buffer) : def->default_value;
}

const char *
settings_written(const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES])
{
    const struct setting_value *value = find_effective(&settings, &id);
    return value && value->spelling ? value->spelling : settings_format(settings, id, buffer);
}

const char *
settings_stored(const struct settings *settings, unsigned id, char buffer[SETTING_FORMAT_BYTES])
{
    if (settings_is_set_aside(settings, id))
        return settings->values[id].unusable;
    return settings_is_set(settings, id) ? settings_format(settings, id, buffer) : NULL;
}
