/* SPDX-License-Identifier: Apache-2.0
 * Calls between the leaders of partitions and the coordinators of groups and transactions. A
 * call to this broker takes the same path without a message.
 *
 * A call has no time-out. Its server always responds, so it ends with the response, with its
 * connection, or when the caller has found another server.
 *
 * Thread: event loop. No function blocks, except in the server's handler.
 */
#ifndef REPLICATION_CALL_H
#define REPLICATION_CALL_H

#include "base/buf.h"
#include "base/hash.h"
#include "protocol/messages.h"

struct controller;
struct replication;
struct task;
struct transport_event;

/** PeerCallRequest.Call; kafka.messages describes each. */
enum peer_call_type {
    SHARE_CALL_LOAD = 1,
    SHARE_CALL_STORE = 2,
    SHARE_CALL_APPEND = 3,
    SHARE_CALL_DESCRIBE = 4,
    SHARE_CALL_FIND_START = 5,
    SHARE_CALL_FIND_UNREAD = 6, /* FIND_START for all groups in the state log's partition Serial */
    LOG_CALL_FLUSH = 8,
    STATE_CALL_RENEW = 12,  /* the only call without a response */
    BROKER_CALL_PROBE = 14, /* see api/request/leader_wait.h */
    GROUP_CALL_TOPICS = 15, /* see api/admin/group_config.h */
    TXN_CALL_ADMIT = 16,
    TXN_CALL_QUERY = 17,
    TXN_CALL_MARK = 18,
    TXN_CALL_FLUSH = 19,
};

enum {
    PEER_CALL_PENDING = 1,
    PEER_CALL_POLL_MS = 100, /* nothing announces the end of a call's connection */
};

/** Where a server sends its response. */
struct peer_caller {
    uint64_t connection; /* 0 for this broker */
    int64_t id;          /* never 0 */
};

/** Serves a request, which is valid during the call. Must call peer_call_respond(), now or later.
 */
typedef void peer_call_handler(
    void *context, struct peer_caller caller, const struct peer_call_request *request);

/** The calls of a broker. The owner sets the borrowed members, and zeroes the rest. */
struct peer_calls {
    const struct controller *controller;
    struct replication *replication;
    peer_call_handler *serve;
    void *context;
    struct peer_call *pending; /* hash table by id */
    int64_t last_id;
};

/** A call. It is idle when zeroed, and must not move until peer_call_end(). */
struct peer_call {
    struct peer_calls *calls; /* NULL if it is idle */
    struct task *task;
    int32_t node;
    struct peer_caller caller;
    bool has_response;
    struct peer_call_response response; /* points into `copy` */
    struct buf copy;
    UT_hash_handle hh;
};

/**
 * Starts an idle call to broker `node`, and sets request->id. `task` is woken by the response.
 * Returns 0, NO_MEMORY, or BROKER_NOT_AVAILABLE if there is no connection.
 */
int peer_call_start(struct peer_calls *calls, struct peer_call *call, int32_t node,
    struct peer_call_request *request, struct task *task);

/**
 * Checks a call whose server should now be `node`. Returns PEER_CALL_PENDING, after which the
 * caller checks again within PEER_CALL_POLL_MS; 0 with call->response set; the server's error; or
 * BROKER_NOT_AVAILABLE, with which the call may or may not have taken effect.
 */
int peer_call_check(const struct peer_call *call, int32_t node);

/** Makes a call idle. A response that is still to come is ignored. */
void peer_call_end(struct peer_call *call);

/** Sends `response`, which may be NULL, or else the error `rc` with this thread's error text. */
void peer_call_respond(struct peer_calls *calls, struct peer_caller caller, int rc,
    const struct peer_call_response *response);

/** Handles a PEER_CALL_REQUEST or PEER_CALL_RESPONSE. The context is the struct peer_calls. */
void peer_calls_on_message(void *context, const struct transport_event *event);

#endif
