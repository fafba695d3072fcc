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
 * Thread: event loop. No function blocks.
 */
#ifndef METADATA_IMAGE_H
#define METADATA_IMAGE_H

#include "metadata/record.h"
#include "security/acl.h"
#include "security/credentials.h"

/** The leader and replicas of one partition. */
struct partition_info {
    int32_t leader;          /* node id, or -1 */
    int32_t leader_epoch;    /* incremented on each leader change */
    int32_t partition_epoch; /* incremented on each change */
    int32_t replica_count;
    int32_t isr_count;
    int32_t replicas[CLUSTER_REPLICAS_MAX]; /* node ids, preferred leader first */
    int32_t isr[CLUSTER_REPLICAS_MAX];      /* in-sync replicas, ordered like `replicas` */
};

/** A topic. Its address is stable until the deletion of the topic is committed. */
struct topic_image {
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    struct uuid id;
    int32_t partition_count;
    struct partition_info *partitions; /* owned */
    struct settings settings;          /* inherits from the image's settings */
};

/** A registered node. */
struct node_info {
    int32_t id;
    int32_t port;                          /* 0 if none */
    char host[CLUSTER_HOST_BYTES_MAX + 1]; /* "" if the node has no network listener */
    struct uuid boot; /* boot id of the machine when busd last started; zero if unknown */
    int32_t boots;    /* number of times the boot id has changed */
};

struct metadata_image {
    struct topic_image **by_name; /* owned; sorted by name */
    struct topic_image **by_id;   /* the same topics, sorted by id */
    size_t topic_count;
    size_t by_name_capacity, by_id_capacity;
    struct node_info *nodes; /* owned; sorted by id */
    size_t node_count, node_capacity;
    int64_t partition_total;  /* sum over all topics */
    int64_t next_producer_id; /* first id not yet allocated to a node */
    struct settings settings; /* dynamic broker settings */
    struct acl_set acls;
    struct user_set users;
};

/**
 * Initializes an empty image. `static_settings` are the broker settings from the file and the
 * flags; they are borrowed and may be NULL.
 */
void image_init(struct metadata_image *image, const struct settings *static_settings);

/** Frees the contents of the image. */
void image_fini(struct metadata_image *image);

/** Returns the topic with this name (borrowed), or NULL. */
struct topic_image *image_find_topic(const struct metadata_image *image, const char *name);

/** Returns the topic with this id (borrowed), or NULL. */
struct topic_image *image_find_topic_by_id(
    const struct metadata_image *image, const struct uuid *id);

/** Returns the topic at `index` in name order (borrowed), or NULL past the end. */
struct topic_image *image_topic_at(const struct metadata_image *image, size_t index);

/** Returns partition `index` of a topic (borrowed), or NULL if it does not exist. */
const struct partition_info *image_find_partition(const struct topic_image *topic, int32_t index);

/**
 * Returns the leader epoch reported to clients. It also increases after a machine reboots, because
 * a log may have lost its tail and consumers must detect the truncation (KIP-320).
 */
int32_t image_leader_epoch(
    const struct metadata_image *image, const struct partition_info *partition);

/** Returns the node with this id (borrowed), or NULL if it is not registered. */
const struct node_info *image_find_node(const struct metadata_image *image, int32_t id);

/** Returns true for the name of an internal topic, such as "__consumer_offsets". */
bool topic_name_is_internal(const char *name);

/** Validates a topic name; NULL is invalid. Returns 0 or INVALID_TOPIC_EXCEPTION. */
int topic_check_name(const char *name);

/** Validates the partition count of a topic. Returns 0 or INVALID_PARTITIONS. */
int topic_check_partition_count(int32_t count);

/** The effect of one record. Which members are valid depends on `type`. */
struct metadata_delta {
    enum metadata_record_type type;
    /* TOPIC_*: the affected topic. Borrowed, except that the delta owns it after committing a
     * TOPIC_DELETE. */
    struct topic_image *topic;
    int32_t first_partition;   /* TOPIC_CREATE, TOPIC_ADD_PARTITIONS: the first new partition */
    int64_t first_producer_id; /* PRODUCER_IDS: start of the block */
    int32_t producer_id_count;
    struct topic_image *next; /* before the commit: the new topic state; owned */
    struct node_info node;    /* NODE_*: the new node state */
    struct settings settings; /* BROKER_ALTER: the new settings */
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
 * POLICY_VIOLATION (partitions.max, acls.max, users.max), INVALID_REQUEST, UNACCEPTABLE_CREDENTIAL,
 * RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE or NO_MEMORY.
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

/**
 * Encodes the one entry that a prepared, uncommitted delta changes. The value is appended to `out`.
 * Returns 0 or NO_MEMORY.
 */
int image_encode_delta(
    const struct metadata_delta *delta, struct buf *out, struct image_entry *entry);

/**
 * Loads one stored entry into an image that is being built. Returns 0, CORRUPT_MESSAGE,
 * DATA_VERSION for a newer format, or NO_MEMORY.
 */
int image_load_entry(struct metadata_image *image, const struct image_entry *entry);

#endif
