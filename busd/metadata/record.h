/* SPDX-License-Identifier: Apache-2.0
 * Metadata records: the entries of the metadata log, and their encoding. A record carries all
 * ids, times and limits that it needs, so every node that applies it reaches the same state, or
 * rejects it for the same reason.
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
    METADATA_NODE_REGISTER = 6, /* a broker started with new addresses, or after a reboot */
    METADATA_ACL_ADD = 8,
    METADATA_ACL_REMOVE = 9,
    METADATA_USER_SET = 10,
    METADATA_USER_REMOVE = 11,
    METADATA_NODE_INVITE = 13, /* the first one turns a single broker into a cluster */
    METADATA_NODE_JOIN = 14,
    METADATA_NODE_FENCE = 15,
    METADATA_NODE_UNFENCE = 16,
    METADATA_PARTITION_CHANGE = 17, /* a leader changes the ISR, or hands over */
    METADATA_REPLICA_LOST = 18,     /* replicas lost records, or cannot store any more */
    METADATA_NODE_DRAIN = 20,
    METADATA_NODE_REMOVE = 21,
    METADATA_NODE_LOST = 22,          /* the operator has given up a broker and its data */
    METADATA_PARTITION_REASSIGN = 23, /* starts, changes or cancels reassignments in one topic */
    METADATA_PARTITION_ELECT = 24,    /* an unclean election on request */
    METADATA_NODE_BALANCED = 25,      /* a new broker has been assigned its part of the replicas */
    METADATA_UPGRADE = 26,            /* raises metadata.version */
    METADATA_TOKEN_REVOKE = 27,
    METADATA_REPLICA_REPORT = 28, /* replicas describe their logs for a comparison */
    METADATA_NODE_FAULT = 31,     /* a running broker cannot do its work, or can again */
    METADATA_NODE_DEPOSE = 32,    /* healthy brokers take over from a faulty one */
    METADATA_GROUP_ALTER = 33,    /* the settings of a group */
    METADATA_TYPE_LAST = METADATA_GROUP_ALTER,
    /* Not a record. Listeners get it after a snapshot was installed: anything may have changed. */
    METADATA_SNAPSHOT = 255,
};

/**
 * The range of metadata.version. Each record type (controller/version.c) and each setting states
 * since which version it exists.
 */
enum {
    METADATA_VERSION_FIRST = 1,
    METADATA_VERSION_FIRST_LEADER_EPOCH = 2, /* adds metadata_image.first_leader_epoch */
    METADATA_VERSION_SOLO_CALLER = 2,        /* a caller may be the sole writer of its requests */
    METADATA_VERSION_NEWEST = 2,
};

enum {
    METADATA_RECORD_BYTES_MAX = 1 << 20, /* size of an encoded record */
    METADATA_SETTINGS_MAX = 256,         /* setting changes per record */
    METADATA_PARTITIONS_MAX = 10000,     /* partition changes per record */
    METADATA_ARENA_BYTES_MAX = 8 << 20,  /* enough to decode any record */
    CLUSTER_TOPIC_NAME_MAX = 249,        /* bytes, excluding the NUL */
    CLUSTER_PARTITIONS_MAX = 10000,      /* per topic */
    CLUSTER_REPLICAS_MAX = 7,            /* per partition */
    CLUSTER_NODES_MAX = 64,              /* brokers */
    CLUSTER_HOST_BYTES_MAX = 255,        /* host name of a node */
    CLUSTER_LISTENERS_BYTES_MAX = 2047,  /* advertised listeners of a node */
    CLUSTER_RACK_BYTES_MAX = 63,         /* broker.rack */
    CLUSTER_ISSUER_BYTES_MAX = 263,      /* the principal that has issued a token */
    CLUSTER_KEY_BYTES = 32,              /* SHA-256 of a public key */
    CLUSTER_NODE_ID_MAX = 1000000,       /* same limit as node.id */
    CLUSTER_BOOTS_MAX = 100000000,       /* reboots of a node; added to leader epochs */
    CLUSTER_INVITATIONS_MAX = 64,        /* a further one replaces the oldest */
    CLUSTER_REVOCATIONS_MAX = 64,        /* likewise */
};

/** What a BROKER_ALTER changes. These values are stored on disk. */
enum broker_layer {
    LAYER_DYNAMIC = 0,
    LAYER_STATIC = 1, /* it lists all shared settings of the broker's file; see shared_static.h */
};

/** What a NODE_DRAIN does. */
enum drain_mode {
    DRAIN_START = 0,
    DRAIN_START_REDUCING = 1, /* replicas that no other broker can take may be dropped */
    DRAIN_CANCEL = 2,
};

/** What a NODE_REMOVE does. */
enum removal_step {
    REMOVAL_BEGIN = 0,  /* from the operator; it cannot be undone */
    REMOVAL_FINISH = 1, /* from the controller, once the broker has no vote */
};

/** What a REPLICA_LOST says about its replicas. These values are stored on disk. */
enum replica_loss_kind {
    REPLICA_WITHDRAWS = 0,     /* it cannot store more, or must remove records: no candidate */
    REPLICA_MAY_HAVE_LOST = 1, /* it does not know where its log ended */
    REPLICA_HAS_LOST = 2,      /* it has evidence of a loss */
};

/** The items of node.roles, as bits. These values are stored on disk. */
enum node_role { NODE_ROLE_REPLICA = 1, NODE_ROLE_VOTER = 2, NODE_ROLES_ALL = 3 };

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

/** What a node registers: how it is reached, and what it may be used for. */
struct node_addresses {
    uint8_t key[CLUSTER_KEY_BYTES];        /* zero without a cluster.listener */
    char host[CLUSTER_HOST_BYTES_MAX + 1]; /* of its cluster.listener; "" if it has none */
    int32_t port;                          /* 0 if none */
    /* Its advertised listeners for Kafka clients: PROTOCOL://HOST:PORT, separated by commas. */
    char listeners[CLUSTER_LISTENERS_BYTES_MAX + 1];
    uint8_t omitted_roles; /* the bits of enum node_role that its node.roles lacks */
    char rack[CLUSTER_RACK_BYTES_MAX + 1]; /* its broker.rack */
};

/**
 * One partition of a PARTITION_CHANGE, or of a REPLICA_LOST, which uses only the first two members.
 *
 * A change whose partition epoch is out of date is ignored. Any other raises the partition epoch,
 * even if it is refused. So a leader knows that its proposal is settled when that epoch has
 * changed.
 *
 * In a PARTITION_REASSIGN, `isr` is the target, or empty to cancel, and a partition epoch of -1
 * matches any. A PARTITION_ELECT uses only `partition`. Both name their topic in the record.
 */
struct partition_change {
    struct uuid topic_id;
    int32_t partition;
    int32_t partition_epoch;
    int32_t leader;                /* the proposer, or its successor from the ISR */
    struct replica_assignment isr; /* includes the proposer */
    /* For each node that `isr` adds: its node_info.epoch as it reported it (KIP-903). */
    int32_t node_epochs[CLUSTER_REPLICAS_MAX];
};

/** The log of one replica, as far as a comparison needs it. */
struct log_summary {
    int64_t start_offset, high_watermark, end_offset;
    int32_t last_epoch; /* of its last batch, or -1 */
    int32_t node;       /* not encoded in a report, whose record names the broker */
};

/** One partition of a REPLICA_REPORT. */
struct replica_report {
    struct uuid topic_id;
    int32_t partition;
    int32_t leader_epoch; /* the report is ignored in any other */
    struct log_summary log;
    bool has_waited; /* for COMPARISON_WAIT_MS since its first report was applied */
};

/** A metadata record. Which members are valid depends on `type`. All pointers are borrowed. */
struct metadata_record {
    enum metadata_record_type type;
    /* TOPIC_CREATE: the topic. GROUP_ALTER: the group. USER_*: the user.
     * NODE_INVITE: the issuer. */
    const char *name;
    struct uuid id; /* TOPIC_*: topic id. ACL_*: ACL id. NODE_REGISTER: boot id. */
    /* NODE_* other than NODE_JOIN, PARTITION_CHANGE, REPLICA_*: the broker.
     * BROKER_ALTER: the broker, or -1 for all. */
    int32_t node;
    union {
        struct {
            int32_t partition_count; /* after the change */
        } topic;                     /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS */
        struct {
            int32_t boots; /* the broker's count of reboots */
        } registration;    /* NODE_REGISTER */
        struct {
            int32_t layer; /* an enum broker_layer */
        } broker;          /* BROKER_ALTER */
        struct {
            int32_t uses;
        } invite; /* NODE_INVITE */
        struct {
            int32_t raft_id; /* the low 32 bits of the broker's; 0 matches any */
        } loss;              /* NODE_LOST */
        struct {
            int32_t kind; /* an enum replica_loss_kind */
        } replica_loss;   /* REPLICA_LOST */
        struct {
            int32_t node_epoch; /* the record is ignored if the broker has lost records since */
        } report;               /* REPLICA_REPORT */
        struct {
            int32_t invitation_id; /* -1 for all */
        } revoke;                  /* TOKEN_REVOKE */
        struct {
            int32_t mode; /* an enum drain_mode */
        } drain;          /* NODE_DRAIN */
        struct {
            int32_t step; /* an enum removal_step */
        } removal;        /* NODE_REMOVE */
        struct {
            int32_t cause; /* an enum broker_fault; a repeated FAULT_NONE clears fault_count */
        } fault;           /* NODE_FAULT */
        struct {
            int32_t mechanism; /* an enum scram_mechanism */
        } user;                /* USER_REMOVE */
        struct {
            int32_t version;
        } upgrade;        /* UPGRADE */
        int32_t argument; /* any of these, for the encoding; so each must be one int32_t */
    };
    /* One more than the proposer's partitions.max, acls.max, users.max or groups.max, since
     * applying a record must not depend on local settings. 0: no limit. */
    int64_t limit;

    /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS: the first of these three that is set places the new
     * partitions. With none, a new topic gets min(3, brokers) replicas, and new partitions as many
     * as the first one has.
     * NODE_INVITE: `replicas` is empty, or names the broker that the new one replaces. */
    const struct replica_assignment *assignments; /* one for each new partition */
    size_t assignment_count;
    struct replica_assignment replicas; /* the same for all */
    int32_t factor;                     /* spread evenly over the brokers */

    /* TOPIC_CREATE (SET only), *_ALTER.
     * The first NODE_INVITE, and UPGRADE: the shared settings of the proposer's busd.conf. */
    const struct setting_change *settings;
    size_t setting_count;
    const struct acl_binding *acl;             /* ACL_ADD */
    const struct scram_credential *credential; /* USER_SET */
    const struct node_addresses *addresses;    /* NODE_REGISTER, NODE_JOIN */
    uint8_t invitation[CLUSTER_KEY_BYTES];     /* NODE_INVITE, NODE_JOIN: the one-time key */
    int64_t time_ms; /* wall clock. NODE_INVITE: the expiry. NODE_JOIN: the current time. */
    const struct partition_change *partitions; /* PARTITION_*, REPLICA_LOST */
    size_t partition_count;
    const struct replica_report *reports; /* REPLICA_REPORT */
    size_t report_count;
};

/** Returns the value for `limit` of a record of this type, from a broker's settings. */
int64_t metadata_record_limit(enum metadata_record_type type, const struct settings *settings);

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
