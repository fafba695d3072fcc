/* SPDX-License-Identifier: Apache-2.0
 * The entries of a table in memory, and the changes that its watcher has yet to get.
 *
 * An entry's key and value never change: a put replaces the entry. Entries are counted, so that
 * the application can keep reading one that the table has dropped.
 *
 * The watcher's queue is a list through the entries, and so has each key at most once. A deleted
 * key stays in that list as a tombstone, but only if the watcher has got the key before. Without a
 * watcher, deletions thus leave nothing behind.
 *
 * Thread: owner, except for entry_unref() and entry_export(). Nothing here blocks.
 */
#ifndef TABLE_CONTENTS_H
#define TABLE_CONTENTS_H

#include "base/hash.h"
#include "base/heap.h"

#include <bus/consumer.h>
#include <bus/table.h>
#include <string.h>

struct entry {
    UT_hash_handle hh;
    struct entry *prev, *next;               /* in `by_offset`, unless it is a tombstone */
    struct entry *prev_change, *next_change; /* in `changes`, unless `prev_change` is NULL */
    struct heap_node expiry;
    int64_t offset, timestamp_ms;
    _Atomic uint32_t references;
    uint32_t key_size, value_size;
    bool is_tombstone;
    bool is_watched; /* the watcher has got a value of this key, and no deletion since */
    char bytes[];    /* the key, a NUL, the value and a NUL */
};

/** Selects the keys that a handle keeps. */
struct key_filter {
    void *key; /* NULL: all keys */
    size_t key_size;
};

/** Returns true if the filter selects the key. */
static inline bool
key_filter_accepts(const struct key_filter *filter, const void *key, size_t size)
{
    return !filter->key || (size == filter->key_size && memcmp(key, filter->key, size) == 0);
}

/** Zero it, and set the first three fields. */
struct table_contents {
    int64_t ttl_ms; /* 0: entries do not expire */
    int64_t bytes_max;
    struct key_filter filter; /* borrows its key */

    struct entry *by_key; /* hash table, with a reference to each entry; includes tombstones */
    struct entry *by_offset;
    struct entry *changes;
    struct heap by_time; /* with a ttl; the order of offsets differs after a step of the clock */
    size_t count;        /* without tombstones, like `bytes` */
    int64_t bytes;
};

/** Adds a reference, and returns the entry. */
struct entry *entry_ref(struct entry *entry);

/** Drops a reference, and sets the pointer to NULL. Accepts NULL. */
void entry_unref(struct entry **entry);

/** Describes the put that has created the entry, even if the key was deleted since. */
void entry_export(const struct entry *entry, struct bus_entry *to);

/** Drops all entries. */
void contents_fini(struct table_contents *contents);

/** Returns the entry of a key, or NULL if it has no value. */
struct entry *contents_find(const struct table_contents *contents, const void *key, size_t size);

/**
 * Applies records in order. Fails with LIMIT_REACHED or NO_MEMORY, and has then applied only those
 * before the one that failed.
 */
int contents_apply(struct table_contents *contents, const struct bus_record *records, int count);

/** Deletes the entries that have expired by the wall clock. */
void contents_expire(struct table_contents *contents);

/** Returns the milliseconds until the next entry expires, at least 0, or INT64_MAX. */
int64_t contents_next_expiry_ms(const struct table_contents *contents);

/**
 * Moves `loaded`, which no watcher has seen, into `contents`. The watcher gets the differences from
 * what it has got so far. Fails with NO_MEMORY, and then leaves `contents` unchanged. The caller
 * calls contents_fini() on `loaded` in either case.
 */
int contents_replace(struct table_contents *contents, struct table_contents *loaded);

/** Takes the oldest change. Returns a reference to its entry, or NULL if there is none. */
struct entry *contents_take_change(struct table_contents *contents);

/** Forgets what the watcher has got, so that all entries are changes again. */
void contents_rewind(struct table_contents *contents);

#endif
