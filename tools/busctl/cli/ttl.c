/* SPDX-License-Identifier: Apache-2.0
 * Reads and changes the ttl of a table, without bringing expired keys back; see ttl.h.
 */
#include "busctl/cli/ttl.h"

#include "base/clock.h"
#include "base/err.h"
#include "text/units.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int
table_fetch_ttl(struct bus *bus, const char *name, int64_t *ttl_ms)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, name, &topics);
    bool is_table = rc == 0 && bus_topics_partitions(topics, 0) == 1;
    bus_topics_free(&topics);

    struct bus_settings *settings;
    if (rc < 0 || (rc = bus_settings_fetch(bus, name, &settings)) < 0)
        return rc;

    const char *policy = "";
    int64_t retention_ms = 0;
    struct bus_setting_state state;
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++) {
        if (strcmp(state.name, "cleanup.policy") == 0)
            policy = state.value;
        else if (strcmp(state.name, "retention.ms") == 0)
            retention_ms = strtoll(state.value, NULL, 10);
    }
    is_table = is_table && strstr(policy, "compact");
    *ttl_ms = strstr(policy, "delete") && retention_ms > 0 ? retention_ms : 0;
    bus_settings_free(&settings);

    return is_table;
}

static int
delete_expired(struct bus *bus, const char *name, int64_t ttl_ms)
{
    int64_t valid_from_ms = clock_wall_ms() - ttl_ms + 1;
    if (valid_from_ms <= 0)
        return 0;

    /* Get the end first, so that a put between the two requests is kept. */
    int64_t end, first_valid;
    int rc = bus_offset_find(bus, name, 0, BUS_OFFSET_END, &end, NULL);
    if (rc < 0 || (rc = bus_offset_find(bus, name, 0, valid_from_ms, &first_valid, NULL)) < 0)
        return rc;
    return bus_records_delete(bus, name, 0, first_valid < 0 ? end : first_valid, NULL);
}

int
table_set_ttl(struct bus *bus, const char *name, int64_t ttl_ms)
{
    int64_t old_ms = 0;
    int rc = table_fetch_ttl(bus, name, &old_ms);
    if (rc < 0)
        return rc;
    if (rc == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "topic %s is not a table, which is compacted and has one partition", name);

    char retention[24];
    snprintf(retention, sizeof retention, "%lld", (long long)ttl_ms);
    const struct bus_setting settings[] = {
        {"cleanup.policy", ttl_ms > 0 ? "compact,delete" : "compact"},
        {"retention.ms", ttl_ms > 0 ? retention : NULL},
        {"message.timestamp.type", ttl_ms > 0 ? "LogAppendTime" : NULL},
    };

    rc = old_ms > 0 ? delete_expired(bus, name, old_ms) : 0;
    return rc < 0 ? rc : bus_topic_alter(bus, name, settings, sizeof settings / sizeof settings[0]);
}

/** Returns true if the settings may make a key last longer than `ttl_ms`. */
static bool
may_extend_ttl(const struct bus_setting *settings, size_t count, int64_t ttl_ms)
{
    for (const struct bus_setting *s = settings; s < settings + count; s++) {
        int64_t ms = -1; /* also for "unlimited", and for the default */
        if (strcmp(s->name, "retention.ms") == 0 &&
            (!s->value || !units_parse(s->value, "ms", &ms) || ms <= 0 || ms > ttl_ms))
            return true;
        if (strcmp(s->name, "cleanup.policy") == 0 && !(s->value && strstr(s->value, "delete")))
            return true;
    }
    return false;
}

/** Returns 1 if the topic itself has message.timestamp.type=LogAppendTime, 0 or an error. */
static int
has_append_times(struct bus *bus, const char *name)
{
    struct bus_settings *settings;
    int rc = bus_settings_fetch(bus, name, &settings);
    if (rc < 0)
        return rc;

    struct bus_setting_state state;
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++)
        if (strcmp(state.name, "message.timestamp.type") == 0)
            rc = !state.is_default && strcmp(state.value, "LogAppendTime") == 0;
    bus_settings_free(&settings);
    return rc;
}

static int
delete_revivable(
    struct bus *bus, const char *name, const struct bus_setting *settings, size_t count)
{
    /* Most changes cannot affect any ttl, and need no query. */
    if (!may_extend_ttl(settings, count, 0))
        return 0;

    /* A changelog has the cleanup policy of a table, and its retention is raised in order to save
     * its old records. But it keeps the timestamps of its producers. This query comes first,
     * because it alone needs no further right than the change does. */
    int rc = has_append_times(bus, name);
    if (rc <= 0)
        return rc;

    int64_t ttl_ms = 0;
    rc = table_fetch_ttl(bus, name, &ttl_ms);
    if (rc <= 0 || ttl_ms == 0 || !may_extend_ttl(settings, count, ttl_ms))
        return rc;
    return err_prefix(delete_expired(bus, name, ttl_ms), "cannot delete the expired keys");
}

int
topic_alter_keeping_expiry(
    struct bus *bus, const char *name, const struct bus_setting *settings, size_t count)
{
    int rc = delete_revivable(bus, name, settings, count);
    return rc < 0 ? rc : bus_topic_alter(bus, name, settings, count);
}
