/* SPDX-License-Identifier: Apache-2.0
 * The views of the settings of a topic and of a group. They follow the rules of DescribeConfigs.
 */
#include "api/admin/config_resource.h"
#include "console/view.h"
#include "metadata/image.h"
#include "text/units.h"

static const char *
source_name(enum setting_source source)
{
    switch (source) {
    case SETTING_FROM_TOPIC:
    case SETTING_FROM_GROUP:
        return "own";
    case SETTING_FROM_DEFAULT:
        return "default";
    default:
        return "broker";
    }
}

static json_t *
describe_setting(const struct resource *resource, unsigned id)
{
    const struct setting_def *def = &resource->settings.table->defs[id];
    char buffer[SETTING_FORMAT_BYTES];
    const char *value = resource->topic ? topic_format_setting(resource->topic, id, buffer)
                                        : settings_format(&resource->settings, id, buffer);

    return json_pack("{ss so ss ss ss}", "name", def->name, "value",
        view_text(units_display(value)), "unit", def->unit, "source",
        source_name(settings_source(&resource->settings, id)), "description", def->description);
}

static int
list_settings(struct view *view, int8_t type)
{
    const char *name = view->query->topic;
    struct resource resource;
    int rc = resource_authorize(&view->request, ACL_DESCRIBE_CONFIGS, type, name);
    if (rc == 0)
        rc = resource_find(&view->request, type, name, &resource);
    if (rc != 0)
        return rc;

    json_t *settings = view_set(view, view->page, "settings", json_array());
    for (unsigned id = 0; id < resource.settings.table->count; id++)
        view_append(view, settings, describe_setting(&resource, id));
    return 0;
}

int
view_topic_settings(struct view *view)
{
    return list_settings(view, RESOURCE_TOPIC);
}

int
view_group_settings(struct view *view)
{
    return list_settings(view, RESOURCE_GROUP);
}
