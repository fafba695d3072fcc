/* SPDX-License-Identifier: Apache-2.0
 * FindCoordinator, JoinGroup, SyncGroup, Heartbeat and LeaveGroup, and members that leave when
 * their client disconnects.
 *
 * These handlers authorize a request, and pass it to the state machine in coordinator/group. That
 * completes a JoinGroup or a SyncGroup through a callback, either during the call or after the
 * request has been parked. A classic client may also be a member of a consumer group (KIP-848),
 * for which both requests have a second path. See docs/design/metadata.md.
 */
#include "api/group/membership.h"
#include "api/group/group_authorize.h"
#include "api/group/progress.h"
#include "api/group/unread_records.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/leader_wait.h"
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "coordinator/group/consumer_view.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/lock_member.h"
#include "coordinator/group/subscription.h"
#include "metadata/image.h"
#include "protocol/wire.h"
#include "runtime/clock_source.h"
#include "share/share.h"

#include <bus/errors.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    KEY_GROUP = 0, /* key types of FindCoordinator */
    KEY_TRANSACTION = 1,
    ONE_KEY_UNTIL_VERSION = 3,
    KNOWN_ID_FROM_VERSION = 4,
    SKIP_FROM_VERSION = 9,
    ONE_MEMBER_UNTIL_VERSION = 2,
    ID_NAME_BYTES_MAX = 255,   /* bytes of the client id used in a member id */
    GROUP_TOPICS_BASE = 65536, /* see check_subscriptions() */
    GROUP_TOPICS_PER_TOPIC = 8,
};

static struct groups *
all_groups(const struct api_request *r)
{
    return coordinator_groups(r->api->deps.coordinator);
}

/* ---- FindCoordinator ------------------------------------------------------------------------ */

static struct find_coordinator_response_coordinator
coordinator_at(struct api_request *r, const char *key, int32_t node)
{
    placement_check_needed(r, node);
    struct placement_address at =
        placement_node_address(r, image_find_node(request_cluster(r), node));
    return (struct find_coordinator_response_coordinator){
        .key = key, .node_id = node, .host = at.host, .port = at.port};
}

/** Returns the entry of the response for one key, and adds its coordinator to `wait`. */
static struct find_coordinator_response_coordinator
find_coordinator(struct api_request *r, int8_t type, const char *key, struct leader_wait *wait)
{
    struct find_coordinator_response_coordinator found = {
        .key = key, .node_id = -1, .host = "", .port = -1};
    if (type != KEY_GROUP && type != KEY_TRANSACTION) {
        found.error_code = BUS_ERR_INVALID_REQUEST;
        found.error_message = "invalid key type: expected 0 (group) or 1 (transaction)";
        return found;
    }

    enum bus_err error = type == KEY_GROUP
                             ? coordinator_check_acls(r, key, ACL_DESCRIBE)
                             : coordinator_error(check_transactional_id(r, ACL_DESCRIBE, key));
    if (error && type == KEY_TRANSACTION)
        found.error_message = request_error_text(r);

    struct state_log *log = r->api->deps.state_log;
    int32_t node = error ? -1 : state_log_find_coordinator(log, key);
    if (node >= 0)
        leader_wait_add_coordinator(wait, node, state_log_partition_for(log, key));
    else if (node == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
        leader_wait_add_change(wait); /* __consumer_offsets is being created */

    if (!error && node < 0) {
        error = BUS_ERR_COORDINATOR_NOT_AVAILABLE;
        found.error_message = request_error_text(r);
    }
    found.error_code = coordinator_error_code(r, error);
    return error ? found : coordinator_at(r, key, node);
}

static void
fill_coordinators(struct api_request *r, struct leader_wait *wait)
{
    const struct find_coordinator_request *request = r->message;
    struct find_coordinator_response *out = r->response;
    if (r->header.api_version > ONE_KEY_UNTIL_VERSION) {
        for (int32_t i = 0; i < out->coordinators_count; i++)
            out->coordinators[i] =
                find_coordinator(r, request->key_type, request->coordinator_keys[i], wait);
    } else {
        struct find_coordinator_response_coordinator found =
            find_coordinator(r, request->key_type, request->key, wait);
        out->error_code = found.error_code;
        out->error_message = found.error_message;
        out->node_id = found.node_id;
        out->host = found.host;
        out->port = found.port;
    }
}

int
handle_find_coordinator(struct api_request *r)
{
    const struct find_coordinator_request *request = r->message;
    struct find_coordinator_response *out = r->response;
    if (r->header.api_version > ONE_KEY_UNTIL_VERSION) {
        out->coordinators_count = request->coordinator_keys_count;
        out->coordinators = wire_array(&find_coordinator_response_coordinator_schema, &r->arena,
            (size_t)out->coordinators_count);
        if (!out->coordinators)
            return -BUS_ERR_NO_MEMORY;
    }
    return leader_wait_run(r, fill_coordinators, NULL);
}

/** Converts an error like coordinator_error_code(), and logs a member's request for a missing
 * group. */
static int16_t
member_code(const struct api_request *r, const char *group, enum bus_err error)
{
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID && !coordinator_find(r, group) &&
        !offsets_has_group(r->api->deps.offsets, group))
        coordinator_missing(r, group);
    if (error == BUS_ERR_GROUP_MAX_SIZE_REACHED)
        request_log_bad_data(r); /* the response has no message that could name the limit */
    return coordinator_error_code(r, error);
}

/**
 * Authorizes a member's request. A member that has lost the right to one of its topics is made to
 * rejoin, and that JoinGroup then removes it; see drop_member().
 */
static enum bus_err
check_member(const struct api_request *r, const struct group_member_ref *ref)
{
    enum bus_err error = coordinator_check_member(r, ref);
    if (error || coordinator_keeps_access(r, ref->group_id, ref->member_id))
        return error;
    return BUS_ERR_REBALANCE_IN_PROGRESS;
}

/* ---- waiting for the coordinator ------------------------------------------------------------- */

/** The state of a JoinGroup or SyncGroup request until the coordinator completes it. */
struct group_wait {
    struct group_waiter waiter; /* must be first: the callbacks cast it back */
    struct api_request *request;
    bool done;
    int result; /* enum handled or a negative error, once done */
};

static int
poll_wait(struct api_request *r)
{
    const struct group_wait *wait = r->state;
    return wait->done ? wait->result : HANDLED_PARKED;
}

static void
end_waiting(struct api_request *r)
{
    struct group_wait *wait = r->state;
    group_cancel(all_groups(r), request_now_ms(r), &wait->waiter);
}

static struct group_wait *
start_waiting(struct api_request *r)
{
    struct group_wait *wait = arena_alloc(&r->arena, sizeof *wait);
    if (!wait)
        return NULL;
    wait->request = r;
    r->state = wait;
    r->wake = poll_wait;
    r->end = end_waiting;
    return wait;
}

/**
 * Completes the request. The response may borrow from the group, which cannot change before the
 * response is encoded: immediately if the request is parked, otherwise when the handler returns.
 */
static void
complete_wait(struct group_wait *wait, int result)
{
    wait->done = true;
    wait->result = result;
    if (wait->request->parked)
        request_wake(wait->request);
}

void
membership_on_answered(
    void *context, struct consumer_waiter *waiter, const struct consumer_result *result)
{
    struct member_wait *wait = (struct member_wait *)(void *)waiter;
    (void)context;
    wait->result = wait->respond(wait->request, result);
    /* One write can complete the heartbeats of all members. So wake the task instead of responding
     * here, in order that these requests take turns with other work. */
    if (wait->request->parked)
        task_wake(&wait->request->task);
}

/* ---- JoinGroup ------------------------------------------------------------------------------ */

static int
list_members(struct api_request *r, const struct group *group)
{
    struct join_group_response *out = r->response;
    out->members =
        wire_array(&join_group_response_member_schema, &r->arena, (size_t)group->member_count);
    if (!out->members)
        return -BUS_ERR_NO_MEMORY;

    for (const struct group_member *m = group->first; m; m = m->next)
        out->members[out->members_count++] = (struct join_group_response_member){
            .member_id = m->id,
            .group_instance_id = m->instance_id,
            .metadata = group_member_metadata(m),
        };
    return 0;
}

static void
set_join_status(struct api_request *r, enum bus_err error, const char *member_id)
{
    const struct join_group_request *request = r->message;
    struct join_group_response *out = r->response;
    out->error_code = member_code(r, request->group_id, error);
    out->member_id = member_id;
    out->leader = "";
}

void
membership_on_joined(
    void *context, struct group_waiter *waiter, const struct group_join_result *result)
{
    struct group_wait *wait = (struct group_wait *)(void *)waiter;
    struct api_request *r = wait->request;
    struct join_group_response *out = r->response;
    int rc = HANDLED_DONE;
    (void)context;

    set_join_status(r, result->error, result->member_id);
    if (!result->error) {
        out->generation_id = result->group->generation;
        out->protocol_type = result->group->protocol_type;
        out->protocol_name = result->group->protocol;
        out->leader = result->leader;
        out->skip_assignment = result->skips_assignment;
        if (result->lists_members)
            rc = list_members(r, result->group);
    }
    complete_wait(wait, rc);
}

/**
 * Returns how many bytes of a name fit into a member id. Never splits a UTF-8 character, because
 * some clients would then send back a different id.
 */
static int
fitting_bytes(const char *name)
{
    size_t n = strnlen(name, ID_NAME_BYTES_MAX);
    while (n > 0 && (name[n] & 0xc0) == 0x80)
        n--;
    return (int)n;
}

char *
membership_new_id(struct api_request *r, const char *instance_id)
{
    const char *name = instance_id ? instance_id : r->header.client_id;
    if (!name)
        name = "";

    struct uuid id;
    if (controller_new_id(&id) < 0)
        return NULL;
    return arena_format(&r->arena,
        "%.*s-%02x%02x%02x%02x-%02x%02x-%02x%02x-%02x%02x-%02x%02x%02x%02x%02x%02x",
        fitting_bytes(name), name, id.b[0], id.b[1], id.b[2], id.b[3], id.b[4], id.b[5], id.b[6],
        id.b[7], id.b[8], id.b[9], id.b[10], id.b[11], id.b[12], id.b[13], id.b[14], id.b[15]);
}

static struct group_protocol *
copy_protocols(struct api_request *r)
{
    const struct join_group_request *request = r->message;
    struct group_protocol *protocols =
        arena_array(&r->arena, (size_t)request->protocols_count, sizeof *protocols);
    for (int32_t i = 0; protocols && i < request->protocols_count; i++)
        protocols[i] =
            (struct group_protocol){request->protocols[i].name, request->protocols[i].metadata};
    return protocols;
}

const char *
membership_client_host(const struct api_request *r, char buffer[MEMBERSHIP_HOST_BYTES])
{
    const struct remote_client *remote = r->session->remote;
    if (r->session->is_forwarded)
        snprintf(buffer, MEMBERSHIP_HOST_BYTES, "unix:forwarded:%d", r->session->forwarded_pid);
    else if (remote)
        snprintf(buffer, MEMBERSHIP_HOST_BYTES, "unix:%d@%d", (int)r->session->pid, remote->node);
    else if (request_cluster(r)->node_count > 1)
        snprintf(buffer, MEMBERSHIP_HOST_BYTES, "unix:%d@%d", (int)r->session->pid,
            request_cluster(r)->local_node);
    else
        snprintf(buffer, MEMBERSHIP_HOST_BYTES, "unix:%d", (int)r->session->pid);
    return r->session->listener_kind == API_LISTENER_UNIX ? buffer : r->session->address;
}

/** Limits the subscriptions of a group, because one authorization checks all their topics. */
static enum bus_err
check_subscriptions(const struct api_request *r, const struct group_join *join)
{
    int64_t max =
        GROUP_TOPICS_BASE + GROUP_TOPICS_PER_TOPIC * (int64_t)request_cluster(r)->topic_count;
    if (subscription_count_topics(coordinator_find(r, join->group_id), join) <= max)
        return BUS_ERR_NONE;

    err_set(BUS_ERR_GROUP_MAX_SIZE_REACHED,
        "the distinct subscriptions of group %.200s would list more than %" PRId64
        " topics (%d, and %d for each existing topic): give its members the same subscription",
        join->group_id, max, GROUP_TOPICS_BASE, GROUP_TOPICS_PER_TOPIC);
    request_log_bad_data(r);
    return BUS_ERR_GROUP_MAX_SIZE_REACHED;
}

static enum bus_err
check_join(const struct api_request *r, struct group_join *join)
{
    const struct join_group_request *request = r->message;
    if (request->group_id[0] == '\0')
        return BUS_ERR_INVALID_GROUP_ID;
    enum bus_err error = coordinator_check_group(r, request->group_id);
    if (error)
        return error;

    /* Only the consumer protocol has subscriptions that busd can parse and authorize. */
    bool reads = request->protocols_count > 0 && request->protocol_type &&
                 strcmp(request->protocol_type, SUBSCRIPTION_CONSUMER) == 0;
    if (!reads)
        return coordinator_check_access(r, request->group_id, ACL_READ);
    error = coordinator_check_join(r, join);
    return error ? error : check_subscriptions(r, join);
}

/** Removes a member that may no longer rejoin; otherwise its partitions would go unconsumed. */
static void
drop_member(const struct api_request *r)
{
    const struct join_group_request *request = r->message;
    const struct group_member_ref ref = {
        request->group_id, request->member_id, request->group_instance_id, -1};
    if (request->member_id[0] && !coordinator_check_member(r, &ref))
        group_leave(all_groups(r), request_now_ms(r), &ref);
}

/**
 * Responds to a classic member of a consumer group. busd assigns the partitions there, so the
 * response names no leader.
 */
static int
respond_to_classic_join(struct api_request *r, const struct consumer_result *result)
{
    const struct member_wait *wait = r->state;
    const struct member_identity *identity = &wait->waiter.request.identity;
    struct join_group_response *out = r->response;
    set_join_status(r, result->error, identity->id);
    if (!result->error) {
        out->generation_id = result->member->epoch;
        out->protocol_type = SUBSCRIPTION_CONSUMER;
        out->protocol_name = identity->classic_protocol;
    }
    return HANDLED_DONE;
}

static int
poll_classic_join(struct api_request *r)
{
    const struct member_wait *wait = r->state;
    return wait->result;
}

static void
end_classic_join(struct api_request *r)
{
    struct member_wait *wait = r->state;
    consumer_cancel(&wait->waiter);
}

static int
join_consumer_group(
    struct api_request *r, struct consumer_group *group, const struct group_join *join)
{
    struct member_wait *wait = r->state = arena_alloc(&r->arena, sizeof *wait);
    if (!wait)
        return -BUS_ERR_NO_MEMORY;
    *wait = (struct member_wait){
        .request = r, .respond = respond_to_classic_join, .result = HANDLED_PARKED};
    r->wake = poll_classic_join;
    r->end = end_classic_join;

    int rc = consumer_join_classic(group, request_now_ms(r), join, &wait->waiter, &r->arena);
    if (rc == 0)
        return wait->result;

    if (rc == -BUS_ERR_INCONSISTENT_GROUP_PROTOCOL)
        request_log_bad_data(r); /* the response has no message */
    set_join_status(r, coordinator_error(rc),
        rc == -BUS_ERR_MEMBER_ID_REQUIRED ? join->new_id : join->member_id);
    return HANDLED_DONE;
}

int
handle_join_group(struct api_request *r)
{
    const struct join_group_request *request = r->message;
    char host[MEMBERSHIP_HOST_BYTES];
    struct group_join join = {
        .group_id = request->group_id,
        .member_id = request->member_id,
        .instance_id = request->group_instance_id,
        .new_id = membership_new_id(r, request->group_instance_id),
        .pending_ids = &r->session->pending_ids,
        .user = r->session->account,
        .principal_hash = coordinator_principal_hash(r),
        .client_id = r->header.client_id ? r->header.client_id : "",
        .client_host = membership_client_host(r, host),
        .boot = request_client_boot(r),
        .protocol_type = request->protocol_type,
        .protocols = copy_protocols(r),
        .protocol_count = request->protocols_count,
        .session_timeout_ms = request->session_timeout_ms,
        .rebalance_timeout_ms = request->rebalance_timeout_ms,
        .needs_known_id = r->header.api_version >= KNOWN_ID_FROM_VERSION,
        .skips_assignment = r->header.api_version >= SKIP_FROM_VERSION,
    };
    if (!join.new_id || !join.protocols)
        return -BUS_ERR_NO_MEMORY;

    enum bus_err error = check_join(r, &join);
    if (error) {
        if (error == BUS_ERR_GROUP_AUTHORIZATION_FAILED)
            drop_member(r);
        set_join_status(r, error, request->member_id);
        return HANDLED_DONE;
    }

    /* Report the records that the group has missed before the new member's commit hides that. */
    unread_records_check_group(&r->api->deps, request->group_id);
    struct group *group = coordinator_find(r, request->group_id);
    if (consumer_takes_join(group))
        return join_consumer_group(r, group->consumer, &join);

    struct group_wait *wait = start_waiting(r);
    if (!wait)
        return -BUS_ERR_NO_MEMORY;
    group_join(all_groups(r), request_now_ms(r), &join, &wait->waiter);
    return poll_wait(r);
}

/* ---- SyncGroup ------------------------------------------------------------------------------ */

void
membership_on_synced(
    void *context, struct group_waiter *waiter, const struct group_sync_result *result)
{
    struct group_wait *wait = (struct group_wait *)(void *)waiter;
    struct api_request *r = wait->request;
    const struct sync_group_request *request = r->message;
    struct sync_group_response *out = r->response;
    (void)context;
    out->error_code = member_code(r, request->group_id, result->error);
    out->assignment = result->assignment;
    if (!result->error) {
        out->protocol_type = result->group->protocol_type;
        out->protocol_name = result->group->protocol;
    }
    complete_wait(wait, HANDLED_DONE);
}

static int
sync_consumer_group(
    struct api_request *r, struct consumer_group *group, const struct group_sync *sync)
{
    const struct sync_group_request *request = r->message;
    struct sync_group_response *out = r->response;
    const struct consumer_member *member;
    int rc = consumer_sync_classic(group, request_now_ms(r), sync, &member);
    out->error_code = member_code(r, request->group_id, coordinator_error(rc));
    if (rc < 0)
        return HANDLED_DONE;

    out->protocol_type = SUBSCRIPTION_CONSUMER;
    out->protocol_name = member->identity.classic_protocol;
    return consumer_classic_assignment(member, CONSUMER_ASSIGNMENT, &r->arena, &out->assignment);
}

int
handle_sync_group(struct api_request *r)
{
    const struct sync_group_request *request = r->message;
    struct sync_group_response *out = r->response;
    struct group_assignment *assignments =
        arena_array(&r->arena, (size_t)request->assignments_count, sizeof *assignments);
    struct group_sync sync = {
        .ref = {request->group_id, request->member_id, request->group_instance_id,
            request->generation_id},
        .protocol_type = request->protocol_type,
        .protocol = request->protocol_name,
        .assignments = assignments,
        .assignment_count = request->assignments_count,
    };

    enum bus_err error = coordinator_check_group(r, request->group_id);
    if (error == BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
        error = BUS_ERR_REBALANCE_IN_PROGRESS; /* the code clients expect here; they rejoin */
    if (!error)
        error = check_member(r, &sync.ref);
    if (error) {
        out->error_code = coordinator_error_code(r, error);
        return HANDLED_DONE;
    }

    const struct group *group = coordinator_find(r, request->group_id);
    if (group && group->consumer)
        return sync_consumer_group(r, group->consumer, &sync);

    struct group_wait *wait = start_waiting(r);
    if (!wait || !assignments)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->assignments_count; i++)
        assignments[i] = (struct group_assignment){
            request->assignments[i].member_id, request->assignments[i].assignment};

    group_sync(all_groups(r), request_now_ms(r), &sync, &wait->waiter);
    return poll_wait(r);
}

/* ---- Heartbeat ------------------------------------------------------------------------------ */

/**
 * Returns the result of a heartbeat for a group that is still being loaded. As in Kafka, it
 * succeeds, because the load starts the member's session again. But a broker without a lease may
 * have a successor, at which the session is running out, so the member must look for that one.
 */
static enum bus_err
heartbeat_error_while_loading(const struct api_request *r)
{
    bool has_lease = request_now_ms(r) < controller_lease_ms(r->api->deps.controller);
    return has_lease ? BUS_ERR_NONE : BUS_ERR_COORDINATOR_NOT_AVAILABLE;
}

int
handle_heartbeat(struct api_request *r)
{
    const struct heartbeat_request *request = r->message;
    struct heartbeat_response *out = r->response;
    const struct group_member_ref ref = {
        request->group_id, request->member_id, request->group_instance_id, request->generation_id};

    enum bus_err error = coordinator_check_group(r, request->group_id);
    if (!error)
        error = check_member(r, &ref);
    if (!error)
        error = group_heartbeat(all_groups(r), request_now_ms(r), &ref);
    else if (error == BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
        error = heartbeat_error_while_loading(r);

    out->error_code = member_code(r, request->group_id, error);
    return HANDLED_DONE;
}

/* ---- LeaveGroup ----------------------------------------------------------------------------- */

/** Removes a member from its group. The holder of a lock first gets the time to stop. */
static enum bus_err
leave_or_expire(struct groups *groups, int64_t now_ms, const struct group_member_ref *ref,
    enum removal_cause cause)
{
    struct consumer_member *holder = lock_member_find(groups, ref);
    if (!holder || !holder->owned)
        return group_leave(groups, now_ms, ref);

    lock_member_expire(holder, now_ms, cause);
    return BUS_ERR_NONE;
}

/** Removes one member. Removing it by its instance id alone is an operation on the whole group. */
static enum bus_err
leave_group(struct api_request *r, const char *member_id, const char *instance_id)
{
    const struct leave_group_request *request = r->message;
    const struct group_member_ref ref = {request->group_id, member_id, instance_id, -1};
    enum bus_err error = member_id[0] == '\0'
                             ? coordinator_check_access(r, request->group_id, ACL_READ)
                             : coordinator_check_member(r, &ref);
    if (error)
        return error;

    progress_note_leave(r, request->group_id, member_id);
    return leave_or_expire(all_groups(r), request_now_ms(r), &ref, REMOVAL_REQUESTED);
}

/**
 * Removes members in time slices, because each one without a member id needs an authorization check
 * over all subscriptions.
 */
static int
continue_leave(struct api_request *r)
{
    const struct leave_group_request *request = r->message;
    struct leave_group_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_leave;

    while (out->members_count < request->members_count) {
        const struct leave_group_request_member *m = &request->members[out->members_count];
        out->members[out->members_count++] = (struct leave_group_response_member){
            .member_id = m->member_id,
            .group_instance_id = m->group_instance_id,
            .error_code = member_code(
                r, request->group_id, leave_group(r, m->member_id, m->group_instance_id)),
        };
        if (out->members_count < request->members_count && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

static int
leave_all(struct api_request *r)
{
    const struct leave_group_request *request = r->message;
    struct leave_group_response *out = r->response;
    out->members =
        wire_array(&leave_group_response_member_schema, &r->arena, (size_t)request->members_count);
    return out->members ? continue_leave(r) : -BUS_ERR_NO_MEMORY;
}

int
handle_leave_group(struct api_request *r)
{
    const struct leave_group_request *request = r->message;
    struct leave_group_response *out = r->response;
    enum bus_err error = request->group_id[0] == '\0'
                             ? BUS_ERR_INVALID_GROUP_ID
                             : coordinator_check_group(r, request->group_id);
    if (!error)
        error = coordinator_check_acls(r, request->group_id, ACL_READ);

    if (!error && r->header.api_version > ONE_MEMBER_UNTIL_VERSION)
        return leave_all(r);
    if (!error)
        error = leave_group(r, request->member_id, NULL);
    out->error_code = member_code(r, request->group_id, error);
    return HANDLED_DONE;
}

/* ---- LeaveOnDisconnect ----------------------------------------------------------------------- */

/** The member that leaves its group when the client disconnects. It need not exist. */
struct session_member {
    const char *member_id; /* follows the group id */
    char group_id[];
};

int
membership_leave_on_disconnect(struct session *session, const char *group, const char *id)
{
    size_t group_bytes = strlen(group) + 1, id_bytes = strlen(id) + 1;
    struct session_member *member = malloc(sizeof *member + group_bytes + id_bytes);
    if (!member)
        return err_no_memory();

    memcpy(member->group_id, group, group_bytes);
    member->member_id = memcpy(member->group_id + group_bytes, id, id_bytes);
    membership_stay_on_disconnect(session);
    session->member = member;
    return 0;
}

void
membership_stay_on_disconnect(struct session *session)
{
    free(session->member);
    session->member = NULL;
}

void
membership_end_session(struct api *api, struct session *session)
{
    struct session_member *member = session->member;
    session->member = NULL;
    if (member && session->is_closed_by_client) {
        const struct group_member_ref ref = {member->group_id, member->member_id, NULL, -1};
        struct groups *groups = coordinator_groups(api->deps.coordinator);
        struct share_group *share_group =
            share_groups_find(&api->deps.shares->groups, ref.group_id);
        int64_t now_ms = clock_source_mono_ms(api->deps.clock);
        if (share_group
                ? share_group_leave(share_group, ref.member_id) == 0
                : leave_or_expire(groups, now_ms, &ref, REMOVAL_DISCONNECTED) == BUS_ERR_NONE)
            trace_failure(session->account,
                "group %s: removed a member whose process has ended (%s)", member->group_id,
                session->name);
    }
    free(member);
}
