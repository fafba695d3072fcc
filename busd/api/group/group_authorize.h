/* SPDX-License-Identifier: Apache-2.0
 * Group look-up and authorization for the group and offset requests.
 */
#ifndef API_GROUP_GROUP_AUTHORIZE_H
#define API_GROUP_GROUP_AUTHORIZE_H

#include "security/acl.h"

struct api_request;
struct consumer_names;
struct group;
struct group_join;
struct group_member_ref;
struct share_group;

/** Returns the group (borrowed) if it has or has had members, or else NULL. */
struct group *coordinator_find(const struct api_request *r, const char *group);

/** Returns the share group (borrowed) unless it is missing or being deleted, or else NULL. */
struct share_group *coordinator_find_share(const struct api_request *r, const char *group);

/**
 * The first check of every request for a group. Returns NONE if the group can be served,
 * INVALID_GROUP_ID, which it logs, if the id is too long, or else the error of coordinator_ready().
 */
enum bus_err coordinator_check_any_group(const struct api_request *r, const char *group);

/**
 * Like coordinator_check_any_group(), but returns GROUP_ID_NOT_FOUND for a share group, or
 * GROUP_AUTHORIZATION_FAILED if the client may not see it. Logs the reason for either.
 */
enum bus_err coordinator_check_group(const struct api_request *r, const char *group);

/** Like coordinator_check_group(), but rejects the groups of all other types instead. */
enum bus_err coordinator_check_share_group(const struct api_request *r, const char *group);

/**
 * Returns GROUP_ID_NOT_FOUND for a group that is missing or of another type, with an error text
 * that says which. The client must be allowed to see the group.
 */
enum bus_err coordinator_not_found(const struct api_request *r, const char *group);

/** Like coordinator_not_found(), but logs a missing group; see api/request/missing_log.h. */
enum bus_err coordinator_missing(const struct api_request *r, const char *group);

/**
 * Authorizes an operation on a group. It is allowed if an ACL allows it, or if no ACL applies to
 * the group and the client may read every topic that the members subscribe to, so that it could do
 * the work of any of them. ACL_READ is also allowed on a classic group of only its own members.
 * A group without members is hidden if all its offsets are, and ACL_READ on it needs the right to
 * read all their topics. All but ACL_DESCRIBE on a lock needs the right to write the table of the
 * locks. Returns NONE or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_access(
    const struct api_request *r, const char *group, enum acl_operation operation);

/** Returns true if coordinator_check_access() would succeed. For listings: it logs nothing. */
bool coordinator_allows(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Returns true if the client may see the subscriptions and assignments of a classic group. As in
 * Kafka, an ACL on the group is enough, but it does not override the access.* settings.
 */
bool coordinator_shows_classic_topics(const struct api_request *r, const struct group *group);

/** Rejects an operation on a group with deny_operation(). Returns GROUP_AUTHORIZATION_FAILED. */
enum bus_err coordinator_deny(
    const struct api_request *r, const char *group, enum acl_operation operation);

/** Checks coordinator_may_read(). Returns 0 or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED. */
int coordinator_check_read(const struct api_request *r, const char *topic);

/**
 * Authorizes a join like coordinator_check_access(), but also checks the topics of its first
 * protocol. The client must be allowed to read them or, in a classic group without other users, to
 * describe them. Sets join->has_closed_topic.
 */
enum bus_err coordinator_check_join(const struct api_request *r, struct group_join *join);

/**
 * Authorizes like coordinator_check_access(), but also checks the topics for which the group has
 * committed offsets. Used before offsets are returned or deleted.
 */
enum bus_err coordinator_check_offsets(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Authorizes a request in the name of a member; knowing its ids is not enough. Unless an ACL covers
 * the group, the client must have the principal that joined, or may read the member's topics.
 * Returns NONE, also if there is no such member, or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_member(
    const struct api_request *r, const struct group_member_ref *ref);

/**
 * Checks that a member of a consumer group may subscribe to these topics. It must be allowed to
 * describe them, and to read them unless an ACL lets it use the group. Returns 0 or
 * -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int coordinator_check_topics(
    const struct api_request *r, const char *group, const struct consumer_names *topics);

/** Returns a number above 0 that changes whenever the topics or the rights of a client may have. */
uint64_t coordinator_rights_version(const struct api_request *r);

/** Returns the client's value for group_join.principal_hash, which is never 0. */
uint64_t coordinator_principal_hash(const struct api_request *r);

/**
 * Returns true if the client's rights on the topics that the members subscribe to suffice for the
 * operation, whatever the ACLs of the group say.
 */
bool coordinator_allows_topics(
    const struct api_request *r, const struct group *group, enum acl_operation operation);

/** Like coordinator_allows_topics(), for a share group. */
bool coordinator_allows_share_topics(
    const struct api_request *r, const struct share_group *group, enum acl_operation operation);

/**
 * Checks that the client may make a share group read a topic. If the topic is new to the group, its
 * records gain a way into the dead-letter topic, so the client must be allowed to write there,
 * unless the topic is its origin or an ACL lets the client use the group. Returns 0,
 * -BUS_ERR_GROUP_AUTHORIZATION_FAILED or the error of check_topic_shareable().
 */
int coordinator_check_share_topic(
    const struct api_request *r, const char *group, const char *topic);

/**
 * Authorizes an operation by ACLs alone, for a response that has nothing about the members. Returns
 * NONE or GROUP_AUTHORIZATION_FAILED.
 */
enum bus_err coordinator_check_acls(
    const struct api_request *r, const char *group, enum acl_operation operation);

/**
 * Returns false if a classic member subscribes to a topic that the client could no longer join
 * with. Its request must then not extend its session, or it would keep partitions that it cannot
 * read.
 */
bool coordinator_keeps_access(
    const struct api_request *r, const char *group, const char *member_id);

/** Returns true if the client may read the topic, or if the topic does not exist. */
bool coordinator_may_read(const struct api_request *r, const char *topic);

/** Returns the wire error code for the response; see request_error_code(). */
int16_t coordinator_error_code(const struct api_request *r, enum bus_err error);

#endif
