/* SPDX-License-Identifier: Apache-2.0
 * Who may do what. Three things have a say, on every door:
 *
 * - some may do everything: on the Unix door busd's own user, root and the group shmbus-admin;
 *   those of super.users;
 * - the access rules (security/acl.h);
 * - where no rule is about a resource: allow.everyone.if.no.acl.found, and the rule of the handler.
 *
 * A topic's settings access.* bound what comes out for records (peer_access()).
 */
#ifndef API_REQUEST_AUTHORIZE_H
#define API_REQUEST_AUTHORIZE_H

#include "security/acl.h"

#include <stdbool.h>

struct topic_access;
struct access_client;
struct api;
struct session;
struct api_request;
struct topic_image;

/** The group whose members may administer. */
#define ADMIN_GROUP "shmbus-admin"

/** "User:anna"; on the Unix door the login name, looked for at the first call. Borrowed. */
const char *authorize_principal(const struct api *api, struct session *session);

/** The peer as the access.* settings see it. Borrows. */
struct access_client authorize_credentials(const struct api *api, struct session *session);

/** Whether the peer may do everything. */
bool authorize_is_super(const struct api *api, struct session *session);

/**
 * What the rules say to the peer who wants to do this. ACL_SILENT: whatever the handler says.
 * (Where allow.everyone.if.no.acl.found is false, silence is ACL_DENIED.)
 */
enum acl_result authorize_query(const struct api *api, struct session *session,
    enum acl_operation operation, enum acl_resource resource, const char *name);

/** Whether the peer may do it; `otherwise` counts where no rule is about the resource. */
bool authorize(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, const char *name, bool by_default);

/** Whether the peer may do this to some topic; `otherwise` counts where there are no rules. */
bool authorize_any_topic(
    const struct api_request *r, enum acl_operation operation, bool by_default);

/** What a peer may do with the topic. */
struct topic_access authorize_topic(
    const struct api *api, struct session *session, const struct topic_image *topic);

#endif
