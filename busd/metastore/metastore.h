/* SPDX-License-Identifier: Apache-2.0
 * What busd has to remember beside the logs: an LMDB environment in <data>/meta. It holds the
 * metadata log (index -> command), the state that the commands have led to (rows of bytes, opaque
 * here), checkpoints of partitions and the node's identity. Every value carries a CRC.
 *
 * Beside it lies meta/backup, a copy of identity and state that is replaced by rename after each
 * change. When the environment is gone it is made again from the backup. Checkpoints are not in it:
 * they change every second, and all but the log start offset can be found in the logs.
 */
#ifndef METASTORE_METASTORE_H
#define METASTORE_METASTORE_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct metastore;

struct metastore_options {
    const char *dir;  /* <data>/meta; made when missing */
    size_t map_bytes; /* the largest size of the file */
    int32_t node_id;  /* used at the first start */
};

enum {
    METASTORE_KEY_BYTES_MAX = 64,        /* of a row */
    METASTORE_VALUE_BYTES_MAX = 1 << 24, /* of a row or a command */
    METASTORE_CLUSTER_ID_BYTES = 22,     /* base64url of 16 random bytes, as Kafka's */
};

/** Who this node is; made at the first start, kept for ever. */
struct metastore_identity {
    char cluster_id[METASTORE_CLUSTER_ID_BYTES + 1];
    uint8_t instance_id[16]; /* of this data folder */
    int32_t node_id;
};

/**
 * Opens, and makes at the first start. Everything that LMDB would follow is checked before LMDB
 * sees the file. Outcomes: 0, CORRUPT_MESSAGE (the text tells file and remedy), DATA_VERSION,
 * DATA_LOCKED, or a failure of the system. Blocks: for the disk. Gives `*meta`.
 */
int metastore_open(const struct metastore_options *options, struct metastore **metastore);

/** Writes the backup if it is behind, closes, frees. NULL inside is fine. Blocks: for the disk. */
void metastore_close(struct metastore **metastore);

/** Who this node is. Borrowed. Thread: any. */
const struct metastore_identity *metastore_identity(const struct metastore *metastore);

/** A key and its value. In meta_commit() `value_bytes` 0 removes the key. Borrowed. */
struct metastore_entry {
    const void *key;
    const void *value;
    size_t key_bytes; /* 1 … META_KEY_BYTES_MAX */
    size_t value_bytes;
};

/** What a command adds: its bytes for the log and the rows that it changes. */
struct metastore_change {
    const void *record;
    size_t record_bytes;
    const struct metastore_entry *entries;
    size_t entry_count;
    const struct metastore_entry *deletion; /* NULL, or the id of a deleted topic and what to remove
                                       of it (opaque here): kept until meta_removed() */
};

/**
 * Appends the command to the metadata log and changes the rows, in one transaction on stable
 * storage; `*index` is the command's place in the log. 0, DISK_FULL, KAFKA_STORAGE_ERROR, SYSTEM:
 * then nothing has changed. Thread: any. Blocks: for the disk.
 */
int metastore_commit(
    struct metastore *metastore, const struct metastore_change *change, int64_t *index);

/** Calls `each` for every row in the order of keys; a failure of it ends the walk and is returned.
 * CORRUPT_MESSAGE when a value fails its CRC. */
int metastore_each_entry(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/** The first and the last index in the metadata log; 0 and -1 when it is empty. */
int metastore_log_range(struct metastore *metastore, int64_t *first, int64_t *last);

/** Calls `each` with the command at `index`. OFFSET_OUT_OF_RANGE when the log has none. */
int metastore_log_read(struct metastore *metastore, int64_t index,
    int (*each)(void *context, const void *record, size_t n), void *context);

/** The checkpoint of a partition, opaque here: the store knows what is in `bytes`. */
struct metastore_checkpoint {
    const void *bytes; /* borrowed; NULL: remove it */
    size_t byte_count;
    uint8_t topic_id[16];
    int32_t partition;
};

/** Outcome of meta_checkpoint_load(). */
enum { METASTORE_CHECKPOINT_NONE = 1 };

/**
 * Fills `bytes` of the checkpoint of `topic_id` and `partition`, which must have exactly
 * `byte_count` bytes. META_CHECKPOINT_NONE when there is none; one that fails its CRC, or has
 * another size, is told on the trace and counts as none: the log is scanned then. Thread: any.
 */
int metastore_checkpoint_load(struct metastore *metastore, const uint8_t topic_id[16],
    int32_t partition, void *bytes, size_t byte_count);

/** Stores or removes checkpoints, in one transaction on stable storage. Thread: any. Blocks: for
 * the disk. Failures as meta_commit(). */
int metastore_checkpoints_save(
    struct metastore *metastore, const struct metastore_checkpoint *checkpoints, size_t count);

/** Tables of what was worked out from logs and can be worked out again: not part of the backup. */
enum metastore_table {
    METASTORE_OFFSETS,   /* committed offsets and groups */
    METASTORE_PRODUCERS, /* states of idempotent producers */
};

/** Outcome of meta_table_load(). */
enum { METASTORE_TABLE_NONE = 1 };

/**
 * Stores rows (with `value_bytes` 0: removes them), in one transaction on stable storage. Failures
 * as meta_commit(): then nothing has changed. Thread: any. Blocks: for the disk.
 */
int metastore_table_save(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entries, size_t count);

/** How many bytes of the file the table takes, or a failure. Thread: any. Blocks: no. */
int64_t metastore_table_bytes(struct metastore *metastore, enum metastore_table table);

/** Calls `each` for every row of the table, as meta_rows(). */
int metastore_table_each(struct metastore *metastore, enum metastore_table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/**
 * Appends the value of row->key to `out`. 0; META_TABLE_NONE when there is none, or when it is
 * damaged, which is told on the trace; NO_MEMORY or a failure of LMDB. Thread: any.
 */
int metastore_table_load(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entry, struct buf *out);

/** Removes every row of the table, damaged ones too. As meta_table_save() else. */
int metastore_table_clear(struct metastore *metastore, enum metastore_table table);

/** Calls `each` for every removal that is left to be done, key and value as in meta_change.
 * Failures as meta_rows(). */
int metastore_each_deletion(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/**
 * A topic's files are gone: forgets the removal and the checkpoints of its partitions, in one
 * transaction on stable storage. Thread: any. Blocks: for the disk. Failures as meta_commit().
 */
int metastore_finish_deletion(struct metastore *metastore, const uint8_t topic_id[16]);

/** Writes meta/backup if a commit came after the last one. Thread: any. Blocks: for the disk. */
int metastore_backup(struct metastore *metastore);

#endif
