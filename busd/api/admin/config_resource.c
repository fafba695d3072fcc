/* SPDX-License-Identifier: Apache-2.0
 * Lookup of configuration resources.
 */
#include "api/admin/config_resource.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/image.h"

#include <stdio.h>
#include <string.h>

static int
find_topic(const struct api_request *r, const char *name, struct resource *resource)
{
    const struct topic_image *topic = request_find_topic(r, name);
    if (!topic)
        return request_missing_topic(r, name);
    if (!request_may_describe(r, topic))
        return check_topic_describe(r, topic);
    *resource = (struct resource){.topic = topic, .settings = &topic->settings};
    return 0;
}

static int
find_busd(const struct api_request *r, const char *name, struct resource *resource)
{
    int32_t own = controller_node_id(r->api->deps.controller);
    char own_name[16];
    snprintf(own_name, sizeof own_name, "%d", own);
    bool everywhere = name[0] == '\0';
    if (!everywhere && strcmp(name, own_name) != 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker \"%s\" is not this broker: send the request to that broker, or use %d for this "
            "broker or \"\" for all brokers",
            name, own);
    *resource = (struct resource){
        .settings = &request_cluster(r)->settings,
        .node = everywhere ? -1 : own,
    };
    return 0;
}

int
resource_find(const struct api_request *r, int8_t type, const char *name, struct resource *resource)
{
    switch (type) {
    case RESOURCE_TOPIC:
        return find_topic(r, name, resource);
    case RESOURCE_BROKER:
        return find_busd(r, name, resource);
    default:
        return err_set(BUS_ERR_INVALID_REQUEST,
            "unsupported resource type %d: only topics (2) and brokers (4) have a configuration",
            type);
    }
}
