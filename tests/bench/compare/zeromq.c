/* SPDX-License-Identifier: Apache-2.0
 * ZeroMQ over a Unix socket: PUSH and PULL, which lose nothing, for streams; REQ and REP for calls.
 * A publisher that waits is an XPUB with XPUB_NODROP.
 */
#include "bench/compare/systems.h"

#include <stdio.h>
#include <zmq.h>

static void *endpoint;

static void
check(int rc)
{
    if (rc < 0)
        require(false, zmq_strerror(zmq_errno()));
}

static void
zeromq_open(const char *path, enum role role)
{
    static const int types[] = {[ROLE_SENDER] = ZMQ_PUSH,
        [ROLE_WRITER] = ZMQ_PUSH,
        [ROLE_CONSUMER] = ZMQ_PULL,
        [ROLE_PUBLISHER] = ZMQ_XPUB,
        [ROLE_SUBSCRIBER] = ZMQ_SUB,
        [ROLE_CALLER] = ZMQ_REQ,
        [ROLE_SERVER] = ZMQ_REP};
    char url[256];
    snprintf(url, sizeof url, "ipc://%s", path);

    endpoint = zmq_socket(zmq_ctx_new(), types[role]);
    if (role == ROLE_CONSUMER || role == ROLE_SUBSCRIBER || role == ROLE_SERVER)
        check(zmq_bind(endpoint, url));
    else
        check(zmq_connect(endpoint, url));

    if (role == ROLE_SUBSCRIBER)
        check(zmq_setsockopt(endpoint, ZMQ_SUBSCRIBE, "", 0));

    /* Until the subscription has arrived, even this publisher would drop its messages. */
    if (role == ROLE_PUBLISHER) {
        char subscription;
        check(zmq_setsockopt(endpoint, ZMQ_XPUB_NODROP, &(int){1}, sizeof(int)));
        check(zmq_recv(endpoint, &subscription, 1, 0));
    }
}

static void
zeromq_send(const char *value)
{
    check(zmq_send(endpoint, value, VALUE_BYTES, 0));
}

/* ZeroMQ has no acknowledgements. A send blocks while the consumer is too far behind. */
static void
zeromq_write(const char *value, int count)
{
    for (int i = 0; i < count; i++)
        zeromq_send(value);
}

static void
zeromq_receive(void (*on_value)(const void *value))
{
    char value[VALUE_BYTES];
    check(zmq_recv(endpoint, value, sizeof value, 0));
    on_value(value);
}

static void
zeromq_call(const char *value)
{
    char reply[VALUE_BYTES];
    zeromq_send(value);
    check(zmq_recv(endpoint, reply, sizeof reply, 0));
}

static void
zeromq_serve(void)
{
    char request[VALUE_BYTES];
    check(zmq_recv(endpoint, request, sizeof request, 0));
    zeromq_send(request);
}

const struct system zeromq_system = {
    .name = "zeromq",
    .can_wait = true,
    .open = zeromq_open,
    .send = zeromq_send,
    .write = zeromq_write,
    .receive = zeromq_receive,
    .call = zeromq_call,
    .serve = zeromq_serve,
};
