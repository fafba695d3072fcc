/* SPDX-License-Identifier: Apache-2.0
 * Metadata records: the entries of the metadata log, and their encoding. Ids, counts and replicas
 * are decided before a record is created, so every node that applies it reaches the same state.
 */
#ifndef METADATA_RECORD_H
#define METADATA_RECORD_H

#include "config/settings.h"
#include "protocol/schema.h"

struct arena;
struct buf;

/** These values are stored on disk and must never be reused. */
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
    METADATA_RECORD_BYTES_MAX = 1 << 20, /* size of an encoded record */
    METADATA_SETTINGS_MAX = 256,         /* setting changes per record */
    CLUSTER_TOPIC_NAME_MAX = 249,        /* bytes, excluding the NUL */
    CLUSTER_PARTITIONS_MAX = 10000,      /* per topic */
    CLUSTER_REPLICAS_MAX = 7,            /* per partition */
    CLUSTER_HOST_BYTES_MAX = 255,        /* host name of a node */
    CLUSTER_NODE_ID_MAX = 1000000,       /* same limit as node.id */
    CLUSTER_BOOTS_MAX = 100000000,       /* reboots of a node; added to leader epochs */
    CLUSTER_PRODUCER_BLOCK = 100000,     /* largest block of producer ids */
};

/** A change to one setting. */
struct setting_change {
    const char *name;
    const char *value; /* NULL for SETTING_OP_DELETE */
    enum setting_op op;
};

/** The node ids assigned to a partition, preferred leader first. */
struct replica_assignment {
    int32_t nodes[CLUSTER_REPLICAS_MAX];
    int32_t count; /* 1 … CLUSTER_REPLICAS_MAX */
};

/** A metadata record. Which members are valid depends on `type`. All pointers are borrowed. */
struct metadata_record {
    enum metadata_record_type type;
    /* TOPIC_CREATE: the topic. NODE_REGISTER: the host, may be "". USER_*: the user. */
    const char *name;
    struct uuid id; /* TOPIC_*: topic id. ACL_*: ACL id. NODE_BOOT: boot id. */
    int32_t node;   /* NODE_*, BROKER_ALTER (-1 for all nodes), PRODUCER_IDS */
    /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS: the resulting partition count. NODE_REGISTER: the port.
     * PRODUCER_IDS: the block size. USER_REMOVE: the mechanism. */
    int32_t count;
    /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS: the replicas of each new partition. */
    struct replica_assignment replicas;
    const struct setting_change *settings; /* TOPIC_CREATE (SET only), *_ALTER */
    size_t setting_count;
    const struct acl_binding *acl;             /* ACL_ADD */
    const struct scram_credential *credential; /* USER_SET */
};

/**
 * Appends the encoding of a record. Returns 0, NO_MEMORY, or INVALID_REQUEST if it exceeds a limit
 * such as METADATA_RECORD_BYTES_MAX.
 */
int metadata_record_encode(const struct metadata_record *record, struct buf *out);

/**
 * Decodes a record, allocating strings and arrays in `arena`. Returns 0, CORRUPT_MESSAGE unless the
 * input is exactly one record, or DATA_VERSION if a newer busd wrote it. Semantic validation is
 * left to image_prepare(). Thread: any. Does not block.
 */
int metadata_record_decode(
    const uint8_t *bytes, size_t n, struct metadata_record *record, struct arena *arena);

#endif
