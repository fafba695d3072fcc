/* SPDX-License-Identifier: Apache-2.0
 * The interface between the workloads of client.c and the systems that they measure.
 *
 * A process uses one system in one role, so each system keeps its handles in static variables. Any
 * error ends the process. How a server stores and flushes the records is up to run.py.
 */
#ifndef BENCH_COMPARE_SYSTEMS_H
#define BENCH_COMPARE_SYSTEMS_H

#include <stdbool.h>
#include <stddef.h>

/** The name of the topic, stream, service or table. */
#define NAME "bench"

enum {
    VALUE_BYTES = 100, /* the default of value_bytes */
    POLL_RECORDS = 500,
    TIMEOUT_MS = 30 * 1000,
    KEY_BYTES = 8, /* without the terminator */
};

enum role {
    ROLE_SENDER,     /* send() or send_frame() */
    ROLE_WRITER,     /* write() or write_from_thread() */
    ROLE_CONSUMER,   /* receive() */
    ROLE_PUBLISHER,  /* send(), which waits while the subscriber has no room */
    ROLE_SUBSCRIBER, /* receive() only new records, from a publisher or a sender */
    ROLE_READER,     /* write() a backlog, and then receive() it */
    ROLE_WORKER,     /* write() a backlog, and then work() */
    ROLE_CALLER,     /* call() */
    ROLE_SERVER,     /* serve() */
    ROLE_TABLE,      /* table_*() */
};

/** A system, used as its manual recommends. A function is NULL if it is not measured. */
struct system {
    const char *name;
    bool can_wait; /* it has ROLE_PUBLISHER */

    /** Connects to `address`, and prepares the functions of `role`. */
    void (*open)(const char *address, enum role role);

    /** Sends one record at once, and does not wait for an acknowledgement. */
    void (*send)(const char *value);

    /** Borrows `size` bytes from the system, has `fill` write them, and sends them. */
    void (*send_frame)(size_t size, void (*fill)(void *frame));

    /** Sends `count` records in a pipeline, and then waits for all their acknowledgements. */
    void (*write)(const char *value, int count);

    /** Sends one record, and waits for its acknowledgement. Several threads call it at once. */
    void (*write_from_thread)(const char *value, size_t size);

    /** Waits for at least one record, and passes each value to `on_value`. */
    void (*receive)(void (*on_value)(const void *value));

    /** Sends a request, and waits for its reply. */
    void (*call)(const char *value);

    /** Waits for one request, and replies with its value. */
    void (*serve)(void);

    /** Takes one job from the queue, and acknowledges it. */
    void (*work)(void);

    /** Creates a table that has `value` under the first `count` keys of format_key(). */
    void (*table_fill)(const char *value, int count);

    /** Does what a new program must do before its first table_get(). */
    void (*table_open)(void);

    /** Reads the value of a key, which must exist. */
    void (*table_get)(const char *key);

    void (*table_close)(void);
};

extern const struct system dbus_system, file_system, iceoryx_system, nats_system, redis_system;
extern const struct system shmbus_system, shmbus_unreplicated_system, zeromq_system;
extern const struct system kafka_system, kafka_tls_system, kafka_zstd_system;

/** The size of a value. Only shmbus, NATS and Kafka clients are measured with several sizes. */
extern size_t value_bytes;

/** Unless `is_ok`, prints `reason` and ends the process. */
void require(bool is_ok, const char *reason);

/** Writes the key with the number `index`, and a terminator. */
void format_key(char key[KEY_BYTES + 1], int index);

#endif
