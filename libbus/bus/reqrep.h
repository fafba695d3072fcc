/* SPDX-License-Identifier: Apache-2.0
 * libbus: request/reply. The server of the service "echo" is a worker with a responder:
 *
 *     struct bus *bus;
 *     struct bus_responder *responder;
 *     struct bus_consumer *server;
 *     struct bus_config *config = bus_config_new();
 *     if (!config || bus_config_set(config, "group.id", "echo") < 0 || bus_open(NULL, &bus) < 0 ||
 *         bus_responder_open(bus, "echo", NULL, &responder) < 0 ||
 *         bus_consumer_open(bus, config, &server) < 0 ||
 *         bus_subscribe_shared(server, (const char *[]){"echo"}, 1) < 0)
 *         errx(1, "%s", bus_error());
 *     bus_config_free(&config);
 *     struct bus_record request;
 *     while (bus_poll(server, &request, 1, -1) > 0) {
 *         struct bus_message reply = {.value = request.value, .value_size = request.value_size};
 *         if (bus_reply(responder, &request, &reply) < 0)
 *             warnx("%s", bus_error());
 *         bus_ack(server, &request, BUS_ACCEPT);
 *     }
 *     errx(1, "%s", bus_error());
 *
 * A caller has a requester:
 *
 *     struct bus *bus;
 *     struct bus_requester *requester;
 *     struct bus_message request = {.value = "hello", .value_size = 5};
 *     struct bus_record reply;
 *     if (bus_open(NULL, &bus) < 0 || bus_requester_open(bus, "echo", NULL, &requester) < 0 ||
 *         bus_request(requester, &request, &reply, 10000) < 0)
 *         errx(1, "%s", bus_error());
 *     printf("%.*s\n", (int)reply.value_size, (const char *)reply.value);
 *     bus_requester_close(&requester);
 *     bus_close(&bus);
 *
 * A service S is two topics: S for the requests, and S.replies. A server is any consumer of S that
 * replies through a responder. Requests and replies are ordinary records with the headers that
 * libbus(3) lists under "Request/reply"; an application's headers with those names are left out.
 *
 * A request gets at most one result, and never the reply to another request. A rejected request
 * never runs, and an answered or expired one does not start again. A request runs twice only if its
 * server fails, or loses its lock, before the reply. The text of each error, except REMOTE_ERROR,
 * says whether the request may have run; if so, bus_error_retriable() returns false.
 */
#ifndef BUS_REQREP_H
#define BUS_REQREP_H

#include <bus/consumer.h>
#include <bus/producer.h>
#include <bus/queue.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ---- calling --------------------------------------------------------------------------------- */

/** The client of one service. Only one thread may use it at a time. */
struct bus_requester;

/**
 * Opens a requester. `config` may be NULL and is copied; it holds `reply.topic`, and the settings
 * of a producer and of a consumer without a group.
 *
 * The service need not exist yet, and its host may be off: requests fail with NO_RESPONDERS until a
 * server runs.
 *
 * Fails with INVALID_ARGUMENT (the name), INVALID_CONFIG, or as bus_producer_topic() and
 * bus_assign() do. Thread: any. Blocks: like those.
 */
int bus_requester_open(struct bus *bus, const char *service, const struct bus_config *config,
    struct bus_requester **requester);

/** Closes a requester, and abandons its requests in flight. Thread: owner. Blocks: briefly. */
void bus_requester_close(struct bus_requester **requester);

/**
 * Sends a request and waits for its reply, which is valid until the next call on the requester.
 *
 * Fails with one of the errors of struct bus_request_result, with WRONG_STATE while requests of
 * bus_request_start() are in flight, with INTERRUPTED after bus_requester_wakeup(), or as
 * bus_request_start() and bus_poll() do. `reply` is also set for REMOTE_ERROR. Thread: owner.
 * Blocks: up to `timeout_ms`, plus as bus_request_start() and bus_request_poll() may.
 */
int bus_request(struct bus_requester *requester, const struct bus_message *request,
    struct bus_record *reply, int timeout_ms);

/* ---- several calls at once ------------------------------------------------------------------- */

/**
 * Sends a request without waiting for its reply. bus_request_poll() returns its result once, with
 * the id that this function returns. Ids count up from 1.
 *
 * Fails with NO_RESPONDERS (no consumer reads the service), QUEUE_FULL (the service is busy, and
 * `buffer.memory` is full), or as bus_send_async() does. The request then never runs, and has no
 * result. Thread: owner. Blocks: after a second without replies, for a few calls to the brokers;
 * up to 200 ms before NO_RESPONDERS; up to a second before QUEUE_FULL, if no request is in flight;
 * and to attach, like bus_send_async(), which in a fail-over can take up to `timeout_ms`.
 *
 * If the request has `no_wait`, the call fails with WOULD_BLOCK instead, as bus_send_async() does,
 * and so do the functions that reply. It may then run while another thread is in
 * bus_request_poll(). That poll does not wake for the timeout of the new request.
 */
int64_t bus_request_start(
    struct bus_requester *requester, const struct bus_message *request, int timeout_ms);

/** The result of a request. */
struct bus_request_result {
    int64_t id; /* from bus_request_start() */
    /* 0, or negated: REMOTE_ERROR (the server called bus_reply_error(), and bus_error() is its
     * text), TIMED_OUT, or an error of the delivery of the request. */
    int error;
    struct bus_record reply; /* valid until the next call on the requester; zeroed if none */
    uint64_t reserved[4];
};

/**
 * Waits up to `timeout_ms` for the result of any request in flight. Returns 1, or 0 on timeout
 * or after bus_requester_wakeup(). Results come in no particular order. Fails as bus_poll() does;
 * the requests then stay in flight. After UNKNOWN_TOPIC_OR_PARTITION, the reply topic was deleted,
 * and the next request looks for a new one. Thread: owner. Blocks: like bus_poll().
 */
int bus_request_poll(
    struct bus_requester *requester, struct bus_request_result *result, int timeout_ms);

/**
 * Returns a file descriptor for a level-triggered event loop. It is readable while a result may be
 * available, including a timeout. Then call bus_request_poll() with a timeout of 0 until it returns
 * 0. The requester owns the descriptor. Fails like bus_consumer_fd(). Thread: owner. Blocks:
 * briefly.
 */
int bus_requester_fd(struct bus_requester *requester);

/**
 * Ends the current wait, or else the next one: bus_request_poll() returns 0, and bus_request()
 * abandons its request and fails with INTERRUPTED. Polls with a timeout of 0 are not affected.
 * Thread: any, also a signal handler. Blocks: no.
 */
void bus_requester_wakeup(struct bus_requester *requester);

/**
 * Abandons a request, so that it has no result. A server may still process it. Does nothing if the
 * request is not in flight. Thread: owner. Blocks: no.
 */
void bus_request_cancel(struct bus_requester *requester, int64_t id);

/* ---- serving --------------------------------------------------------------------------------- */

/** Sends the replies of one service. Any number of threads may reply through it. */
struct bus_responder;

/**
 * Opens a responder, and creates those of the service's topics that do not exist, as memory topics.
 * They get three replicas if that many brokers hold replicas, and otherwise one, on the local
 * broker. service.replicated=false always chooses the latter. `config` may be NULL and is copied;
 * it holds the settings of a producer.
 *
 * Open it before the consumer subscribes to the service or assigns it by name. Every consumer of
 * this process that does so afterwards is a server: its polls skip answered and expired requests.
 *
 * Fails with INVALID_ARGUMENT (the name), or as bus_topic_create() and bus_producer_topic() do.
 * Thread: any. Blocks: like those.
 */
int bus_responder_open(struct bus *bus, const char *service, const struct bus_config *config,
    struct bus_responder **responder);

/**
 * Delivers the queued replies and closes the responder, like bus_producer_close(). Thread: owner.
 * Blocks: up to `timeout_ms`.
 */
int bus_responder_close(struct bus_responder **responder, int timeout_ms);

/**
 * Queues the reply to a request, which must be valid or held. The partition of `reply` is ignored.
 *
 * A worker may call bus_ack() at once: the acknowledgement is sent only when the reply is in its
 * log, or has failed for good, which is logged.
 *
 * The reply depends on the records with acks=all that this thread has sent, without waiting for
 * them, since the request was polled. If one of their topics has lost records of this process in
 * that time, the requester gets REMOTE_ERROR instead. While such a topic is failing or busd's disk
 * is full, the call first waits for them, up to request.timeout.ms.
 *
 * Fails with INVALID_RECORD if the record is not a well-formed request, or asks for a reply to a
 * topic other than S.replies and S.replies.NAME. Otherwise fails as bus_producer_topic() and
 * bus_send_async() do. Any requester can cause a failure, so a server should log it and continue.
 * Thread: any. Blocks: like those two functions.
 */
int bus_reply(struct bus_responder *responder, const struct bus_record *request,
    const struct bus_message *reply);

/**
 * Like bus_reply(), but makes the request fail with REMOTE_ERROR and the message `text`. Only its
 * first 500 bytes are sent. Thread: any. Blocks: like bus_reply().
 */
int bus_reply_error(
    struct bus_responder *responder, const struct bus_record *request, const char *text);

/** The size of the longest name of a user, with its NUL. */
#define BUS_USER_BYTES 256

/**
 * Stores in `user`, which has BUS_USER_BYTES, the user that has sent a valid or held request: the
 * Unix user on the caller's host, or the login of a Kafka client. A user without a name is called
 * by its uid. busd has verified the name, unless the caller has direct access to the service.
 *
 * Returns 1. Returns 0 and an empty name if the user is unknown: the request was sent by a producer
 * and not by a requester, a Kafka client has not set the header bus_user, or the record has not
 * come from the poll of a server. Thread: any. Blocks: no.
 */
int bus_request_user(const struct bus_record *request, char *user);

#ifdef __cplusplus
}
#endif
#endif
