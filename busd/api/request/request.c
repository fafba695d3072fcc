/* SPDX-License-Identifier: Apache-2.0
 * The life cycle of a dispatched request: parking, waking, and responding in order.
 *
 * A request that is complete at once, with no earlier one outstanding, never enters the queue of
 * its session. Any other request moves through these positions:
 *
 *   UNQUEUED -> QUEUED     it is parked, or its response must wait for earlier ones
 *   QUEUED   -> PIPELINED  its handler allows the next request to start; see try_pipeline()
 *
 * Every request in the queue but the last is PIPELINED, and responses leave only from the head. An
 * error of an UNQUEUED request is returned by api_dispatch(). A queued one owes the connection a
 * call of ops->respond, so its error becomes a response that closes the connection. See
 * docs/design/requests.md.
 */
#include "api/request/request.h"
#include "api/request/authorize.h"
#include "api/request/throttle.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "metadata/boot.h"
#include "metrics/metrics.h"
#include "protocol/wire.h"
#include "quota/resource_limit.h"
#include "runtime/clock_source.h"
#include "storage/log/log.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PIPELINED_BYTES_MAX = 65536 }; /* memory that a pipelined request may hold */

void
encoded_response_fini(struct encoded_response *response)
{
    for (int i = 0; i < response->fd_count; i++)
        close(response->fds[i]);
    response->fd_count = 0;

    for (size_t i = 0; i < response->region_count; i++)
        log_slice_release(&response->regions[i].slice);
    free(response->regions);
    response->regions = NULL;
    response->region_count = 0;
    buf_fini(&response->frame);
}

bool
session_offers(const struct session *session, const struct api_info *info)
{
    return (info->listeners & session->listener_kind) &&
           (!session->remote || (info->listeners & API_LISTENER_PEER));
}

int64_t
request_now_ms(const struct api_request *r)
{
    return clock_source_mono_ms(r->api->deps.clock);
}

bool
request_yields(struct api_request *r, int64_t since_ms)
{
    int64_t now_ms = request_now_ms(r);
    if (now_ms - since_ms < REQUEST_TIME_SLICE_MS)
        return false;
    r->deadline_ms = now_ms;
    return true;
}

int64_t
request_wall_ms(const struct api_request *r)
{
    return clock_source_wall_ms(r->api->deps.clock);
}

struct uuid
request_client_boot(const struct api_request *r)
{
    const struct session *session = r->session;
    if (session->is_forwarded)
        return (struct uuid){0};
    if (session->remote)
        return session->remote->boot;
    bool is_local = session->listener_kind == API_LISTENER_UNIX || session->owner.has_uid;
    return is_local ? boot_stamp(request_cluster(r)) : (struct uuid){0};
}

struct wall_range
request_cluster_time(const struct api_request *r)
{
    struct wall_range wall;
    (void)controller_wall_time(r->api->deps.controller, r->api->deps.clock, &wall);
    return wall;
}

const struct metadata_image *
request_cluster(const struct api_request *r)
{
    return &r->api->deps.controller->image;
}

void
request_wait(struct api_request *r, struct wait_list *list)
{
    wait_list_add(list, &r->waiter, &r->task);
}

static void
run_task(void *context)
{
    struct api_request *r = context;
    /* A completed request may still be woken while its response waits for earlier ones. */
    if (r->parked)
        request_wake(r);
}

struct api_request *
request_new(struct api *api, struct session *session)
{
    struct api_request *r = calloc(1, sizeof *r);
    if (!r) {
        err_no_memory();
        return NULL;
    }
    if (task_init(&r->task, api->deps.tasks, TASK_REQUEST, run_task, r) < 0) {
        free(r);
        return NULL;
    }

    r->api = api;
    r->session = session;
    r->start_ns = clock_mono_ns();
    r->deadline_ms = -1;
    arena_init(&r->arena, REQUEST_ARENA_BYTES_MAX);
    buf_init(&r->encoded.frame);
    return r;
}

static void
enqueue_request(struct api_request *r)
{
    MUST(!r->session->requests || r->session->requests->prev->position == REQUEST_PIPELINED);
    DL_APPEND2(r->session->requests, r, prev, queue_next);
    r->position = REQUEST_QUEUED;
    r->session->request_count++;
}

static void
dequeue_request(struct api_request *r)
{
    if (r->position == REQUEST_UNQUEUED)
        return;
    DL_DELETE2(r->session->requests, r, prev, queue_next);
    r->position = REQUEST_UNQUEUED;
    r->session->request_count--;
}

static void
request_free(struct api_request *r)
{
    dequeue_request(r);
    if (r->session->limits)
        resource_limit_release(r->session->limits, RESOURCE_BYTES, r->charged);
    if (r->end)
        r->end(r);
    wait_list_remove(&r->waiter);
    task_fini(&r->task);
    encoded_response_fini(&r->encoded);
    arena_fini(&r->arena);
    free(r);
}

/** Charges the memory of a waiting request to its session, as it grows. */
static int
charge_memory(struct api_request *r)
{
    int64_t bytes = (int64_t)(r->arena.used + sizeof *r + r->encoded.frame.capacity);
    if (!r->session->limits || bytes <= r->charged)
        return 0;
    int rc = resource_limit_charge(r->session->limits, RESOURCE_BYTES, bytes - r->charged);
    if (rc < 0)
        return err_prefix(rc, "cannot park %s request", r->info->name);
    r->charged = bytes;
    return 0;
}

/** Parks a request. Returns 0, or an error if that exceeds the session's memory limit. */
static int
park(struct api_request *r)
{
    int rc = charge_memory(r);
    /* Ignore the memory limit for a pipelined request. It holds at most 64 KiB, and failing it
     * would leave a gap before the responses that are queued after it. */
    if (rc < 0 && r->position != REQUEST_PIPELINED)
        return rc;

    if (r->position == REQUEST_UNQUEUED)
        enqueue_request(r);
    r->parked = true;
    return 0;
}

/** Moves the log slices of the response's RECORDS fields into the encoded response. */
static int
take_file_regions(struct encoded_response *response, const struct wire_gaps *gaps)
{
    if (gaps->bytes == 0)
        return 0;
    response->regions = calloc(gaps->count, sizeof *response->regions);
    if (!response->regions)
        return err_no_memory();

    for (size_t i = 0; i < gaps->count; i++) {
        /* The handler stored a slice where the codec expects bytes; see request.h. */
        struct log_slice *slice = (struct log_slice *)gaps->items[i].data;
        if (gaps->items[i].bytes == 0)
            continue;
        MUST(slice->bytes == gaps->items[i].bytes);
        response->regions[response->region_count++] =
            (struct file_region){.at = gaps->items[i].at, .slice = *slice};
        *slice = (struct log_slice){.fd = -1};
    }
    return 0;
}

int
response_encode(const struct api_info *info, const struct request_header *header,
    const void *response, struct encoded_response *encoded)
{
    struct buf *out = &encoded->frame;
    struct wire_gaps gaps = {0};
    out->limit = REQUEST_RESPONSE_BYTES_MAX; /* shared data is encoded once per reference */

    size_t start = frame_begin(out);
    response_header_encode(out, info, header->api_version, header->correlation_id);
    int rc = wire_encode_gaps(info->response, header->api_version, response, out, &gaps);
    if (rc == 0)
        rc = frame_end(out, start, gaps.bytes);
    if (rc == 0)
        rc = take_file_regions(encoded, &gaps);

    wire_gaps_fini(&gaps);
    if (rc < 0)
        buf_clear(out);
    return err_prefix(rc, "cannot encode %s response", info->name);
}

/** Lets the session dispatch its next request if the last one allows pipelining. */
static void
try_pipeline(struct session *session)
{
    struct api_request *last = session->requests ? session->requests->prev : NULL;
    if (!last || !last->can_pipeline || last->position == REQUEST_PIPELINED ||
        !session->ops->pipeline)
        return;

    /* The limits on the number and the size of the requests bound the memory of a connection. */
    if (session->request_count > API_PIPELINED_MAX || last->arena.used > PIPELINED_BYTES_MAX)
        return;

    last->position = REQUEST_PIPELINED;
    session->ops->pipeline(session);
}

/** Hands the response to the connection and frees the request. */
static void
send_response(struct api_request *r)
{
    struct encoded_response response = {0};
    struct session *session = r->session;
    if (!r->discarded) {
        response = r->encoded;
        r->encoded = (struct encoded_response){0};
    }
    if (r->close_reason)
        err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", r->close_reason);
    request_free(r);

    /* If this response closes the connection, no later one may be sent after it. */
    for (struct api_request *next = session->requests; next && response.close;
         next = next->queue_next)
        next->discarded = true;
    session->ops->respond(session, &response);
}

/** Queues a completed response until the earlier ones have been sent. */
static int
queue_response(struct api_request *r)
{
    r->completed = true;
    /* Other requests will overwrite err_text() before this response is sent. */
    if (r->encoded.close)
        r->close_reason = request_error_text(r);

    /* Only a request that is still being dispatched can fail for the memory limit. */
    int rc = charge_memory(r);
    if (rc < 0 && r->position == REQUEST_UNQUEUED) {
        request_free(r);
        return rc;
    }

    if (r->position == REQUEST_UNQUEUED)
        enqueue_request(r);
    try_pipeline(r->session);
    return API_PARKED;
}

/** Sends a completed response if it is next in order, followed by any that were waiting for it. */
static int
complete_request(struct api_request *r)
{
    struct session *session = r->session;
    if (session->requests && session->requests != r)
        return queue_response(r);

    send_response(r);
    while (session->requests && session->requests->completed)
        send_response(session->requests);
    try_pipeline(session);
    return API_RESPONDED;
}

static void
record_metrics(const struct api_request *r, int rc)
{
    /* After a failure, the response may be half built. */
    if (r->info)
        metrics_record_request(r->info, r->header.api_version, rc < 0 ? NULL : r->response,
            clock_mono_ns() - r->start_ns);
    if (rc < 0)
        metrics_record_error(r->info, -rc);
}

int
request_handle_result(struct api_request *r, int rc)
{
    /* A failure closes the connection, so no response carries a throttle time. Charge the handler's
     * time anyway, or a client could avoid its quota by failing and connecting again. */
    throttle_end(r, rc >= 0 && rc != HANDLED_PARKED);

    if (rc == HANDLED_PARKED && park(r) < 0)
        rc = -BUS_ERR_LIMIT_REACHED;
    if (rc == HANDLED_PARKED) {
        task_set_deadline(&r->task, r->deadline_ms);
        try_pipeline(r->session);
        return API_PARKED;
    }

    record_metrics(r, rc);
    bool last = rc == HANDLED_LAST;
    /* HANDLED_LAST has a response too, after which the connection closes. A raw response was
     * encoded by its handler. */
    if ((rc == HANDLED_DONE || last) && !r->raw)
        rc = response_encode(r->info, &r->header, r->response, &r->encoded);

    /* During the dispatch, the caller closes the connection. Later, the response must do that. */
    if (rc < 0 && r->position == REQUEST_UNQUEUED) {
        request_free(r);
        return rc;
    }
    r->encoded.close = rc < 0 || rc == HANDLED_CLOSE || last;
    return complete_request(r);
}

void
request_wake(struct api_request *r)
{
    struct coordinator *coordinator = r->api->deps.coordinator;
    r->parked = false;
    throttle_begin(r);
    /* The password may have been changed or deleted while the request was parked. */
    int rc = r->outlives_login ? 0 : authorize_check_login(r->api, r->session);
    request_handle_result(r, rc < 0 ? rc : r->wake(r));
    coordinator_schedule(coordinator);
}

void
request_cancel(struct api_request *r)
{
    r->parked = false;
    request_free(r);
}

bool
request_add_fd(struct api_request *r, int fd)
{
    if (r->encoded.fd_count == API_FDS_MAX) {
        close(fd);
        return false;
    }
    r->encoded.fds[r->encoded.fd_count++] = fd;
    return true;
}

const char *
request_error_text(struct api_request *r)
{
    const char *text = err_text();
    return arena_string(&r->arena, text, strlen(text));
}

const char *
request_private_error_text(struct api_request *r, int rc)
{
    return rc < 0 && r->session->listener_kind == API_LISTENER_UNIX ? request_error_text(r) : NULL;
}
