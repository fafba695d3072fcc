/* SPDX-License-Identifier: Apache-2.0
 * The commands that change the state of the cluster, and their form as bytes: a record of the
 * metadata log. Ids, counts and replicas are already decided when a command is made, so that every
 * node that applies it gets the same state.
 */
#ifndef METADATA_RECORD_H
#define METADATA_RECORD_H

#include "base/buf.h"
#include "config/settings.h"
#include "protocol/arena.h"
#include "protocol/schema.h"
#include "security/acl.h"
#include "security/credentials.h"

/** The numbers are on disk: they are never used for something else. */
enum metadata_record_type {
    METADATA_TOPIC_CREATE = 1,
    METADATA_TOPIC_DELETE = 2,
    METADATA_TOPIC_ADD_PARTITIONS = 3,
    METADATA_TOPIC_ALTER = 4,
    METADATA_BROKER_ALTER = 5,
    METADATA_NODE_REGISTER = 6,
    METADATA_PRODUCER_IDS = 7,
    METADATA_ACL_ADD = 8,
    METADATA_ACL_REMOVE = 9,
    METADATA_USER_SET = 10,
    METADATA_USER_REMOVE = 11,
    METADATA_NODE_BOOT = 12,
    METADATA_TYPE_LAST = METADATA_NODE_BOOT,
};

enum {
    METADATA_RECORD_BYTES_MAX = 1 << 20, /* an encoded command */
    METADATA_SETTINGS_MAX = 256,         /* changes of settings in one command */
    CLUSTER_TOPIC_NAME_MAX = 249,        /* bytes, without the NUL */
    CLUSTER_PARTITIONS_MAX = 10000,      /* of a topic */
    CLUSTER_REPLICAS_MAX = 7,            /* of a partition */
    CLUSTER_HOST_BYTES_MAX = 255,        /* of a node's name */
    CLUSTER_NODE_ID_MAX = 1000000,       /* as node.id */
    CLUSTER_BOOTS_MAX = 100000000,       /* of a machine; leader epochs grow by it */
    CLUSTER_PRODUCER_BLOCK = 100000,     /* producer ids handed to a node at a time, at most */
};

/** A change of one setting. */
struct setting_change {
    const char *name;
    const char *value; /* NULL for SETTING_OP_DELETE */
    enum setting_op op;
};

/** The node ids that shall hold a partition, the preferred leader first. */
struct replica_assignment {
    int32_t nodes[CLUSTER_REPLICAS_MAX];
    int32_t count; /* 1 … CLUSTER_REPLICAS_MAX */
};

/** One command; which members count depends on the type. Strings and arrays are borrowed. */
struct metadata_record {
    enum metadata_record_type type;
    const char *name; /* TOPIC_CREATE: the topic; NODE_REGISTER: the host, may be "";
                         USER_*: the user */
    struct uuid id;   /* TOPIC_*: of the topic; ACL_*: of the rule; NODE_BOOT: of the boot */
    int32_t node;     /* NODE_*, BROKER_ALTER (-1: every node), PRODUCER_IDS */
    int32_t count;    /* TOPIC_CREATE, TOPIC_GROW: partitions afterwards; NODE_REGISTER: port;
                         PRODUCER_IDS: how many; USER_REMOVE: the mechanism */
    struct replica_assignment replicas;    /* TOPIC_CREATE, TOPIC_GROW: of each new partition */
    const struct setting_change *settings; /* TOPIC_CREATE (all of them SET), *_ALTER */
    size_t setting_count;
    const struct acl_binding *acl;             /* ACL_ADD */
    const struct scram_credential *credential; /* USER_SET */
};

/** Appends the bytes of a command. 0, NO_MEMORY, or INVALID_REQUEST past COMMAND_BYTES_MAX. */
int metadata_record_encode(const struct metadata_record *record, struct buf *out);

/**
 * Reads a command back; strings and arrays are the arena's. Refuses what is not exactly one
 * command with CORRUPT_MESSAGE, and one of a newer busd with DATA_VERSION. Whether the command
 * makes sense is cluster_prepare()'s to say. Thread: any. Blocks: no.
 */
int metadata_record_decode(
    const uint8_t *bytes, size_t n, struct metadata_record *record, struct arena *arena);

#endif
