/* SPDX-License-Identifier: Apache-2.0
 * The demo's producer and consumer. Each runs in its own process and records its work in shared
 * memory, so that the results can be compared.
 */
#ifndef DEMO_CLIENTS_H
#define DEMO_CLIENTS_H

#include "demo/stanzas.h"

#include <bus/bus.h>
#include <stdatomic.h>
#include <stdint.h>

enum { DEMO_PARTITIONS = 4 };

#define DEMO_TOPIC "packages"

/** Opens a connection to the busd at `socket`. Returns 0 or a negative error. */
int demo_connect(const char *socket, struct bus **bus);

/** Prints bus_error() for a client and sets `failed`. Returns the client's exit status. */
int demo_report_failure(_Atomic int *failed, const char *role);

/** A message with the storage of its header, which holds the number of the record. */
struct demo_message {
    struct bus_message message;
    struct bus_header header;
    char number[24];
};

/** Fills in record `number`, which borrows a stanza. The input repeats. */
void demo_message_init(struct demo_message *message, const struct stanzas *stanzas, int64_t number);

/** Returns the number of a record, or prints an error and returns -1 if it is not as sent. */
int64_t demo_verify(const struct bus_record *record, const struct stanzas *stanzas);

/** Assigns all partitions of the topic, from `offset`. Returns 0 or a negative error. */
int demo_assign_all(struct bus_consumer *consumer, int64_t offset);

/** State shared by the processes of the demo. */
struct demo_journal {
    _Atomic int64_t sent; /* records acknowledged to the producer */
    _Atomic int64_t read; /* records verified by the consumer */
    _Atomic int failed;   /* a client failed and printed the reason on stderr */
    int64_t total;        /* records to send */
    int64_t streamed;     /* how many are sent at full speed; the rest go one at a time */
    int64_t started_ns;   /* CLOCK_MONOTONIC at the first send */
    int64_t ended_ns;     /* when the consumer had read all streamed records */
    int64_t count[DEMO_PARTITIONS];
    /* Three arrays: the stanza at each offset, indexed by partition * total + offset; then the send
     * time and the latency of each record, indexed by record number. */
    int64_t arrays[];
};

/** Returns a new journal for `total` records, or NULL. */
struct demo_journal *demo_journal_new(int64_t total);

/** Returns the slot for the 1-based number of the stanza sent to this offset; 0 means none. */
static inline int64_t *
demo_stanza_at(struct demo_journal *journal, int partition, int64_t offset)
{
    return &journal->arrays[partition * journal->total + offset];
}

/** Returns the slot for the send time (CLOCK_MONOTONIC) of record `number`. */
static inline int64_t *
demo_sent_ns(struct demo_journal *journal, int64_t number)
{
    return &journal->arrays[DEMO_PARTITIONS * journal->total + number];
}

/** Returns the slot for the latency of record `number`. */
static inline int64_t *
demo_took_ns(struct demo_journal *journal, int64_t number)
{
    return &journal->arrays[(DEMO_PARTITIONS + 1) * journal->total + number];
}

/**
 * Sends the stanzas repeatedly until the total is reached. After the streamed records, waits for
 * each record to be read before sending the next. Returns an exit status.
 */
int demo_produce(const char *socket, const struct stanzas *stanzas, struct demo_journal *journal);

/** Reads from the beginning and compares each record with its stanza. Returns an exit status. */
int demo_consume(const char *socket, const struct stanzas *stanzas, struct demo_journal *journal);

/**
 * Looks up records by offset and by time and verifies them. Returns the number of lookups, or a
 * negative value on failure.
 */
int demo_check_lookups(
    const char *socket, const struct stanzas *stanzas, struct demo_journal *journal);

#endif
