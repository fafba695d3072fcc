/* SPDX-License-Identifier: Apache-2.0
 * DescribeClientQuotas and AlterClientQuotas (KIP-546): expose the quota.* settings to Kafka's
 * tools. Quotas are the same for every user, which Kafka calls the default user quota; no other
 * entity is supported.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "config/settings.h"
#include "metadata/image.h"
#include "protocol/wire.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    MATCH_EXACT = 0, /* matches a name */
    MATCH_ANY = 2,   /* 1 matches the default */
    VALUE_BYTES = 24,
};

static const struct quota_def {
    const char *key;
    enum broker_setting setting;
} quotas[] = {
    {"consumer_byte_rate", BROKER_QUOTA_CONSUMER_DEFAULT},
    {"producer_byte_rate", BROKER_QUOTA_PRODUCER_DEFAULT},
    {"request_percentage", BROKER_QUOTA_REQUEST_DEFAULT},
};

enum { QUOTAS = sizeof quotas / sizeof quotas[0] };

static const char *const user_entity_type = "user";

/* ---- DescribeClientQuotas ------------------------------------------------------------------- */

static int
check_components(const struct describe_client_quotas_request *request)
{
    for (int32_t i = 0; i < request->components_count; i++) {
        const struct describe_client_quotas_request_component *c = &request->components[i];
        if (c->match_type < MATCH_EXACT || c->match_type > MATCH_ANY)
            return err_set(BUS_ERR_INVALID_REQUEST,
                "the filter for \"%s\" has invalid match type %d: expected 0 (exact name), 1 "
                "(default) or 2 (any)",
                c->entity_type, c->match_type);
    }
    return 0;
}

/** Returns true if the request's filters match the default user. */
static bool
matches_default_user(const struct describe_client_quotas_request *request)
{
    for (int32_t i = 0; i < request->components_count; i++)
        if (strcmp(request->components[i].entity_type, user_entity_type) != 0 ||
            request->components[i].match_type == MATCH_EXACT)
            return false;
    return request->components_count > 0 || !request->strict;
}

/** Adds an entry with the quotas that are set, if there are any. */
static int
add_entry(struct api_request *r)
{
    struct describe_client_quotas_response *out = r->response;
    const struct settings *settings = &request_cluster(r)->cluster_settings;
    struct describe_client_quotas_response_entry *entry = out->entries;
    entry->entity = wire_array(&describe_client_quotas_response_entry_entity_schema, &r->arena, 1);
    entry->values =
        wire_array(&describe_client_quotas_response_entry_value_schema, &r->arena, QUOTAS);
    if (!entry->entity || !entry->values)
        return -BUS_ERR_NO_MEMORY;

    entry->entity[entry->entity_count++].entity_type = user_entity_type;
    for (size_t i = 0; i < QUOTAS; i++)
        if (settings_source(settings, quotas[i].setting) != SETTING_FROM_DEFAULT)
            entry->values[entry->values_count++] =
                (struct describe_client_quotas_response_entry_value){
                    quotas[i].key, (double)settings_int(settings, quotas[i].setting)};
    if (entry->values_count > 0)
        out->entries_count++;
    return 0;
}

int
handle_describe_client_quotas(struct api_request *r)
{
    const struct describe_client_quotas_request *request = r->message;
    struct describe_client_quotas_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE_CONFIGS, "describe quotas", true);
    if (rc == 0)
        rc = check_components(request);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        out->entries_count = -1;
        return HANDLED_DONE;
    }

    out->entries = wire_array(&describe_client_quotas_response_entry_schema, &r->arena, 1);
    if (!out->entries)
        return -BUS_ERR_NO_MEMORY;
    rc = matches_default_user(request) ? add_entry(r) : 0;
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- AlterClientQuotas ---------------------------------------------------------------------- */

static int
check_entity(const struct alter_client_quotas_request_entry *entry)
{
    if (entry->entity_count == 1 && strcmp(entry->entity[0].entity_type, user_entity_type) == 0 &&
        !entry->entity[0].entity_name)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST, "only the default user quota can be set: quotas for "
                                            "specific users or clients are not supported");
}

/** Looks up the setting that implements a quota. */
static int
find_quota(const char *key, const char **setting)
{
    for (size_t i = 0; i < QUOTAS; i++)
        if (strcmp(quotas[i].key, key) == 0) {
            *setting = setting_table_broker.defs[quotas[i].setting].name;
            return 0;
        }
    return err_set(BUS_ERR_INVALID_REQUEST,
        "unknown quota \"%s\": expected consumer_byte_rate, producer_byte_rate or "
        "request_percentage",
        key);
}

/**
 * Formats a quota, a double in Kafka, as a setting value. One that is too large means unlimited.
 */
static int
format_value(const char *key, double value, char text[VALUE_BYTES])
{
    if (value >= (double)INT64_MAX) {
        snprintf(text, VALUE_BYTES, "%" PRId64, INT64_MAX);
        return 0;
    }

    /* The negated comparison also rejects NaN. */
    if (!(value > 0) || (double)(int64_t)value != value)
        return err_set(BUS_ERR_INVALID_REQUEST, "quota %s must be a positive integer", key);
    snprintf(text, VALUE_BYTES, "%" PRId64, (int64_t)value);
    return 0;
}

static int
list_changes(const struct alter_client_quotas_request_entry *entry,
    struct setting_change changes[QUOTAS], char values[QUOTAS][VALUE_BYTES])
{
    int rc = 0;
    if (entry->ops_count > QUOTAS)
        return err_set(
            BUS_ERR_INVALID_REQUEST, "too many operations: there are only %d quotas", QUOTAS);

    for (int32_t i = 0; i < entry->ops_count && rc == 0; i++) {
        const struct alter_client_quotas_request_entry_op *op = &entry->ops[i];
        changes[i] = (struct setting_change){NULL, NULL, SETTING_OP_DELETE};
        rc = find_quota(op->key, &changes[i].name);
        if (rc < 0 || op->remove)
            continue;
        rc = format_value(op->key, op->value, values[i]);
        changes[i].op = SETTING_OP_SET;
        changes[i].value = values[i];
    }
    return rc;
}

/** What the record of the current entry points to. */
struct quota_changes {
    struct setting_change changes[QUOTAS];
    char values[QUOTAS][VALUE_BYTES];
};

static int
prepare_entry(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct alter_client_quotas_request *request = r->message;
    const struct alter_client_quotas_request_entry *entry = &request->entries[index];
    struct quota_changes *current = proposal_iter_context(r);
    *record = (struct metadata_record){.type = METADATA_BROKER_ALTER,
        .node = -1,
        .settings = current->changes,
        .setting_count = (size_t)entry->ops_count};

    int rc = check_cluster_acl(r, ACL_ALTER_CONFIGS, "change quotas", false);
    if (rc == 0)
        rc = check_entity(entry);
    return rc < 0 ? rc : list_changes(entry, current->changes, current->values);
}

static int
echo_entity(struct api_request *r, const struct alter_client_quotas_request_entry *entry,
    struct alter_client_quotas_response_entry *out)
{
    out->entity = wire_array(
        &alter_client_quotas_response_entry_entity_schema, &r->arena, (size_t)entry->entity_count);
    if (!out->entity)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < entry->entity_count; i++)
        out->entity[out->entity_count++] = (struct alter_client_quotas_response_entry_entity){
            entry->entity[i].entity_type, entry->entity[i].entity_name};
    return 0;
}

static int
finish_entry(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct alter_client_quotas_request *request = r->message;
    struct alter_client_quotas_response *response = r->response;
    struct alter_client_quotas_response_entry *out = &response->entries[response->entries_count++];
    (void)delta;
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return echo_entity(r, &request->entries[index], out);
}

int
handle_alter_client_quotas(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {.prepare = prepare_entry, .finish = finish_entry};
    const struct alter_client_quotas_request *request = r->message;
    struct alter_client_quotas_response *out = r->response;
    const struct proposal_iter iter = {.ops = &ops,
        .count = request->entries_count,
        .validate_only = request->validate_only,
        .context = arena_alloc(&r->arena, sizeof(struct quota_changes))};
    out->entries = wire_array(
        &alter_client_quotas_response_entry_schema, &r->arena, (size_t)request->entries_count);
    return out->entries && iter.context ? proposal_iter_run(r, &iter) : -BUS_ERR_NO_MEMORY;
}
