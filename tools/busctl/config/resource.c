/* SPDX-License-Identifier: Apache-2.0
 * Reads and changes the settings of a topic, a group, one broker or all brokers.
 */
#include "busctl/config/resource.h"

int
resource_parse(const struct opts *opts, int kind, struct resource *resource)
{
    int64_t node = -1;
    if (resource->kind != RESOURCE_BUSD)
        return ctl_usage(opts->ctl, "only one --topic, --group or --broker may be given");

    int code =
        kind == RESOURCE_BROKER ? opts_number(opts, "--broker", 0, INT32_MAX, &node) : CTL_OK;
    *resource = (struct resource){(enum resource_kind)kind, opts->value, (int32_t)node};
    return code;
}

static int
report(struct ctl *ctl, const struct resource *resource, int rc)
{
    return ctl_fail_bus(ctl, rc, resource->kind == RESOURCE_TOPIC ? resource->name : NULL);
}

int
resource_fetch(struct ctl *ctl, struct bus *bus, const struct resource *resource,
    struct bus_settings **settings)
{
    int rc;
    if (resource->kind == RESOURCE_GROUP)
        rc = bus_group_settings_fetch(bus, resource->name, settings);
    else if (resource->kind == RESOURCE_BROKER)
        rc = bus_broker_settings_fetch(bus, resource->node, settings);
    else
        rc = bus_settings_fetch(bus, resource->name, settings);
    return rc < 0 ? report(ctl, resource, rc) : CTL_OK;
}

int
resource_alter(struct ctl *ctl, struct bus *bus, const struct resource *resource,
    const struct opt_settings *settings)
{
    const char *kind = "broker";
    int rc;
    if (resource->kind == RESOURCE_TOPIC) {
        kind = "topic";
        rc = bus_topic_alter(bus, resource->name, settings->items, settings->count);
    } else if (resource->kind == RESOURCE_GROUP) {
        kind = "group";
        rc = bus_group_settings_alter(bus, resource->name, settings->items, settings->count);
    } else if (resource->kind == RESOURCE_BROKER) {
        rc = bus_broker_settings_alter(bus, resource->node, settings->items, settings->count);
    } else {
        rc = bus_settings_alter(bus, settings->items, settings->count);
    }

    return rc < 0 ? report(ctl, resource, rc)
                  : ctl_done_settings(ctl, kind, resource->name, settings->items, settings->count);
}
