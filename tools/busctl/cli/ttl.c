/* SPDX-License-Identifier: Apache-2.0
 * Reads and changes the ttl of a table, without bringing expired keys back; see ttl.h.
 */
#include "busctl/cli/ttl.h"

#include "base/err.h"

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

    /* bus_topic_alter() deletes expired keys only from a topic that has this setting already. */
    const struct bus_setting append_times = {"message.timestamp.type", "LogAppendTime"};
    rc = old_ms > 0 ? bus_topic_alter(bus, name, &append_times, 1) : 0;
    return rc < 0 ? rc : bus_topic_alter(bus, name, settings, sizeof settings / sizeof settings[0]);
}
