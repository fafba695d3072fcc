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
#include "protocol/arena.h"
#include "protocol/messages.h"

struct controller;
struct replication;
struct task;
struct transport_event;

/** PeerCallRequest.Call. */
enum peer_call_type {
#define X(number, type, name, result) type = number,
#include "replication/calls.def"
#undef X
};

/** A request. `type` selects the member, such as `share_load` for SHARE_CALL_LOAD. */
struct call_request {
    enum peer_call_type type;
    union call_arguments {
#define X(number, type, name, result) struct name##_call name;
#include "replication/calls.def"
#undef X
    } as;
};

/** A response. The member has the same name as in the request. */
union call_response {
#define X(number, type, name, result) struct result name;
#include "replication/calls.def"
#undef X
};

enum {
    PEER_CALL_PENDING = 1,
    PEER_CALL_POLL_MS = 100, /* nothing announces the end of a call's connection */
};

/** Where a server sends its response. */
struct peer_caller {
    uint64_t connection; /* 0 for this broker */
    int64_t id;          /* never 0 */
    enum peer_call_type type;
};

/** Serves a request, which is valid during the call. Must call peer_call_respond(), now or later.
 */
typedef void peer_call_handler(
    void *context, struct peer_caller caller, const struct call_request *request);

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
    int rc;                       /* of the response */
    union call_response response; /* points into `copy` and `arena` */
    struct buf copy;              /* the encoded response, or the text of its error */
    struct arena arena;
    UT_hash_handle hh;
};

/**
 * Starts an idle call to broker `node`. `task` is woken by the response.
 * Returns 0, NO_MEMORY, or BROKER_NOT_AVAILABLE if there is no connection.
 */
int peer_call_start(struct peer_calls *calls, struct peer_call *call, int32_t node,
    const struct call_request *request, struct task *task);

/**
 * Checks a call whose server should now be `node`. Returns PEER_CALL_PENDING, after which the
 * caller checks again within PEER_CALL_POLL_MS; 0 with call->response set; the server's error; or
 * BROKER_NOT_AVAILABLE, with which the call may or may not have taken effect.
 */
int peer_call_check(const struct peer_call *call, int32_t node);

/** Makes a call idle. A response that is still to come is ignored. */
void peer_call_end(struct peer_call *call);

/**
 * Sends the error `rc` with this thread's error text, or else `response`. That is the struct which
 * calls.def names for the call, or NULL if it has no fields.
 */
void peer_call_respond(
    struct peer_calls *calls, struct peer_caller caller, int rc, const void *response);

/** Handles a PEER_CALL_REQUEST or PEER_CALL_RESPONSE. The context is the struct peer_calls. */
void peer_calls_on_message(void *context, const struct transport_event *event);

#endif
