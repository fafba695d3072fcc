/* SPDX-License-Identifier: Apache-2.0
 * Safe values, the checks of new values, and the settings that AlterConfigs keeps. Topic and
 * group settings are identified by the id of the broker setting that provides their default.
 */
#include "config/protection.h"

#include "base/err.h"
#include "config/setting_value.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>

enum { DATA_LIMIT_MIB_MIN = 16 }; /* storage cannot work with less; see space_set_limit() */

static const char *const safe_values[BROKER_SETTINGS] = {
    [BROKER_SUPER_USERS] = "",
    [BROKER_ALLOW_EVERYONE_IF_NO_ACL_FOUND] = "false",
    [BROKER_DELETE_TOPIC_ENABLE] = "false",
    [BROKER_AUTO_CREATE_TOPICS_ENABLE] = "false",
    [BROKER_OFFSETS_RETENTION_MINUTES] = "2147483647",
    [BROKER_GROUP_SHARE_AUTO_OFFSET_RESET] = "earliest",
    [BROKER_GROUP_SHARE_DELIVERY_COUNT_LIMIT] = "10000",
    [BROKER_GROUP_SHARE_RETAIN_UNFINISHED] = "true",
    [BROKER_GROUP_SHARE_ISOLATION_LEVEL] = "read_committed",
    [BROKER_GROUP_DEAD_LETTER_TOPIC_NAME] = "(set aside)", /* no such topic, so the letters wait */
    [BROKER_GROUP_DEAD_LETTER_USER] = "(set aside)",
    [BROKER_GROUP_DEAD_LETTER_COPY_RECORD_ENABLE] = "true",
    [BROKER_TOPIC_CLEANUP_POLICY] = "",
    [BROKER_TOPIC_RETENTION_MS] = "-1",
    [BROKER_TOPIC_RETENTION_BYTES] = "-1",
    [BROKER_TOPIC_DELETE_RETENTION_MS] = "unlimited",
    [BROKER_TOPIC_MIN_COMPACTION_LAG_MS] = "unlimited",
    [BROKER_TOPIC_FLUSH_ON_ACK] = "true",
    [BROKER_TOPIC_UNCLEAN_LEADER_ELECTION_ENABLE] = "false",
    [BROKER_TOPIC_ACCESS_DIRECT] = "self",
    [BROKER_TOPIC_ACCESS_WRITE] = "self",
    [BROKER_TOPIC_ACCESS_READ] = "self",
    [BROKER_TOPIC_DEAD_LETTER_ENABLE] = "false",
};

const char *
setting_safe_value(const struct setting_table *table, unsigned id)
{
    return safe_values[table->parent_first + id];
}

static bool
starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

bool
setting_controls_rights(const char *name)
{
    const struct setting_def *broker = setting_table_broker.defs;
    return starts_with(name, "access.") || starts_with(name, "topic.access.") ||
           strcmp(name, broker[BROKER_SUPER_USERS].name) == 0 ||
           strcmp(name, broker[BROKER_ALLOW_EVERYONE_IF_NO_ACL_FOUND].name) == 0;
}

bool
topic_setting_is_own(unsigned id)
{
    return id == TOPIC_STORAGE_TYPE || id == TOPIC_FLUSH_ON_ACK || id == TOPIC_RETENTION_QUEUES ||
           id == TOPIC_SEGMENT_PREALLOCATE_BYTES ||
           setting_controls_rights(setting_table_topic.defs[id].name);
}

/* ---- checks of values ------------------------------------------------------------------------ */

/**
 * Returns the length of the first list entry. A comma ends it only if another principal follows,
 * because certificate subjects contain commas.
 */
static size_t
entry_bytes(const char *list)
{
    size_t n = 0;
    for (; list[n] && list[n] != ';'; n++) {
        const char *next = list + n + 1;
        if (list[n] == ',' && strncmp(next + strspn(next, " \t"), "User:", strlen("User:")) == 0)
            break;
    }
    return n;
}

const char *
principal_list_next(const char **list, size_t *bytes)
{
    const char *entry = *list + strspn(*list, "; ,\t");
    *bytes = entry_bytes(entry);
    *list = entry + *bytes;
    while (*bytes > 0 && isblank((unsigned char)entry[*bytes - 1]))
        --*bytes;
    return *bytes > 0 ? entry : NULL;
}

/** Returns false for what looks like a pattern or like several names: names match only exactly. */
static bool
is_one_name(const char *name, size_t n)
{
    /* The subject of a certificate, such as CN=*.example.com,O=x, may contain those characters. */
    bool is_subject = memchr(name, '=', n) != NULL;
    for (size_t i = 0; i < n; i++)
        if (iscntrl((unsigned char)name[i]) || (!is_subject && strchr("*,;", name[i])) ||
            starts_with(name + i, "User:"))
            return false;
    return n > 0 && name[0] != ' ';
}

static int
check_super_users(const char *list)
{
    size_t n, head = strlen("User:");
    for (const char *entry; (entry = principal_list_next(&list, &n));)
        if (!starts_with(entry, "User:") || !is_one_name(entry + head, n - head))
            return err_set(BUS_ERR_INVALID_CONFIG,
                "super.users: \"%.*s\" matches no client: write User:NAME;User:NAME",
                n > 60 ? 60 : (int)n, entry);
    return 0;
}

static int
check_access_list(const char *setting, const char *list)
{
    while (*list) {
        char name[ACCESS_NAME_BYTES_MAX + 1] = "";
        size_t n = strcspn(list, ",");
        bool is_user = access_word_parse(list, n, name) == ACCESS_WORD_USER;
        bool needs_acl = is_user && strcmp(name, "ANONYMOUS") == 0;
        if (needs_acl || (name[0] && !is_one_name(name, strlen(name))))
            return err_set(BUS_ERR_INVALID_CONFIG, "%s: \"%.*s\" matches no client: %s", setting,
                (int)n, list,
                needs_acl ? "this list names Unix users and logins, so use an ACL"
                          : "write one whole name in each item, or * alone");

        list += n + (list[n] == ',');
    }
    return 0;
}

/** So small a limit most likely lacks its unit, and could make busd delete nearly all records. */
static int
check_data_limit(int64_t bytes)
{
    if (bytes <= 0 || bytes >= DATA_LIMIT_MIB_MIN << 20)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "data.max.bytes=%" PRId64 " is less than %d MiB: give a size with its unit, such as 12g, "
        "or -1 for no limit",
        bytes, DATA_LIMIT_MIB_MIN);
}

/** busd would create a directory of that very name, and start an empty bus in it. */
static int
check_path(const char *setting, const char *path)
{
    if (*path == '\0' || !strchr("~$\"'", *path))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s=%s: busd expands neither ~ nor variables, and removes no quotes: write the full path, "
        "or put ./ before a name that begins with %c",
        setting, path, *path);
}

int
settings_check_value(const struct settings *settings, unsigned id)
{
    if (!settings_is_set(settings, id))
        return 0;

    const struct setting_def *def = &settings->table->defs[id];
    if (settings_is_set_aside(settings, id))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s: \"%.60s\" cannot be read back as it is stored: use another value", def->name,
            settings->values[id].unusable);

    unsigned broker_id = settings->table->parent_first + id;
    if (broker_id == BROKER_SUPER_USERS)
        return check_super_users(settings_text(settings, id));
    if (broker_id == BROKER_DATA_MAX_BYTES)
        return check_data_limit(settings_int(settings, id));
    if (broker_id == BROKER_DATA_DIR || broker_id == BROKER_SOCKET_PATH)
        return check_path(def->name, settings_text(settings, id));
    if (strcmp(def->unit, "access") == 0)
        return check_access_list(def->name, settings_text(settings, id));
    return 0;
}

/* ---- AlterConfigs ---------------------------------------------------------------------------- */

/** Returns true for a topic that would lose dead letters, or fill the memory, with the defaults. */
static bool
needs_own_limits(const struct settings *settings)
{
    return settings->table == &setting_table_topic &&
           (settings_bool(settings, TOPIC_DEAD_LETTER_ENABLE) ||
               settings_int(settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY);
}

bool
settings_survives_replacement(const struct settings *settings, unsigned id)
{
    /* AlterConfigs replaces all settings of a resource. A tool that does not know a setting omits
     * it, which must not remove a protection. */
    if (settings_is_set_aside(settings, id) ||
        setting_controls_rights(settings->table->defs[id].name))
        return true;

    /* Keep the topic settings that Kafka lacks, and their defaults in a broker's layer. For an id
     * before the topic settings, the unsigned difference wraps around and fails the comparison. */
    unsigned broker_id = settings->table->parent_first + id;
    unsigned topic_id = broker_id - setting_table_topic.parent_first;
    if (topic_id < setting_table_topic.count && topic_setting_is_own(topic_id))
        return true;

    switch (broker_id) {
    case BROKER_TOPIC_DEAD_LETTER_ENABLE:
    case BROKER_GROUP_DEAD_LETTER_TOPIC_NAME:
    case BROKER_GROUP_DEAD_LETTER_COPY_RECORD_ENABLE:
        return true;
    case BROKER_TOPIC_CLEANUP_POLICY:
    case BROKER_TOPIC_RETENTION_MS:
    case BROKER_TOPIC_RETENTION_BYTES:
    case BROKER_TOPIC_SEGMENT_BYTES:
    case BROKER_TOPIC_MAX_MESSAGE_BYTES:
        return needs_own_limits(settings);
    /* Of broker.def, Kafka changes only these at run time, so its tools manage no others. */
    case BROKER_LEADER_REPLICATION_THROTTLED_RATE:
    case BROKER_FOLLOWER_REPLICATION_THROTTLED_RATE:
    case BROKER_REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND:
    case BROKER_LOG_CLEANER_THREADS:
    case BROKER_LOG_CLEANER_DEDUPE_BUFFER_SIZE:
    case BROKER_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND:
    case BROKER_LOG_CLEANER_BACKOFF_MS:
    case BROKER_MAX_CONNECTIONS:
    case BROKER_MAX_CONNECTIONS_PER_IP:
    case BROKER_PRODUCER_ID_EXPIRATION_MS:
        return false;
    default:
        if (settings->table == &setting_table_group) /* a queue keeps all of its settings */
            return settings_is_set(settings, GROUP_DEAD_LETTER_TOPIC_NAME);
        return broker_id < setting_table_topic.parent_first;
    }
}
