/* SPDX-License-Identifier: Apache-2.0
 * Authorization for groups. A group has no owner or access list of its own: unless an ACL covers
 * it, a client may use a group if it may read the topics that the group reads.
 */
#include "api/group/group_authorize.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/missing_log.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/subscription.h"
#include "metadata/image.h"

#include <stdlib.h>
#include <string.h>

/* Limits a joining member's subscription, because all its topics are checked without yielding. */
enum { JOINING_BYTES_MAX = 1 << 20 };

struct group *
coordinator_find(const struct api_request *r, const char *group)
{
    return groups_find(coordinator_groups(r->api->deps.coordinator), group);
}

enum bus_err
coordinator_missing(const struct api_request *r, const char *group)
{
    missing_log_group(r, group);
    err_set(BUS_ERR_GROUP_ID_NOT_FOUND, "group %s does not exist", group);
    return BUS_ERR_GROUP_ID_NOT_FOUND;
}

bool
coordinator_may_read(const struct api_request *r, const char *name)
{
    const struct topic_image *topic = image_find_topic(request_cluster(r), name);
    return topic ? check_topic_describe(r, topic) == 0
                 : authorize(r, ACL_DESCRIBE, ACL_TOPIC, name, true);
}

static bool
is_forbidden(void *context, const char *topic, size_t n)
{
    const struct api_request *r = context;
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    if (n >= sizeof name)
        return false;
    memcpy(name, topic, n);
    name[n] = '\0';
    return !coordinator_may_read(r, name);
}

enum bus_err
coordinator_check_acls(const struct api_request *r, const char *id, enum acl_operation operation)
{
    return authorize(r, operation, ACL_GROUP, id, true) ? BUS_ERR_NONE
                                                        : BUS_ERR_GROUP_AUTHORIZATION_FAILED;
}

enum bus_err
coordinator_check_access(const struct api_request *r, const char *id, enum acl_operation operation)
{
    enum acl_result result = authorize_query(r->api, r->session, operation, ACL_GROUP, id);
    if (result != ACL_NO_MATCH)
        return result == ACL_ALLOWED ? BUS_ERR_NONE : BUS_ERR_GROUP_AUTHORIZATION_FAILED;
    const struct group *group = coordinator_find(r, id);
    if (!group || subscription_each_topic(group, is_forbidden, (void *)r) != SUBSCRIPTION_FOUND)
        return BUS_ERR_NONE;
    return BUS_ERR_GROUP_AUTHORIZATION_FAILED;
}

enum bus_err
coordinator_check_join(const struct api_request *r, const char *id, struct bytes metadata)
{
    enum bus_err error = coordinator_check_access(r, id, ACL_READ);
    if (error || authorize_query(r->api, r->session, ACL_READ, ACL_GROUP, id) == ACL_ALLOWED)
        return error;
    if (metadata.len > JOINING_BYTES_MAX || subscription_is_too_long(metadata))
        return BUS_ERR_INVALID_REQUEST;
    enum subscription_status end = subscription_each_topic_in(metadata, is_forbidden, (void *)r);
    return end == SUBSCRIPTION_FOUND ? BUS_ERR_GROUP_AUTHORIZATION_FAILED : BUS_ERR_NONE;
}

bool
coordinator_keeps_access(const struct api_request *r, const char *id, const char *member_id)
{
    const struct group *group = coordinator_find(r, id);
    struct group_member *member = group && member_id ? group_member_find(group, member_id) : NULL;
    /* A subscription can be long, so it is checked again only after a change or a reload. */
    uint64_t changes = (uint64_t)r->api->deps.controller->applied_index + r->api->reauthorize_pass;
    if (!member || member->authorized_as_of == changes)
        return true;
    if (group->protocol_type && strcmp(group->protocol_type, SUBSCRIPTION_CONSUMER) == 0 &&
        authorize_query(r->api, r->session, ACL_READ, ACL_GROUP, id) != ACL_ALLOWED &&
        subscription_each_topic_in(member->protocols[0].metadata, is_forbidden, (void *)r) ==
            SUBSCRIPTION_FOUND)
        return false;
    member->authorized_as_of = changes;
    return true;
}

static int
check_position(
    void *context, const char *topic, int32_t partition, const struct offsets_position *position)
{
    (void)partition;
    (void)position;
    return coordinator_may_read(context, topic) ? 0 : -BUS_ERR_GROUP_AUTHORIZATION_FAILED;
}

enum bus_err
coordinator_check_offsets(const struct api_request *r, const char *id, enum acl_operation operation)
{
    enum bus_err error = coordinator_check_access(r, id, operation);
    if (error || authorize_query(r->api, r->session, operation, ACL_GROUP, id) == ACL_ALLOWED)
        return error;
    int rc = offsets_each(r->api->deps.offsets, id, check_position, (void *)r);
    return rc == 0 ? BUS_ERR_NONE : (enum bus_err) - rc;
}

int16_t
coordinator_error_code(const struct api_request *r, enum bus_err error)
{
    return request_error_code(r, (int)error);
}
