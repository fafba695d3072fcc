/* SPDX-License-Identifier: Apache-2.0
 * The state of the cluster: topics, partitions, settings, nodes. A state machine without fd, clock
 * or random source: (state, command) -> changes.
 *
 * A command takes two steps, so that disk and memory change together or not at all:
 *
 *     rc = cluster_prepare(cluster, &command, &changes);   checks; builds the new state beside
 *     … cluster_rows(&changes, …) are written in one transaction …
 *     cluster_commit(cluster, &changes);                   cannot fail
 *     … effects: look at the changes …
 *     changes_fini(&changes);
 *
 * Thread: the loop. Nothing here blocks.
 */
#ifndef METADATA_IMAGE_H
#define METADATA_IMAGE_H

#include "metadata/record.h"

/** One partition as the cluster sees it. */
struct partition_info {
    int32_t leader;          /* node id; -1 none */
    int32_t leader_epoch;    /* grows with each change of leader */
    int32_t partition_epoch; /* grows with each change */
    int32_t replica_count;
    int32_t isr_count;
    int32_t replicas[CLUSTER_REPLICAS_MAX]; /* node ids, the preferred leader first */
    int32_t isr[CLUSTER_REPLICAS_MAX];      /* those in sync, in the order of `replicas` */
};

/** A topic. The pointer stays valid until the topic's deletion is committed. */
struct topic_image {
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    struct uuid id;
    int32_t partition_count;
    struct partition_info *partitions; /* owned */
    struct settings settings;          /* its parent: cluster.settings */
};

/** A node that has registered. */
struct node_info {
    int32_t id;
    int32_t port;                          /* 0: none */
    char host[CLUSTER_HOST_BYTES_MAX + 1]; /* "" without network */
    struct uuid boot; /* of its machine, when busd last began there; zeros: not known */
    int32_t boots;    /* how often that was another one */
};

struct metadata_image {
    struct topic_image **by_name; /* owned; sorted by name */
    struct topic_image **by_id;   /* the same topics, sorted by id */
    size_t topic_count;
    size_t by_name_capacity, by_id_capacity;
    struct node_info *nodes; /* owned; sorted by id */
    size_t node_count, node_capacity;
    int64_t partition_total;  /* of all topics */
    int64_t next_producer_id; /* the first one that no node has */
    struct settings settings; /* busd's, set at run time */
    struct acl_set acls;
    struct user_set users;
};

/** An empty cluster. `fixed` are busd's settings by file and flags; borrowed, may be NULL. */
void image_init(struct metadata_image *image, const struct settings *static_settings);

/** Releases everything. */
void image_fini(struct metadata_image *image);

/** The topic of a name; NULL when there is none. Borrowed. */
struct topic_image *image_find_topic(const struct metadata_image *image, const char *name);

/** The topic of an id; NULL when there is none. Borrowed. */
struct topic_image *image_find_topic_by_id(
    const struct metadata_image *image, const struct uuid *id);

/** Topic number `index` in the order of names; NULL behind the last. Borrowed. */
struct topic_image *image_topic_at(const struct metadata_image *image, size_t index);

/** Partition `index` of a topic; NULL when it has no such partition. Borrowed. */
const struct partition_info *image_find_partition(const struct topic_image *topic, int32_t index);

/**
 * The leader epoch that clients are told. It also rises when a machine has started anew: a log may
 * have lost its end with it, and who has read that has to find out (KIP-320).
 */
int32_t image_leader_epoch(
    const struct metadata_image *image, const struct partition_info *partition);

/** The node of an id; NULL when it has not registered. Borrowed. */
const struct node_info *image_find_node(const struct metadata_image *image, int32_t id);

/** Whether the name is of a topic of the system itself ("__consumer_offsets", …). */
bool topic_name_is_internal(const char *name);

/** Whether a topic may be called so: 0 or INVALID_TOPIC_EXCEPTION. NULL is refused. */
int topic_check_name(const char *name);

/** Whether a topic may have so many partitions: 0 or INVALID_PARTITIONS. */
int topic_check_partition_count(int32_t count);

/** What a command did; which members count depends on the command's type. */
struct metadata_delta {
    enum metadata_record_type type;
    struct topic_image *topic; /* TOPIC_*: the topic concerned; borrowed after the commit, but
                                    owned by the changes for TOPIC_DELETE */
    int32_t first_partition;   /* TOPIC_CREATE, TOPIC_GROW: the first new one */
    int64_t first_producer_id; /* PRODUCER_IDS: of the block */
    int32_t producer_id_count;
    struct topic_image *next;     /* before the commit: what the topic will be; owned */
    struct node_info node;        /* NODE_*: what it will be */
    struct settings settings;     /* BROKER_ALTER: what the settings will be */
    struct acl *acl;              /* ACL_ADD: the new rule, owned before the commit, borrowed
                                     after; ACL_REMOVE: the old one, the other way round */
    struct user_credential *user; /* USER_SET: the new row, as `acl`; USER_REMOVE: the old one */
    struct user_credential *replaced;   /* USER_SET: the old row, if any; owned after the commit */
    const struct metadata_image *image; /* borrowed */
    bool committed;
};

/**
 * Checks a command and works out what it does; the cluster does not change. Outcomes: 0,
 * TOPIC_ALREADY_EXISTS, INVALID_TOPIC_EXCEPTION, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT,
 * INVALID_CONFIG, UNKNOWN_TOPIC_ID, POLICY_VIOLATION (partitions.max, acls.max, users.max),
 * INVALID_REQUEST, UNACCEPTABLE_CREDENTIAL, RESOURCE_NOT_FOUND, DUPLICATE_RESOURCE, NO_MEMORY.
 * `changes` need changes_fini() only after 0. Between prepare and commit no other command may be
 * prepared.
 */
int image_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Makes the prepared changes. Cannot fail. */
void image_commit(struct metadata_image *image, struct metadata_delta *delta);

/** Drops what the changes own: the unused new state, or the deleted topic. */
void metadata_delta_fini(struct metadata_delta *delta);

enum { IMAGE_KEY_BYTES_MAX = 2 + USER_NAME_BYTES_MAX };

/** A piece of the state as it is stored: `value_bytes` 0 removes the key. */
struct image_entry {
    uint8_t key[IMAGE_KEY_BYTES_MAX];
    size_t key_bytes;
    const uint8_t *value; /* borrowed from the buffer given */
    size_t value_bytes;
};

/**
 * The row that prepared changes alter (each command alters one); its value is appended to `space`.
 * 0 or NO_MEMORY.
 */
int image_encode_delta(
    const struct metadata_delta *delta, struct buf *out, struct image_entry *entry);

/**
 * Loads one stored row into a cluster that is being filled. Refuses damage with CORRUPT_MESSAGE
 * and a newer form with DATA_VERSION.
 */
int image_load_entry(struct metadata_image *image, const struct image_entry *entry);

#endif
