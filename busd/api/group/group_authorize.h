/* SPDX-License-Identifier: Apache-2.0
 * Group look-up and authorization for the group and offset requests.
 */
#ifndef API_GROUP_GROUP_AUTHORIZE_H
#define API_GROUP_GROUP_AUTHORIZE_H

#include "base/err.h"
#include "security/acl.h"

struct api_request;

/** The group as far as it has, or had, members; NULL otherwise. Borrowed. */
struct group *coordinator_find(const struct api_request *r, const char *group);

/** The failure for a group that nobody knows: GROUP_ID_NOT_FOUND, with the error text set. The
 * trace tells of it; see api/request/missing_log.h. */
enum bus_err coordinator_missing(const struct api_request *r, const char *group);

/**
 * Whether the peer may take part in what the group does: an access rule says so, or none is about
 * the group and it may read every topic that the members read, so that it could do the work of each
 * of them. NONE or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_access(
    const struct api_request *r, const char *group, enum acl_operation operation);

/** The same for who comes to the group to read what `metadata` says: else he would be let in once,
 * and be refused when the others join anew. */
enum bus_err coordinator_check_join(
    const struct api_request *r, const char *group, struct bytes metadata);

/** The same for what the group has committed, too: before that is shown or deleted. */
enum bus_err coordinator_check_offsets(
    const struct api_request *r, const char *group, enum acl_operation operation);

/** Whether the access rules alone let the peer do it; for who knows the id of a member already.
 * NONE or GROUP_AUTHORIZATION_FAILED. */
enum bus_err coordinator_check_acls(
    const struct api_request *r, const char *group, enum acl_operation operation);

/** Whether the peer may read the topic of this name; true when there is no such topic. */
bool coordinator_may_read(const struct api_request *r, const char *topic);

/** The error code as the answer has it; see peer_error(). */
int16_t coordinator_error_code(const struct api_request *r, enum bus_err error);

#endif
