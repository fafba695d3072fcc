/* SPDX-License-Identifier: Apache-2.0
 * ListConfigResources (KIP-1142): names the topics, the brokers, and the groups that have settings.
 * Version 0 lists only subscriptions to client metrics, of which busd has none.
 */
#include "api/admin/config_resource.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "metadata/image.h"
#include "protocol/wire.h"

#include <inttypes.h>
#include <string.h>

enum {
    ALL_TYPES = RESOURCE_TOPIC | RESOURCE_BROKER | RESOURCE_BROKER_LOGGER |
                RESOURCE_CLIENT_METRICS | RESOURCE_GROUP
};

/** Returns the requested types as a set, since Kafka's codes are bits, or UNSUPPORTED_VERSION. */
static int
requested_types(const struct api_request *r)
{
    const struct list_config_resources_request *request = r->message;
    if (r->header.api_version == 0)
        return RESOURCE_CLIENT_METRICS;

    int types = 0;
    for (int32_t i = 0; i < request->resource_types_count; i++) {
        int type = request->resource_types[i];
        if (!(type & ALL_TYPES) || (type & (type - 1)))
            return err_set(BUS_ERR_UNSUPPORTED_VERSION, "unknown resource type %d", type);
        types |= type;
    }
    return types ? types : ALL_TYPES;
}

/** `name` is NULL if its allocation has failed. */
static int
add_resource(struct api_request *r, enum resource_type type, const char *name)
{
    struct list_config_resources_response *out = r->response;
    if (!name)
        return -BUS_ERR_NO_MEMORY;
    out->config_resources[out->config_resources_count++] =
        (struct list_config_resources_response_config_resource){
            .resource_name = name, .resource_type = (int8_t)type};
    return 0;
}

/**
 * Returns true if a topic may hide a group from the client. Only the group's coordinator knows
 * which topics it reads, but any broker answers this request.
 */
static bool
may_have_hidden_groups(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (!topic_name_is_internal(topic->name) && !request_may_see_offsets(r, topic))
            return true;
    }
    return false;
}

static int
list_resources(struct api_request *r, int types)
{
    const struct metadata_image *image = request_cluster(r);
    struct list_config_resources_response *out = r->response;
    size_t groups = types & RESOURCE_GROUP ? image->group_settings.count : 0;
    size_t brokers = types & RESOURCE_BROKER ? image->node_count : 0;
    size_t topics = types & RESOURCE_TOPIC ? image->topic_count : 0;
    out->config_resources = wire_array(&list_config_resources_response_config_resource_schema,
        &r->arena, groups + brokers + topics);
    int rc = out->config_resources ? 0 : -BUS_ERR_NO_MEMORY;

    /* The topics of a group are unknown here. So if any topic is hidden from the client, a group is
     * listed only by an ACL. An ACL on the cluster lists all groups, but does not override the
     * access.* settings: it counts only if those hide no topic from the client. */
    bool needs_acl = groups > 0 && may_have_hidden_groups(r);
    bool sees_all =
        request_has_cluster_acl(r, ACL_DESCRIBE_CONFIGS) && !request_has_closed_topic(r);
    for (size_t i = 0; rc == 0 && i < groups; i++) {
        const char *name = image->group_settings.items[i]->name;
        enum acl_result result =
            authorize_query(r->api, r->session, ACL_DESCRIBE_CONFIGS, ACL_GROUP, name);
        if (sees_all || result == ACL_ALLOWED || (result == ACL_NO_MATCH && !needs_acl))
            rc = add_resource(r, RESOURCE_GROUP, name);
    }

    for (size_t i = 0; rc == 0 && i < brokers; i++)
        rc = add_resource(
            r, RESOURCE_BROKER, arena_format(&r->arena, "%" PRId32, image->nodes[i].id));

    for (size_t i = 0; rc == 0 && i < topics; i++)
        if (request_may_list(r, ACL_DESCRIBE_CONFIGS, image_topic_at(image, i)))
            rc = add_resource(r, RESOURCE_TOPIC, image_topic_at(image, i)->name);
    return rc;
}

int
handle_list_config_resources(struct api_request *r)
{
    struct list_config_resources_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE_CONFIGS, "list the resources with settings", true);
    if (rc == 0)
        rc = requested_types(r);
    if (rc >= 0)
        rc = list_resources(r, rc);
    if (rc == -BUS_ERR_NO_MEMORY)
        return rc;
    out->error_code = request_error_code(r, rc);
    return HANDLED_DONE;
}
