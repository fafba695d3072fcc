/* SPDX-License-Identifier: Apache-2.0
 * Checks of settings against each other, and the logging of changes at run time.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "config/endpoint.h"
#include "config/settings.h"
#include "text/units.h"

#include <inttypes.h>
#include <string.h>
#include <strings.h>

enum { OFFSETS_BATCH_BYTES_MIN = 128 }; /* a batch with one committed offset and short names */

static int
check_order(const struct settings *settings, unsigned low, unsigned high)
{
    if (settings_int(settings, low) <= settings_int(settings, high))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s=%" PRId64 " is greater than %s=%" PRId64 ": change one of them",
        settings->table->defs[low].name, settings_int(settings, low),
        settings->table->defs[high].name, settings_int(settings, high));
}

int
settings_check_topic(const struct settings *settings)
{
    MUST(settings->table == &setting_table_topic);
    return check_order(settings, TOPIC_MIN_COMPACTION_LAG_MS, TOPIC_MAX_COMPACTION_LAG_MS);
}

static int
check_heartbeat(const struct settings *settings, unsigned interval, unsigned session)
{
    if (settings_int(settings, interval) < settings_int(settings, session))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s=%" PRId64 " is not less than %s=%" PRId64 ": change one of them",
        settings->table->defs[interval].name, settings_int(settings, interval),
        settings->table->defs[session].name, settings_int(settings, session));
}

/** The built-in default follows the minimum. A value that a user has chosen is not raised. */
static int
check_default_session(const struct settings *settings)
{
    const unsigned id = BROKER_GROUP_CONSUMER_SESSION_TIMEOUT_MS;
    if (settings_source(settings, id) == SETTING_FROM_DEFAULT)
        return 0;
    return check_order(settings, BROKER_GROUP_MIN_SESSION_TIMEOUT_MS, id);
}

static int
check_group(const struct settings *settings)
{
    const unsigned id = GROUP_CONSUMER_SESSION_TIMEOUT_MS;
    int64_t session_ms = settings_int(settings, id);
    int64_t min_ms = settings_int(settings->parent, BROKER_GROUP_MIN_SESSION_TIMEOUT_MS);
    int64_t max_ms = settings_int(settings->parent, BROKER_GROUP_MAX_SESSION_TIMEOUT_MS);

    if (settings_is_set(settings, id) && (session_ms < min_ms || session_ms > max_ms))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s=%" PRId64 ": expected %" PRId64 " to %" PRId64
            ", which are group.min.session.timeout.ms and group.max.session.timeout.ms",
            settings->table->defs[id].name, session_ms, min_ms, max_ms);

    return check_heartbeat(settings, GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS, id);
}

static int
check_replicas(const struct settings *settings, unsigned id)
{
    if (settings_int(settings, id) <= 1 || *settings_text(settings, BROKER_CLUSTER_LISTENER))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s=%" PRId64 " needs a cluster, but this is a single broker: remove the setting, or set "
        "cluster.listener",
        settings->table->defs[id].name, settings_int(settings, id));
}

static int
check_advertised_listeners(const struct settings *settings)
{
    struct endpoint endpoints[LISTENERS_MAX];
    int count =
        endpoint_parse_list(settings_text(settings, BROKER_ADVERTISED_LISTENERS), endpoints);
    int rc = count < 0 ? count : 0;
    for (int i = 0; rc == 0 && i < count; i++)
        rc = endpoint_check_advertised("advertised.listeners", &endpoints[i]);
    return rc;
}

/** Rejects a SASL listener on which the only enabled mechanism would not be offered. */
static int
check_mechanisms(const struct settings *settings)
{
    struct endpoint endpoints[LISTENERS_MAX];
    if (strcmp(settings_text(settings, BROKER_SASL_ENABLED_MECHANISMS), "PLAIN") != 0 ||
        settings_bool(settings, BROKER_ALLOW_ANONYMOUS_REMOTE))
        return 0;

    int count = endpoint_parse_list(settings_text(settings, BROKER_LISTENERS), endpoints);
    for (int i = 0; i < count; i++)
        if (endpoints[i].sasl && !endpoints[i].tls && !endpoint_is_loopback(endpoints[i].host))
            return err_set(BUS_ERR_INVALID_CONFIG,
                "no client can log in on a SASL_PLAINTEXT listener, because PLAIN is offered to "
                "the "
                "network only over TLS: use SASL_SSL, add SCRAM-SHA-256 to "
                "sasl.enabled.mechanisms, "
                "or set allow.anonymous.remote=true if the network is trusted");
    return 0;
}

/** Rejects ssl.client.auth=required if there are Kafka listeners, but no listener has TLS. */
static int
check_client_auth(const struct settings *settings)
{
    struct endpoint endpoints[LISTENERS_MAX];
    char buffer[SETTING_FORMAT_BYTES];
    int count = endpoint_parse_list(settings_text(settings, BROKER_LISTENERS), endpoints);
    bool has_tls =
        strncasecmp(settings_text(settings, BROKER_HTTP_LISTENER), "https:", strlen("https:")) == 0;
    for (int i = 0; i < count; i++)
        has_tls |= endpoints[i].tls;

    if (has_tls || count <= 0 ||
        strcmp(settings_format(settings, BROKER_SSL_CLIENT_AUTH, buffer), "required") != 0)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "ssl.client.auth=required has no effect, because no listener uses TLS: use SSL:// or "
        "SASL_SSL:// in listeners, or remove the setting");
}

/** Rejects a default for the settings that describe one topic or group. */
static int
check_no_default(const struct settings *settings)
{
    static const unsigned ids[] = {BROKER_TOPIC_ACCESS_PARENT, BROKER_TOPIC_ACCESS_SOURCES,
        BROKER_TOPIC_RETENTION_QUEUES, BROKER_GROUP_DEAD_LETTER_USER};
    for (size_t i = 0; i < sizeof ids / sizeof ids[0]; i++)
        if (*settings_text(settings, ids[i]))
            return err_set(BUS_ERR_INVALID_CONFIG,
                "%s cannot be set for all topics or groups: remove it",
                settings->table->defs[ids[i]].name);
    return 0;
}

int
settings_check_broker(const struct settings *settings)
{
    static const unsigned ordered[][2] = {
        {BROKER_GROUP_MIN_SESSION_TIMEOUT_MS, BROKER_GROUP_MAX_SESSION_TIMEOUT_MS},
        {BROKER_TOPIC_MIN_COMPACTION_LAG_MS, BROKER_TOPIC_MAX_COMPACTION_LAG_MS},
        {BROKER_NUM_PARTITIONS, BROKER_PARTITIONS_MAX},
        {BROKER_OFFSETS_TOPIC_NUM_PARTITIONS, BROKER_PARTITIONS_MAX},
    };
    MUST(settings->table == &setting_table_broker);

    int rc = check_replicas(settings, BROKER_DEFAULT_REPLICATION_FACTOR);
    for (size_t i = 0; rc == 0 && i < sizeof ordered / sizeof ordered[0]; i++)
        rc = check_order(settings, ordered[i][0], ordered[i][1]);
    if (rc == 0)
        rc = check_heartbeat(settings, BROKER_GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            BROKER_GROUP_CONSUMER_SESSION_TIMEOUT_MS);
    if (rc == 0)
        rc = check_default_session(settings);
    if (rc == 0)
        rc = check_advertised_listeners(settings);
    if (rc == 0)
        rc = check_no_default(settings);
    if (rc == 0)
        rc = check_mechanisms(settings);
    if (rc == 0)
        rc = check_client_auth(settings);
    if (rc < 0)
        return rc;

    if (settings_int(settings, BROKER_TOPIC_MAX_MESSAGE_BYTES) < OFFSETS_BATCH_BYTES_MIN)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "message.max.bytes must be at least %d, or no consumer can commit an offset",
            OFFSETS_BATCH_BYTES_MIN);

    struct endpoint endpoint;
    const char *http = settings_text(settings, BROKER_HTTP_LISTENER);
    return http[0] ? endpoint_parse_http(http, &endpoint) : 0;
}

/** Returns a layer that inherits like `current`, and borrows the values of `next`. */
static struct settings
preview(const struct settings *current, const struct settings *next)
{
    MUST(current->table == next->table);
    struct settings layer = *current;
    layer.values = next->values;
    return layer;
}

int
settings_check_change(const struct settings *current, const struct settings *next)
{
    struct settings changed = preview(current, next);
    int (*check)(const struct settings *) =
        current->table == &setting_table_group ? check_group : settings_check_broker;
    return check(current) < 0 ? 0 : check(&changed);
}

void
settings_log_changes(const char *owner, const struct settings *current, const struct settings *next)
{
    struct settings changed = preview(current, next);
    for (unsigned id = 0; id < current->table->count; id++) {
        char old_buffer[SETTING_FORMAT_BYTES], new_buffer[SETTING_FORMAT_BYTES];
        const char *old = settings_format(current, id, old_buffer);
        const char *new = settings_format(&changed, id, new_buffer);
        bool is_set = settings_is_set(&changed, id);
        if (is_set == settings_is_set(current, id) && strcmp(old, new) == 0)
            continue;

        trace(TRACE_NOTICE, "%s: %s=%.300s (was %.300s): %s %s", owner,
            current->table->defs[id].name, units_display(new), units_display(old),
            is_set ? "set" : "unset",
            current->source == SETTING_FROM_STATIC ? "in the configuration" : "at run time");
    }
}

void
settings_log_overrides(const struct settings *broker)
{
    const struct settings *file = broker;
    while (file->parent)
        file = file->parent;

    for (unsigned id = 0; id < BROKER_SETTINGS; id++) {
        bool is_dynamic = settings_is_set(broker, id) || settings_is_set(broker->parent, id);
        if (!settings_is_set(file, id) || !is_dynamic)
            continue;

        char own_buffer[SETTING_FORMAT_BYTES], effective_buffer[SETTING_FORMAT_BYTES];
        const char *name = broker->table->defs[id].name;
        const char *own = settings_format(file, id, own_buffer);
        const char *effective = settings_format(broker, id, effective_buffer);
        if (strcmp(own, effective) != 0)
            trace(TRACE_WARNING,
                "ignoring %s=%.200s: it was set to \"%.200s\" at run time; undo that with `" BUSCTL
                " config unset %s%s`",
                name, own, effective, settings_is_set(broker, id) ? "--broker ID " : "", name);
    }

    if (settings_check_broker(broker) < 0)
        trace(TRACE_WARNING, "with the settings made at run time, %s", err_text());
}
