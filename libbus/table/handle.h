/* SPDX-License-Identifier: Apache-2.0
 * struct bus_table: a producer, a consumer, and the entries that the consumer has read.
 *
 * The producer's part is in write.c, and may be used by any thread. The remaining fields belong to
 * the owner's thread, unless they are atomic.
 */
#ifndef TABLE_HANDLE_H
#define TABLE_HANDLE_H

#include "base/err.h"
#include "client/local_broker.h"
#include "client/stall.h"
#include "table/contents.h"
#include "table/definition.h"

#include <bus/producer.h>

enum { TABLE_POLL_RECORDS = 256 };

struct partition_reader;

/** What the last read has found, for bus_table_connected(). */
enum table_progress {
    TABLE_STALLED,
    TABLE_ADVANCES,
    TABLE_ADVANCES_WITH_LEASE, /* it reads the local replica, which may be cut off */
};

struct bus_table {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;     /* borrowed from the consumer */
    char *name;          /* owned */
    bool no_wait;        /* see bus_table_set_no_wait() */

    struct bus_producer *producer;      /* owned */
    _Atomic(struct bus_topic *) topic;  /* NULL until the first write */
    _Atomic int64_t acknowledged_end;   /* of the writes since the owner last took it; or 0 */
    bus_delivery_callback *on_delivery; /* the application's; may be NULL */
    void *delivery_context;
    bus_table_wait_callback *on_wait; /* may be NULL */
    void *wait_context;

    struct key_filter filter; /* owns its key */
    struct table_contents contents;
    struct entry *returned; /* a reference to the entry that the application has got last */

    /* See follow.c. */
    struct bus_consumer *consumer;   /* owned */
    struct partition_reader *reader; /* the consumer's; NULL unless the contents follow the log */
    struct table_definition definition;
    struct metadata_etag etag;  /* of the metadata that `definition` is from */
    bool is_missing;            /* the topic did not exist at that time */
    bool has_gone_back;         /* the reader has found its log truncated */
    int64_t expected_position;  /* of the reader, less its `transaction_offsets` */
    int64_t own_end;            /* reads must show the log up to here */
    bool has_missed_own_end;    /* the last wait for that has failed */
    bool has_short_waits;       /* see request_deadline_ns() */
    int64_t checked_ns;         /* when the reader was last known to be at the leader's end */
    int64_t retry_ns;           /* reads make no request before this time */
    uint32_t retry_conn_epoch;  /* the connection's epoch when that was set */
    struct saved_error failure; /* what reads fail with until the next load */
    struct stall stall;         /* of the requests that reads make */
    _Atomic(enum table_progress) progress;

    _Atomic bool is_woken;
    _Atomic bool is_stopped;
    _Atomic int stop_calls; /* calls of bus_table_stop() that have not returned */

    struct bus_record records[TABLE_POLL_RECORDS];
};

/** Sets and returns the INVALID_ARGUMENT error for an empty key in the table `name`. */
int table_reject_empty_key(const char *name);

/** Returns 0, or fails with INVALID_ARGUMENT for an empty or filtered key, or in a forked child. */
int table_check_key(const struct bus_table *table, const void *key, size_t key_size);

/** Notifies a watcher of the changes that another call has applied. Thread: owner. */
void table_announce_changes(struct bus_table *table);

/** The delivery callback of the table's producer. Its context is the table. */
bus_delivery_callback table_on_delivery;

/** Returns true, once, after bus_table_wakeup(). */
static inline bool
table_take_wakeup(struct bus_table *table)
{
    /* Acquire: pairs with bus_table_wakeup(), so that the caller sees why it was woken. */
    return atomic_exchange_explicit(&table->is_woken, false, memory_order_acquire);
}

#endif
