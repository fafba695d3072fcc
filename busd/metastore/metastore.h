/* SPDX-License-Identifier: Apache-2.0
 * The metastore: busd's persistent state other than the logs, in an LMDB environment in
 * <data>/meta. It holds the state that results from the metadata log (opaque entries),
 * partition checkpoints, and the node identity. Every value has a CRC.
 *
 * meta/backup is a copy of the identity and the state, replaced atomically after each change. A
 * missing environment is restored from it. Checkpoints are not backed up: they change every second,
 * and everything in them except the log start offset can be recovered from the logs.
 */
#ifndef METASTORE_METASTORE_H
#define METASTORE_METASTORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct buf;
struct metastore;

struct metastore_options {
    const char *dir;  /* <data>/meta; created if missing */
    size_t map_bytes; /* maximum size of the file */
    int32_t node_id;  /* used only on the first start */
};

enum {
    METASTORE_KEY_BYTES_MAX = 511,       /* key of an entry; LMDB's limit */
    METASTORE_VALUE_BYTES_MAX = 1 << 24, /* value of an entry */
    METASTORE_CLUSTER_ID_BYTES = 22,     /* 16 random bytes in base64url, as in Kafka */
};

/** The identity of this node. Generated on the first start, and changed only by joining. */
struct metastore_identity {
    char cluster_id[METASTORE_CLUSTER_ID_BYTES + 1];
    uint8_t instance_id[16]; /* identifies this data directory */
    int32_t node_id;
};

/**
 * Opens the metastore, creating it on the first start. The file structure is verified before LMDB
 * opens it. Returns 0, CORRUPT_MESSAGE (the message names the file and how to recover),
 * DATA_VERSION, DATA_LOCKED or a system error. Blocks on disk I/O.
 */
int metastore_open(const struct metastore_options *options, struct metastore **metastore);

/**
 * Updates the backup if it is stale, then closes and frees `*metastore`, which may be NULL. Blocks
 * on disk I/O.
 */
void metastore_close(struct metastore **metastore);

/** Returns the identity of this node (borrowed). Thread: any. */
const struct metastore_identity *metastore_identity(const struct metastore *metastore);

/** Returns the directory of the metastore (borrowed). Thread: any. */
const char *metastore_dir(const struct metastore *metastore);

/** A key and its value, both borrowed. When writing, a `value_bytes` of 0 deletes the key. */
struct metastore_entry {
    const void *key;
    const void *value;
    size_t key_bytes; /* 1 to METASTORE_KEY_BYTES_MAX */
    size_t value_bytes;
};

/** The input of a commit. */
struct metastore_change {
    const struct metastore_entry *entries; /* applied in order */
    size_t entry_count;
    bool replaces_all; /* all other entries are deleted */
    /* The id of each deleted topic and its opaque pending deletion, which is kept until
     * metastore_finish_deletion(). */
    const struct metastore_entry *deletions;
    size_t deletion_count;
    /* NULL, or a new identity; then no other thread may be using the metastore. */
    const struct metastore_identity *identity;
};

/**
 * Makes a change in one durable transaction, which may use the space that is preallocated for a
 * full disk. Returns 0, or DISK_FULL, KAFKA_STORAGE_ERROR or SYSTEM. Thread: any. Blocks on disk
 * I/O.
 */
int metastore_commit(struct metastore *metastore, const struct metastore_change *change);

/**
 * Returns DISK_FULL if what is left of that space must be kept for changes that free some, and
 * otherwise 0 or another error. Thread: any. Blocks: while another thread writes.
 */
int metastore_check_space(struct metastore *metastore);

/**
 * Calls `each` for every state entry in key order. Stops at the first error of `each` and returns
 * it. Returns CORRUPT_MESSAGE for a CRC mismatch.
 */
int metastore_each_entry(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/** The checkpoint of a partition. Only the storage layer interprets `bytes`. */
struct metastore_checkpoint {
    const void *bytes; /* borrowed; NULL deletes the checkpoint */
    size_t byte_count;
    uint8_t topic_id[16];
    int32_t partition;
};

/** A result of metastore_checkpoint_load(). */
enum { METASTORE_CHECKPOINT_NONE = 1 };

/**
 * Appends the checkpoint of a partition to `out`. Returns 0, METASTORE_CHECKPOINT_NONE if there is
 * none, CORRUPT_MESSAGE for a wrong CRC, or another error. Thread: any.
 */
int metastore_checkpoint_load(
    struct metastore *metastore, const uint8_t topic_id[16], int32_t partition, struct buf *out);

/** Calls `each` for every checkpoint, like metastore_each_entry(). */
int metastore_each_checkpoint(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/**
 * Stores or deletes checkpoints in one durable transaction. Fails like metastore_commit(). Thread:
 * any. Blocks on disk I/O.
 */
int metastore_checkpoints_save(
    struct metastore *metastore, const struct metastore_checkpoint *checkpoints, size_t count);

/** Cache tables. Their contents can be rebuilt from the logs and are not backed up. */
enum metastore_table {
    METASTORE_OFFSETS,   /* committed offsets and groups */
    METASTORE_PRODUCERS, /* idempotent producer state */
};

/** A result of metastore_table_load(). */
enum { METASTORE_TABLE_NONE = 1 };

/**
 * Stores entries, or deletes those whose `value_bytes` is 0, in one durable transaction. Fails like
 * metastore_commit(), changing nothing. A call that only deletes may use the reserve for a full
 * disk. Thread: any. Blocks on disk I/O.
 */
int metastore_table_save(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entries, size_t count);

/** Returns the size of a table in bytes, or a negative error. Thread: any. Does not block. */
int64_t metastore_table_bytes(struct metastore *metastore, enum metastore_table table);

/** Calls `each` for every entry of a table, like metastore_each_entry(). */
int metastore_table_each(struct metastore *metastore, enum metastore_table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/**
 * Appends the value of entry->key to `out`. Returns 0, METASTORE_TABLE_NONE if the entry is missing
 * or corrupt (which is logged), NO_MEMORY, or an LMDB error. Thread: any.
 */
int metastore_table_load(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entry, struct buf *out);

/** Deletes all entries of a table, even corrupt ones. Otherwise like metastore_table_save(). */
int metastore_table_clear(struct metastore *metastore, enum metastore_table table);

/**
 * Calls `each` for every pending deletion, with the key and value that were committed in struct
 * metastore_change. Fails like metastore_each_entry().
 */
int metastore_each_deletion(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/**
 * Records that a topic's files have been deleted: drops its pending deletion and its checkpoints in
 * one durable transaction. Fails like metastore_commit(). Thread: any. Blocks on disk I/O.
 */
int metastore_finish_deletion(struct metastore *metastore, const uint8_t topic_id[16]);

/**
 * Rewrites meta/backup if there has been a commit since the last backup. Returns 0 or a negative
 * error. Thread: any. Blocks on disk I/O.
 */
int metastore_backup(struct metastore *metastore);

#endif
