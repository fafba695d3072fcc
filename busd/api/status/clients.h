/* SPDX-License-Identifier: Apache-2.0
 * The clients of this broker and the topics that they use, for `busctl client list` and the web
 * console. The connections of a local process that have the same client id count as one client.
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_CLIENTS_H
#define API_STATUS_CLIENTS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct api;
struct arena;
struct session;

/** Where a reader is in a partition. */
struct client_position {
    int32_t partition;
    int64_t position; /* the next offset that it reads */
};

/** One way in which a client uses a topic. A client that reads and writes it has two. */
struct client_topic {
    const char *name;
    bool is_writer;
    bool is_direct;     /* in shared memory, as opposed to through busd */
    int32_t partitions; /* how many it uses in this way */
    int64_t lag;        /* of a reader: the records after its positions; otherwise or unknown: -1 */
    /* One for each partition, or NULL. They may be known even if this broker lacks the logs. */
    struct client_position *positions;
};

/** No string is NULL. Clients choose most of them, so they may hold any bytes. */
struct client_info {
    const char *user;      /* the principal without "User:" */
    const char *client_id; /* from its requests */
    const char *command;   /* the name of the process; "" if unknown */
    int32_t pid;           /* -1 if unknown, as over TCP */
    const char *address;   /* "192.0.2.1:4711"; "" on a Unix socket */
    int32_t node;          /* the broker that it has connected to; another one means a tunnel */
    const char *group;     /* the consumer group that it has joined here, or "" */
    int32_t connections;
    int64_t connected_ms;        /* the age of the oldest one */
    struct client_topic *topics; /* sorted by name */
    size_t topic_count;
};

struct client_list {
    struct client_info *clients; /* the oldest first */
    size_t count;
};

/**
 * Lists the clients that `session` may see: all of them if it is a super user or an ACL lets it
 * describe the cluster, and otherwise those of its own user. Topics and groups that it may not
 * describe are left out. The list lives in `arena`. Returns 0 or NO_MEMORY. Blocks: to look up user
 * names and to read /proc.
 */
int clients_list(
    struct api *api, struct session *session, struct arena *arena, struct client_list *list);

#endif
