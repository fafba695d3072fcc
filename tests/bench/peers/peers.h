/* SPDX-License-Identifier: Apache-2.0
 * Buses that bench_peers measures in the same way. A server that is not there, or answers otherwise
 * than it should, ends the program.
 */
#ifndef BENCH_PEERS_PEERS_H
#define BENCH_PEERS_PEERS_H

#include <stdbool.h>
#include <stddef.h>

struct peer {
    const char *name;

    /** Connects to a server. `fresh`: makes the stream of the bench anew. */
    void *(*open)(const char *address, bool recreate);

    /** Sends records with this value, many at once; returns when the server has all of them. */
    void (*publish)(void *link, const char *value, size_t size, int count);

    /** Takes the next `count` records, the first ones first. Blocks: until they come. */
    void (*read)(void *link, int count);

    void (*close)(void *link);
};

extern const struct peer peer_bus;   /* address: the socket of a busd */
extern const struct peer peer_nats;  /* the port of a nats-server with JetStream */
extern const struct peer peer_redis; /* the Unix socket of a redis-server */

/* ---- text_link.c ---- */

/** A connection to a server that speaks in lines. */
struct text_link;

/** Connects to a Unix socket ("/...") or a port of 127.0.0.1. */
struct text_link *text_open(const char *address);

/** A command `count` times, each with its head, the value and the end of a line: *bytes in all. The
 * caller frees it. */
char *text_repeat(const char *head, const char *value, size_t size, int count, size_t *bytes);

/** Sends all of it. */
void text_send(struct text_link *link, const void *bytes, size_t size);

/** The next line without its end; good until the next call. */
char *text_line(struct text_link *link);

/** Passes over bytes that follow. */
void text_skip(struct text_link *link, size_t size);

/** Closes it. */
void text_close(struct text_link *link);

/** Ends the program, with what a server said. */
_Noreturn void peer_fail(const char *what, const char *reason);

#endif
