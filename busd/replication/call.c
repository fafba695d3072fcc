/* SPDX-License-Identifier: Apache-2.0
 * Sends calls on the connections of replication, and matches their responses.
 */
#include "replication/call.h"

#include "base/check.h"
#include "base/err.h"
#include "controller/controller.h"
#include "protocol/wire.h"
#include "replication/component.h"
#include "replication/replication.h"
#include "runtime/task.h"
#include "transport/transport.h"

#include <inttypes.h>
#include <string.h>

enum { ARENA_BYTES_MAX = 64 << 20 };

static const struct {
    const struct schema *request, *response;
} schemas[] = {
#define X(number, type, name, result) [type] = {&name##_call_schema, &result##_schema},
#include "replication/calls.def"
#undef X
};

static int
fail_unreachable(int32_t node)
{
    return node < 0 ? err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "the partition has no leader")
                    : err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "cannot reach broker %" PRId32, node);
}

static int
send_request(
    struct peer_calls *calls, struct peer_caller caller, const struct call_request *request)
{
    struct buf body = {0};
    int rc = wire_encode(schemas[request->type].request, 0, &request->as, &body);

    const struct peer_call_request envelope = {
        .id = caller.id, .call = (int8_t)request->type, .body = {body.data, (int32_t)body.length}};
    if (rc == 0)
        transport_send(
            calls->controller->transport, caller.connection, PEER_CALL_REQUEST, &envelope);
    buf_fini(&body);
    return rc;
}

int
peer_call_start(struct peer_calls *calls, struct peer_call *call, int32_t node,
    const struct call_request *request, struct task *task)
{
    MUST(!call->calls);
    bool is_local = node == calls->controller->image.local_node;
    uint64_t connection = is_local ? 0 : replication_connection(calls->replication, node);
    if (!is_local && !connection)
        return fail_unreachable(node);

    *call = (struct peer_call){
        .task = task, .node = node, .caller = {connection, ++calls->last_id, request->type}};
    HASH_ADD(hh, calls->pending, caller.id, sizeof call->caller.id, call);
    if (!hash_added(&call->hh))
        return err_no_memory();
    call->calls = calls;

    if (is_local) {
        calls->serve(calls->context, call->caller, request);
        return 0;
    }

    int rc = send_request(calls, call->caller, request);
    if (rc < 0)
        peer_call_end(call);
    return rc;
}

int
peer_call_check(const struct peer_call *call, int32_t node)
{
    if (call->has_response && buf_failed(&call->copy))
        return err_no_memory();
    if (call->has_response && call->rc < 0)
        return err_restore(call->rc, (const char *)call->copy.data);
    if (call->has_response)
        return 0;

    /* No response can be expected if the server has changed, or its connection has ended. */
    uint64_t connection = call->caller.connection;
    if (node != call->node ||
        (connection && connection != replication_connection(call->calls->replication, node)))
        return fail_unreachable(call->node);
    return PEER_CALL_PENDING;
}

void
peer_call_end(struct peer_call *call)
{
    if (call->calls)
        HASH_DEL(call->calls->pending, call);
    buf_fini(&call->copy);
    arena_fini(&call->arena);
    *call = (struct peer_call){0};
}

/** Decodes a copy of `body`, because the caller reads the response after its message is freed. */
static int
decode_response(struct peer_call *call, struct bytes body)
{
    if (body.len <= 0)
        return err_set(
            BUS_ERR_INVALID_REQUEST, "broker %" PRId32 " sent an empty response", call->node);

    buf_put(&call->copy, body.data, (size_t)body.len);
    if (buf_failed(&call->copy))
        return err_no_memory();

    arena_init(&call->arena, ARENA_BYTES_MAX);
    return wire_decode(schemas[call->caller.type].response, 0, call->copy.data, call->copy.length,
        &call->response, &call->arena);
}

static void
complete(struct peer_calls *calls, int32_t node, const struct peer_call_response *response)
{
    struct peer_call *call;
    HASH_FIND(hh, calls->pending, &response->id, sizeof response->id, call);
    /* A response arrives twice (see send_response()), and its call may have ended meanwhile. */
    if (!call || call->node != node || call->has_response)
        return;

    const char *text = response->error_message;
    call->rc = err_from_wire(response->error_code);
    if (call->rc == 0) {
        call->rc = decode_response(call, response->body);
        text = err_text();
    }
    if (call->rc < 0) {
        buf_clear(&call->copy);
        buf_put(&call->copy, text, strlen(text) + 1);
    }

    call->has_response = true;
    task_wake(call->task);
}

/*
 * The caller's connection also carries the records that it fetches, which can delay a response
 * without limit. So a copy goes on the connection that this broker has dialed. The copy alone would
 * not do, because the caller repeats a call only when its own connection ends.
 */
static void
send_response(struct replication *r, uint64_t connection, const struct peer_call_response *response)
{
    transport_send(r->transport, connection, PEER_CALL_RESPONSE, response);
    for (int i = 0; i < r->peer_count; i++)
        if (r->peers[i].inbound == connection && r->peers[i].outbound)
            transport_send(r->transport, r->peers[i].outbound, PEER_CALL_RESPONSE, response);
}

void
peer_call_respond(struct peer_calls *calls, struct peer_caller caller, int rc, const void *response)
{
    struct buf body = {0};
    if (rc == 0) {
        const struct schema *schema = schemas[caller.type].response;
        MUST(response || schema == &empty_result_schema);
        rc = wire_encode(schema, 0, response ? response : &(struct empty_result){0}, &body);
    }

    const struct peer_call_response envelope = {.id = caller.id,
        .error_code = err_to_wire(rc),
        .error_message = rc < 0 ? err_text() : "",
        .body = {body.data, (int32_t)body.length}};
    if (caller.connection)
        send_response(calls->replication, caller.connection, &envelope);
    else
        complete(calls, calls->controller->image.local_node, &envelope);
    buf_fini(&body);
}

static int
decode_request(
    const struct peer_call_request *envelope, struct call_request *request, struct arena *arena)
{
    size_t type = (uint8_t)envelope->call;
    if (type >= sizeof schemas / sizeof *schemas || !schemas[type].request)
        return err_set(BUS_ERR_UNSUPPORTED_VERSION,
            "the broker does not know call %zu: upgrade its busd", type);

    request->type = (enum peer_call_type)type;
    return wire_decode(schemas[type].request, 0, envelope->body.data, (size_t)envelope->body.len,
        &request->as, arena);
}

static void
serve_request(
    struct peer_calls *calls, uint64_t connection, const struct peer_call_request *envelope)
{
    struct call_request request = {0};
    struct arena arena;
    arena_init(&arena, ARENA_BYTES_MAX);
    int rc = decode_request(envelope, &request, &arena);

    const struct peer_caller caller = {connection, envelope->id, request.type};
    if (rc == 0)
        calls->serve(calls->context, caller, &request);
    else
        peer_call_respond(calls, caller, rc, NULL);
    arena_fini(&arena);
}

void
peer_calls_on_message(void *context, const struct transport_event *event)
{
    struct peer_calls *calls = context;
    const struct peer_call_request *request = event->message;
    if (event->message_type == PEER_CALL_RESPONSE)
        complete(calls, event->node, event->message);
    else if (request->id != 0)
        serve_request(calls, event->connection, request);
}
