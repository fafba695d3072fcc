/* SPDX-License-Identifier: Apache-2.0
 * The cache of entries, on every replica.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_ENTRY_H
#define COORDINATOR_STATE_LOG_ENTRY_H

#include "base/hash.h"
#include "coordinator/state_log/object.h"
#include "coordinator/state_log/state_log_internal.h"

/** The last committed value of a key. */
struct state_log_entry {
    struct snapshot_node node;
    UT_hash_handle hh;        /* in state_log_partition.entries, by `encoded_key` */
    uint64_t number;          /* its key in the snapshot, where a name may be too long for one */
    struct state_log_key key; /* points into `bytes` */
    struct bytes encoded_key; /* points into `bytes` */
    struct bytes value;       /* owned */
    int64_t uptime_ms;        /* of its last use; see state_log_uptime_ms() */
    struct quota_charge space;
    struct state_log_entry *prev, *next; /* in state_log_partition.unusable, or both NULL */
    uint8_t bytes[];                     /* the encoded key, then the name with a NUL */
};

/** Appends a key to `out`: `type:i16 length:i16 name suffix`. The caller checks buf_failed(). */
void state_log_key_encode(const struct state_log_key *key, struct buf *out);

/** Returns the entry with an encoded key, or NULL. */
struct state_log_entry *state_log_entry_find(
    const struct state_log_partition *partition, struct bytes key);

/** Returns true if an entry is marked as unusable. */
static inline bool
state_log_entry_is_unusable(const struct state_log_entry *entry)
{
    return entry->prev != NULL;
}

/** Sets or clears an entry's mark as unusable. A new value clears it too. */
void state_log_entry_mark(
    struct state_log_partition *partition, struct state_log_entry *entry, bool is_unusable);

/**
 * Applies the committed record of an entry, whether or not its type has an owner. Charges it to
 * `user`, or with NULL to the user that it names, or else to its previous one. An invalid record is
 * logged and skipped. Returns 0 or NO_MEMORY.
 */
int state_log_entry_apply(
    struct state_log *log, const struct state_log_record *record, const char *user);

/** Returns an entry's key in the snapshot. */
struct snapshot_key state_log_entry_snapshot_key(const struct state_log_entry *entry);

/** Appends an entry's value in the snapshot. The caller checks buf_failed(). */
void state_log_entry_pack(const struct state_log_entry *entry, struct buf *out);

/** Loads an entry from the snapshot. Returns 0, NO_MEMORY or CORRUPT_MESSAGE. */
int state_log_entry_unpack(struct state_log *log, const struct metastore_entry *stored);

/** Frees the entries of a partition, and deletes them from the snapshot. */
void state_log_entries_discard(struct state_log_partition *partition);

/** Frees the entries of a partition. The caller must then reset the snapshot's dirty list. */
void state_log_entries_free(struct state_log_partition *partition);

#endif
