/* SPDX-License-Identifier: Apache-2.0
 * Validates a section, and derives the access lists from its roles; see definition.h.
 */
#include "busctl/apply/definition.h"

#include "base/check.h"
#include "base/err.h"
#include "busctl/apply/value.h"
#include "text/later.h"
#include "text/service_topic.h"
#include "text/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ROLES = USERS_DIRECT + 1 };

/*
 * A writer of a table reads it for compare-and-set. A worker writes to its queue, because Celery
 * retries a task by sending it again. A server needs the right to write its requests in order to
 * get the take page.
 */
static const struct kind {
    const char *name;
    const char *roles[ROLES]; /* indexed by enum user_set */
    enum user_set write, read;
} kinds[] = {
    [KIND_TOPIC] = {"topic", {"writers", "readers", "direct"}, USERS_SENDING, USERS_RECEIVING},
    [KIND_TABLE] = {"table", {"writers", "readers", "direct"}, USERS_SENDING, USERS_BOTH},
    [KIND_QUEUE] = {"queue", {"writers", "workers", "direct"}, USERS_BOTH, USERS_RECEIVING},
    [KIND_SERVICE] = {"service", {"callers", "servers", "direct"}, USERS_BOTH, USERS_RECEIVING},
};

static bool
starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

bool
definition_is_group_key(const char *name)
{
    return starts_with(name, "share.");
}

/* ---- the header ------------------------------------------------------------------------------ */

static int
find_kind(const char *name, enum definition_kind *kind)
{
    for (*kind = KIND_TOPIC; *kind <= KIND_SERVICE; ++*kind)
        if (strcmp(kinds[*kind].name, name) == 0)
            return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "unknown kind '%.80s': expected topic, table, queue or service", name);
}

static int
check_name(enum definition_kind kind, const char *name)
{
    int rc = topic_check_name(name);
    if (rc < 0)
        return rc;

    if (starts_with(name, "__"))
        return err_set(BUS_ERR_INVALID_CONFIG, "names that begin with __ are reserved for busd");

    static const char *const suffixes[] = {REPLIES_SUFFIX, ".dead", LATER_SUFFIX};
    const char *suffix = strrchr(name, '.');
    for (size_t i = 0; suffix && i < sizeof suffixes / sizeof *suffixes; i++)
        if (strcmp(suffix, suffixes[i]) == 0)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "a topic whose name ends with %s belongs to another topic: define only that one",
                suffix);

    char replies[REPLY_TOPIC_BYTES_MAX];
    return kind == KIND_SERVICE ? service_get_reply_topic(name, replies) : 0;
}

/* ---- roles ----------------------------------------------------------------------------------- */

/** Sets *list to the union of two lists and self, without which a backup could not read. */
static int
make_access_list(const char *first, const char *second, char **list)
{
    struct setting setting;
    bool is_known = value_find_setting("access.read", &setting);
    MUST(is_known);

    char *joined, value[VALUE_BYTES];
    if (asprintf(&joined, "self,%s,%s", first, second) < 0)
        return err_no_memory();
    int rc = value_normalize(&setting, joined, value);
    free(joined);
    if (rc < 0)
        return rc;

    *list = strdup(value);
    return *list ? 0 : err_no_memory();
}

/** Gives each omitted role to no user, if the section has any role. */
static int
complete_roles(struct definition *definition)
{
    char **users = definition->users;
    if (definition->kind == KIND_SERVICE && !users[USERS_RECEIVING])
        return err_set(BUS_ERR_INVALID_CONFIG,
            "any user could answer the calls: add servers = user:NAME, or * if that is intended");
    if (!users[USERS_SENDING] && !users[USERS_RECEIVING] && !users[USERS_DIRECT])
        return 0;

    int rc = 0;
    for (int role = 0; rc == 0 && role < ROLES; role++)
        if (!users[role])
            rc = make_access_list("", "", &users[role]);
    if (rc < 0)
        return rc;
    return make_access_list(users[USERS_SENDING], users[USERS_RECEIVING], &users[USERS_BOTH]);
}

size_t
definition_get_access(
    const struct definition *definition, bool of_replies, struct bus_setting lists[ACCESS_LISTS])
{
    if (!definition->users[USERS_DIRECT])
        return 0;

    const struct kind *kind = &kinds[definition->kind];
    enum user_set write = of_replies ? USERS_RECEIVING : kind->write;
    enum user_set read = of_replies ? USERS_BOTH : kind->read;

    /* The default of access.direct would let the group shmbus-direct bypass the other lists. */
    lists[0] = (struct bus_setting){"access.direct", definition->users[USERS_DIRECT]};
    lists[1] = (struct bus_setting){"access.write", definition->users[write]};
    lists[2] = (struct bus_setting){"access.read", definition->users[read]};
    return ACCESS_LISTS;
}

/* ---- the other keys -------------------------------------------------------------------------- */

static int
normalize_ttl(const char *text, char value[VALUE_BYTES])
{
    int64_t ms = 0;
    bool has_unit = text[strspn(text, "+0123456789")] != '\0';
    bool is_duration = has_unit && units_parse(text, "ms", &ms) && ms > 0;
    if (!is_duration && strcmp(text, "none") != 0)
        return err_set(BUS_ERR_INVALID_CONFIG, "expected a duration such as 10s or 1h, or none");

    snprintf(value, VALUE_BYTES, "%" PRId64, ms);
    return 0;
}

/** Describes a key that a section of this kind may have, except for the roles and the ttl. */
static int
describe_key(enum definition_kind kind, const char *key, struct setting *setting)
{
    static const struct setting own[] = {
        {.name = KEY_PARTITIONS, .type = "int", .unit = "", .range = "1..10000"},
        {.name = KEY_REPLICAS, .type = "int", .unit = "", .range = "1..7"},
        {.name = BUS_SETTING_MEMORY,
            .type = "long",
            .unit = "bytes",
            .range = "4194304..unlimited"},
    };
    const char *const *roles = kinds[kind].roles;

    if (starts_with(key, "access."))
        return err_set(BUS_ERR_INVALID_CONFIG, "%.80s cannot be set here: use %s, %s and direct",
            key, roles[USERS_SENDING], roles[USERS_RECEIVING]);
    if (strcmp(key, "retention.queues") == 0)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s cannot be set here: busd maintains it", key);

    static const char *const fixed_for_table[] = {
        KEY_PARTITIONS, "cleanup.policy", "retention.ms", "message.timestamp.type"};
    for (size_t i = 0; i < sizeof fixed_for_table / sizeof *fixed_for_table; i++)
        if (kind == KIND_TABLE && strcmp(key, fixed_for_table[i]) == 0)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "%s cannot be set: a table has one partition, and keeps each key for its ttl", key);

    for (size_t i = 0; i < sizeof own / sizeof *own; i++) {
        *setting = own[i];
        if (strcmp(key, setting->name) == 0)
            return 0;
    }
    if (value_find_setting(key, setting) && (kind == KIND_QUEUE || !definition_is_group_key(key)))
        return 0;

    return err_set(BUS_ERR_INVALID_CONFIG,
        "a %s has no key '%.80s': its roles are %s, %s and direct; see shmbus-definitions(5)",
        kinds[kind].name, key, roles[USERS_SENDING], roles[USERS_RECEIVING]);
}

static int
normalize_entry(enum definition_kind kind, const struct section_entry *entry, char *value)
{
    struct setting setting = {.unit = "ms"}; /* that of the ttl */
    int rc;
    if (kind == KIND_TABLE && strcmp(entry->key, KEY_TTL) == 0)
        rc = normalize_ttl(entry->value, value);
    else if ((rc = describe_key(kind, entry->key, &setting)) < 0)
        return rc;
    else
        rc = value_normalize(&setting, entry->value, value);

    /* Suffixes ignore case, so a retention of 12M, meant as months, would be twelve minutes. */
    if (rc == 0 && strcmp(setting.unit, "ms") == 0 && strchr(entry->value, 'M'))
        rc = err_set(BUS_ERR_INVALID_CONFIG,
            "M would mean minutes, not months: write m for minutes, ms, or d for days");

    bool has_jobs = kind == KIND_QUEUE || kind == KIND_SERVICE;
    if (rc == 0 && has_jobs && strcmp(entry->key, "cleanup.policy") == 0 &&
        strstr(value, "compact"))
        rc = err_set(BUS_ERR_INVALID_CONFIG, "compaction would delete records that are waiting");
    return err_prefix(rc, "invalid %s '%.80s'", entry->key, entry->value);
}

static int
add_entry(struct definition *definition, const struct section_entry *entry)
{
    /* This takes no quadratic time, because the first unknown key ends the validation. */
    for (const struct section_entry *other = definition->section->entries; other < entry; other++)
        if (strcmp(other->key, entry->key) == 0)
            return err_set(
                BUS_ERR_INVALID_CONFIG, "%s is already set in line %u", entry->key, other->line);

    for (int role = 0; role < ROLES; role++)
        if (strcmp(entry->key, kinds[definition->kind].roles[role]) == 0)
            return err_prefix(make_access_list(entry->value, "", &definition->users[role]),
                "invalid %s", entry->key);

    char value[VALUE_BYTES];
    int rc = normalize_entry(definition->kind, entry, value);
    if (rc < 0)
        return rc;

    struct definition_key *key = &definition->keys[definition->key_count++];
    *key = (struct definition_key){.entry = entry, .value = strdup(value)};
    return key->value ? 0 : err_no_memory();
}

/* ---- the definition -------------------------------------------------------------------------- */

int
definition_init(struct definition *definition, const struct section *section, unsigned *line)
{
    *line = section->line;
    *definition = (struct definition){
        .section = section, .keys = calloc(section->entry_count + 1, sizeof *definition->keys)};
    if (!definition->keys)
        return err_no_memory();

    int rc = find_kind(section->kind, &definition->kind);
    if (rc == 0)
        rc = check_name(definition->kind, section->name);

    for (size_t i = 0; rc == 0 && i < section->entry_count; i++) {
        *line = section->entries[i].line;
        rc = add_entry(definition, &section->entries[i]);
    }
    if (rc < 0)
        return rc;

    *line = section->line;
    return complete_roles(definition);
}

void
definition_fini(struct definition *definition)
{
    for (int i = 0; i < USER_SETS; i++)
        free(definition->users[i]);
    for (size_t i = 0; i < definition->key_count; i++)
        free(definition->keys[i].value);
    free(definition->keys);
    *definition = (struct definition){0};
}

const struct definition_key *
definition_find(const struct definition *definition, const char *name)
{
    for (size_t i = 0; i < definition->key_count; i++)
        if (strcmp(definition->keys[i].entry->key, name) == 0)
            return &definition->keys[i];
    return NULL;
}

int64_t
definition_number(const struct definition *definition, const char *name)
{
    const struct definition_key *key = definition_find(definition, name);
    return key ? strtoll(key->value, NULL, 10) : 0;
}
