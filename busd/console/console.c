/* SPDX-License-Identifier: Apache-2.0
 * The console's life cycle, and both ends of a query between brokers.
 *
 * Outgoing queries wait in console->calls for their response, their timeout, or the end of their
 * connection. Incoming queries wait in a ring, and are served one at a time with the identity of
 * the other broker's client. See docs/design/http.md.
 */
#include "console/console.h"

#include "api/request/authorize.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/list.h"
#include "base/programs.h"
#include "console/internal.h"
#include "controller/controller.h"
#include "runtime/worker.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    WORKER_JOBS_MAX = 32,
    USER_JOBS_MAX = 8, /* more than the connections that a browser opens */
    PAUSE_FACTOR = 4,  /* so the queries of other brokers get at most a fifth of the event loop */
};

/** Keeps one user from filling the worker's queue. */
static int
check_user_jobs(const struct console *console, const char *principal)
{
    int count = 0;
    for (const struct view_run *run = console->runs; run; run = run->next)
        count += strcmp(run->principal, principal) == 0;
    if (count < USER_JOBS_MAX)
        return 0;
    return err_set(BUS_ERR_LIMIT_REACHED,
        "%s has reached the limit of %d simultaneous queries for records: try again later",
        principal, USER_JOBS_MAX);
}

int
console_run_view(struct console *console, struct view_run *run, struct session *session,
    const struct peer_console_request *query, struct task *task, struct buf *out)
{
    struct worker_options options = {.name = "busd-console", .jobs_max = WORKER_JOBS_MAX};
    const char *principal = authorize_principal(console->api, session);

    /* Only the view of records needs the worker, which starts on first use. */
    bool starts_job = !run->job && view_find(query->view) == view_records;
    int rc = starts_job ? check_user_jobs(console, principal) : 0;
    if (rc == 0 && starts_job && !console->worker)
        rc = worker_start(&options, &console->worker);

    if (rc == 0)
        rc = view_run(run, console->api, session, query, console->worker, task, out);

    /* List the run while it has a job, so that check_user_jobs() counts it. */
    if (run->job && !run->list) {
        snprintf(run->principal, sizeof run->principal, "%s", principal);
        run->list = &console->runs;
        DL_APPEND(console->runs, run);
    }
    return rc;
}

static struct transport *
transport_of(const struct console *console)
{
    return console->api->deps.controller->transport;
}

/* ---- asking another broker ------------------------------------------------------------------- */

/**
 * Returns the outbound connection to a broker that can answer. Otherwise sets the error message and
 * returns 0.
 */
static uint64_t
find_connection(const struct console *console, int32_t node)
{
    const struct metadata_image *image = &console->api->deps.controller->image;
    const struct node_info *info = image_find_node(image, node);
    for (size_t i = 0; info && !info->is_fenced && i < TRANSPORT_PEERS_MAX; i++)
        if (console->links[i].connection && console->links[i].node == node)
            return console->links[i].connection;
    err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "broker %d is %s", node,
        info && info->is_fenced ? "fenced" : "unreachable");
    return 0;
}

int
peer_query_start(struct peer_query *call, struct console *console, int32_t node,
    struct session *session, const struct peer_console_request *query, struct task *task,
    struct buf *out)
{
    uint64_t connection = find_connection(console, node);
    if (!connection)
        return -BUS_ERR_BROKER_NOT_AVAILABLE;

    struct remote_client client;
    if (authorize_describe(console->api, session, &client) < 0)
        return -BUS_ERR_NO_MEMORY;

    struct peer_console_request message = *query;
    message.id = ++console->last_id;
    message.principal = authorize_principal(console->api, session);
    message.address = session->address;
    message.is_tcp = session->listener_kind == API_LISTENER_TCP;
    message.is_sasl = session->listener && session->listener->sasl;
    message.is_self = client.is_self;
    message.is_admin = client.is_admin;
    message.groups = client.groups;
    message.groups_count = client.group_count;
    message.rights_epoch = console->api->deps.controller->image.rights_epoch;

    transport_send(transport_of(console), connection, PEER_CONSOLE_REQUEST, &message);
    free(client.groups);

    *call = (struct peer_query){.console = console,
        .node = node,
        .id = message.id,
        .connection = connection,
        .deadline_ms = clock_mono_ms() + PEER_QUERY_TIMEOUT_MS,
        .task = task,
        .out = out};
    DL_APPEND(console->calls, call);
    return peer_query_poll(call);
}

int
peer_query_poll(struct peer_query *call)
{
    if (!call->console)
        return err_restore(call->rc, call->error);

    if (clock_mono_ms() >= call->deadline_ms)
        return err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "broker %d did not respond within %d seconds",
            call->node, PEER_QUERY_TIMEOUT_MS / 1000);
    task_set_deadline(call->task, call->deadline_ms);
    return VIEW_PENDING;
}

void
peer_query_cancel(struct peer_query *call)
{
    if (call->console)
        DL_DELETE(call->console->calls, call);
    call->console = NULL;
}

static void
end_call(struct peer_query *call, int rc)
{
    call->rc = rc;
    err_save(call->error, sizeof call->error);
    peer_query_cancel(call);
    task_wake(call->task);
}

static void
on_response(struct console *console, const struct transport_event *event)
{
    const struct peer_console_response *response = event->message;
    struct peer_query *call = console->calls;
    while (call && (call->id != response->id || call->connection != event->connection))
        call = call->next;

    /* The query may have timed out or been cancelled. */
    if (!call)
        return;

    int rc = err_from_wire(response->error_code);
    if (rc < 0)
        err_set((enum bus_err)(-rc), "%.*s", response->body.len, (const char *)response->body.data);
    else
        buf_put(call->out, response->body.data, (size_t)response->body.len);
    end_call(call, rc);
}

static void
on_connected(struct console *console, const struct transport_event *event)
{
    for (size_t i = 0; i < TRANSPORT_PEERS_MAX; i++) {
        if (!console->links[i].connection) {
            console->links[i] = (struct peer_link){event->node, event->connection};
            return;
        }
    }
}

static void
on_closed(struct console *console, const struct transport_event *event)
{
    for (size_t i = 0; i < TRANSPORT_PEERS_MAX; i++)
        if (console->links[i].connection == event->connection)
            console->links[i].connection = 0;
    for (struct peer_query *call = console->calls, *next; call; call = next) {
        next = call->next;
        if (call->connection == event->connection)
            end_call(call,
                err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "broker %d is unreachable", call->node));
    }
}

/* ---- answering another broker ---------------------------------------------------------------- */

/** The session of a client of another broker, and what it points to. */
struct remote_session {
    struct session session;
    struct remote_client client;
    struct listener_info listener;
};

/** Copies a string. Returns false if it does not fit; a shortened name could be another user's. */
static bool
copy_name(char *to, size_t bytes, const char *name)
{
    return (size_t)snprintf(to, bytes, "%s", name) < bytes;
}

/** Builds the session of the client on whose behalf another broker has sent a query. */
static int
read_identity(struct remote_session *remote, const struct transport_event *event)
{
    const struct peer_console_request *query = event->message;
    struct session *session = &remote->session;
    *remote = (struct remote_session){
        .session = {.listener_kind = query->is_tcp ? API_LISTENER_TCP : API_LISTENER_UNIX,
            .uid = (uid_t)-1,
            .name = "the HTTP client",
            .address = query->address,
            .listener = query->is_tcp ? &remote->listener : NULL,
            .remote = &remote->client,
            .authenticated = true},
        .client = {.node = event->node,
            .is_self = query->is_self,
            .is_admin = query->is_admin,
            .groups = query->groups,
            .group_count = query->groups_count},
        .listener = {.sasl = query->is_sasl}};

    bool is_valid = strncmp(query->principal, "User:", strlen("User:")) == 0 &&
                    copy_name(session->principal, sizeof session->principal, query->principal);
    if (is_valid)
        return 0;
    return err_set(
        BUS_ERR_INVALID_REQUEST, "broker %d sent an invalid client identity", event->node);
}

/**
 * Checks that both brokers have applied the same changes of rights. The other broker has checked
 * the password and this one checks the ACLs, so a revoked right could still work if either were
 * behind.
 */
static int
check_rights_epoch(const struct console *console, const struct transport_event *event)
{
    const struct peer_console_request *query = event->message;
    const struct metadata_image *image = &console->api->deps.controller->image;
    if (query->is_self || query->is_admin || query->rights_epoch == image->rights_epoch)
        return 0;
    return err_set(BUS_ERR_BROKER_NOT_AVAILABLE,
        "broker %d has yet to apply a change of rights: try again, or see " BUSCTL
        " cluster status",
        query->rights_epoch < image->rights_epoch ? event->node : image->local_node);
}

/** Sends `page`, or err_text() if `rc` is an error, and frees the query. */
static void
respond(struct console *console, struct transport_event *event, int rc, const struct buf *page)
{
    const struct peer_console_request *query = event->message;
    struct peer_console_response response = {.id = query->id, .error_code = err_to_wire(rc)};
    response.body = rc < 0
                        ? (struct bytes){(const uint8_t *)err_text(), (int32_t)strlen(err_text())}
                        : (struct bytes){page->data, (int32_t)page->length};
    transport_send(transport_of(console), event->connection, PEER_CONSOLE_RESPONSE, &response);
    transport_event_fini(transport_of(console), event);
}

static void
serve_first_query(struct console *console)
{
    struct transport_event *event = &console->queries[console->first_query];
    struct remote_session remote;
    struct buf page;
    buf_init(&page);

    int rc = read_identity(&remote, event);
    if (rc == 0)
        rc = check_rights_epoch(console, event);
    if (rc == 0)
        rc = console_run_view(
            console, &console->run, &remote.session, event->message, &console->task, &page);

    if (rc != VIEW_PENDING) {
        /* A check above can fail while the view is pending. The next query, which may be another
         * user's, must not get the result of that view. */
        view_cancel(&console->run);
        respond(console, event, rc, &page);
        console->first_query = (console->first_query + 1) % PEER_QUERIES_MAX;
        console->query_count--;
    }
    buf_fini(&page);
}

/**
 * Serves the oldest query of another broker, and then pauses in proportion to the time that it
 * took.
 */
static void
serve_queries(void *context)
{
    struct console *console = context;
    int64_t start_ms = clock_mono_ms();
    if (console->query_count > 0 && start_ms >= console->pause_until_ms) {
        serve_first_query(console);

        int64_t end_ms = clock_mono_ms();
        /* The time is capped, so that a process that was stopped during the query does not pause
         * for long. */
        int64_t took_ms = end_ms - start_ms;
        console->pause_until_ms = end_ms + PAUSE_FACTOR * (took_ms < 20 ? took_ms : 20);

        /* A view that is pending has arranged for this task to run again. */
        if (console->run.job || console->run.jobs_query)
            return;
    }

    if (console->query_count > 0)
        task_set_deadline(&console->task, console->pause_until_ms);
}

static void
on_query(struct console *console, struct transport_event *event)
{
    if (console->query_count == PEER_QUERIES_MAX) {
        respond(console, event, err_set(BUS_ERR_LIMIT_REACHED, "the broker has too many queries"),
            NULL);
        return;
    }
    console->queries[(console->first_query + console->query_count++) % PEER_QUERIES_MAX] = *event;
    task_wake(&console->task);
}

bool
console_take_event(void *context, struct transport_event *event)
{
    struct console *console = context;

    /* Connection events are only observed here, and the caller handles them too. */
    if (event->type == TRANSPORT_CONNECTED && event->outbound)
        on_connected(console, event);
    if (event->type == TRANSPORT_CLOSED)
        on_closed(console, event);
    if (event->type != TRANSPORT_MESSAGE)
        return false;

    if (event->message_type == PEER_CONSOLE_REQUEST) {
        on_query(console, event);
        return true;
    }

    if (event->message_type != PEER_CONSOLE_RESPONSE)
        return false;
    on_response(console, event);
    transport_event_fini(transport_of(console), event);
    return true;
}

/* ---- life cycle ------------------------------------------------------------------------------ */

int
console_open(struct api *api, struct console **out)
{
    struct console *console = calloc(1, sizeof *console);
    if (!console)
        return err_no_memory();

    console->api = api;
    int rc = task_init(&console->task, api->deps.tasks, TASK_REQUEST, serve_queries, console);
    if (rc < 0)
        free(console);
    else
        *out = console;
    return rc;
}

void
console_close(struct console **console)
{
    struct console *old = *console;
    *console = NULL;
    if (!old)
        return;

    MUST(!old->calls);
    view_cancel(&old->run);
    for (size_t i = 0; i < old->query_count; i++)
        transport_event_fini(
            transport_of(old), &old->queries[(old->first_query + i) % PEER_QUERIES_MAX]);

    worker_stop(&old->worker);
    task_fini(&old->task);
    free(old);
}
