/* SPDX-License-Identifier: Apache-2.0
 * libbus: administration of SCRAM users and ACLs.
 *
 * Users are for network clients that authenticate with SASL/SCRAM. ACLs apply to all clients on
 * every listener. The caller must be an administrator, or an ACL must allow it Alter (for changes)
 * or Describe (for listing) on the cluster. See <bus/admin.h> for thread safety and blocking.
 */
#ifndef BUS_SECURITY_H
#define BUS_SECURITY_H

#include <bus/client.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ---- users ---------------------------------------------------------------------------------- */

/** A SCRAM mechanism. The values are Kafka's. */
enum bus_mechanism {
    BUS_SCRAM_SHA_256 = 1,
    BUS_SCRAM_SHA_512 = 2,
};

/**
 * A SCRAM credential. The caller salts the password, so that the password itself is never sent.
 * `salted` is the result of PBKDF2 with the HMAC of the mechanism's hash, and has the length of
 * that hash (32 or 64 bytes). The pointers are borrowed.
 */
struct bus_password {
    enum bus_mechanism mechanism;
    int32_t iterations; /* 4096 to 16384 */
    const void *salt;   /* 1 to 255 random bytes */
    size_t salt_size;
    const void *salted;
    size_t salted_size;
    uint64_t reserved[2];
};

/**
 * Sets a user's credentials atomically, at most one per mechanism. Replaces existing credentials
 * for the same mechanisms. Fails with UNACCEPTABLE_CREDENTIAL.
 */
int bus_user_set(
    struct bus *bus, const char *user, const struct bus_password *passwords, size_t count);

/** Removes a user's credential for a mechanism. Fails with RESOURCE_NOT_FOUND. */
int bus_user_remove(struct bus *bus, const char *user, enum bus_mechanism mechanism);

/** A snapshot of users and their credentials. */
struct bus_users;

/** One credential of a user. */
struct bus_user {
    const char *name; /* borrowed from the snapshot */
    enum bus_mechanism mechanism;
    int32_t iterations;
    uint64_t reserved[2];
};

/**
 * Fetches `user`, or all users if it is NULL. The snapshot is empty if the user does not exist. The
 * caller frees the result.
 */
int bus_users_fetch(struct bus *bus, const char *user, struct bus_users **users);

/** Frees a snapshot and its strings. Thread: owner. */
void bus_users_free(struct bus_users **users);

/**
 * Reads credential `index`. Entries are sorted by user name. Fails with INVALID_ARGUMENT if the
 * index is out of range.
 */
int bus_users_get(const struct bus_users *users, size_t index, struct bus_user *user);

/* ---- ACLs ------------------------------------------------------------------------------------ */

/** The type of resource that an ACL applies to. */
enum bus_acl_resource {
    BUS_ACL_ANY_RESOURCE = 1, /* filters only */
    BUS_ACL_TOPIC = 2,
    BUS_ACL_GROUP = 3,
    BUS_ACL_CLUSTER = 4, /* the resource name is BUS_ACL_CLUSTER_NAME */
    BUS_ACL_TRANSACTIONAL_ID = 5,
};

#define BUS_ACL_CLUSTER_NAME "kafka-cluster"

/** How an ACL's name is matched against resource names. */
enum bus_acl_pattern {
    BUS_ACL_ANY_PATTERN = 1, /* filters only */
    BUS_ACL_MATCH = 2,       /* filters only: every ACL that applies to the name */
    BUS_ACL_LITERAL = 3,     /* the exact name; "*" matches all */
    BUS_ACL_PREFIXED = 4,    /* names with this prefix */
};

enum bus_acl_operation {
    BUS_ACL_ANY_OPERATION = 1, /* filters only */
    BUS_ACL_ALL = 2,
    BUS_ACL_READ = 3,
    BUS_ACL_WRITE = 4,
    BUS_ACL_CREATE = 5,
    BUS_ACL_DELETE = 6,
    BUS_ACL_ALTER = 7,
    BUS_ACL_DESCRIBE = 8,
    BUS_ACL_CLUSTER_ACTION = 9,
    BUS_ACL_DESCRIBE_CONFIGS = 10,
    BUS_ACL_ALTER_CONFIGS = 11,
    BUS_ACL_IDEMPOTENT_WRITE = 12,
};

enum bus_acl_permission {
    BUS_ACL_ANY_PERMISSION = 1, /* filters only */
    BUS_ACL_DENY = 2,
    BUS_ACL_ALLOW = 3,
};

/**
 * An ACL binding. In a filter, NULL, 0 and the ANY values match all. In a new ACL, `pattern`
 * defaults to BUS_ACL_LITERAL and `host` to "*", and the other fields are required. The strings are
 * borrowed.
 */
struct bus_acl {
    enum bus_acl_resource resource;
    enum bus_acl_pattern pattern;
    const char *name;
    const char *principal; /* "User:anna", or "User:*" for all users */
    const char *host;      /* "*" or an IP address; Unix socket clients are 127.0.0.1 */
    enum bus_acl_operation operation;
    enum bus_acl_permission permission;
    uint64_t reserved[2];
};

/**
 * The principal of an entry that grants nothing, but lets clients keep their default rights despite
 * the other ACLs with the same resource, pattern and name. The entry must allow BUS_ACL_ALL to all
 * hosts. Add it before those ACLs.
 */
#define BUS_ACL_KEEP_DEFAULTS "Users:keep-defaults"

/**
 * Adds ACLs. Those that already exist are unchanged. Fails with the first rejection. As in Kafka,
 * the first ACL on a resource ends the rights that other clients have on it by default; see
 * BUS_ACL_KEEP_DEFAULTS.
 */
int bus_acl_add(struct bus *bus, const struct bus_acl *acls, size_t count);

/** A snapshot of ACLs. */
struct bus_acls;

/**
 * Removes the matching ACLs and returns them in *removed, which the caller frees. A filter that is
 * all zero fails with INVALID_ARGUMENT; to remove every ACL, use BUS_ACL_ANY_RESOURCE.
 */
int bus_acl_remove(struct bus *bus, const struct bus_acl *filter, struct bus_acls **removed);

/** Fetches the ACLs that match a filter. The caller frees the result. */
int bus_acls_fetch(struct bus *bus, const struct bus_acl *filter, struct bus_acls **acls);

/** Frees a snapshot and its strings. Thread: owner. */
void bus_acls_free(struct bus_acls **acls);

/**
 * Reads ACL `index`. Entries are sorted by resource. Fails with INVALID_ARGUMENT if the index is
 * out of range.
 */
int bus_acls_get(const struct bus_acls *acls, size_t index, struct bus_acl *acl);

#ifdef __cplusplus
}
#endif
#endif
