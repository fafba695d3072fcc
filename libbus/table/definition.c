/* SPDX-License-Identifier: Apache-2.0
 * Declaring a table, and reading the settings of its topic.
 *
 * A ttl is stored as Kafka's settings, so that any client can see it: cleanup.policy=compact,delete
 * and retention.ms, which free the disk, and LogAppendTime, which gives all puts one clock.
 */
#include "table/definition.h"

#include "admin/declare.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/hints.h"
#include "client/metadata.h"
#include "process/fork.h"
#include "text/topic_name.h"

#include <bus/table.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    RESOURCE_TOPIC = 2, /* in DescribeConfigs */
    TTL_SETTINGS = 3,
};

/* Looks up a topic, and fails unless it has one partition. */
static int
find_topic(struct bus *bus, const char *name, int64_t deadline_ns, struct metadata_topic *found)
{
    int rc = metadata_find(bus, name, false, deadline_ns, found);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return hint_at_definitions(bus,
            err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
                "table %s does not exist: create it with " BUSCTL " table create %s", name, name));
    if (rc < 0)
        return rc;

    if (found->partitions == 1)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "topic %s is not a table: it has %d partitions, and a table has one: partitions cannot be "
        "removed, so create a new table, and copy the records with " BUSCTL
        " consume -e -J %s | " BUSCTL " produce -J -p 0 NEW",
        name, found->partitions, name);
}

/* Returns the value of a setting, or "" if the response lacks it. */
static const char *
find_value(const struct describe_configs_response_result *result, const char *name)
{
    for (int32_t i = 0; i < result->configs_count; i++)
        if (result->configs[i].value && strcmp(result->configs[i].name, name) == 0)
            return result->configs[i].value;
    return "";
}

static int
read_settings(const char *name, const struct describe_configs_response_result *result,
    struct table_definition *definition)
{
    const char *policy = find_value(result, "cleanup.policy");
    const char *queues = find_value(result, "retention.queues");
    if (!strstr(policy, "compact") && *queues)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "topic %s is not a table: it has the jobs of queue %s: use another name", name, queues);
    if (!strstr(policy, "compact"))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "topic %s is not a table: it has cleanup.policy=%s, and a table is compacted: use "
            "another name or, to keep only the latest record of each key in this topic, run " BUSCTL
            " topic alter %s -c cleanup.policy=compact",
            name, policy, name);

    definition->max_message_bytes =
        (int32_t)strtol(find_value(result, "max.message.bytes"), NULL, 10);
    definition->loses_old_records = strstr(policy, "delete") != NULL;
    definition->delete_retention_ms = strtoll(find_value(result, "delete.retention.ms"), NULL, 10);

    /* This holds without LogAppendTime too. Otherwise keys would seem to last for ever, and then
     * vanish with their segment. */
    int64_t retention_ms = strtoll(find_value(result, "retention.ms"), NULL, 10);
    definition->ttl_ms = definition->loses_old_records ? max_i64(retention_ms, 0) : 0;
    return 0;
}

int
table_definition_fetch(
    struct bus *bus, const char *name, int64_t deadline_ns, struct table_definition *definition)
{
    int rc = find_topic(bus, name, deadline_ns, &definition->topic);
    if (rc < 0)
        return rc;

    const char *keys[] = {"cleanup.policy", "delete.retention.ms", "max.message.bytes",
        "retention.ms", "retention.queues"};
    struct describe_configs_request_resource resource = {.resource_type = RESOURCE_TOPIC,
        .resource_name = name,
        .configuration_keys = keys,
        .configuration_keys_count = sizeof keys / sizeof keys[0]};
    struct describe_configs_request request = {.resources = &resource, .resources_count = 1};
    struct conn_response *response;
    rc = conn_call(bus->conn, API_DESCRIBE_CONFIGS, &request, CONN_RETRY, deadline_ns, &response);
    if (rc < 0)
        return rc;

    const struct describe_configs_response *body = response->message;
    if (body->results_count != 1)
        rc = err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "the response from busd has no result");
    else
        rc = conn_server_error(body->results[0].error_code, body->results[0].error_message);
    if (rc == 0)
        rc = read_settings(name, &body->results[0], definition);

    conn_response_free(&response);
    return rc;
}

static int
check_options(const char *name, int64_t ttl_ms, const struct bus_topic_options *options,
    const struct bus_setting *own, size_t own_count)
{
    if (ttl_ms < 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "table %s: invalid ttl of %lld ms: use 0 for keys that never expire", name,
            (long long)ttl_ms);
    if (options->partitions != 0 && options->partitions != 1)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "table %s: a table has one partition, not %d",
            name, options->partitions);

    for (size_t i = 0; i < own_count; i++)
        if (setting_is_listed(options->settings, options->setting_count, own[i].name))
            return err_set(BUS_ERR_INVALID_ARGUMENT,
                "table %s: cannot set %s, which follows from the table's ttl", name, own[i].name);
    return 0;
}

/*
 * Reports how an existing topic differs from its declaration, which has ended with `rc`. The advice
 * for other topics, to alter their settings, would bring back the expired keys of a table.
 */
static int
report_differences(struct bus *bus, const char *name, int64_t ttl_ms, int rc,
    const struct bus_topic_options *options, const struct differences *differences)
{
    struct saved_error declared = {0};
    saved_error_set(&declared, rc);

    struct table_definition found = {0};
    int fetched = table_definition_fetch(bus, name, bus_request_deadline_ns(bus), &found);
    if (fetched == -BUS_ERR_INVALID_CONFIG)
        return fetched;
    if (fetched < 0 || found.ttl_ms == ttl_ms) {
        topic_warn_of_differences(bus, name, options, differences);
        return saved_error_take(&declared);
    }

    char has[48] = "no ttl", wanted[24] = "none", text[ERR_TEXT_BYTES_MAX];
    if (found.ttl_ms > 0)
        snprintf(has, sizeof has, "a ttl of %lld ms", (long long)found.ttl_ms);
    if (ttl_ms > 0)
        snprintf(wanted, sizeof wanted, "%lldms", (long long)ttl_ms);
    snprintf(text, sizeof text,
        "table %.249s exists with %s: change the declaration, or run " BUSCTL
        " table alter --ttl %s",
        name, has, wanted);

    if (rc < 0)
        return err_set(BUS_ERR_TOPIC_ALREADY_EXISTS, "%s %s", text, name);
    client_warn(bus, "%s %s", text, name);
    return 0;
}

int
bus_table_ensure(
    struct bus *bus, const char *name, int64_t ttl_ms, const struct bus_topic_options *options)
{
    if (fork_is_inherited(bus->fork_depth))
        return fork_error();

    char retention[24];
    snprintf(retention, sizeof retention, "%lld", (long long)ttl_ms);
    const struct bus_setting own[TTL_SETTINGS] = {
        {"cleanup.policy", ttl_ms > 0 ? "compact,delete" : "compact"},
        {"retention.ms", retention},
        {"message.timestamp.type", "LogAppendTime"},
    };
    size_t own_count = ttl_ms > 0 ? TTL_SETTINGS : 1;

    /* Without a ttl, retention.ms would have no effect, so it is rejected then too. */
    struct bus_topic_options all = options ? *options : (struct bus_topic_options){0};
    int rc = topic_check_name(name);
    if (rc == 0)
        rc = check_options(name, ttl_ms, &all, own, ttl_ms > 0 ? TTL_SETTINGS : 2);
    if (rc < 0)
        return rc;

    struct bus_setting *settings = calloc(own_count + all.setting_count, sizeof *settings);
    if (!settings)
        return err_no_memory();
    memcpy(settings, own, own_count * sizeof *own);
    for (size_t i = 0; i < all.setting_count; i++)
        settings[own_count + i] = all.settings[i];
    all.settings = settings;
    all.setting_count += own_count;
    all.partitions = 1;
    all.if_not_exists = true;

    /* For a declaration, other partitions are only worth a warning. */
    struct differences differences;
    struct metadata_topic found;
    rc = topic_declare(bus, name, &all, &differences);
    if (rc == 0)
        rc = find_topic(bus, name, bus_request_deadline_ns(bus), &found);
    if (rc == -BUS_ERR_TOPIC_ALREADY_EXISTS || (rc == 0 && *differences.text))
        rc = report_differences(bus, name, ttl_ms, rc, &all, &differences);

    free(settings);
    return rc;
}
