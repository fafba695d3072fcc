/* SPDX-License-Identifier: Apache-2.0
 * Access control lists: a sorted set of bindings such as "User:anna may write to topics with the
 * prefix orders-", and authorization against it. Enum values are Kafka's, on the wire and on disk.
 * Decisions match those of Kafka's StandardAuthorizer, which has no BUS_ACL_KEEP_DEFAULTS.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SECURITY_ACL_H
#define SECURITY_ACL_H

#include "protocol/schema.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The type of resource that an ACL applies to. */
enum acl_resource {
    ACL_RESOURCE_ANY = 1, /* filters only */
    ACL_TOPIC = 2,
    ACL_GROUP = 3,
    ACL_CLUSTER = 4,
    ACL_TRANSACTIONAL_ID = 5,
};

/** How an ACL matches resource names. */
enum acl_pattern {
    ACL_PATTERN_ANY = 1,   /* filters only */
    ACL_PATTERN_MATCH = 2, /* filters only: any pattern that matches the name */
    ACL_LITERAL = 3,       /* the exact name, or "*" for all */
    ACL_PREFIXED = 4,      /* names with this prefix */
};

/** An operation on a resource. The values are also bit positions in AuthorizedOperations. */
enum acl_operation {
    ACL_OPERATION_ANY = 1, /* filters only */
    ACL_ALL = 2,
    ACL_READ = 3,
    ACL_WRITE = 4,
    ACL_CREATE = 5,
    ACL_DELETE = 6,
    ACL_ALTER = 7,
    ACL_DESCRIBE = 8,
    ACL_CLUSTER_ACTION = 9,
    ACL_DESCRIBE_CONFIGS = 10,
    ACL_ALTER_CONFIGS = 11,
    ACL_IDEMPOTENT_WRITE = 12,
    ACL_OPERATION_LAST = ACL_IDEMPOTENT_WRITE,
};

enum acl_permission {
    ACL_PERMISSION_ANY = 1, /* filters only */
    ACL_DENY = 2,
    ACL_ALLOW = 3,
};

enum {
    ACL_NAME_BYTES_MAX = 1024,     /* resource name */
    ACL_PRINCIPAL_BYTES_MAX = 300, /* including "User:" */
    ACL_HOST_BYTES_MAX = 255,
};

/** The name of the only resource of type ACL_CLUSTER. */
#define ACL_CLUSTER_NAME "kafka-cluster"

/** The principal that matches every user. */
#define ACL_WILDCARD_PRINCIPAL "User:*"

/**
 * An ACL binding, or a filter, in which NULL and the ANY values match everything. The strings are
 * borrowed.
 */
struct acl_binding {
    enum acl_resource resource;
    enum acl_pattern pattern;
    const char *name;
    const char *principal;
    const char *host; /* "*" or a numeric address */
    enum acl_operation operation;
    enum acl_permission permission;
};

/** A binding in the set. Owns its strings. */
struct acl {
    struct uuid id;
    struct acl_binding binding;
};

struct acl_set {
    struct acl **items; /* owned; sorted by all fields of the binding; no duplicates */
    size_t count;
    size_t capacity;
};

/** Frees the set and all its ACLs. */
void acl_set_fini(struct acl_set *set);

/** Allocates an ACL with a copy of `binding`. Returns NULL if out of memory. */
struct acl *acl_new(const struct uuid *id, const struct acl_binding *binding);

/** Frees `*acl`, which may be NULL, and sets it to NULL. */
void acl_free(struct acl **acl);

/** Reserves capacity so that the next acl_set_add() cannot fail. Returns 0 or NO_MEMORY. */
int acl_set_reserve(struct acl_set *set);

/** Adds `acl` and takes ownership. It must not be a duplicate, and capacity must be reserved. */
void acl_set_add(struct acl_set *set, struct acl *acl);

/** Removes `acl` from the set. Ownership passes to the caller. */
void acl_set_remove(struct acl_set *set, struct acl *acl);

/** Returns the ACL with an equal binding (borrowed), or NULL. */
struct acl *acl_set_find(const struct acl_set *set, const struct acl_binding *binding);

/** Returns the ACL with this id (borrowed), or NULL. */
struct acl *acl_set_find_by_id(const struct acl_set *set, const struct uuid *id);

/** Validates a binding. Returns 0, or INVALID_REQUEST with the reason in the message. */
int acl_check(const struct acl_binding *binding);

/**
 * Validates the host of a new ACL. Returns 0 or INVALID_REQUEST. An address must be written as
 * inet_ntop() formats it; any other spelling would never match, not even in a Deny ACL.
 */
int acl_check_host(const char *host);

/**
 * Checks that a binding which has passed acl_check() can match a request. A new ACL must pass, but
 * a stored one is only reported by the health checks. Returns 0 or INVALID_REQUEST.
 */
int acl_check_effect(const struct acl_binding *binding);

/** Validates a filter. Returns 0 or INVALID_REQUEST. */
int acl_check_filter(const struct acl_binding *filter);

/** Returns true if `filter` matches `binding`. */
bool acl_matches(const struct acl_binding *filter, const struct acl_binding *binding);

/** An action to authorize. The strings are borrowed. */
struct acl_action {
    const char *principal; /* "User:anna" */
    const char *host;      /* a numeric address */
    enum acl_operation operation;
    enum acl_resource resource;
    const char *name;
};

/** The result of authorizing an action. */
enum acl_result {
    ACL_NO_MATCH, /* the resource has no ACLs, or none that matches or ends the defaults */
    ACL_ALLOWED,  /* an ACL allows the action and none denies it */
    ACL_DENIED,   /* an ACL denies it, or the resource has ACLs and none allows it */
};

/**
 * Authorizes an action against all ACLs. Deny overrides Allow. Allowing Read, Write, Delete or
 * Alter implies Describe; allowing AlterConfigs implies DescribeConfigs.
 */
enum acl_result acl_authorize(const struct acl_set *set, const struct acl_action *action);

/**
 * Returns true if an ACL with exactly the resource's name allows the action, and none denies it.
 */
bool acl_allows_by_name(const struct acl_set *set, const struct acl_action *action);

/** Returns true if any ACL applies to the resource, even one that keeps the default rights. */
bool acl_covers(const struct acl_set *set, enum acl_resource resource, const char *name);

/** Returns true if a Deny ACL matches the action, so that no Allow ACL can permit it. */
bool acl_has_deny(const struct acl_set *set, const struct acl_action *action);

/**
 * Returns true if the action is allowed on at least one resource of its type: some Allow ACL
 * applies that no Deny ACL covers completely. The name in `action` is ignored.
 */
bool acl_authorize_any(const struct acl_set *set, const struct acl_action *action);

/** Returns true if the principal is in a list separated by semicolons (as in Kafka) or commas. */
bool acl_lists_principal(const char *list, const char *principal);

/** Formats a binding for logs and errors: "Allow User:anna Write on topic orders-*". */
void acl_format(const struct acl_binding *binding, char *text, size_t bytes);

/** Returns a static name such as "Read", or "?" for an unknown value. */
const char *acl_operation_name(enum acl_operation operation);

/** Returns a static name such as "topic", or "?" for an unknown value. */
const char *acl_resource_name(enum acl_resource resource);

#endif
