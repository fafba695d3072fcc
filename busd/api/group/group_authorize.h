/* SPDX-License-Identifier: Apache-2.0
 * Group look-up and authorization for the group and offset requests.
 */
#ifndef API_GROUP_GROUP_AUTHORIZE_H
#define API_GROUP_GROUP_AUTHORIZE_H

#include "security/acl.h"

struct api_request;

/** Returns the group (borrowed) if it has or has had members, or else NULL. */
struct group *coordinator_find(const struct api_request *r, const char *group);

/**
 * Sets the error text for an unknown group, logs it (see api/request/missing_log.h), and returns
 * GROUP_ID_NOT_FOUND.
 */
enum bus_err coordinator_missing(const struct api_request *r, const char *group);

/**
 * Authorizes an operation on a group. It is allowed if an ACL allows it, or if no ACL applies to
 * the group and the client may read every topic that the members subscribe to, so that it could do
 * the work of any of them. Returns NONE or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_access(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Authorizes a join like coordinator_check_access(), but also checks the topics in the client's own
 * `metadata`. Otherwise it would be admitted once and rejected at the next rebalance.
 */
enum bus_err coordinator_check_join(
    const struct api_request *r, const char *group, struct bytes metadata);

/**
 * Authorizes like coordinator_check_access(), but also checks the topics for which the group has
 * committed offsets. Used before offsets are returned or deleted.
 */
enum bus_err coordinator_check_offsets(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Authorizes an operation by ACLs alone, for a client that already knows a member id. Returns NONE
 * or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_acls(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Returns false if a member subscribes to a topic that the client could no longer join with. Its
 * request must then not extend its session, or it would keep partitions that it cannot read.
 */
bool coordinator_keeps_access(
    const struct api_request *r, const char *group, const char *member_id);

/** Returns true if the client may read the topic, or if the topic does not exist. */
bool coordinator_may_read(const struct api_request *r, const char *topic);

/** Returns the wire error code for the response; see request_error_code(). */
int16_t coordinator_error_code(const struct api_request *r, enum bus_err error);

#endif
