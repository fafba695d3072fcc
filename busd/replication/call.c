/* SPDX-License-Identifier: Apache-2.0
 * Sends calls on the connections of replication, and matches their responses.
 */
#include "replication/call.h"

#include "base/check.h"
#include "base/err.h"
#include "controller/controller.h"
#include "replication/component.h"
#include "replication/replication.h"
#include "runtime/task.h"
#include "transport/transport.h"

#include <inttypes.h>
#include <string.h>

static int
fail_unreachable(int32_t node)
{
    return node < 0 ? err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "the partition has no leader")
                    : err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "cannot reach broker %" PRId32, node);
}

int
peer_call_start(struct peer_calls *calls, struct peer_call *call, int32_t node,
    struct peer_call_request *request, struct task *task)
{
    MUST(!call->calls);
    bool is_local = node == calls->controller->image.local_node;
    uint64_t connection = is_local ? 0 : replication_connection(calls->replication, node);
    if (!is_local && !connection)
        return fail_unreachable(node);
    request->id = ++calls->last_id;
    *call = (struct peer_call){.task = task, .node = node, .caller = {connection, request->id}};
    HASH_ADD(hh, calls->pending, caller.id, sizeof call->caller.id, call);
    if (!hash_added(&call->hh))
        return err_no_memory();
    call->calls = calls;
    if (is_local)
        calls->serve(calls->context, call->caller, request);
    else
        transport_send(calls->controller->transport, connection, PEER_CALL_REQUEST, request);
    return 0;
}

int
peer_call_check(const struct peer_call *call, int32_t node)
{
    if (call->has_response && buf_failed(&call->copy))
        return err_no_memory();
    if (call->has_response) {
        int rc = err_from_wire(call->response.error_code);
        return rc < 0 ? err_set((enum bus_err) - rc, "%s", call->response.error_message) : 0;
    }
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
    *call = (struct peer_call){0};
}

static void
complete(struct peer_calls *calls, int32_t node, const struct peer_call_response *response)
{
    struct peer_call *call;
    HASH_FIND(hh, calls->pending, &response->id, sizeof response->id, call);
    if (!call || call->node != node || call->has_response)
        return;
    size_t data_bytes = response->data.len > 0 ? (size_t)response->data.len : 0;
    if (data_bytes > 0)
        buf_put(&call->copy, response->data.data, data_bytes);
    buf_put(&call->copy, response->error_message, strlen(response->error_message) + 1);
    call->has_response = true;
    task_wake(call->task);
    if (buf_failed(&call->copy))
        return;
    call->response = *response;
    call->response.data.data = call->copy.data;
    call->response.error_message = (const char *)call->copy.data + data_bytes;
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
peer_call_respond(struct peer_calls *calls, struct peer_caller caller, int rc,
    const struct peer_call_response *response)
{
    struct peer_call_response out = {0};
    if (response && rc == 0)
        out = *response;
    out.id = caller.id;
    out.error_code = err_to_wire(rc);
    out.error_message = rc < 0 ? err_text() : "";
    if (caller.connection)
        send_response(calls->replication, caller.connection, &out);
    else
        complete(calls, calls->controller->image.local_node, &out);
}

void
peer_calls_on_message(void *context, const struct transport_event *event)
{
    struct peer_calls *calls = context;
    const struct peer_call_request *request = event->message;
    if (event->message_type == PEER_CALL_RESPONSE)
        complete(calls, event->node, event->message);
    else if (request->id != 0)
        calls->serve(calls->context, (struct peer_caller){event->connection, request->id}, request);
}
