/* SPDX-License-Identifier: Apache-2.0
 * The metadata image: the topics, partitions, settings, nodes, ACLs and users of the cluster. It is
 * a pure state machine, without I/O, clock or randomness: (image, record) -> delta.
 *
 * A record is applied in two steps, so that disk and memory change together or not at all:
 *
 *     rc = image_prepare(image, &record, &delta);   validate and build the new state
 *     ... persist image_encode_delta(&delta, ...) in one transaction ...
 *     image_commit(image, &delta);                  cannot fail
 *     ... act on the delta ...
 *     metadata_delta_fini(&delta);
 *
 * Every broker must derive the same image from the same records. Applying a record therefore never
 * depends on this broker's own state or settings. See docs/design/metadata.md.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef METADATA_IMAGE_H
#define METADATA_IMAGE_H

#include "metadata/record.h"
#include "metadata/settings_map.h"
#include "raft/broker_fault.h"
#include "security/acl.h"
#include "security/credentials.h"
#include "text/topic_name.h"

/**
 * What is known about the logs of a partition's replicas; see comparison.h. In each set, bit i
 * stands for replicas[i]. The struct has no padding, because partitions are compared as bytes.
 */
struct log_comparison {
    uint16_t recovering; /* candidates that may have lost records since they were last in sync */
    uint16_t incomplete; /* those of them that have evidence of it */
    uint16_t reported;   /* replicas that have reported their logs; if none, the rest is zero */
    uint16_t waited;     /* a replica that has waited long enough for the others, or none */
    struct log_summary best;
};

/** The leader and replicas of one partition. All lists of node ids are ordered like `replicas`. */
struct partition_info {
    int32_t leader;           /* node id, or -1; see image_leader() */
    int32_t leader_epoch;     /* see image_leader_epoch() */
    int32_t partition_epoch;  /* incremented on each change */
    int32_t truncation_epoch; /* see image_truncation_epoch() */
    int32_t replica_count, isr_count, eligible_count, adding_count;
    int32_t replicas[CLUSTER_REPLICAS_MAX]; /* preferred leader first */
    int32_t isr[CLUSTER_REPLICAS_MAX];      /* in-sync replicas; never empty */
    /* Replicas that left an ISR that is too small to commit anything, so that they still have all
     * committed records (KIP-966). The leader commits nothing while there are any. */
    int32_t eligible[CLUSTER_REPLICAS_MAX];
    int32_t adding[CLUSTER_REPLICAS_MAX]; /* new replicas that have never been in sync */
    /* During a reassignment, the replicas that it ends with; otherwise empty. `replicas` then
     * begins with the `original_count` old ones. See reassignment.h. */
    struct replica_assignment target;
    int32_t original_count;
    struct log_comparison comparison;
};

/** Returns true if `node` is among the first `count` of `nodes`. */
bool nodes_contain(const int32_t *nodes, int32_t count, int32_t node);

/** A topic. Its address is stable until the deletion of the topic is committed. */
struct topic_image {
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    struct uuid id;
    int32_t partition_count;
    struct partition_info *partitions; /* owned */
    struct settings settings;          /* inherits from the image's settings */
    struct topic_image *prev, *next;   /* in with_unrelated_origin; `prev` is NULL otherwise */

    /* The index of the metadata record that has added its newest partitions, or that of the stored
     * image from which this process has them. The controller sets it, and it is not replicated. */
    int64_t partitions_index;
};

/** A broker of the cluster. */
struct node_info {
    int32_t id;
    int64_t raft_id;  /* from 1, never reused */
    int32_t epoch;    /* incremented whenever its replicas may have lost records (KIP-903) */
    bool is_fenced;   /* it neither leads replicated partitions nor joins an ISR */
    struct uuid boot; /* boot id of the machine when it last registered; zero if unknown */
    int32_t boots;    /* its count of reboots at that time */
    bool is_draining; /* its replicas are being moved to other brokers, and it gets no new ones */
    bool is_removing; /* it is drained, and leaves the cluster once it has no vote */
    bool is_lost;     /* its key is revoked: it stays fenced until it is replaced or removed */
    bool is_new;      /* it has joined, and the controller has yet to move replicas to it */
    enum broker_fault fault; /* it should lead no partition that a healthy broker can take */
    uint8_t fault_count;     /* recent faults; each doubles its wait as the preferred leader */
    struct node_addresses addresses;
};

struct metadata_image;

/** Returns true if a NODE_DEPOSE of a broker would change a partition. */
bool node_can_be_deposed(const struct metadata_image *image, const struct node_info *node);

/** Returns true if two brokers have the same broker.rack, or neither has one. */
bool nodes_share_rack(const struct node_info *a, const struct node_info *b);

/** Returns true if the node.roles of a broker include `role`. */
bool node_has_role(const struct node_info *node, enum node_role role);

/**
 * Returns false if the node.roles of a broker are empty. Such a broker may come and go, like a
 * laptop, so nothing on the other brokers may depend on it.
 */
bool node_has_any_role(const struct node_info *node);

/** Returns the number of brokers for which node_has_any_role() is true. */
size_t image_count_nodes_with_roles(const struct metadata_image *image);

/** Returns true if a broker has the replica role and is not draining. It may be fenced. */
bool node_accepts_replicas(const struct node_info *node);

/** Returns true if a broker has the voter role, and is neither lost nor being removed. */
bool node_may_vote(const struct node_info *node);

/**
 * A one-time key with which brokers may join. It is kept after its last use, for error messages.
 */
struct invitation {
    uint8_t key[CLUSTER_KEY_BYTES];
    int32_t uses_left;
    int64_t expires_ms;                        /* wall clock */
    int64_t replaced_raft_id;                  /* of the broker that the new one replaces, or 0 */
    bool is_revoked;                           /* it has no uses left for that reason */
    int32_t issuer_node;                       /* the broker on which it was issued */
    char issuer[CLUSTER_ISSUER_BYTES_MAX + 1]; /* the principal; "" if unknown */
};

/** Returns the number, 0 or above, by which an operator names an invitation. It is no secret. */
int32_t invitation_id(const struct invitation *invitation);

/** These values are stored on disk. */
enum revocation_cause { REVOKED_BY_REMOVAL = 1, REVOKED_BY_REPLACEMENT = 2, REVOKED_AS_LOST = 3 };

/**
 * The key of a former member. It grants nothing, and is kept only so that its holder can be
 * notified of the cause.
 */
struct revocation {
    uint8_t key[CLUSTER_KEY_BYTES];
    int64_t raft_id;
    enum revocation_cause cause;
};

/** The state of the joining and leaving of brokers. */
struct admission {
    int64_t last_raft_id;
    int32_t invitation_count; /* above 0 from the first invitation on */
    struct invitation invitations[CLUSTER_INVITATIONS_MAX]; /* oldest first */
    int32_t next_node_id; /* above the ids of all removed brokers, which are not used again */
    int32_t revocation_count;
    struct revocation revocations[CLUSTER_REVOCATIONS_MAX]; /* oldest first */
    /* Raised when a broker is given up that may have had newer coordinator state than the rest. */
    int32_t recovery_epoch;
};

/** The highest leader epoch in which a partition starts. Leaves room for elections and reboots. */
constexpr int32_t FIRST_LEADER_EPOCH_MAX = 1900000000;

struct metadata_image {
    struct topic_image **by_name; /* owned; sorted by name */
    struct topic_image **by_id;   /* the same topics, sorted by id */
    size_t topic_count;
    size_t by_name_capacity, by_id_capacity;
    /* The topics with an origin (see origin.h) that their name does not begin with, such as the
     * dead-letter topic of several queues. All others follow their origins in `by_name`. */
    struct topic_image *with_unrelated_origin;
    struct node_info *nodes; /* owned; sorted by id */
    size_t node_count, node_capacity;
    int64_t partition_total; /* sum over all topics */
    int32_t version;         /* metadata.version; it never falls */
    /* The leader epoch of new partitions, which is above that of every deleted one. Clients
     * remember epochs by the topic's name, and librdkafka ignores metadata with a lower one, and
     * keeps its position with an equal one. It is 0 in metadata.version 1. */
    int32_t first_leader_epoch;
    struct admission admission;
    struct settings cluster_settings; /* the dynamic settings of all brokers */
    /* The parent of cluster_settings. From the first invitation on, it replaces the shared settings
     * of this broker's file, which is its own parent; see shared_static.h. */
    struct settings shared_static;
    struct settings_map node_static;   /* the shared settings in each broker's file */
    struct settings_map node_settings; /* of individual brokers; never a shared setting */
    struct settings_map group_settings;
    struct acl_set acls;
    struct user_set users;
    /* The number of records that may have taken a right from a client. Brokers with the same epoch
     * authorize alike, and only those exchange records. */
    int64_t rights_epoch;

    /* This broker's own state, which the controller sets. It is not replicated, and not used to
     * apply records. */
    int32_t local_node;
    struct settings settings; /* the effective ones: image_node_layer() of local_node */
    struct uuid local_boot;   /* boot id of the machine when busd last started; zero if unknown */
    int32_t local_boots;      /* ahead of node_info.boots until the broker has registered */
};

/**
 * Initializes an empty image. `static_settings` are the broker settings from the file and the
 * flags; they are borrowed and may be NULL.
 */
void image_init(struct metadata_image *image, const struct settings *static_settings);

/** Frees the contents of the image. */
void image_fini(struct metadata_image *image);

/** Sets local_node, and with it the effective settings. */
void image_set_local_node(struct metadata_image *image, int32_t node);

/** Returns the layer of one broker on top of cluster_settings; see settings_map_layer(). */
struct settings image_node_layer(const struct metadata_image *image, int32_t node);

/** Returns the shared settings of a broker's file, without a parent; see settings_map_layer(). */
struct settings image_node_static(const struct metadata_image *image, int32_t node);

/**
 * Returns true if a change of a setting that names one broker is made in cluster_settings. That is
 * so for a shared setting while there is only one broker.
 */
bool image_alters_all_brokers(const struct metadata_image *image, unsigned broker_id);

/** Returns the topic with this name (borrowed), or NULL. */
struct topic_image *image_find_topic(const struct metadata_image *image, const char *name);

/** Returns the topic with this id (borrowed), or NULL. */
struct topic_image *image_find_topic_by_id(
    const struct metadata_image *image, const struct uuid *id);

/** Returns the topic at `index` in name order (borrowed), or NULL past the end. */
struct topic_image *image_topic_at(const struct metadata_image *image, size_t index);

/** Returns the index of the first topic whose name is not less than `name`, or topic_count. */
size_t image_lower_bound(const struct metadata_image *image, const char *name);

/** Returns partition `index` of a topic (borrowed), or NULL if it does not exist. */
const struct partition_info *image_find_partition(const struct topic_image *topic, int32_t index);

/**
 * Returns the leader reported to clients, or -1. An unreplicated partition always keeps its leader,
 * but other brokers do not report that leader while it is fenced.
 */
int32_t image_leader(const struct metadata_image *image, const struct partition_info *partition);

/**
 * Returns the current leader epoch. It increases with each election, and whenever the leader may
 * have lost the end of its log, so that consumers detect the truncation (KIP-320). For this
 * broker's unreplicated partitions, it includes reboots that are not registered yet.
 */
int32_t image_leader_epoch(
    const struct metadata_image *image, const struct partition_info *partition);

/**
 * Returns the last leader epoch whose leader may lack records that consumers have read, or 0. While
 * the partition has no leader, that can be the next epoch. An ordinary fail-over does not raise it.
 */
int32_t image_truncation_epoch(
    const struct metadata_image *image, const struct partition_info *partition);

/** Returns the default (static) of a setting of a topic, which may depend on its replicas. */
const char *topic_default_value(const struct topic_image *topic, unsigned id);

/**
 * Returns settings_format() for a setting of a topic, with topic_default_value() as its default.
 */
const char *topic_format_setting(
    const struct topic_image *topic, unsigned id, char buffer[SETTING_FORMAT_BYTES]);

/**
 * Returns the size of the ISR below which the high watermark stands still; at least 1. Unless a
 * layer sets min.insync.replicas, it is 2 for a target of three or more replicas. As in Kafka 4, it
 * is capped at the number of replicas, without those that are being added.
 */
int32_t image_min_isr(const struct topic_image *topic, const struct partition_info *partition);

/** Returns true if the ISR is large enough for acks=all. */
bool image_has_min_isr(const struct topic_image *topic, const struct partition_info *partition);

/** Returns the invitation with this key (borrowed), or NULL. */
const struct invitation *image_find_invitation(
    const struct metadata_image *image, const uint8_t key[CLUSTER_KEY_BYTES]);

/** Returns the node with this id (borrowed), or NULL if it is not registered. */
const struct node_info *image_find_node(const struct metadata_image *image, int32_t id);

/** Returns the number of brokers for which node_accepts_replicas() is true. */
int32_t image_replica_node_count(const struct metadata_image *image);

/** Returns the number of partitions that have a replica on a broker. */
int32_t image_count_replicas(const struct metadata_image *image, int32_t node);

/** Returns true if `node` has the only replica that is known to hold all committed records. */
bool partition_depends_on(const struct partition_info *partition, int32_t node);

/** Returns true if this broker has a replica of the partition. */
bool image_has_local_replica(
    const struct metadata_image *image, const struct partition_info *partition);

/** Returns true for the name of an internal topic, such as "__consumer_offsets". */
bool topic_name_is_internal(const char *name);

/** Validates the partition count of a topic. Returns 0 or INVALID_PARTITIONS. */
int topic_check_partition_count(int32_t count);

/** The partitions of a topic in which a record changes leaders, ISRs or replicas. */
struct topic_change {
    struct topic_image *topic; /* borrowed */
    /* Owned; as many as the topic has. The new state before the commit, and the old one after it.
     */
    struct partition_info *partitions;
};

/** The effect of one record. Which members are valid depends on `type`. */
struct metadata_delta {
    enum metadata_record_type type;
    /* TOPIC_*: the affected topic. Borrowed, except that the delta owns it after committing a
     * TOPIC_DELETE. */
    struct topic_image *topic;
    int32_t first_partition;  /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS: the first new partition */
    struct topic_image *next; /* before the commit: the new topic state; owned */
    /* Any type may change existing partitions; for example, TOPIC_ALTER can elect leaders. */
    struct topic_change *changes; /* owned */
    size_t change_count, change_capacity;
    struct node_info *node;      /* owned; the new state of the node, if the record has one */
    bool removes_node;           /* `node` leaves the image */
    struct admission *admission; /* owned; the new state, if it changes */
    int32_t version;             /* the new metadata.version, or 0 */
    int32_t first_leader_epoch;  /* the new one of the image, or 0 */
    bool changes_rights;         /* the record raises rights_epoch */
    bool changes_settings;       /* the next two members replace those of the image */
    struct settings settings;    /* the new cluster_settings */
    struct settings shared_static;
    struct named_settings *node_static; /* a broker's new entry; owned like `named` */
    /* The new settings of the group of a GROUP_ALTER, or of the broker that a BROKER_ALTER names or
     * a NODE_REMOVE removes. Owned; NULL after the commit. */
    struct named_settings *named;
    /* ACL_ADD: the new ACL, owned until the commit. ACL_REMOVE: the old ACL, owned after the
     * commit. */
    struct acl *acl;
    /* USER_SET: the new credential. USER_REMOVE: the old one. Owned like `acl`. */
    struct user_credential *user;
    /* USER_SET: the old credential, if any; owned after the commit. */
    struct user_credential *replaced;
    const struct metadata_image *image; /* borrowed */
    bool committed;
};

/**
 * Validates a record and computes its delta, without changing the image. After success the caller
 * must call metadata_delta_fini(); after a failure it need not. No other record may be prepared
 * between this call and image_commit().
 *
 * Returns 0, TOPIC_ALREADY_EXISTS, INVALID_TOPIC_EXCEPTION, INVALID_PARTITIONS,
 * INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG, UNKNOWN_TOPIC_ID,
 * POLICY_VIOLATION (see metadata_record_limit()), INVALID_GROUP_ID, INVALID_REQUEST,
 * UNACCEPTABLE_CREDENTIAL, RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE, CLUSTER_AUTHORIZATION_FAILED (a
 * used or expired invitation), BROKER_ID_NOT_REGISTERED, ELIGIBLE_LEADERS_NOT_AVAILABLE (records
 * would be lost with a broker), UNKNOWN_TOPIC_OR_PARTITION or NO_MEMORY. All but the last depend
 * only on the record and the replicated state.
 */
int image_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Applies a prepared delta to the image. Cannot fail. */
void image_commit(struct metadata_image *image, struct metadata_delta *delta);

/** Frees what the delta owns: new state that was not committed, or state that was removed. */
void metadata_delta_fini(struct metadata_delta *delta);

enum { IMAGE_KEY_BYTES_MAX = 2 + USER_NAME_BYTES_MAX };

/** A key and value of the stored image. A `value_bytes` of 0 deletes the key. */
struct image_entry {
    uint8_t key[IMAGE_KEY_BYTES_MAX];
    size_t key_bytes;
    const uint8_t *value; /* points into the caller's buffer */
    size_t value_bytes;
};

/** Receives an entry, which is valid during the call. Returns 0 or a negative error. */
typedef int image_entry_visitor(void *context, const struct image_entry *entry);

/**
 * Calls `each` with every entry that a prepared, uncommitted delta changes; there may be none.
 * Returns 0, NO_MEMORY or the first error of `each`.
 */
int image_encode_delta(
    const struct metadata_delta *delta, image_entry_visitor *each, void *context);

/** Calls `each` with every replicated entry, for a snapshot. Returns like image_encode_delta(). */
int image_encode(const struct metadata_image *image, image_entry_visitor *each, void *context);

/** Calls `each` with the entries of this broker's own state. Returns like image_encode_delta(). */
int image_encode_local(
    const struct metadata_image *image, image_entry_visitor *each, void *context);

/**
 * Loads one stored entry into an image that is being built. Entries must come in key order, or in
 * the order of image_encode(). Returns 0, CORRUPT_MESSAGE,
 * DATA_VERSION for a newer format, or NO_MEMORY.
 */
int image_load_entry(struct metadata_image *image, const struct image_entry *entry);

/**
 * Replaces the replicated state of `image` with that of `snapshot`, an image with the same static
 * settings, which the caller must then only free. Topics that exist in both keep their address.
 * `changed` gets a committed TOPIC_DELETE for each topic that is gone, and then a
 * METADATA_SNAPSHOT. Cannot fail.
 */
void image_install(struct metadata_image *image, struct metadata_image *snapshot,
    void (*changed)(void *context, const struct metadata_delta *delta), void *context);

#endif
