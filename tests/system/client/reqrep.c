/* SPDX-License-Identifier: Apache-2.0
 * Scenarios for request/reply, for reqrep.py. One process plays both sides.
 *
 * Usage: reqrep SCENARIO SERVICE SERVER_SOCKET CLIENT_SOCKET
 */
#include "system/client/reqrep.h"

#include "base/clock.h"
#include "base/math.h"
#include "lib/client_check.h"

#include <bus/bus.h>

#include <err.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

const char *service;
struct bus *server, *client;
struct bus_responder *responder;
struct bus_consumer *consumer;
struct bus_requester *requester;
const struct bus_message hello = {.value = "hello", .value_size = 5};
static char zeros[3 * LARGE_BYTES];
const struct bus_message large = {.value = zeros, .value_size = LARGE_BYTES};

struct bus_config *
config_new(const char *name, const char *value)
{
    struct bus_config *config = bus_config_new();
    CHECK_EQUAL(bus_config_set(config, name, value), 0);
    return config;
}

static struct bus *
open_bus(const char *socket)
{
    struct bus_config *config = config_new("socket.path", socket);
    struct bus *bus;
    CHECK_EQUAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
    return bus;
}

void
await_metadata(void)
{
    CHECK(
        bus_topic_alter(client, service, &(struct bus_setting){"retention.ms", "3600000"}, 1) == 0);
}

static void
start_reading(void)
{
    const struct bus_assignment all = {
        .topic = service, .partition = BUS_PARTITION_ALL, .offset = BUS_OFFSET_END};
    CHECK(bus_consumer_open(server, NULL, &consumer) == 0 && bus_assign(consumer, &all, 1) == 0);
}

struct bus_record
next_request(void)
{
    struct bus_record request;
    CHECK_EQUAL(bus_poll(consumer, &request, 1, WAIT_MS), 1);
    return request;
}

struct bus_request_result
next_result(struct bus_requester *from)
{
    struct bus_request_result result;
    CHECK_EQUAL(bus_request_poll(from, &result, WAIT_MS), 1);
    return result;
}

void
echo(const struct bus_record *request)
{
    const struct bus_message reply = {.value = request->value, .value_size = request->value_size};
    CHECK_EQUAL(bus_reply(responder, request, &reply), 0);
}

/* All requesters use the same ids, and the server replies in reverse and twice. */
static void
many_in_flight(void)
{
    static struct bus_record requests[REQUESTERS * IN_FLIGHT];
    static struct bus_hold *holds[REQUESTERS * IN_FLIGHT];
    struct bus_requester *requesters[REQUESTERS];
    for (int64_t i = 0; i < REQUESTERS; i++)
        CHECK_EQUAL(bus_requester_open(client, service, NULL, &requesters[i]), 0);
    for (int64_t id = 1; id <= IN_FLIGHT; id++) {
        for (int64_t i = 0; i < REQUESTERS; i++) {
            const int64_t value[] = {i, id};
            const struct bus_message request = {.value = value, .value_size = sizeof value};
            CHECK_EQUAL(bus_request_start(requesters[i], &request, -1), id);
        }
    }
    for (int i = 0; i < REQUESTERS * IN_FLIGHT; i++) {
        requests[i] = next_request();
        CHECK_EQUAL(bus_record_hold(consumer, &requests[i], &holds[i]), 0);
    }
    for (int i = REQUESTERS * IN_FLIGHT - 1; i >= 0; i--) {
        echo(&requests[i]);
        echo(&requests[i]);
        bus_hold_release(&holds[i]);
    }
    for (int64_t i = 0; i < REQUESTERS; i++) {
        bool seen[IN_FLIGHT + 1] = {0};
        struct bus_request_result result;
        for (int count = 0; count < IN_FLIGHT; count++) {
            result = next_result(requesters[i]);
            const int64_t value[] = {i, result.id};
            CHECK(result.error == 0 && result.reply.value_size == sizeof value);
            CHECK(memcmp(result.reply.value, value, sizeof value) == 0 && !seen[result.id]);
            seen[result.id] = true;
        }
        CHECK_EQUAL(bus_request_poll(requesters[i], &result, 10), 0);
        bus_requester_close(&requesters[i]);
    }
}

static void *
wake(void *unused)
{
    bus_requester_wakeup(requester);
    return unused;
}

static void
failures(void)
{
    struct bus_record reply;
    CHECK_EQUAL(bus_request(requester, &hello, &reply, 1), -BUS_ERR_TIMED_OUT);
    CHECK(strstr(bus_error(), "may or may not have run"));
    struct bus_request_result result;
    CHECK_EQUAL(bus_request_poll(requester, &result, 50), 0); /* the server's clock is coarse */
    bus_request_cancel(requester, bus_request_start(requester, &hello, WAIT_MS));
    struct bus_record request = next_request();
    CHECK_EQUAL(request.offset, 1);
    echo(&request);

    /* A slow server is not a missing one. */
    int64_t id = bus_request_start(requester, &hello, -1);
    CHECK_EQUAL(bus_request(requester, &hello, &reply, 1), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_request_poll(requester, &result, 400), 0);
    pthread_t thread;
    CHECK_EQUAL(pthread_create(&thread, NULL, wake, NULL), 0);
    CHECK_EQUAL(bus_request_poll(requester, &result, -1), 0);
    pthread_join(thread, NULL);
    request = next_request();
    CHECK_EQUAL(bus_reply_error(responder, &request, "too\302\233large"), 0);
    result = next_result(requester);
    CHECK(result.id == id && result.error == -BUS_ERR_REMOTE_ERROR);
    CHECK(strcmp(bus_error(), "too large") == 0);
}

/* The requester does not know the new limit, so it is the leader that rejects the request. */
static void
rejected(void)
{
    CHECK(bus_request_start(requester, &hello, WAIT_MS) > 0);
    struct bus_record request = next_request();
    echo(&request);
    CHECK_EQUAL(next_result(requester).error, 0);

    const struct bus_setting limit = {"max.message.bytes", "4096"};
    CHECK_EQUAL(bus_topic_alter(server, service, &limit, 1), 0);
    await_metadata();

    struct bus_record reply;
    CHECK_EQUAL(bus_request(requester, &large, &reply, WAIT_MS), -BUS_ERR_MESSAGE_TOO_LARGE);
    CHECK(strstr(bus_error(), "has not run, and will not"));
}

/* The requester and its descriptor are older than the topics of the service. */
static void
early_requester(void)
{
    bus_requester_close(&requester);
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    char replies[100];
    snprintf(replies, sizeof replies, "%s.replies", service);
    CHECK(bus_topic_delete(client, service) == 0 && bus_topic_delete(client, replies) == 0);
    /* A change waits until the server's broker knows of the deletions. */
    CHECK_EQUAL(bus_topic_delete(server, replies), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    struct bus_request_result result;
    CHECK_EQUAL(bus_requester_open(client, service, NULL, &requester), 0);
    struct pollfd readable = {.fd = bus_requester_fd(requester), .events = POLLIN};
    CHECK(readable.fd >= 0 && bus_request_poll(requester, &result, 0) == 0);
    CHECK_EQUAL(bus_request_start(requester, &hello, -1), -BUS_ERR_NO_RESPONDERS);

    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);
    start_reading();
    await_metadata();
    CHECK_EQUAL(bus_request_start(requester, &hello, -1), 1);
    CHECK_EQUAL(bus_request_poll(requester, &result, 0), 0);
    struct bus_record request = next_request();
    echo(&request);

    int rc = 0;
    while (rc == 0 && poll(&readable, 1, WAIT_MS) == 1)
        rc = bus_request_poll(requester, &result, 0);
    CHECK(rc == 1 && result.id == 1 && result.error == 0);
}

static void
no_responders(void)
{
    bus_consumer_close(&consumer, -1);
    struct bus_record reply;
    CHECK_EQUAL(bus_request(requester, &hello, &reply, -1), -BUS_ERR_NO_RESPONDERS);
    CHECK(strstr(bus_error(), "has not run"));
    CHECK(bus_error_retriable(BUS_ERR_NO_RESPONDERS, bus_error()));
    start_reading();
    await_metadata(); /* the server's broker has the consumer's report by then */
    struct bus_request_result result;
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK_EQUAL(bus_request_poll(requester, &result, 400), 0);
    struct bus_record request = next_request();
    CHECK_EQUAL(request.offset, 0);
    echo(&request);
    CHECK_EQUAL(next_result(requester).error, 0);
}

void
restart_server(enum server_kind kind, const char *group)
{
    char name[100];
    snprintf(name, sizeof name, "%s-%s", service, group);
    struct bus_config *config = config_new("group.id", name);
    const struct bus_assignment all = {.topic = service, .offset = BUS_OFFSET_BEGINNING};
    CHECK_EQUAL(bus_config_set(config, "enable.auto.commit", "false"), 0);
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_consumer_open(server, config, &consumer), 0);
    bus_config_free(&config);
    if (kind == ASSIGNED)
        CHECK_EQUAL(bus_assign(consumer, &all, 1), 0);
    else
        CHECK_EQUAL(
            (kind == MEMBER ? bus_subscribe : bus_subscribe_shared)(consumer, &service, 1), 0);
}

struct bus_record
serve_in_order(const struct bus_message *reply)
{
    static int64_t offset;
    struct bus_record request = next_request();
    CHECK(request.offset == offset++ && bus_reply(responder, &request, reply) == 0);
    CHECK_EQUAL(next_result(requester).error, 0);
    return request;
}

static void
answered_once(void)
{
    for (int i = 0; i < BURST + 9; i++)
        CHECK(bus_request_start(requester, &hello, -1) > 0);
    serve_in_order(&hello);
    CHECK_EQUAL(bus_seek(consumer, service, 0, 0), 0);
    serve_in_order(&hello);
    restart_server(MEMBER, "members");
    serve_in_order(&hello);
    restart_server(WORKER, "workers");
    struct bus_record request = serve_in_order(&hello);
    CHECK_EQUAL(bus_ack(consumer, &request, BUS_RELEASE), 0);
    serve_in_order(&hello);
    next_request(); /* its server ends without a reply, so it runs again */
    restart_server(WORKER, "workers");
    serve_in_order(&hello);
    restart_server(ASSIGNED, "none");
    for (int i = 0; i <= BURST; i++) /* these replies overwrite the earlier ones */
        serve_in_order(&large);
    restart_server(WORKER, "new");
    serve_in_order(&hello);
    restart_server(ASSIGNED, "none");
    serve_in_order(&hello);
}

static void
count_repetitions(void *count, enum bus_log_level level, const char *message)
{
    if (level == BUS_LOG_WARNING && strstr(message, "request at offset 0 again"))
        ++*(int *)count;
}

/* A server ends without accepting its request, after other replies have overwritten its own. */
static void
overwritten_reply(void)
{
    static int warnings;
    struct bus_record request;
    struct bus_consumer *other = consumer;
    consumer = NULL;
    bus_on_log(server, count_repetitions, &warnings);
    restart_server(WORKER, "workers");
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    serve_in_order(&hello);
    for (int i = 1; i <= BURST; i++) {
        CHECK(bus_request_start(requester, &hello, -1) > 0);
        CHECK(bus_poll(other, &request, 1, WAIT_MS) == 1 && request.offset == i);
        CHECK(bus_reply(responder, &request, &large) == 0 && next_result(requester).error == 0);
    }
    bus_consumer_close(&other, -1);
    restart_server(WORKER, "workers");
    CHECK(next_request().offset == 0 && warnings == 1);
}

/* The group lacks the acceptance of request 1. The test starts a leader epoch during the stop. */
static void
new_epoch(void)
{
    struct bus_consumer *other = consumer;
    consumer = NULL;
    restart_server(WORKER, "workers");
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record request = serve_in_order(&hello);
    CHECK(bus_ack(consumer, &request, BUS_ACCEPT) == 0 && bus_commit_sync(consumer, -1) == 0);
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK(bus_poll(other, &request, 1, WAIT_MS) == 1 && request.offset == 1);
    echo(&request);
    CHECK_EQUAL(next_result(requester).error, 0);
    bus_consumer_close(&other, -1);
    raise(SIGSTOP);
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK_EQUAL(next_request().offset, 2);
}

/* The worker gets each request as a first delivery, as after a leader has lost its state. */
static void
late_reply(void)
{
    struct bus_record request;
    struct bus_consumer *former = consumer;
    consumer = NULL;
    for (int i = 0; i < 3; i++)
        CHECK(bus_request_start(requester, &hello, -1) > 0);
    for (int i = 0; i < 2; i++)
        CHECK(bus_poll(former, &request, 1, WAIT_MS) == 1 && request.offset == i);
    restart_server(WORKER, "workers");
    serve_in_order(&hello);
    echo(&request);
    CHECK(next_result(requester).error == 0 && next_request().offset == 2);
    bus_consumer_close(&former, -1);
}

/* A request reaches the worker over a second late. The second time, receipts are overwritten. */
static void
late_delivery(void)
{
    struct bus_consumer *other = consumer;
    struct bus_request_result result;
    consumer = NULL;
    restart_server(WORKER, "workers");
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record request, own = serve_in_order(&hello);
    for (int round = 0; round < 2; round++) {
        for (int i = 0; i < round * BURST; i++)
            CHECK_EQUAL(bus_reply(responder, &own, &large), 0);
        CHECK(round == 0 || next_result(requester).error == 0);
        CHECK(bus_request_start(requester, &hello, -1) > 0);
        CHECK(bus_poll(other, &request, 1, WAIT_MS) == 1 && request.offset == own.offset + 1);
        echo(&request);
        CHECK_EQUAL(next_result(requester).error, 0);
        CHECK_EQUAL(bus_request_poll(requester, &result, 1100), 0);
        CHECK(bus_request_start(requester, &hello, -1) > 0);
        own = next_request();
        CHECK_EQUAL(own.offset, request.offset + 1);
        CHECK_EQUAL(bus_seek(other, service, 0, own.offset + 1), 0);
    }
    bus_consumer_close(&other, -1);
}

/* No server reads before all requests are sent, and no requester before all replies are. */
static void
bursts(void)
{
    struct bus_requester *requesters[REQUESTERS];
    const struct bus_message largest = {.value = zeros, .value_size = sizeof zeros};
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record slow = next_request();
    struct bus_hold *hold;
    CHECK_EQUAL(bus_record_hold(consumer, &slow, &hold), 0);
    for (int i = 0; i < REQUESTERS; i++)
        CHECK_EQUAL(bus_requester_open(client, service, NULL, &requesters[i]), 0);
    for (int i = 0; i < BURST; i++)
        CHECK(bus_request_start(requesters[i % REQUESTERS], i == 1 ? &largest : &large, -1) > 0);
    for (int i = 0; i < BURST; i++) {
        struct bus_record request = next_request();
        CHECK_EQUAL(request.offset, i + 1);
        echo(&request);
    }
    echo(&slow);
    bus_hold_release(&hold);
    const struct bus_record first = next_result(requester).reply;
    for (int i = 0; i < BURST; i++) {
        struct bus_request_result result = next_result(requesters[i % REQUESTERS]);
        CHECK(result.error == 0 && result.reply.value_size >= LARGE_BYTES);
    }
    /* A reply stays valid while the requester's thread reads the replies to others. */
    for (int i = 0; i < BURST; i++) {
        CHECK(bus_request_start(requesters[0], &hello, -1) > 0);
        struct bus_record request = next_request();
        CHECK(bus_reply(responder, &request, &large) == 0 && next_result(requesters[0]).error == 0);
    }
    CHECK(first.value_size == 5 && memcmp(first.value, "hello", 5) == 0);
    for (int i = 0; i < REQUESTERS; i++)
        bus_requester_close(&requesters[i]);
}

/* Serves and collects until `count` more requests of fail_over() have their replies. */
static void
finish_requests(bool is_answered[BURST + 1], int count)
{
    while (count > 0) {
        struct bus_record request;
        int rc = bus_poll(consumer, &request, 1, 10);
        CHECK(rc >= 0);
        if (rc == 1) {
            CHECK(!is_answered[*(const uint8_t *)request.value]);
            echo(&request);
            (void)bus_ack(consumer, &request, BUS_ACCEPT); /* the lock ends with its leader */
        }

        struct bus_request_result result;
        for (; count > 0 && bus_request_poll(requester, &result, 0) == 1; count--) {
            CHECK(result.error == 0 && *(const uint8_t *)result.reply.value == result.id);
            is_answered[result.id] = true;
        }
    }
}

/* services.py makes a leader fail during a burst, and then sends SIGUSR1. */
static void
fail_over(void)
{
    bool is_answered[BURST + 1] = {0};
    sigset_t resume;
    sigemptyset(&resume);
    sigaddset(&resume, SIGUSR1);
    CHECK_EQUAL(pthread_sigmask(SIG_BLOCK, &resume, NULL), 0);

    restart_server(WORKER, "workers");
    for (int id = 1; id <= BURST; id++) {
        zeros[0] = (char)id;
        CHECK_EQUAL(bus_request_start(requester, &large, WAIT_MS), id);
    }
    finish_requests(is_answered, BURST / 6);

    puts("in the burst");
    fflush(stdout);
    CHECK(sigwait(&resume, &(int){0}) == 0);
    finish_requests(is_answered, BURST - BURST / 6);
}

static bus_delivery_callback *report_delivery;
static pthread_mutex_t report_lock; /* recursive */

/* Acts like a sender thread that gets no CPU while the test holds the lock. */
static void
report_delivery_late(void *context, void *opaque, const struct bus_delivery *delivery)
{
    pthread_mutex_lock(&report_lock);
    pthread_mutex_unlock(&report_lock);
    report_delivery(context, opaque, delivery);
}

/* Others fill the topic before a requester learns the offset of its request. */
static void
late_acknowledgement(void)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_request_result result;
    CHECK_EQUAL(bus_producer_open(server, NULL, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, service, &topic), 0);
    pthread_mutexattr_t recursive;
    pthread_mutexattr_init(&recursive);
    pthread_mutexattr_settype(&recursive, PTHREAD_MUTEX_RECURSIVE);
    pthread_mutex_init(&report_lock, &recursive);
    pthread_mutexattr_destroy(&recursive);
    report_delivery = requester->producer->delivered;
    bus_producer_on_delivery(requester->producer, report_delivery_late, requester);
    producer->append_wait_ns = 0;
    pthread_mutex_lock(&report_lock);
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK_EQUAL(next_request().offset, 0);
    for (int i = 0; i < BURST; i++)
        CHECK_EQUAL(bus_send_async(topic, &large), 0);
    CHECK_EQUAL(bus_request_poll(requester, &result, 700), 0);
    pthread_mutex_unlock(&report_lock);
    CHECK_EQUAL(bus_seek(consumer, service, 0, 0), 0);
    struct bus_record request = next_request();
    CHECK_EQUAL(request.offset, 0);
    echo(&request);
    CHECK_EQUAL(next_result(requester).error, 0);
    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
}

static void
full_buffer(void)
{
    struct bus_config *config = config_new("buffer.memory", "4m");
    bus_requester_close(&requester);
    CHECK_EQUAL(bus_requester_open(client, service, config, &requester), 0);
    bus_config_free(&config);
    int64_t id, count = 0;
    while ((id = bus_request_start(requester, &large, -1)) > 0)
        CHECK(++count < BURST);
    CHECK(id == -BUS_ERR_QUEUE_FULL && strstr(bus_error(), "has not run"));
    while (count-- > 0)
        serve_in_order(&hello);
    CHECK(bus_request_start(requester, &hello, -1) > 0 && next_request().value_size == 5);
}

/* The test overwrites the request while this process is stopped. */
static void
stopped(void)
{
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    next_request();
    raise(SIGSTOP);
    CHECK(next_result(requester).error == -BUS_ERR_TIMED_OUT && strstr(bus_error(), "was deleted"));
}

/* The server never replies to a request that later ones overwrite, or whose topic is replaced. */
static void
abandoned(void)
{
    struct bus_requester *patient;
    struct bus_config *config = config_new("max.job.duration.ms", "1");
    CHECK_EQUAL(bus_requester_open(client, service, config, &patient), 0);
    bus_config_free(&config);
    CHECK(bus_request_start(patient, &hello, -1) > 0);
    next_request();
    for (int i = 0; i < BURST; i++) {
        CHECK(bus_request_start(requester, &large, -1) > 0);
        struct bus_record request = next_request();
        CHECK(bus_reply(responder, &request, &hello) == 0 && next_result(requester).error == 0);
    }
    CHECK_EQUAL(next_result(patient).error, -BUS_ERR_TIMED_OUT);
    CHECK(bus_request_start(patient, &hello, -1) > 0);
    next_request();
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_topic_delete(server, service), 0);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);
    CHECK_EQUAL(next_result(patient).error, -BUS_ERR_TIMED_OUT);
    bus_requester_close(&patient);
}

/* A requester waits for ever, but cannot read past a reply that is too large for it to unpack. */
static void
unreadable_reply(void)
{
    struct bus_requester *stuck;
    struct bus_config *config = config_new("max.unpacked.batch.bytes", "100000");
    CHECK_EQUAL(bus_requester_open(client, service, config, &stuck), 0);
    bus_config_free(&config);

    struct bus_responder *compressing;
    config = config_new("compression.type", "zstd");
    CHECK_EQUAL(bus_responder_open(server, service, config, &compressing), 0);
    bus_config_free(&config);

    CHECK(bus_request_start(stuck, &hello, -1) > 0);
    struct bus_record request = next_request();
    CHECK_EQUAL(bus_reply(compressing, &request, &large), 0);
    CHECK_EQUAL(bus_responder_close(&compressing, WAIT_MS), 0);

    struct bus_request_result result;
    CHECK(bus_request_poll(stuck, &result, WAIT_MS) < 0);

    /* Both topics wrap. */
    for (int i = 0; i < BURST; i++) {
        CHECK(bus_request_start(requester, &large, -1) > 0);
        request = next_request();
        echo(&request);
        CHECK_EQUAL(next_result(requester).error, 0);
    }
    bus_requester_close(&stuck);
}

static sem_t reported;

static void
report_delivery_and_post(void *context, void *opaque, const struct bus_delivery *delivery)
{
    report_delivery(context, opaque, delivery);
    sem_post(&reported);
}

/* The second of three replies is deleted before the requester has read it. */
static void
deleted_reply(void)
{
    CHECK_EQUAL(sem_init(&reported, 0, 0), 0);
    report_delivery = requester->producer->delivered;
    bus_producer_on_delivery(requester->producer, report_delivery_and_post, requester);
    for (int id = 1; id <= 3; id++)
        CHECK(bus_request_start(requester, &hello, -1) == id && sem_wait(&reported) == 0);
    serve_in_order(&hello);

    /* The lock keeps the requester's thread from reading. */
    pthread_mutex_lock(&requester->poll_lock);
    for (int i = 0; i < 2; i++) {
        struct bus_record request = next_request();
        echo(&request);
    }
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0); /* all replies are in the log */
    CHECK_EQUAL(
        bus_records_delete(server, requester->reply_topic, requester->reply_partition, 2, NULL), 0);
    pthread_mutex_unlock(&requester->poll_lock);

    /* The order of the results depends on the thread that reads the reply. */
    for (int i = 0; i < 2; i++) {
        struct bus_request_result result = next_result(requester);
        CHECK_EQUAL(result.error, (result.id == 2 ? -BUS_ERR_TIMED_OUT : 0));
        CHECK(result.id == 3 || strstr(bus_error(), "a range of replies was deleted"));
    }
}

/* Starts a request without a timeout. If the requester gives it one, that ends at once. */
static void
start_unlimited_request(void)
{
    struct bus_config *config = config_new("max.job.duration.ms", "0");
    bus_requester_close(&requester);
    CHECK_EQUAL(bus_requester_open(client, service, config, &requester), 0);
    bus_config_free(&config);

    CHECK(bus_request_start(requester, &hello, -1) > 0);
}

/* No later reply shows the requester that its request has been answered. */
static void
deleted_last_reply(void)
{
    start_unlimited_request();

    /* The lock keeps the requester's thread from reading. */
    pthread_mutex_lock(&requester->poll_lock);
    struct bus_record request = next_request();
    echo(&request);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0); /* the reply is in the log */
    CHECK_EQUAL(
        bus_records_delete(server, requester->reply_topic, requester->reply_partition, 1, NULL), 0);
    pthread_mutex_unlock(&requester->poll_lock);

    CHECK_EQUAL(next_result(requester).error, -BUS_ERR_TIMED_OUT);
    CHECK(strstr(bus_error(), "may or may not have run"));
}

static void
recreated_reply_topic(void)
{
    start_unlimited_request();
    next_request();

    CHECK_EQUAL(bus_topic_delete(server, requester->reply_topic), 0);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);

    /* Polls report the deletion again and again, so the request's result must come first. */
    CHECK_EQUAL(next_result(requester).error, -BUS_ERR_TIMED_OUT);
    struct bus_request_result result;
    CHECK_EQUAL(bus_request_poll(requester, &result, WAIT_MS), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
}

static int
reply_to(const char *topic, const void *partition, size_t partition_size)
{
    const struct bus_header headers[] = {{"kafka_correlationId", "1", 1},
        {"kafka_replyTopic", topic, topic ? strlen(topic) : 0},
        {"kafka_replyPartition", partition, partition_size}};
    const struct bus_request_copy copy = {
        .headers = headers, .header_count = sizeof headers / sizeof *headers};
    return bus_reply_to(responder, &copy, &hello, NULL);
}

static void
reply_topics(void)
{
    char shared[100], own[100], similar[100];
    snprintf(shared, sizeof shared, "%s.replies", service);
    snprintf(own, sizeof own, "%s.replies.anna", service);
    snprintf(similar, sizeof similar, "%s.replies-2", service);
    CHECK_EQUAL(reply_to(shared, NULL, 0), 0);
    CHECK_EQUAL(reply_to(NULL, NULL, 0), -BUS_ERR_INVALID_RECORD);
    CHECK_EQUAL(reply_to(service, NULL, 0), -BUS_ERR_INVALID_RECORD);
    CHECK_EQUAL(reply_to(similar, NULL, 0), -BUS_ERR_INVALID_RECORD);
    CHECK_EQUAL(reply_to(shared, "\0", 1), -BUS_ERR_INVALID_RECORD);
    CHECK_EQUAL(reply_to(shared, "\377\377\377\377", 4), -BUS_ERR_INVALID_RECORD);
    CHECK_EQUAL(reply_to(shared, "\0\1\0\0", 4), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CHECK_EQUAL(reply_to(own, NULL, 0), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CHECK(bus_reply_to(responder, &(struct bus_request_copy){.reserved = {1}}, &hello, NULL) ==
          -BUS_ERR_INVALID_ARGUMENT);
    CHECK(bus_reply_to(responder, &(struct bus_request_copy){0}, &hello, NULL) ==
          -BUS_ERR_INVALID_RECORD);
    struct bus_responder *other;
    CHECK_EQUAL(bus_responder_open(server, shared, NULL, &other), -BUS_ERR_INVALID_ARGUMENT);

    bus_requester_close(&requester);
    struct bus_config *config = config_new("reply.topic", similar);
    CHECK_EQUAL(bus_requester_open(client, service, config, &requester), -BUS_ERR_INVALID_CONFIG);
    CHECK_EQUAL(bus_topic_create(server, own, NULL), 1);
    await_metadata();
    CHECK_EQUAL(bus_config_set(config, "reply.topic", own), 0);
    CHECK_EQUAL(bus_requester_open(client, service, config, &requester), 0);
    bus_config_free(&config);
    /* The application cannot redirect a reply, as when it forwards the headers of a request. */
    const struct bus_header forwarded = {"kafka_replyTopic", shared, strlen(shared)};
    const struct bus_message message = {.headers = &forwarded, .header_count = 1};
    CHECK(bus_request_start(requester, &message, WAIT_MS) > 0);
    struct bus_record request = next_request();
    echo(&request);
    struct bus_request_result result = next_result(requester);
    CHECK(result.error == 0 && strcmp(result.reply.topic, own) == 0);
    restart_server(ASSIGNED, "none"); /* it must skip that request too */

    CHECK_EQUAL(bus_topic_delete(server, own), 0);
    CHECK_EQUAL(bus_request_poll(requester, &result, WAIT_MS), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CHECK_EQUAL(bus_topic_create(server, own, NULL), 1);
    await_metadata();
    CHECK(bus_request_start(requester, &hello, WAIT_MS) > 0);
    request = next_request();
    echo(&request);
    CHECK_EQUAL(next_result(requester).error, 0);
}

/* ---- wake-ups -------------------------------------------------------------------------------- */

enum { CALLS = 200 };

/* A requester that waits for one slow reply, in a poll or on its descriptor. */
struct sleeper {
    struct bus_requester *requester;
    bool uses_fd;
    pthread_t thread;
    struct bus_record request;
    struct bus_hold *hold;
    long wakeups, timeouts; /* of its thread, and how many of them the limit of a sleep explains */
};

static void
call_once(struct bus_requester *from, const struct bus_message *reply)
{
    CHECK(bus_request_start(from, &hello, WAIT_MS) > 0);
    struct bus_record request = next_request();
    CHECK_EQUAL(bus_reply(responder, &request, reply), 0);
    struct bus_request_result result = next_result(from);
    CHECK(result.error == 0 && result.reply.value_size == reply->value_size);
}

/* Calls until the requester reads its replies in place, and returns their pages. */
static const struct shm_partition *
map_replies(struct bus_requester *from)
{
    for (bool is_mapped = false; !is_mapped;) {
        call_once(from, &hello);
        pthread_mutex_lock(&from->poll_lock);
        is_mapped = from->consumer->readers[0]->source != SOURCE_LEADER;
        pthread_mutex_unlock(&from->poll_lock);
    }
    return &from->consumer->readers[0]->attachment.mapping;
}

static void *
run_sleeper(void *arg)
{
    struct sleeper *self = arg;
    struct bus_request_result result;
    int64_t start_ms = clock_mono_ms();

    if (self->uses_fd) {
        struct pollfd readable = {.fd = bus_requester_fd(self->requester), .events = POLLIN};
        while (bus_request_poll(self->requester, &result, 0) == 0) {
            CHECK_EQUAL(poll(&readable, 1, WAIT_MS), 1);
            self->wakeups++;
        }
    } else {
        struct rusage usage;
        result = next_result(self->requester);
        CHECK_EQUAL(getrusage(RUSAGE_THREAD, &usage), 0);
        self->wakeups = usage.ru_nvcsw;
        self->timeouts = (clock_mono_ms() - start_ms) / SHM_SLEEP_MAX_MS;
    }

    CHECK(result.error == 0 && result.reply.value_size == hello.value_size);
    return NULL;
}

static void
start_sleeper(struct sleeper *self)
{
    do {
        bus_requester_close(&self->requester);
        CHECK_EQUAL(bus_requester_open(client, service, NULL, &self->requester), 0);
    } while (self->requester->table.channel == requester->table.channel);
    map_replies(self->requester);

    CHECK(bus_request_start(self->requester, &hello, WAIT_MS) > 0);
    self->request = next_request();
    CHECK_EQUAL(bus_record_hold(consumer, &self->request, &self->hold), 0);
    CHECK_EQUAL(pthread_create(&self->thread, NULL, run_sleeper, self), 0);
}

static void
join_sleeper(struct sleeper *self)
{
    pthread_join(self->thread, NULL);
    bus_hold_release(&self->hold);
    bus_requester_close(&self->requester);
}

/* Returns the most wake-ups that a sleeper has had while others got `count` replies. */
static long
call_beside_sleepers(int count, const struct bus_message *reply)
{
    struct sleeper sleepers[] = {{.uses_fd = false}, {.uses_fd = true}};
    for (int i = 0; i < 2; i++)
        start_sleeper(&sleepers[i]);
    for (int i = 0; i < count; i++) {
        call_once(requester, reply);
        sched_yield(); /* a sleeper that was woken gets to sleep again */
    }

    long wakeups = 0;
    for (int i = 0; i < 2; i++) {
        echo(&sleepers[i].request);
        join_sleeper(&sleepers[i]);
        wakeups = max_i64(wakeups, sleepers[i].wakeups - sleepers[i].timeouts);
    }
    return wakeups;
}

/* Checks that `count` replies wake `channel`. A requester would find them even without that. */
static void
expect_wakeup(uint8_t channel, int count, const struct bus_message *reply)
{
    const struct shm_partition *pages = map_replies(requester);
    uint32_t seen = atomic_load(&pages->control->channel_seqs[channel]);
    atomic_store(&pages->doorbell->channel_sleeping[channel], 1);

    for (int i = 0; i < count; i++)
        call_once(requester, reply);
    int64_t end_ms = clock_mono_ms() + WAIT_MS;
    while (atomic_load(&pages->control->channel_seqs[channel]) == seen) {
        CHECK(clock_mono_ms() < end_ms);
        sched_yield();
    }
}

static void
wakeups(void)
{
    uint8_t own = requester->table.channel, other = (uint8_t)(own + 1);
    for (int i = 0; i < 10; i++)
        expect_wakeup(own, 1, &hello);

    long count = call_beside_sleepers(CALLS, &hello);
    if (count > CALLS / 8)
        errx(1, "%d replies to others have woken a requester %ld times", CALLS, count);

    /* A megabyte of replies wakes every requester, which then loses none of its own although
     * they fill the topic three times. */
    expect_wakeup(other, 4, &large);
    call_beside_sleepers(BURST, &large);

    /* The channel of a compressed reply is unknown. */
    struct bus_config *config = config_new("compression.type", "zstd");
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    CHECK_EQUAL(bus_responder_open(server, service, config, &responder), 0);
    bus_config_free(&config);
    expect_wakeup(own, 1, &large);
}

/* The server appends its replies but wakes no reader, as if it had died just before that. */
static void
missed_wakeup(void)
{
    static struct shm_doorbell unseen;
    struct bus_producer *producer;
    struct bus_topic *topic;
    CHECK_EQUAL(bus_producer_open(server, NULL, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, requester->reply_topic, &topic), 0);
    CHECK_EQUAL(bus_send(topic, &hello, NULL), 0);
    struct shm_partition *pages = &topic_writer(topic, 0)->attachment.mapping;
    struct shm_doorbell *doorbell = pages->doorbell;
    pages->doorbell = &unseen;

    for (int uses_fd = 0; uses_fd <= 1; uses_fd++) {
        struct sleeper sleeper = {.uses_fd = uses_fd};
        start_sleeper(&sleeper);
        while (atomic_load(&doorbell->channel_sleeping[sleeper.requester->table.channel]) == 0)
            sched_yield();

        struct bus_record_header id;
        CHECK_EQUAL(bus_record_get_header(&sleeper.request, 0, &id), 0);
        struct bus_message reply = hello;
        reply.headers = &(struct bus_header){"kafka_correlationId", id.value, id.value_size};
        reply.header_count = 1;
        CHECK_EQUAL(bus_send(topic, &reply, NULL), 0);
        join_sleeper(&sleeper);
    }

    pages->doorbell = doorbell;
    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
}

/* ---- many requesters ------------------------------------------------------------------------- */

enum { CROWD = 40 };

/* Opens a requester that stands for a crowd. It has another channel than `requester`. */
static struct bus_requester *
open_crowd(void)
{
    struct bus_requester *crowd = nullptr;
    do {
        bus_requester_close(&crowd);
        CHECK_EQUAL(bus_requester_open(client, service, nullptr, &crowd), 0);
    } while (crowd->table.channel == requester->table.channel);

    map_replies(requester);
    map_replies(crowd);
    return crowd;
}

static void
set_channel(struct bus_requester *of, uint8_t channel)
{
    pthread_mutex_lock(&of->poll_lock);
    of->table.channel = of->consumer->wait.channel = channel;
    pthread_mutex_unlock(&of->poll_lock);
}

/* Makes each call on another channel, as `count` requesters would. */
static void
call_often(struct bus_requester *from, int count, const struct bus_message *reply)
{
    for (int i = 0; i < count; i++) {
        set_channel(from, (uint8_t)(requester->table.channel + 1 + i));
        call_once(from, reply);
    }
}

static void
passed_replies(void)
{
    struct bus_requester *crowd = open_crowd();
    for (int i = 0; i < CROWD; i++) {
        call_often(crowd, CROWD, &hello);
        call_once(requester, &hello);
    }

    struct bus_consumer_counters counters;
    bus_consumer_get_counters(requester->consumer, &counters);
    if (counters.direct_records > CROWD * CROWD / 2)
        errx(
            1, "a requester has read %d replies for %d calls", (int)counters.direct_records, CROWD);

    /* Marks with wrong ends are ignored. */
    struct bus_producer *producer;
    struct bus_topic *topic;
    CHECK_EQUAL(bus_producer_open(server, nullptr, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, requester->reply_topic, &topic), 0);
    CHECK_EQUAL(bus_send(topic, &hello, nullptr), 0);
    struct shm_control *control = topic_writer(topic, 0)->attachment.mapping.control;

    for (int bit = 32; bit < 64; bit++) {
        call_once(requester, &hello);
        call_often(crowd, 4, &hello);
        for (int i = 0; i < SHM_MARKS; i++)
            control->channel_marks[i] ^= UINT64_C(1) << bit;
    }
    call_once(requester, &hello);

    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
    bus_requester_close(&crowd);
}

static void
shared_channel(void)
{
    struct bus_requester *crowd = open_crowd();
    set_channel(crowd, requester->table.channel);

    for (int i = 0; crowd->table.channel == requester->table.channel; i++) {
        CHECK(i < CROWD);
        call_once(crowd, &hello);
        call_once(requester, &hello);
    }
    expect_wakeup(requester->table.channel, 1, &hello);
    bus_requester_close(&crowd);
}

/* Returns true if `requester` is in a segment that it has not got from busd. */
static bool
has_own_pin(void)
{
    pthread_mutex_lock(&requester->poll_lock);
    const struct shm_segment *segment = requester->consumer->readers[0]->cursor.segment;
    bool has_pin = segment && !segment->pin && segment->pin_fd >= 0;
    pthread_mutex_unlock(&requester->poll_lock);
    return has_pin;
}

static void
own_pin(void)
{
    struct bus_requester *crowd = open_crowd();
    int64_t end_ms = clock_mono_ms() + WAIT_MS;
    struct bus_request_result result;
    do {
        CHECK(clock_mono_ms() < end_ms);
        call_once(crowd, &large);
        call_often(crowd, CROWD, &hello);

        CHECK(bus_request_start(requester, &hello, WAIT_MS) > 0);
        struct bus_record request = next_request();
        echo(&request);
        result = next_result(requester);
    } while (!has_own_pin());

    /* The reply stays valid, although busd recycles all other files meanwhile. */
    call_often(crowd, BURST, &large);
    CHECK(result.error == 0 && memcmp(result.reply.value, hello.value, hello.value_size) == 0);
    call_once(requester, &hello);
    bus_requester_close(&crowd);
}

int
main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } scenarios[] = {
        {"many_in_flight", many_in_flight},
        {"failures", failures},
        {"rejected", rejected},
        {"early_requester", early_requester},
        {"no_responders", no_responders},
        {"answered_once", answered_once},
        {"overwritten_reply", overwritten_reply},
        {"new_epoch", new_epoch},
        {"late_reply", late_reply},
        {"late_delivery", late_delivery},
        {"bursts", bursts},
        {"fail_over", fail_over},
        {"late_acknowledgement", late_acknowledgement},
        {"full_buffer", full_buffer},
        {"stopped", stopped},
        {"abandoned", abandoned},
        {"unreadable_reply", unreadable_reply},
        {"deleted_reply", deleted_reply},
        {"deleted_last_reply", deleted_last_reply},
        {"recreated_reply_topic", recreated_reply_topic},
        {"reply_topics", reply_topics},
        {"held_answers", held_answers},
        {"held_receipt", held_receipt},
        {"failed_reply", failed_reply},
        {"failed_receipt", failed_receipt},
        {"closed_responder", closed_responder},
        {"overtaken", overtaken},
        {"overtaken_by_other", overtaken_by_other},
        {"wakeups", wakeups},
        {"missed_wakeup", missed_wakeup},
        {"passed_replies", passed_replies},
        {"shared_channel", shared_channel},
        {"own_pin", own_pin},
    };
    size_t i = 0;
    CHECK_EQUAL(argc, 5);
    while (strcmp(argv[1], scenarios[i].name) != 0)
        CHECK(++i < sizeof scenarios / sizeof *scenarios);
    service = argv[2];
    server = open_bus(argv[3]);
    client = open_bus(argv[4]);
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);
    start_reading();
    await_metadata();
    CHECK_EQUAL(bus_requester_open(client, service, NULL, &requester), 0);
    scenarios[i].run();
    bus_requester_close(&requester);
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    bus_close(&client);
    bus_close(&server);
    return 0;
}
