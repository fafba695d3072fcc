/* SPDX-License-Identifier: Apache-2.0
 * The interface to the buses that bench_peers measures. An unavailable server or an unexpected
 * response terminates the program.
 */
#ifndef BENCH_PEERS_PEERS_H
#define BENCH_PEERS_PEERS_H

#include <stdbool.h>
#include <stddef.h>

struct peer {
    const char *name;

    /** Connects to a server. With `recreate`, deletes and recreates the benchmark's stream. */
    void *(*open)(const char *address, bool recreate);

    /**
     * Sends `count` records with this value, pipelined. Returns when the server has all of them.
     */
    void (*publish)(void *link, const char *value, size_t size, int count);

    /** Reads the next `count` records in order. Blocks: until they arrive. */
    void (*read)(void *link, int count);

    void (*close)(void *link);

    /** Takes and accepts `count` records singly, as a worker of a queue. May be NULL. */
    void (*work)(void *link, int count);
};

extern const struct peer peer_bus;   /* address: the socket of a busd */
extern const struct peer peer_nats;  /* the port of a nats-server with JetStream */
extern const struct peer peer_redis; /* the Unix socket of a redis-server */

/* ---- text_link.c ---- */

/** A connection to a server with a line-based protocol. */
struct text_link;

/** Connects to a Unix socket ("/...") or a port of 127.0.0.1. */
struct text_link *text_open(const char *address);

/**
 * Returns `count` copies of a command made of `head`, the value and CRLF, and stores the total size
 * in *bytes. The caller frees the result.
 */
char *text_repeat(const char *head, const char *value, size_t size, int count, size_t *bytes);

/** Sends all `size` bytes. */
void text_send(struct text_link *link, const void *bytes, size_t size);

/** Returns the next line without its terminator. It is valid until the next call. */
char *text_line(struct text_link *link);

/** Skips the next `size` bytes. */
void text_skip(struct text_link *link, size_t size);

/** Closes the connection and frees `link`. */
void text_close(struct text_link *link);

/** Prints `what` and `reason`, and exits the program. */
_Noreturn void peer_fail(const char *what, const char *reason);

#endif
