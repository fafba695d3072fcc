/* SPDX-License-Identifier: Apache-2.0
 * Compares a declaration with what exists; see declaration.h.
 */
#include "api/admin/declaration.h"

#include "api/admin/config_resource.h"
#include "api/request/authorize.h"
#include "api/request/request.h"
#include "base/err.h"
#include "config/setting_value.h"
#include "metadata/image.h"
#include "protocol/messages.h"

#include <stdio.h>
#include <string.h>

struct comparison {
    const struct topic_image *topic; /* NULL for a group */
    const struct settings *actual;
    struct settings declared; /* owned; has the same defaults as `actual` */
    bool shows_values;        /* the client may read the actual settings */
    char differences[ERR_TEXT_BYTES_MAX];
};

static void
comparison_init(struct comparison *c, const struct settings *actual, bool shows_values)
{
    *c = (struct comparison){.actual = actual, .shows_values = shows_values};
    settings_init(&c->declared, actual->table, actual->source, actual->parent);
}

/** Frees the comparison and, unless `rc` is an error, copies its list. Returns 0 or an error. */
static int
comparison_end(struct api_request *r, struct comparison *c, int rc, const char **differences)
{
    settings_fini(&c->declared);
    if (rc < 0)
        return rc;

    *differences = arena_string(&r->arena, c->differences, strlen(c->differences));
    return *differences ? 0 : -BUS_ERR_NO_MEMORY;
}

/** Adds a declared setting; a NULL value is the default. Returns its id, or an error. */
static int
declare_setting(struct comparison *c, const char *name, const char *value)
{
    int id = settings_find(c->declared.table, name);
    if (id < 0 || !value)
        return id;

    int rc = settings_set(&c->declared, (unsigned)id, value);
    return rc < 0 ? rc : id;
}

static const char *
format_actual(const struct comparison *c, unsigned id, char buffer[SETTING_FORMAT_BYTES])
{
    if (c->topic)
        return topic_format_setting(c->topic, id, buffer);
    return settings_format(c->actual, id, buffer);
}

static bool
is_subset(const char *items, const char *list)
{
    while (*items) {
        size_t length = strcspn(items, ",");
        if (!setting_list_has(list, items, length))
            return false;
        items += length + (items[length] == ',');
    }
    return true;
}

static bool
is_as_declared(const struct comparison *c, unsigned id)
{
    if (!settings_is_set(c->actual, id) && !settings_is_set(&c->declared, id))
        return true;

    char buffers[2][SETTING_FORMAT_BYTES];
    const char *actual = format_actual(c, id, buffers[0]);
    const char *declared = settings_format(&c->declared, id, buffers[1]);

    /* The order of a list has no meaning. But a list of replicas can be too long for a quadratic
     * comparison on the event loop. */
    const struct setting_def *def = &c->actual->table->defs[id];
    if (def->type == SETTING_LIST && strcmp(def->unit, "replica") != 0)
        return is_subset(actual, declared) && is_subset(declared, actual);
    return strcmp(actual, declared) == 0;
}

/** Appends to the list, as far as it has room. */
static void
list_difference(struct comparison *c, const char *name, const char *actual, const char *declared)
{
    size_t used = strlen(c->differences);
    snprintf(c->differences + used, sizeof c->differences - used, "%s%s=%.100s instead of %.100s",
        used > 0 ? ", " : "", name, actual, declared);
}

static void
list_setting(struct comparison *c, unsigned id)
{
    char buffers[2][SETTING_FORMAT_BYTES];
    const char *actual = c->shows_values ? format_actual(c, id, buffers[0]) : "(hidden)";
    list_difference(
        c, c->actual->table->defs[id].name, actual, settings_format(&c->declared, id, buffers[1]));
}

/* ---- topics ---------------------------------------------------------------------------------- */

/** Lists a count that differs, unless the declaration leaves it to busd. Returns true if so. */
static bool
compare_count(struct comparison *c, const char *name, int actual, int declared)
{
    if (declared == -1 || declared == actual)
        return false;

    char texts[2][SETTING_FORMAT_BYTES];
    snprintf(texts[0], sizeof texts[0], "%d", actual);
    snprintf(texts[1], sizeof texts[1], "%d", declared);
    list_difference(c, name, texts[0], texts[1]);
    return true;
}

static void
compare_counts(struct comparison *c, const struct create_topics_request_topic *declared)
{
    compare_count(c, "partitions", c->topic->partition_count, declared->num_partitions);

    for (int32_t i = 0; i < c->topic->partition_count; i++) {
        const struct partition_info *partition = &c->topic->partitions[i];
        int replicas = partition->replica_count - partition->adding_count;
        if (compare_count(c, "replicas", replicas, declared->replication_factor))
            break;
    }
}

/** Returns true if a setting, which differs, could lose records that the program expects to stay.
 */
static bool
risks_records(const struct comparison *c, unsigned id)
{
    switch (id) {
    case TOPIC_CLEANUP_POLICY:
        return true;
    case TOPIC_STORAGE_TYPE:
        return settings_int(c->actual, id) == TOPIC_STORAGE_MEMORY;
    case TOPIC_FLUSH_ON_ACK:
        return !settings_bool(c->actual, id);
    case TOPIC_FLUSH_MS:
    case TOPIC_FLUSH_MESSAGES:
        return settings_int(c->actual, id) == INT64_MAX;
    default:
        return false;
    }
}

static bool
controls_access(unsigned id)
{
    const char *name = setting_table_topic.defs[id].name;
    return strstr(name, "access.") == name || id == TOPIC_DEAD_LETTER_ENABLE;
}

/** Lists a setting if it differs. Returns 0, or the error for a conflict. */
static int
compare_topic_setting(struct comparison *c, unsigned id, bool is_named)
{
    if (is_as_declared(c, id))
        return 0;

    /* A program declares a topic on disk by not requesting memory. Any other setting that it does
     * not name is the operator's choice, and is listed only if it puts records at risk. */
    bool is_declared = is_named || id == TOPIC_STORAGE_TYPE;
    if (is_declared && (risks_records(c, id) || controls_access(id))) {
        c->differences[0] = '\0';
        list_setting(c, id);
        return err_set(BUS_ERR_TOPIC_ALREADY_EXISTS,
            "it already exists with %s: declare it that way, or %s it", c->differences,
            id == TOPIC_STORAGE_TYPE ? "delete" : "alter");
    }

    if (is_named || risks_records(c, id))
        list_setting(c, id);
    return 0;
}

int
declaration_compare_topic(struct api_request *r, const struct topic_image *topic,
    const struct create_topics_request_topic *declared, const char **differences)
{
    if (declared->configs_count > METADATA_SETTINGS_MAX)
        return err_set(
            BUS_ERR_INVALID_CONFIG, "too many settings: the maximum is %d", METADATA_SETTINGS_MAX);

    struct comparison c;
    comparison_init(
        &c, &topic->settings, authorize(r, ACL_DESCRIBE_CONFIGS, ACL_TOPIC, topic->name, true));
    c.topic = topic;

    bool is_named[TOPIC_SETTINGS] = {false};
    for (int32_t i = 0; i < declared->configs_count; i++) {
        int id = declare_setting(&c, declared->configs[i].name, declared->configs[i].value);
        if (id < 0)
            return comparison_end(r, &c, id, differences);
        is_named[id] = true;
    }

    /* A topic does not inherit the default storage type, but gets a copy when it is created. */
    int rc = 0;
    if (!settings_is_set(&c.declared, TOPIC_STORAGE_TYPE) &&
        settings_int(&request_cluster(r)->settings, BROKER_TOPIC_STORAGE_TYPE) ==
            TOPIC_STORAGE_MEMORY)
        rc = settings_set(&c.declared, TOPIC_STORAGE_TYPE, "memory");

    compare_counts(&c, declared);
    for (unsigned id = 0; id < TOPIC_SETTINGS && rc == 0; id++)
        rc = compare_topic_setting(&c, id, is_named[id]);
    return comparison_end(r, &c, rc, differences);
}

/* ---- groups ---------------------------------------------------------------------------------- */

int
declaration_filter_changes(struct api_request *r, const struct resource *group,
    struct setting_change *changes, size_t *count, const char **differences)
{
    bool may_alter = authorize(r, ACL_ALTER_CONFIGS, ACL_GROUP, group->name, false);
    struct comparison c;
    comparison_init(
        &c, &group->settings, authorize(r, ACL_DESCRIBE_CONFIGS, ACL_GROUP, group->name, true));

    size_t kept = 0;
    for (size_t i = 0; i < *count; i++) {
        int found = declare_setting(&c, changes[i].name, changes[i].value);
        if (found < 0)
            return comparison_end(r, &c, found, differences);

        /* A worker that starts first gives the group implicit defaults. The declaration replaces
         * those, or the settings would depend on the order in which the programs start. */
        unsigned id = (unsigned)found;
        bool was_chosen = settings_is_set(c.actual, id) && !settings_is_implicit(c.actual, id);
        if (may_alter && !was_chosen)
            changes[kept++] = changes[i];
        else if (!is_as_declared(&c, id))
            list_setting(&c, id);
    }

    *count = kept;
    return comparison_end(r, &c, 0, differences);
}
