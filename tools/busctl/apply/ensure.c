/* SPDX-License-Identifier: Apache-2.0
 * Makes the bus match one definition; see ensure.h.
 */
#include "busctl/apply/ensure.h"

#include "base/err.h"
#include "base/programs.h"
#include "busctl/apply/correct.h"
#include "busctl/queue/queue.h"
#include "text/dead_letter_topic.h"
#include "text/lock_names.h"
#include "text/service_topic.h"

#include <bus/table.h>
#include <stdlib.h>
#include <string.h>

/* ---- the kind of an existing topic ----------------------------------------------------------- */

/** Returns true if the topic has the jobs of the queue of the same name. */
static bool
is_queue(const struct found_topic *topic)
{
    const char *list = found_value(topic->settings, "retention.queues");
    while (*list) {
        size_t length = strcspn(list, ", ");
        if (length == strlen(topic->name) && memcmp(list, topic->name, length) == 0)
            return true;
        list += length + strspn(list + length, ", ");
    }
    return false;
}

/**
 * Rejects an existing topic of another kind, to which the roles would give the wrong lists. A plain
 * topic may become a queue, and a table is also a topic.
 */
static int
check_kind(enum definition_kind kind, const struct found_topic *topic, bool is_service)
{
    bool is_compacted = strstr(found_value(topic->settings, "cleanup.policy"), "compact") != NULL;
    const char *found = "a plain topic";
    bool fits = kind == KIND_TOPIC || kind == KIND_QUEUE;

    if (is_service) {
        found = "a service";
        fits = kind == KIND_SERVICE;
    } else if (is_queue(topic)) {
        found = "a queue";
        fits = kind == KIND_QUEUE;
    } else if (is_compacted) {
        found = topic->partitions == 1 ? "a table" : "a compacted topic with several partitions";
        fits = kind == KIND_TOPIC || (kind == KIND_TABLE && topic->partitions == 1);
    }

    if (fits)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s exists as %s, so its section is ignored: correct the kind, or choose another name",
        topic->name, found);
}

/* ---- creation -------------------------------------------------------------------------------- */

/** Stores the settings that libbus would give the topic, if a program created it. */
static size_t
get_defaults(const struct definition *definition, bool is_reply_topic,
    struct bus_setting defaults[SERVICE_TOPIC_SETTINGS])
{
    if (definition->kind == KIND_TABLE && strcmp(definition->section->name, LOCK_TABLE) == 0) {
        memcpy(defaults, lock_table_settings, sizeof lock_table_settings);
        return sizeof lock_table_settings / sizeof *lock_table_settings;
    }

    if (definition->kind != KIND_SERVICE)
        return 0;
    service_get_topic_settings(is_reply_topic, defaults);
    return SERVICE_TOPIC_SETTINGS;
}

/** Returns true if the section has a key that replaces the default `name`. */
static bool
overrides_default(const struct definition *definition, const char *name)
{
    const struct definition_key *storage = definition_find(definition, "storage.type");
    bool is_on_disk = storage && strcmp(storage->value, "disk") == 0;
    if (is_on_disk && strcmp(name, BUS_SETTING_MEMORY) == 0)
        return true;
    if (definition_find(definition, BUS_SETTING_MEMORY) && strcmp(name, "storage.type") == 0)
        return true;
    return definition_find(definition, name) != NULL;
}

/** Stores the settings of a new topic, and returns their number. Those of a group come first. */
static size_t
get_settings(const struct definition *definition, bool is_reply_topic, struct bus_setting *settings,
    size_t *group_count)
{
    size_t count = 0;
    for (size_t i = 0; i < definition->key_count; i++) {
        const struct definition_key *key = &definition->keys[i];
        if (definition_is_group_key(key->entry->key))
            settings[count++] = (struct bus_setting){key->entry->key, key->value};
    }
    *group_count = count;

    for (size_t i = 0; i < definition->key_count; i++) {
        const char *name = definition->keys[i].entry->key;
        bool is_argument = strcmp(name, KEY_PARTITIONS) == 0 || strcmp(name, KEY_REPLICAS) == 0 ||
                           strcmp(name, KEY_TTL) == 0;
        if (!is_argument && !definition_is_group_key(name))
            settings[count++] = (struct bus_setting){name, definition->keys[i].value};
    }

    struct bus_setting defaults[SERVICE_TOPIC_SETTINGS];
    size_t default_count = get_defaults(definition, is_reply_topic, defaults);
    for (size_t i = 0; i < default_count; i++)
        if (!overrides_default(definition, defaults[i].name))
            settings[count++] = defaults[i];

    /* The lists are part of the creation, so the topic is never open to other users. */
    return count + definition_get_access(definition, is_reply_topic, settings + count);
}

static int
create_service_topic(struct bus *bus, const char *name, struct bus_topic_options options)
{
    if (options.partitions == 0)
        options.partitions = 1;
    if (options.replication_factor > 0)
        return bus_topic_create(bus, name, &options);

    /* As a server does, use one replica if too few brokers hold replicas. */
    options.replication_factor = SERVICE_REPLICAS;
    int rc = bus_topic_create(bus, name, &options);
    options.replication_factor = 0;
    return rc == -BUS_ERR_INVALID_REPLICATION_FACTOR ? bus_topic_create(bus, name, &options) : rc;
}

static int
create_topic(struct apply_run *run, const char *name, bool is_reply_topic)
{
    struct bus *bus = run->ctl->bus;
    const struct definition *definition = run->definition;
    struct bus_setting *settings =
        calloc(definition->key_count + SERVICE_TOPIC_SETTINGS + ACCESS_LISTS, sizeof *settings);
    if (!settings)
        return err_no_memory();

    size_t group_count, count = get_settings(definition, is_reply_topic, settings, &group_count);
    const struct bus_topic_options options = {
        .partitions = (int32_t)definition_number(definition, KEY_PARTITIONS),
        .replication_factor = (int32_t)definition_number(definition, KEY_REPLICAS),
        .settings = settings + group_count,
        .setting_count = count - group_count};

    int rc;
    if (definition->kind == KIND_TOPIC)
        rc = bus_topic_create(bus, name, &options);
    else if (definition->kind == KIND_TABLE)
        rc = bus_table_ensure(bus, name, definition_number(definition, KEY_TTL), &options);
    else if (definition->kind == KIND_QUEUE)
        rc = bus_queue_ensure(bus, name, NULL, &options);
    else
        rc = create_service_topic(bus, name, options);

    /* bus_queue_ensure() would keep the values that a deleted group of this name has left. */
    if (rc >= 0 && group_count > 0)
        rc = bus_group_settings_alter(bus, name, settings, group_count);
    free(settings);
    return rc;
}

static int
ensure_topic(struct apply_run *run, const struct found_topic *topic, bool is_reply_topic)
{
    if (topic->settings) {
        correct_topic(run, topic, is_reply_topic);
        return 0;
    }

    int rc = run->is_dry ? 0 : create_topic(run, topic->name, is_reply_topic);
    if (rc < 0)
        return rc;

    apply_report_change(run, topic->name, "created");
    run->has_set_rights = true;
    return 0;
}

/* ---- groups ---------------------------------------------------------------------------------- */

/** Returns 1 if the share group exists, 0 if no group has the name, or an error. */
static int
find_share_group(struct bus *bus, const char *name)
{
    struct bus_groups *groups;
    int rc = bus_groups_fetch(bus, name, &groups);
    if (rc < 0)
        return rc == -BUS_ERR_GROUP_ID_NOT_FOUND ? 0 : rc;

    struct bus_group_state state;
    bool is_shared = bus_groups_get(groups, 0, &state) == 0 && strcmp(state.type, "share") == 0;
    bus_groups_free(&groups);

    if (is_shared)
        return 1;
    return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
        "a consumer group has the name %s, so no server or worker can start: stop its members, and "
        "run '" BUSCTL " group delete %s'",
        name, name);
}

static int
create_share_group(struct bus *bus, const char *name)
{
    struct bus_offset_query *starts = NULL;
    int rc = queue_find_offsets(bus, name, BUS_OFFSET_BEGINNING, &starts);

    for (int32_t i = 0, count = rc; rc >= 0 && i < count; i++) {
        struct bus_commit_change start = {
            .topic = name, .partition = i, .offset = starts[i].offset};
        rc = bus_commits_set_shared(bus, name, &start, 1);
    }
    free(starts);

    /* A server has started meanwhile, and has created the group. */
    return rc == -BUS_ERR_NON_EMPTY_GROUP ? 0 : rc;
}

/**
 * A group is as closed as the topics that it reads. Until it exists, though, any user could create
 * a group of that name for another topic, and the service's first server could not start.
 */
static int
ensure_service_group(struct apply_run *run, const struct found_topic *requests)
{
    int rc = find_share_group(run->ctl->bus, requests->name);
    if (rc != 0)
        return rc;

    rc = run->is_dry ? 0 : create_share_group(run->ctl->bus, requests->name);
    if (rc >= 0 && requests->settings)
        apply_report_change(run, requests->name, "group created");
    return rc;
}

/** Returns 1 if a queue has its group and its dead-letter topic, 0 if it does not, or an error. */
static int
is_queue_complete(struct bus *bus, const struct found_topic *jobs, const struct bus_settings *group)
{
    int rc = find_share_group(bus, jobs->name);
    if (rc <= 0 || !is_queue(jobs))
        return rc < 0 ? rc : 0;

    /* An operator may have chosen another dead-letter topic, or none. */
    char name[DEAD_LETTER_TOPIC_BYTES];
    dead_letter_topic_name(jobs->name, name);
    if (strcmp(found_value(group, QUEUE_DEAD_SETTING), name) != 0)
        return 1;

    struct found_topic dead;
    rc = found_topic_fetch(bus, name, &dead);
    bool exists = dead.settings != NULL;
    bus_settings_free(&dead.settings);
    return rc < 0 ? rc : exists;
}

/** Completes and corrects a queue whose topic has existed before this run. */
static int
ensure_queue_group(struct apply_run *run, const struct found_topic *jobs)
{
    struct bus *bus = run->ctl->bus;
    struct bus_settings *group;
    int rc = bus_group_settings_fetch(bus, jobs->name, &group);
    if (rc < 0)
        return rc;

    rc = is_queue_complete(bus, jobs, group);
    if (rc == 0) {
        const struct bus_topic_options options = {.replication_factor = jobs->replicas};
        rc = run->is_dry ? 0 : bus_queue_ensure(bus, jobs->name, NULL, &options);
        if (rc >= 0)
            apply_report_change(run, jobs->name, "completed with its group and dead-letter topic");
    }

    if (rc >= 0)
        correct_group(run, group);
    bus_settings_free(&group);
    return rc;
}

/* ---- the definition -------------------------------------------------------------------------- */

static int
ensure_all(
    struct apply_run *run, const struct found_topic *topic, const struct found_topic *replies)
{
    enum definition_kind kind = run->definition->kind;

    /* A service whose reply topic was deleted still has its share group. A plain topic has no such
     * group, and a queue is listed in its topic. */
    bool is_service = replies->settings != NULL;
    if (!is_service && kind == KIND_SERVICE && topic->settings && !is_queue(topic)) {
        int found = find_share_group(run->ctl->bus, topic->name);
        if (found < 0 && found != -BUS_ERR_GROUP_ID_NOT_FOUND)
            return found;
        is_service = found == 1;
    }

    /* A reply topic that is left over would turn the new topic into a service. */
    int rc = 0;
    if (topic->settings)
        rc = check_kind(kind, topic, is_service);
    else if (replies->settings && kind != KIND_SERVICE)
        rc = err_set(BUS_ERR_INVALID_CONFIG,
            "topic %s exists, which would make %s a service: delete it, or choose another name",
            replies->name, topic->name);

    /* In this order, a requester that finds the service also finds its reply topic. */
    if (rc == 0 && kind == KIND_SERVICE)
        rc = ensure_topic(run, replies, true);
    if (rc == 0 && !run->has_lost_busd)
        rc = ensure_topic(run, topic, false);
    if (rc < 0 || run->has_lost_busd)
        return rc;

    if (kind == KIND_SERVICE)
        return ensure_service_group(run, topic);
    return kind == KIND_QUEUE && topic->settings ? ensure_queue_group(run, topic) : 0;
}

static int
fetch_and_ensure(struct apply_run *run)
{
    const char *name = run->definition->section->name;
    char replies_name[REPLY_TOPIC_BYTES_MAX];
    bool can_be_service = service_get_reply_topic(name, replies_name) == 0;

    struct found_topic topic, replies = {0};
    int rc = found_topic_fetch(run->ctl->bus, name, &topic);
    if (rc == 0 && can_be_service)
        rc = found_topic_fetch(run->ctl->bus, replies_name, &replies);
    if (rc == 0)
        rc = ensure_all(run, &topic, &replies);

    bus_settings_free(&topic.settings);
    bus_settings_free(&replies.settings);
    return rc;
}

void
ensure_definition(struct apply_run *run)
{
    run->has_set_rights = false;

    /* Another client may create a topic between the query and the creation, with open rights. The
     * next attempt then corrects it. That can happen once for each of a service's two topics. */
    int rc = -BUS_ERR_TOPIC_ALREADY_EXISTS;
    for (int attempt = 0; attempt < 3 && rc == -BUS_ERR_TOPIC_ALREADY_EXISTS; attempt++)
        rc = fetch_and_ensure(run);
    apply_report_error(run, run->definition->section->line, rc);

    if (run->has_set_rights || run->is_dry)
        apply_warn_of_unknown_names(run);
}
