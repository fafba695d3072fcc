/* SPDX-License-Identifier: Apache-2.0
 * libbus: tables, which share the latest value of each key between programs.
 *
 * UNSTABLE: like <bus/cluster.h>, this header may change in any release, so <bus/bus.h> does not
 * include it.
 *
 *     struct bus_table *table;
 *     struct bus_entry entry;
 *     bus_table_ensure(bus, "robots", 0, NULL);
 *     bus_table_open(bus, "robots", NULL, &table);
 *     bus_table_put(table, "arm", 3, "idle", 4);
 *     if (bus_table_get(table, "arm", 3, &entry) == 1)
 *         printf("%s\n", (const char *)entry.value);
 *     bus_table_close(&table, 5000);
 *
 * A table is a compacted topic with one partition. Each handle keeps a copy of all entries, and has
 * no thread that updates it. Instead, each *read* first applies the records that have arrived. The
 * reads are bus_table_get(), bus_table_first(), bus_table_count(), bus_table_list() and
 * bus_table_watch().
 *
 * - A read shows the acknowledged writes of its own handle, and after bus_table_sync() those of all
 *   clients. Only bus_table_watch() does not wait for the former, if they have yet to arrive.
 * - Records without a key or with an empty one, and aborted records, are skipped.
 * - If nothing has changed, a read of a mapped log makes no system call. Otherwise it may need
 *   busd, and waits for each response for about half a second. It reads the whole topic again if
 *   the handle may have missed a record: after compaction, truncation or the creation of a new
 *   topic.
 * - While busd or the leader is unreachable, a read returns the old contents. It fails only if
 *   these lack a write of its own handle, for which it waits like bus_table_sync().
 * - While the topic does not exist, the table is empty. Writes and bus_table_sync() then fail.
 * - A read never returns a part of the table. It fails with LIMIT_REACHED while the entries exceed
 *   `table.max.bytes`, with INVALID_CONFIG while the topic is not a table, or as bus_poll() does.
 *   The handle recovers by itself when the cause has ended.
 */
#ifndef BUS_TABLE_H
#define BUS_TABLE_H

#include <bus/admin.h>
#include <bus/producer.h>

#ifdef __cplusplus
extern "C" {
#endif

/**
 * Declares a table: creates its topic unless that exists. `options` may be NULL. It is as for
 * bus_topic_create(), with `if_not_exists` and one partition implied.
 *
 * If `ttl_ms` is not 0, a key expires that long after its last put. Each reader compares its own
 * wall clock with the time that the put has got on the leader's host, so keys expire early for a
 * reader whose clock is ahead, and late for one whose clock is behind.
 *
 * Returns 1 if the topic was created, and 0 if it existed. Fails like bus_topic_create(); with
 * INVALID_ARGUMENT if `ttl_ms` is negative, or if `options` has several partitions or a setting
 * that the table determines; or with INVALID_CONFIG if the existing topic is not a table.
 * Thread: any. Blocks: up to `request.timeout.ms` for each request.
 */
int bus_table_ensure(
    struct bus *bus, const char *name, int64_t ttl_ms, const struct bus_topic_options *options);

/** A handle for a table, with a copy of its entries. */
struct bus_table;

/**
 * Opens a table and reads its entries. That needs only the right to read the topic. `config` may be
 * NULL and is copied. A table ignores the settings for groups, transactions and positions, and
 * always has acks=all, isolation.level=read_committed and check.crcs=true.
 *
 * Fails with UNKNOWN_TOPIC_OR_PARTITION, INVALID_CONFIG (the topic is not compacted, or has several
 * partitions), LIMIT_REACHED (`table.max.bytes`), or as bus_assign() and bus_poll() do.
 * Thread: any. Blocks: while it reads, and for busd like bus_table_sync() with a timeout of -1.
 */
int bus_table_open(
    struct bus *bus, const char *name, const struct bus_config *config, struct bus_table **table);

/**
 * Like bus_table_open(), for a program that needs only one key, which is copied. The handle still
 * reads the whole topic, but keeps no other entry, so the size of the table costs it no memory. A
 * call that names another key fails with INVALID_ARGUMENT. Thread: any. Blocks: like
 * bus_table_open().
 */
int bus_table_open_key(struct bus *bus, const char *name, const void *key, size_t key_size,
    const struct bus_config *config, struct bus_table **table);

/**
 * Closes a table. Waits for the writes of bus_table_put_async(), and fails, like
 * bus_producer_close(). The handle is freed in any case. Thread: owner, and no other call may be in
 * progress. Blocks: up to `timeout_ms`.
 */
int bus_table_close(struct bus_table **table, int timeout_ms);

/* ---- writing --------------------------------------------------------------------------------- */

/**
 * Sets the value of a key, and waits for the acknowledgment. The bytes are copied. The value may be
 * empty; `value` may be NULL only then.
 *
 * Fails with INVALID_ARGUMENT (an empty key), MESSAGE_TOO_LARGE (the topic's `max.message.bytes`),
 * TOPIC_AUTHORIZATION_FAILED, or as bus_producer_topic() and bus_send() do. Thread: any, also while
 * the owner reads. Blocks: like bus_send(); the first write also like bus_producer_topic().
 */
int bus_table_put(struct bus_table *table, const void *key, size_t key_size, const void *value,
    size_t value_size);

/**
 * Deletes a key, which need not exist. Fails like bus_table_put(). Thread: any. Blocks: like
 * bus_table_put().
 */
int bus_table_delete(struct bus_table *table, const void *key, size_t key_size);

/**
 * Like bus_table_put(), but only queues the write. bus_table_flush() waits for it and reports its
 * failure. Use it for many writes, or to limit the wait. Thread: any. Blocks: like
 * bus_send_async(); the first write also like bus_producer_topic().
 */
int bus_table_put_async(struct bus_table *table, const void *key, size_t key_size,
    const void *value, size_t value_size);

/** Queues the deletion of a key. Thread: any. Blocks: like bus_table_put_async(). */
int bus_table_delete_async(struct bus_table *table, const void *key, size_t key_size);

/**
 * Waits until the queued writes are acknowledged, so that reads show them. Fails like bus_flush().
 * After TIMED_OUT, the writes stay queued, and the call can be repeated. Thread: any. Blocks: up to
 * `timeout_ms`.
 */
int bus_table_flush(struct bus_table *table, int timeout_ms);

/**
 * For language bindings, in which many callers share a flush but each needs its own result. Queues
 * a put or, if the value is NULL, a deletion. Of `message`, it uses only the key, the value,
 * `no_wait`, `flags` and `opaque`. With `no_wait`, the first write fails with WOULD_BLOCK. Thread:
 * any. Blocks: like bus_table_put_async(), unless `no_wait` is set.
 */
int bus_table_send_async(struct bus_table *table, const struct bus_message *message);

/**
 * Sets the callback that gets the result of each write of bus_table_send_async() that has an
 * `opaque`. It must not use the table. Call this before the first write. Thread: owner. Blocks: no.
 */
void bus_table_on_delivery(struct bus_table *table, bus_delivery_callback *callback, void *context);

/* ---- compare-and-set ------------------------------------------------------------------------- */

/**
 * Sets a key only if it has the value `expected`, in one atomic step. A NULL `expected` requires
 * that the key is absent, and a NULL `value` deletes it; pass "" for an empty value. The caller
 * needs the rights to read and to write. Queued writes count only after bus_table_flush().
 *
 * Returns 1 if the write has taken effect, exactly once, and is acknowledged. Returns 0 if the key
 * had another value at some time during the call; reads then show that value or a later one.
 *
 * Fails with IN_DOUBT if the write may have taken effect, or may yet do so. After any other error,
 * nothing was written: TIMED_OUT, DISK_FULL, or an error of bus_table_put() or of a read.
 *
 * Thread: owner. Blocks: up to `delivery.timeout.ms`, plus like any read. It waits for an absent
 * busd, and may wait for an open transaction in the topic. A wake-up does not end it.
 */
int bus_table_put_if(struct bus_table *table, const void *key, size_t key_size,
    const void *expected, size_t expected_size, const void *value, size_t value_size);

/**
 * Adds `amount`, which may be negative, to a counter in one atomic step. A counter is a key whose
 * value is a decimal integer, and an absent key counts as 0. Stores the new number in `*sum`,
 * unless that is NULL.
 *
 * Returns 0. Fails with INVALID_ARGUMENT if the value is not a number or the sum would overflow,
 * or like bus_table_put_if(). Thread: owner. Blocks: like bus_table_put_if().
 */
int bus_table_add(
    struct bus_table *table, const void *key, size_t key_size, int64_t amount, int64_t *sum);

/** The callback of bus_table_on_wait(). It must not call libbus, except bus_table_wakeup(). */
typedef void bus_table_wait_callback(void *context, bool is_waiting);

/**
 * For language bindings, in which threads take turns as the owner. bus_table_put_if() and
 * bus_table_add() call `callback` with true before a wait, and with false after it. Until the
 * second call returns, other threads may own the handle, but must not close it. Call this before
 * the first write. Thread: owner. Blocks: no.
 */
void bus_table_on_wait(struct bus_table *table, bus_table_wait_callback *callback, void *context);

/* ---- reading --------------------------------------------------------------------------------- */

/**
 * A key and its value. Each is followed by a NUL that its size does not count, and has no
 * particular alignment. The bytes must not be modified.
 */
struct bus_entry {
    const void *key;
    size_t key_size;
    const void *value; /* NULL only from bus_table_watch(): the key was deleted, or has expired */
    size_t value_size;
    int64_t timestamp_ms; /* of the put, since the Unix epoch; -1 if none, or if `value` is NULL */
    int64_t offset;       /* of the put; -1 if `value` is NULL */
    uint64_t reserved[2];
};

/**
 * Looks a key up. Returns 1, or 0 if the table does not have the key. The entry's bytes are valid
 * until another call on the handle has returned an entry, or until the close. Fails like any read,
 * or with INVALID_ARGUMENT for an empty key. Thread: owner. Blocks: like any read.
 */
int bus_table_get(
    struct bus_table *table, const void *key, size_t key_size, struct bus_entry *entry);

/**
 * For language bindings whose mappings can pop an entry: gets the one with which bus_table_list()
 * would begin. Returns 1, or 0 if the table is empty. The entry is valid like that of
 * bus_table_get(). Fails like any read. Thread: owner. Blocks: like any read.
 */
int bus_table_first(struct bus_table *table, struct bus_entry *entry);

/** Gets the number of keys. Fails like any read. Thread: owner. Blocks: like any read. */
int bus_table_count(struct bus_table *table, size_t *count);

/** A snapshot of a table's entries. It outlasts later changes, and the table's handle. */
struct bus_entries;

/**
 * Takes a snapshot of all entries, in the order of their last puts. Keys and values are shared with
 * the table, not copied. The caller frees the result. Fails like any read. Thread: owner. Blocks:
 * like any read.
 */
int bus_table_list(struct bus_table *table, struct bus_entries **entries);

/** Returns the number of entries in a snapshot. Thread: any. Blocks: no. */
size_t bus_entries_count(const struct bus_entries *entries);

/**
 * Reads entry `index`, whose bytes are borrowed from the snapshot. Fails with INVALID_ARGUMENT if
 * the index is out of range. Thread: any. Blocks: no.
 */
int bus_entries_get(const struct bus_entries *entries, size_t index, struct bus_entry *entry);

/** Frees a snapshot. Thread: the snapshot's owner, which need not be the table's. Blocks: no. */
void bus_entries_free(struct bus_entries **entries);

/**
 * Waits until reads show every write that was acknowledged to any client before this call. An open
 * transaction in the topic delays that until it ends.
 *
 * A leader that is cut off from its cluster makes the call fail once its lease has ended. If it is
 * replaced sooner, the call can miss writes until then; see libbus(3).
 *
 * Fails with TIMED_OUT, after which it can be repeated; with DAEMON_UNAVAILABLE or
 * LEADER_NOT_AVAILABLE if a restart or a fail-over takes too long (see <bus/admin.h>); with
 * INTERRUPTED after bus_table_wakeup(); with UNKNOWN_TOPIC_OR_PARTITION; or like any read.
 *
 * Thread: owner. Blocks: up to `timeout_ms` or, if that is -1, `request.timeout.ms`; plus like any
 * read.
 */
int bus_table_sync(struct bus_table *table, int timeout_ms);

/**
 * Returns false if the contents cannot advance: busd is down, this host has been without contact
 * with its cluster for some seconds, or the last read could not get the new records. Only reads try
 * again, so a program that checks an otherwise unused table should call bus_table_count() first.
 *
 * A result of true does not prove that the contents are current; bus_table_sync() does that.
 * Thread: any. Blocks: no.
 */
bool bus_table_connected(const struct bus_table *table);

/**
 * For a thread that must not wait for busd, such as that of an event loop. While `no_wait` is set,
 * a read that would need a response or has to read the whole topic fails with WOULD_BLOCK, as
 * bus_try_poll() does. Repeat it without `no_wait`, perhaps on another thread. bus_table_watch()
 * then ignores its timeout. Writes and bus_table_sync() are not affected. Thread: owner. Blocks:
 * no.
 */
void bus_table_set_no_wait(struct bus_table *table, bool no_wait);

/* ---- watching -------------------------------------------------------------------------------- */

/**
 * Gets the next change. The first calls return all entries, and later ones each key that was put,
 * was deleted or has expired, in that order of events. A program that applies the results to an
 * empty map has a copy of the table whenever a call has timed out.
 *
 * Nothing queues up for a slow watcher: it gets only the newest state of each key, and no deletion
 * of a key that it has not got. After the handle has read the topic again, it gets the differences.
 *
 * Returns 1, or 0 on timeout, after bus_table_wakeup() and after bus_table_stop(). The entry is
 * valid like that of bus_table_get(). Fails like any read. Thread: owner. Blocks: up to
 * `timeout_ms`, plus like any read.
 */
int bus_table_watch(struct bus_table *table, struct bus_entry *entry, int timeout_ms);

/**
 * Makes bus_table_watch() begin again with all entries, for a new watcher. Fails only in a forked
 * child. Thread: owner. Blocks: no.
 */
int bus_table_rewind(struct bus_table *table);

/**
 * Returns a file descriptor for a level-triggered event loop. It is readable while a change may be
 * available, including an expiry and a change that another read has applied. Then call
 * bus_table_watch() with a timeout of 0 until it returns 0. The table owns the descriptor. Fails
 * like bus_consumer_fd(). Thread: owner. Blocks: no.
 */
int bus_table_fd(struct bus_table *table);

/**
 * Ends the current wait, or else the next one: bus_table_watch() returns 0, and bus_table_sync()
 * fails with INTERRUPTED. Calls with a timeout of 0 are not affected. Thread: any;
 * async-signal-safe. Blocks: no.
 */
void bus_table_wakeup(struct bus_table *table);

/**
 * Ends watching for good, so that a program can shut down: a blocked bus_table_watch() and all
 * later ones return 0 at once, and the descriptor of bus_table_fd() stays readable. Other calls
 * still work. Does nothing if `table` is NULL. Thread: any, but not once another thread has begun
 * the close; async-signal-safe. Blocks: no.
 */
void bus_table_stop(struct bus_table *table);

/** Returns true after bus_table_stop(). Thread: any. Blocks: no. */
bool bus_table_is_stopped(const struct bus_table *table);

#ifdef __cplusplus
}
#endif
#endif
