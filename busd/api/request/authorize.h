/* SPDX-License-Identifier: Apache-2.0
 * Authorization. On every listener, a decision is made in this order:
 *
 * - Super users may do everything. These are the principals in super.users, and clients of the Unix
 *   socket that run as root, as busd's own user or in the group shmbus-admin.
 * - Monitors, the members of shmbus-monitor, may describe every topic, group and transactional id.
 * - Otherwise the ACLs decide (security/acl.h).
 * - If no ACL covers the resource, or its ACLs keep the defaults and none of them matches,
 *   allow.everyone.if.no.acl.found applies:
 *
 *                             false     auto                              true
 *       Unix socket           nothing   the handler's default             the handler's default
 *       ... only a monitor    nothing   its roles                         its roles
 *       TCP, with a login     nothing   its roles                         everything
 *       TCP, without one      nothing   all but managing the cluster      everything
 *       ... of an admin's uid nothing   everything                        everything
 *
 * A client has a role if the access.* settings of a topic name it. It may then describe the topic,
 * and read or write it as they say.
 *
 * A topic's access.* settings further restrict access to its records; see request_access().
 * Reply topics and dead-letter topics also have the rights of other topics; see inherit.h.
 * These functions log nothing; a handler that rejects a request uses api/request/denial.h.
 */
#ifndef API_REQUEST_AUTHORIZE_H
#define API_REQUEST_AUTHORIZE_H

#include "security/acl.h"

#include <stdbool.h>

struct topic_access;
struct access_client;
struct api;
struct remote_client;
struct session;
struct socket_owner;
struct api_request;
struct topic_image;

/** The system group whose members are super users. */
#define ADMIN_GROUP "shmbus-admin"

/** The other system groups whose members may connect to the system service. */
#define CLIENT_GROUP "shmbus"
#define DIRECT_GROUP "shmbus-direct"
#define MONITOR_GROUP "shmbus-monitor"

/**
 * Returns the session's principal, such as "User:anna". On the Unix socket this is the login name,
 * which is looked up on first use. Borrowed.
 */
const char *authorize_principal(const struct api *api, struct session *session);

/** Returns the principal without "User:" (borrowed), or NULL for a TCP client without a login. */
const char *authorize_user_name(const struct api *api, struct session *session);

/** Returns the session's identity in the form used by the access.* settings. Borrows from it. */
struct access_client authorize_credentials(const struct api *api, struct session *session);

/** Returns true if the client is in the named system group. A TCP client is in no group. */
bool authorize_is_member(const struct api *api, const struct session *session, const char *group);

/**
 * Checks that the password with which the session has logged in, if any, is still valid. Returns 0
 * or SASL_AUTHENTICATION_FAILED, after which the connection must be closed.
 */
int authorize_check_login(const struct api *api, const struct session *session);

/** Returns true if the session belongs to a super user. */
bool authorize_is_super(const struct api *api, struct session *session);

/** Returns true if the client is in MONITOR_GROUP on its own host. */
bool authorize_is_monitor(const struct api *api, const struct session *session);

/** Returns true for a super user or a monitor, from which no name, offset or problem is hidden. */
bool authorize_sees_all(const struct api *api, struct session *session);

/**
 * Copies up to `max` of the session's groups to `gids`, and returns their number. Of a long list,
 * those come first that give rights to `topic`, or to any topic if that is NULL.
 */
int authorize_select_groups(const struct api *api, const struct session *session,
    const struct topic_image *topic, uint32_t *gids, int max);

/**
 * Describes a client of the Unix socket for another broker. A group without a name is called by its
 * number, as a user is. The caller frees client->groups. Returns 0 or NO_MEMORY. Blocks: to look up
 * the groups.
 */
int authorize_describe(
    const struct api *api, const struct session *session, struct remote_client *client);

/**
 * Fills in the groups of the session's uid from the user database. The caller frees them. Blocks:
 * for the lookup.
 */
void authorize_load_groups(const struct api *api, struct session *session);

/**
 * Returns the owner of a TCP client's socket (borrowed), which only decides whether a client
 * without a login may manage a cluster that has no ACL. Blocks: on first use, to look up the user.
 */
const struct socket_owner *authorize_socket_owner(const struct api *api, struct session *session);

/** Returns true if allow.everyone.if.no.acl.found is false. */
bool authorize_is_strict(const struct api *api);

/** Returns an operation of the session as the ACLs see it. Borrows from `session` and `name`. */
struct acl_action authorize_action(const struct api *api, struct session *session,
    enum acl_operation operation, enum acl_resource resource, const char *name);

/** Returns true if super.users lists the principal of the SASL user `name`. */
bool authorize_names_super_user(const struct api *api, const char *name);

/**
 * Evaluates the ACLs for an operation. ACL_NO_MATCH leaves the decision to the handler; it becomes
 * ACL_DENIED for a client that gets nothing without an ACL.
 */
enum acl_result authorize_query(const struct api *api, struct session *session,
    enum acl_operation operation, enum acl_resource resource, const char *name);

/**
 * Returns true if the operation is allowed. If no ACL covers the resource, the table above
 * applies, in which `by_default` is the handler's default.
 */
bool authorize(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, const char *name, bool by_default);

/**
 * Returns true if the operation is allowed on at least one topic or group; `by_default` applies if
 * there are no ACLs.
 */
bool authorize_any(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, bool by_default);

/** Returns the access to a topic's records that its access.* settings allow, ignoring ACLs. */
struct topic_access authorize_by_settings(
    const struct api *api, struct session *session, const struct topic_image *topic);

/** Returns the session's access to the records of a topic. */
struct topic_access authorize_topic(
    const struct api *api, struct session *session, const struct topic_image *topic);

/**
 * Returns true if the session may write to a dead-letter topic, whatever its access.sources has.
 * Otherwise the first letter of one group could stop those of the others.
 */
bool authorize_letters_in(
    const struct api *api, struct session *session, const struct topic_image *topic);

/**
 * Returns false if the operation would create, change or delete a topic for the replies or the dead
 * letters of one that is closed to the client. authorize() includes this check.
 */
bool authorize_by_origins(
    const struct api_request *r, enum acl_operation operation, const char *topic);

#endif
