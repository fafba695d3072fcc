/* SPDX-License-Identifier: Apache-2.0
 * What the user that requests a status may see. A status is also served over HTTP, but the rules
 * must be those of requests, so a viewer wraps the session in a request that has no message.
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_VIEWER_H
#define API_STATUS_VIEWER_H

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "api/txn/txn_request.h"

/** Initialize `api` and `session` of the request. Without a session, it may see everything. */
struct viewer {
    struct api_request request;
};

/** Returns true for a monitor, or for the Describe operation; see authorize() for `by_default`. */
static inline bool
viewer_may_describe(
    const struct viewer *viewer, enum acl_resource resource, const char *name, bool by_default)
{
    const struct api_request *r = &viewer->request;
    return !r->session || authorize_is_monitor(r->api, r->session) ||
           authorize(r, ACL_DESCRIBE, resource, name, by_default);
}

/**
 * Returns true if the viewer may see the group of a client. For another user's client that takes an
 * ACL, even over TCP, because the group may read hidden topics.
 */
static inline bool
viewer_sees_group(const struct viewer *viewer, const char *group, bool is_own_client)
{
    const struct api_request *r = &viewer->request;
    enum acl_result result =
        r->session ? authorize_query(r->api, r->session, ACL_DESCRIBE, ACL_GROUP, group)
                   : ACL_ALLOWED;
    return result == ACL_ALLOWED || (result == ACL_NO_MATCH && is_own_client);
}

/** Returns true if the viewer may describe a transactional id that this broker coordinates. */
static inline bool
viewer_sees_transactional_id(const struct viewer *viewer, const char *id)
{
    return !viewer->request.session || txn_request_may_describe(&viewer->request, id);
}

/** Returns true if the viewer may know that a topic exists. */
static inline bool
viewer_sees_topic(const struct viewer *viewer, const struct topic_image *topic)
{
    return !viewer->request.session || request_may_describe(&viewer->request, topic);
}

/** Returns true if the viewer may know the offsets of a topic. */
static inline bool
viewer_sees_offsets(const struct viewer *viewer, const struct topic_image *topic)
{
    return !viewer->request.session || request_may_see_offsets(&viewer->request, topic);
}

#endif
