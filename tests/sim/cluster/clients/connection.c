/* SPDX-License-Identifier: Apache-2.0
 * Passes the frames of clients to api_dispatch(), and decodes the responses.
 */
#include "sim/cluster/clients/connection.h"

#include "api/api.h"
#include "base/check.h"
#include "base/err.h"
#include "protocol/frame.h"
#include "protocol/wire.h"

#include <sys/eventfd.h>
#include <unistd.h>

enum { TIMEOUT_SESSIONS = 6, ARENA_BYTES = 1 << 20 };

static void
on_response(struct session *session, struct encoded_response *response)
{
    struct sim_connection *c = (struct sim_connection *)session;
    size_t at = FRAME_PREFIX_BYTES;
    MUST(c->state == REQUEST_DISPATCHED && (!response->close || c->may_be_closed));

    /* When the broker closes the connection, sim_receive() handles that like a time-out. The
     * response of a dying host is never seen. */
    if (response->close) {
        c->deadline_ms = sim_now();
    } else if (!sim_host_current()->is_dying) {
        buf_clear(&c->frame);
        for (size_t i = 0; i < response->region_count; at = response->regions[i++].at) {
            buf_put(&c->frame, response->frame.data + at, response->regions[i].at - at);
            MUST(log_slice_copy(&response->regions[i].slice, &c->frame) == 0);
        }
        buf_put(&c->frame, response->frame.data + at, response->frame.length - at);

        for (c->fd_count = 0; c->fd_count < response->fd_count; c->fd_count++)
            c->fds[c->fd_count] = response->fds[c->fd_count];
        response->fd_count = 0;
        c->state = REQUEST_ANSWERED;
    }
    encoded_response_fini(response);
}

/* Nothing reads it; see sim_kick(). */
static int
get_kick_fd(struct session *session)
{
    static int fd = -1;
    (void)session;
    if (fd < 0)
        fd = eventfd(0, EFD_CLOEXEC);
    return fd;
}

static bool
may_pass_fds(struct session *session)
{
    (void)session;
    return true;
}

/** Returns the leader of the client's topic in the metadata of its host, or -1. */
static int32_t
find_leader(const struct sim_connection *c)
{
    const struct metadata_image *image =
        sim_broker(c->home) ? &sim_broker(c->home)->controller->image : NULL;
    const struct topic_image *topic = image ? image_find_topic(image, c->topic) : NULL;
    return topic ? image_leader(image, topic->partitions) : -1;
}

/* Returns any broker, or with one bad host, the leader that a healthy host knows. */
static int32_t
choose_broker(struct sim_connection *c)
{
    int32_t node = random_node();
    if (!cluster.has_one_bad_host || !c->topic)
        return node;
    c->home = node == cluster.bad_host ? node % cluster.size + 1 : node;
    return find_leader(c);
}

bool
sim_connect(struct sim_connection *c, int32_t node)
{
    static const struct session_ops ops = {
        .respond = on_response, .kick_fd = get_kick_fd, .may_pass_fds = may_pass_fds};
    if (c->session.node != 0)
        return true;

    c->node = node;
    if (node > 0 && sim_broker(node))
        sim_session_open(&c->session, node, &ops);
    if (c->is_kafka_client)
        c->session.session.listener_kind = API_LISTENER_TCP;
    return c->session.node != 0;
}

void
sim_send(struct sim_connection *c, int16_t key, int16_t version, const void *request)
{
    const struct api_info *api = api_find(key);
    MUST(c->state == REQUEST_NONE);

    /* Close the descriptors of the previous response that the client has not taken. */
    while (c->fd_count > 0)
        if (c->fds[--c->fd_count] >= 0)
            close(c->fds[c->fd_count]);

    if (c->session.node == 0 && !sim_connect(c, choose_broker(c)))
        return;

    buf_clear(&c->frame);
    request_header_encode(&c->frame, api,
        &(struct request_header){.api_key = key, .api_version = version, .client_id = "sim"});
    MUST(wire_encode(api->request, version, request, &c->frame) == 0);

    c->key = key;
    c->version = version;
    c->deadline_ms =
        sim_now() + (c->timeout_ms > 0 ? c->timeout_ms : TIMEOUT_SESSIONS * cluster.session_ms);
    c->ends_wait = false;
    c->state = REQUEST_QUEUED;
}

void
sim_deliver(struct sim_connection *c)
{
    bool has_input = c->state == REQUEST_QUEUED || c->is_kicked || c->ends_wait;
    if (!has_input || c->session.node == 0 || !sim_broker_is_serving(c->node))
        return;

    struct broker *broker = sim_broker_enter(c->node);
    if (c->is_kicked)
        api_kicked(broker->api, &c->session.session);
    c->is_kicked = false;

    if (c->state == REQUEST_QUEUED) {
        struct buf request = c->frame;
        c->frame = (struct buf){0};
        c->state = REQUEST_DISPATCHED;
        int rc = api_dispatch(broker->api, &c->session.session, request.data, request.length);
        SIM_MUST(rc >= 0, "node %d rejects a request: %s", c->node, err_text());
        buf_fini(&request);
    }

    if (c->ends_wait && api_awaits_input(&c->session.session))
        api_end_wait(&c->session.session);
    c->ends_wait = false;
    sim_broker_leave();
}

static const void *
decode_response(struct sim_connection *c)
{
    const struct api_info *api = api_find(c->key);
    int32_t id;
    int at = response_header_decode(api, c->version, c->frame.data, c->frame.length, &id);

    arena_fini(&c->arena);
    arena_init(&c->arena, ARENA_BYTES);
    void *response = wire_array(api->response, &c->arena, 1);
    MUST(at >= 0 && response);
    MUST(wire_decode(api->response, c->version, c->frame.data + at, c->frame.length - (size_t)at,
             response, &c->arena) == 0);
    c->state = REQUEST_NONE;
    return response;
}

const void *
sim_receive(struct sim_connection *c)
{
    sim_deliver(c);
    if (c->state == REQUEST_ANSWERED)
        return decode_response(c);

    /* The client may have connected before the bad host was chosen. */
    bool must_move = c->home != 0 && (c->home == cluster.bad_host || find_leader(c) != c->node);
    if (c->state != REQUEST_NONE &&
        (c->session.node == 0 || sim_now() >= c->deadline_ms || must_move))
        sim_disconnect(c);
    return NULL;
}

bool
sim_is_idle(const struct sim_connection *c)
{
    return c->state == REQUEST_NONE;
}

int
sim_take_fd(struct sim_connection *c, int index)
{
    MUST(index < c->fd_count && c->fds[index] >= 0);
    int fd = c->fds[index];
    c->fds[index] = -1;
    return fd;
}

void
sim_kick(struct sim_connection *c)
{
    c->is_kicked = true;
}

void
sim_end_wait(struct sim_connection *c)
{
    c->ends_wait = true;
}

void
sim_connection_fini(struct sim_connection *c)
{
    sim_disconnect(c);
    buf_fini(&c->frame);
    arena_fini(&c->arena);
}

void
sim_disconnect(struct sim_connection *c)
{
    sim_session_close(&c->session);
    c->state = REQUEST_NONE;
}
