/* SPDX-License-Identifier: Apache-2.0
 * DescribeConfigs: every setting, its value and where that comes from.
 */
#include "api/admin/config_resource.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "config/settings.h"
#include "metadata/image.h"

#include <string.h>

enum {
    KEYS_MAX = 1000,         /* of one resource in a request */
    NAMED_FREELY = 100,      /* resources of a request, whether they exist or not */
    SOURCE_GIVEN_TO_ALL = 3, /* Kafka's DYNAMIC_DEFAULT_BROKER_CONFIG */
};

static const char *
format(struct api_request *r, const struct settings *settings, unsigned row)
{
    char space[SETTING_FORMAT_BYTES];
    const char *text = settings_format(settings, row, space);
    return arena_string(&r->arena, text, strlen(text));
}

/* ---- synonyms: the same setting in each layer, the one in force first ------------------------ */

enum { SYNONYMS_MAX = 4 }; /* topic, set at run time, set by file, default */

static void
add_synonym(struct describe_configs_response_result_config *out, const char *name,
    const char *value, enum setting_source source)
{
    out->synonyms[out->synonyms_count++] =
        (struct describe_configs_response_result_config_synonym){name, value, (int8_t)source};
}

static int
add_synonyms(struct api_request *r, const struct settings *settings, unsigned row,
    struct describe_configs_response_result_config *out)
{
    const struct setting_row *lowest = &settings->table->rows[row];
    out->synonyms = wire_array(
        &describe_configs_response_result_config_synonym_schema, &r->arena, SYNONYMS_MAX);
    if (!out->synonyms)
        return -BUS_ERR_NO_MEMORY;
    for (const struct settings *layer = settings; layer; layer = layer->parent) {
        lowest = &layer->table->rows[row];
        if (settings_is_set(layer, row) && out->synonyms_count < SYNONYMS_MAX - 1)
            add_synonym(out, lowest->name, format(r, layer, row), layer->source);
        if (layer->parent && layer->parent->table != layer->table)
            row += layer->table->parent_first;
    }
    add_synonym(out, lowest->name, lowest->standard, SETTING_FROM_DEFAULT);
    return 0;
}

/* ---- settings ------------------------------------------------------------------------------- */

static int8_t
wire_type(enum setting_type type)
{
    return type == SETTING_ENUM ? SETTING_STRING : (int8_t)type;
}

static int
fill_config(struct api_request *r, const struct settings *settings, unsigned row,
    struct describe_configs_response_result_config *out)
{
    const struct describe_configs_request *request = r->message;
    const struct setting_row *its = &settings->table->rows[row];
    out->name = its->name;
    out->value = format(r, settings, row);
    out->read_only = its->when == SETTING_RESTART ||
                     (settings->table == &setting_table_topic && row == TOPIC_STORAGE_TYPE);
    out->config_source = (int8_t)settings_source(settings, row);
    out->config_type = wire_type(its->type);
    out->documentation = request->include_documentation ? its->text : NULL;
    if (!out->value)
        return -BUS_ERR_NO_MEMORY;
    return request->include_synonyms ? add_synonyms(r, settings, row, out) : 0;
}

/** There are some hundred settings; a list that is much longer is no sound client's. */
static int
check_keys(const struct describe_configs_request_resource *wanted)
{
    if (wanted->configuration_keys_count <= KEYS_MAX)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST, "%d names of settings: at most %d are looked up",
        wanted->configuration_keys_count, KEYS_MAX);
}

static bool
is_wanted(const struct describe_configs_request_resource *wanted, const char *name)
{
    /* Kafka takes an empty list for all of them too, and old clients rely on it. */
    if (wanted->configuration_keys_count <= 0)
        return true;
    for (int32_t i = 0; i < wanted->configuration_keys_count; i++)
        if (strcmp(wanted->configuration_keys[i], name) == 0)
            return true;
    return false;
}

/**
 * Kafka's "" is what all nodes were given at run time, and its tools set again whatever they read
 * there. On the Unix door it is busd as it is, for who knows no node id.
 */
static bool
is_given_to_all(const struct api_request *r, const struct describe_configs_request_resource *wanted)
{
    return wanted->resource_type == RESOURCE_BROKER && wanted->resource_name[0] == '\0' &&
           r->peer->door != API_DOOR_UNIX;
}

static void
tell_given_to_all(struct describe_configs_response_result_config *config)
{
    config->config_source = SOURCE_GIVEN_TO_ALL;
    if (config->synonyms_count > 0)
        config->synonyms[0].source = SOURCE_GIVEN_TO_ALL;
}

static int
fill_configs(struct api_request *r, const struct describe_configs_request_resource *wanted,
    const struct settings *settings, struct describe_configs_response_result *out)
{
    const struct setting_table *table = settings->table;
    bool given_to_all = is_given_to_all(r, wanted);
    int rc = 0;
    for (unsigned row = 0; row < table->count && rc == 0; row++) {
        if (!is_wanted(wanted, table->rows[row].name) ||
            (given_to_all && !settings_is_set(settings, row)))
            continue;
        struct describe_configs_response_result_config *config =
            &out->configs[out->configs_count++];
        rc = fill_config(r, settings, row, config);
        if (given_to_all)
            tell_given_to_all(config);
    }
    return rc;
}

static int
fill_resource(struct api_request *r, const struct describe_configs_request_resource *wanted,
    struct describe_configs_response_result *out)
{
    struct resource resource;
    int rc = check_keys(wanted);
    if (rc == 0)
        rc = resource_find(r, wanted->resource_type, wanted->resource_name, &resource);
    if (rc == 0)
        rc = resource.topic ? peer_check_topic(r, ACL_DESCRIBE_CONFIGS, resource.topic->name,
                                  "see the settings of", true)
                            : peer_check_cluster(r, ACL_DESCRIBE_CONFIGS, "see the settings", true);
    if (rc < 0)
        return rc;
    out->configs = wire_array(&describe_configs_response_result_config_schema, &r->arena,
        resource.settings->table->count);
    return out->configs ? fill_configs(r, wanted, resource.settings, out) : -BUS_ERR_NO_MEMORY;
}

/** Describes one after the other; others have their turn in between. */
static int
describe(struct api_request *r)
{
    const struct describe_configs_request *request = r->message;
    struct describe_configs_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    while (out->results_count < request->resources_count) {
        const struct describe_configs_request_resource *wanted =
            &request->resources[out->results_count];
        struct describe_configs_response_result *result = &out->results[out->results_count++];
        result->resource_type = wanted->resource_type;
        result->resource_name = wanted->resource_name;
        int rc = fill_resource(r, wanted, result);
        if (rc == -BUS_ERR_NO_MEMORY)
            return rc;
        result->error_code = peer_error(r, rc);
        result->error_message = rc < 0 ? request_error_text(r) : NULL;
        if (out->results_count < request->resources_count && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

int
handle_describe_configs(struct api_request *r)
{
    const struct describe_configs_request *request = r->message;
    struct describe_configs_response *out = r->response;
    size_t most = NAMED_FREELY + 2 * request_cluster(r)->topic_count;
    if ((size_t)request->resources_count > most)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "the request names %d resources, and there are %zu topics: name each of them once",
            request->resources_count, request_cluster(r)->topic_count);
    out->results = wire_array(
        &describe_configs_response_result_schema, &r->arena, (size_t)request->resources_count);
    if (!out->results)
        return -BUS_ERR_NO_MEMORY;
    r->wake = describe;
    return describe(r);
}
