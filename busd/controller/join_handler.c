/* SPDX-License-Identifier: Apache-2.0
 * The side of a broker that admits others.
 *
 * A request is validated and proposed as a NODE_JOIN record, and is answered when this broker has
 * applied that. A broker that repeats its request with the same key gets the same ids. See
 * docs/design/cluster.md.
 */
#include "config.h"

#include "controller/join_handler.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/programs.h"
#include "base/trace.h"
#include "metastore/metastore.h"
#include "protocol/messages.h"
#include "runtime/clock_source.h"
#include "text/two_brokers.h"
#include "transport/key.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

_Static_assert((int)CLUSTER_KEY_BYTES == PEER_KEY_BYTES, "the same keys");
_Static_assert((int)CLUSTER_NODES_MAX <= TRANSPORT_PEERS_MAX, "all brokers can connect");
_Static_assert((int)CLUSTER_INVITATIONS_MAX <= TRANSPORT_INVITATIONS_MAX, "all tokens can connect");

enum { PROPOSAL_TIMEOUT_MS = 10000 };

struct pending_join {
    struct pending_join *next;
    struct join_handler *handler;
    uint64_t connection;
    struct proposal *proposal;
};

/** Used and expired invitations may connect too, so that their holders get a precise error. */
static void
update_invitations(const struct controller *controller)
{
    const struct admission *admission = &controller->image.admission;
    uint8_t keys[CLUSTER_INVITATIONS_MAX * PEER_KEY_BYTES];
    for (int32_t i = 0; i < admission->invitation_count; i++)
        memcpy(keys + i * PEER_KEY_BYTES, admission->invitations[i].key, PEER_KEY_BYTES);
    transport_set_invitations(controller->transport, keys, (size_t)admission->invitation_count);
}

static void
on_metadata_changed(void *context, const struct metadata_delta *delta)
{
    struct join_handler *handler = context;
    /* A listener cannot be removed, so this is also called after join_handler_stop(). */
    if (handler->controller &&
        (delta->type == METADATA_NODE_INVITE || delta->type == METADATA_SNAPSHOT))
        update_invitations(handler->controller);
}

static void
send_error(const struct controller *controller, uint64_t connection, int rc)
{
    struct peer_join_response response = {
        .error_code = err_to_wire(rc), .error_message = err_text()};
    transport_send(controller->transport, connection, PEER_JOIN_RESPONSE, &response);
}

static void
send_members(const struct controller *controller, uint64_t connection, const struct node_info *node)
{
    const struct metadata_image *image = &controller->image;
    struct peer_join_response_member members[CLUSTER_NODES_MAX];
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_addresses *at = &image->nodes[i].addresses;
        members[i] = (struct peer_join_response_member){
            image->nodes[i].id, {at->key, PEER_KEY_BYTES}, at->host, at->port};
    }

    struct peer_join_response response = {
        .cluster_id = metastore_identity(controller->metastore)->cluster_id,
        .node_id = node->id,
        .raft_id = node->raft_id,
        .members_index = controller->applied_index,
        .members = members,
        .members_count = (int32_t)image->node_count};

    trace(TRACE_INFO, "admitted broker %d at %s:%d", node->id, node->addresses.host,
        node->addresses.port);
    if (node_has_any_role(node) && image_count_nodes_with_roles(image) == 2)
        trace(TRACE_NOTICE, TWO_BROKERS_ADVICE);
    transport_send(controller->transport, connection, PEER_JOIN_RESPONSE, &response);
}

static void
drop_pending(struct pending_join *pending)
{
    controller_cancel(&pending->proposal);
    LL_DELETE(pending->handler->pending, pending);
    free(pending);
}

static void
on_outcome(void *context, int rc, const struct metadata_delta *delta)
{
    static const struct uuid never_registered;
    struct pending_join *pending = context;
    const struct controller *controller = pending->handler->controller;

    /* A repeated join gets its old Raft id back, which is safe only if the broker has never run.
     * Otherwise it may have voted, has now lost that state, and could vote twice in one term. */
    if (rc == 0 && !uuid_equal(&delta->node->boot, &never_registered))
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "this data directory has the key of broker %d, but not its metadata: empty it, and "
            "join with a token from `" BUSCTL " cluster invite --replace %d`",
            delta->node->id, delta->node->id);

    if (rc < 0)
        send_error(controller, pending->connection, rc);
    else
        send_members(controller, pending->connection, delta->node);

    /* The controller frees the proposal after this callback. */
    pending->proposal = NULL;
    drop_pending(pending);
}

/** Validates a request that was sent with `invitation`, and fills in the joiner's addresses. */
static int
check_request(const struct peer_join_request *request, const uint8_t *invitation,
    struct node_addresses *addresses)
{
    struct public_key key;
    bool is_signed = request->public_key.len == sizeof key.bytes &&
                     request->signature.len == PEER_SIGNATURE_BYTES;
    bool has_valid_address = strlen(request->host) <= CLUSTER_HOST_BYTES_MAX &&
                             request->port >= 1 && request->port <= UINT16_MAX;
    bool has_valid_roles = request->omitted_roles >= 0 && request->omitted_roles <= NODE_ROLES_ALL;
    if (!is_signed || !has_valid_address || !has_valid_roles)
        return err_set(BUS_ERR_INVALID_REQUEST, "the request to join is malformed");

    /* The signature shows that the sender holds the key that it names. Without it, the holder of a
     * used token could pose as a member that repeats its join. */
    memcpy(key.bytes, request->public_key.data, sizeof key.bytes);
    if (!key_verify(&key, invitation, request->signature.data))
        return err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED, "the request has a wrong signature");

    int rc = key_hash(&key);
    *addresses = (struct node_addresses){
        .port = request->port, .omitted_roles = (uint8_t)request->omitted_roles};
    memcpy(addresses->key, key.hash, sizeof addresses->key);
    snprintf(addresses->host, sizeof addresses->host, "%s", request->host);
    return rc;
}

static int
check_version(const struct metadata_image *image, const struct peer_join_request *request)
{
    if (request->max_metadata_version >= image->version)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "the cluster has metadata.version %d, but the new broker supports only %d: install a newer "
        "busd, or remove metadata.version.max",
        image->version, request->max_metadata_version);
}

static int
propose_join(struct join_handler *handler, const struct transport_event *event)
{
    struct node_addresses addresses;
    /* The token expires by the time of the cluster, which one wrong clock cannot falsify. */
    struct wall_range now;
    (void)controller_wall_time(handler->controller, &clock_source_system, &now);
    struct metadata_record record = {
        .type = METADATA_NODE_JOIN, .addresses = &addresses, .time_ms = now.earliest_ms};
    memcpy(record.invitation, event->key, sizeof record.invitation);

    int rc = check_request(event->message, event->key, &addresses);
    if (rc == 0)
        rc = check_version(&handler->controller->image, event->message);
    if (rc == 0)
        rc = controller_check(handler->controller, &record);
    if (rc < 0)
        return rc;

    struct pending_join *pending = malloc(sizeof *pending);
    if (!pending)
        return err_no_memory();
    *pending = (struct pending_join){.handler = handler, .connection = event->connection};
    LL_PREPEND(handler->pending, pending);

    rc = controller_propose(handler->controller, &record, clock_mono_ms() + PROPOSAL_TIMEOUT_MS,
        on_outcome, pending, &pending->proposal);
    if (rc < 0)
        drop_pending(pending);
    return rc;
}

static void
handle_event(struct join_handler *handler, const struct transport_event *event)
{
    struct pending_join *pending;
    LL_SEARCH_SCALAR(handler->pending, pending, connection, event->connection);
    if (event->type == TRANSPORT_CLOSED && pending)
        drop_pending(pending);
    if (event->type != TRANSPORT_MESSAGE)
        return;

    /* The peer is not a member. Allow it one request at a time, and none once the responses have
     * filled the connection's window. */
    if (pending || event->message_type != PEER_JOIN_REQUEST ||
        !transport_is_writable(handler->controller->transport, event->connection)) {
        transport_close(handler->controller->transport, event->connection, "unexpected message");
        return;
    }

    int rc = propose_join(handler, event);
    if (rc < 0)
        send_error(handler->controller, event->connection, rc);
}

/** Handles one event at a time: the holder of a used token must not keep the event loop busy. */
static void
run(void *context)
{
    struct join_handler *handler = context;
    struct transport_event event;
    if (!transport_next(handler->controller->transport, PEER_JOINING, &event))
        return;
    handle_event(handler, &event);
    transport_event_fini(handler->controller->transport, &event);
    task_wake(&handler->task);
}

static void
wake(void *context)
{
    task_wake(context);
}

int
join_handler_start(
    struct join_handler *handler, struct controller *controller, struct task_queue *tasks)
{
    *handler =
        (struct join_handler){.listener = {.changed = on_metadata_changed, .context = handler}};
    int rc = task_init(&handler->task, tasks, TASK_REQUEST, run, handler);
    if (rc < 0)
        return rc;

    handler->controller = controller;
    controller_listen(controller, &handler->listener);
    update_invitations(controller);
    transport_subscribe(controller->transport, PEER_JOINING, wake, &handler->task);
    return 0;
}

void
join_handler_stop(struct join_handler *handler)
{
    if (!handler->controller)
        return;
    transport_subscribe(handler->controller->transport, PEER_JOINING, NULL, NULL);
    for (struct pending_join *pending = handler->pending, *next; pending; pending = next) {
        next = pending->next;
        drop_pending(pending);
    }
    task_fini(&handler->task);
    handler->controller = NULL;
}
