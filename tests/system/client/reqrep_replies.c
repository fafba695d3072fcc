/* SPDX-License-Identifier: Apache-2.0
 * The scenarios of reqrep.py in which replies are queued, or are out of order.
 */
#include "lib/client_check.h"
#include "system/client/reqrep.h"

#include <stdio.h>
#include <string.h>

/* ---- queued replies -------------------------------------------------------------------------- */

enum { HELD = 20 /* more than a worker's limit of unanswered jobs */ };

/* Replaces the responder with one whose replies stay queued until it is closed. */
static void
open_lingering_responder(void)
{
    struct bus_config *config = config_new("linger.ms", "60000");
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    CHECK_EQUAL(bus_responder_open(server, service, config, &responder), 0);
    bus_config_free(&config);
}

static void
reopen_responder(void)
{
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);
}

/* Replaces the requester with one that has a reply topic of its own, and returns its name. */
static const char *
use_private_topic(void)
{
    static char name[100];
    snprintf(name, sizeof name, "%s.replies.anna", service);
    const struct bus_setting memory = {BUS_SETTING_MEMORY, "4m"};
    const struct bus_topic_options options = {
        .partitions = 1, .settings = &memory, .setting_count = 1};
    CHECK_EQUAL(bus_topic_create(server, name, &options), 1);
    await_metadata();

    struct bus_config *config = config_new("reply.topic", name);
    bus_requester_close(&requester);
    CHECK_EQUAL(bus_requester_open(client, service, config, &requester), 0);
    bus_config_free(&config);
    return name;
}

/* Sends a request, which must be the next that the worker gets, and replies to it. */
static void
reply_and_ack(enum bus_ack_type type)
{
    int64_t id = bus_request_start(requester, &hello, -1);
    struct bus_record request = next_request();
    CHECK_EQUAL(request.offset, id - 1);
    echo(&request);
    CHECK_EQUAL(bus_ack(consumer, &request, type), 0);
}

static void
ignore_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context, (void)level, (void)message;
}

/* Returns the offset of the first request that the group has not finished, whatever the receipts.
 */
static int64_t
first_unfinished(void)
{
    CHECK_EQUAL(bus_consumer_close(&consumer, WAIT_MS), 0);
    restart_server(WORKER, "workers");
    CHECK(bus_request_start(requester, &hello, -1) > 0);

    struct request_filter *filters = consumer->filters;
    consumer->filters = NULL;
    int64_t offset = next_request().offset;
    consumer->filters = filters;
    return offset;
}

void
held_answers(void)
{
    bus_on_log(server, ignore_log, NULL);
    open_lingering_responder();
    restart_server(WORKER, "workers");
    for (int i = 0; i < HELD; i++)
        reply_and_ack(i == 1 ? BUS_REJECT : BUS_ACCEPT);
    CHECK_EQUAL(bus_commit_sync(consumer, 200), -BUS_ERR_TIMED_OUT);
    CHECK_EQUAL(bus_consumer_close(&consumer, 200), -BUS_ERR_TIMED_OUT);

    restart_server(WORKER, "workers");
    for (int i = 0; i < HELD; i++) {
        struct bus_record request = next_request();
        CHECK_EQUAL(bus_ack(consumer, &request, BUS_ACCEPT), 0);
        CHECK_EQUAL(bus_ack(consumer, &request, BUS_ACCEPT), -BUS_ERR_INVALID_RECORD_STATE);
    }
    reopen_responder();
    CHECK_EQUAL(first_unfinished(), HELD);
}

void
held_receipt(void)
{
    struct bus_requester *other = requester;
    requester = NULL;
    use_private_topic();
    open_lingering_responder();
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record request = next_request();
    echo(&request);

    /* These replies fill their batches, which so take any lingering receipt along. */
    CHECK(bus_request_start(other, &hello, -1) > 0);
    request = next_request();
    for (int i = 0; i < 5; i++)
        CHECK_EQUAL(bus_reply(responder, &request, &large), 0);
    CHECK_EQUAL(next_result(other).error, 0);
    CHECK(bus_request_start(other, &hello, -1) > 0);
    restart_server(ASSIGNED, "none");
    CHECK_EQUAL(next_request().offset, 0);

    reopen_responder();
    CHECK_EQUAL(next_result(requester).error, 0);
    restart_server(ASSIGNED, "none");
    CHECK_EQUAL(next_request().offset, 2);
    bus_requester_close(&other);
}

static void
count_failed_replies(void *count, enum bus_log_level level, const char *message)
{
    if (level == BUS_LOG_WARNING && strstr(message, "cannot deliver the reply"))
        ++*(int *)count;
}

void
failed_reply(void)
{
    static int warnings;
    bus_on_log(server, count_failed_replies, &warnings);
    bus_on_log(client, ignore_log, NULL);
    const char *topic = use_private_topic();
    open_lingering_responder();
    restart_server(WORKER, "workers");
    reply_and_ack(BUS_ACCEPT);

    CHECK_EQUAL(bus_topic_delete(server, topic), 0);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CHECK(warnings == 1 && bus_commit_sync(consumer, WAIT_MS) == 0);

    reopen_responder();
    bus_requester_close(&requester);
    CHECK_EQUAL(bus_requester_open(client, service, NULL, &requester), 0);
    CHECK_EQUAL(first_unfinished(), 1);
}

static void
count_failed_receipts(void *count, enum bus_log_level level, const char *message)
{
    CHECK(!strstr(message, "cannot deliver the reply"));
    if (level == BUS_LOG_WARNING && strstr(message, "cannot deliver the receipt"))
        ++*(int *)count;
}

void
failed_receipt(void)
{
    static int warnings;
    bus_on_log(server, count_failed_receipts, &warnings);
    bus_on_log(client, ignore_log, NULL);
    use_private_topic();
    open_lingering_responder();

    /* The first reply leaves once its batch is full, and its receipt then lingers. */
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record request = next_request();
    for (int i = 0; i < 5; i++)
        CHECK_EQUAL(bus_reply(responder, &request, &large), 0);
    CHECK_EQUAL(next_result(requester).error, 0);

    char shared[100];
    snprintf(shared, sizeof shared, "%s.replies", service);
    CHECK_EQUAL(bus_topic_delete(server, shared), 0);
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CHECK(warnings > 0);
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0); /* creates the topic */
}

void
closed_responder(void)
{
    bus_on_log(server, ignore_log, NULL);
    restart_server(WORKER, "workers");
    for (int i = 0; i < BURST; i++)
        CHECK(bus_request_start(requester, &hello, -1) > 0);

    pthread_mutex_lock(&requester->poll_lock);
    for (int i = 0; i < BURST; i++) {
        struct bus_record request = next_request();
        CHECK_EQUAL(bus_reply(responder, &request, &large), 0);
        CHECK_EQUAL(bus_ack(consumer, &request, BUS_ACCEPT), 0);
    }
    CHECK_EQUAL(bus_responder_close(&responder, 0), -BUS_ERR_TIMED_OUT);
    pthread_mutex_unlock(&requester->poll_lock);

    CHECK_EQUAL(bus_responder_open(server, service, NULL, &responder), 0);
    restart_server(WORKER, "workers");
    struct bus_record repeated = next_request();
    CHECK_EQUAL(bus_record_deliveries(&repeated), 2);
}

/* ---- replies out of order -------------------------------------------------------------------- */

/*
 * Requests overtake a slow one, and their replies are overwritten. `slow_server` answers the slow
 * one, with that many copies of a large reply. A worker then gets all as first deliveries, as after
 * a leader has lost its state.
 */
static void
overtake(struct bus_responder *slow_server, int copies)
{
    struct bus_consumer *former = consumer;
    struct bus_record slow, request;
    struct bus_hold *hold;
    consumer = NULL;
    restart_server(WORKER, "workers");
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    struct bus_record own = serve_in_order(&hello);

    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK(bus_poll(former, &slow, 1, WAIT_MS) == 1 && bus_record_hold(former, &slow, &hold) == 0);
    for (int i = 0; i < BURST; i++) {
        CHECK(bus_request_start(requester, &hello, -1) > 0);
        CHECK_EQUAL(bus_poll(former, &request, 1, WAIT_MS), 1);
        CHECK(bus_reply(responder, &request, &large) == 0 && next_result(requester).error == 0);
    }
    for (int i = 0; i < copies; i++)
        CHECK_EQUAL(bus_reply(slow_server, &slow, &large), 0);
    CHECK_EQUAL(next_result(requester).error, 0);
    reopen_responder();
    bus_hold_release(&hold);
    bus_consumer_close(&former, -1);

    CHECK_EQUAL(bus_ack(consumer, &own, BUS_ACCEPT), 0);
    counter_add(&consumer->context.lost_sessions, 1);
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK_EQUAL(next_request().offset, BURST + 2);
}

void
overtaken(void)
{
    overtake(responder, BURST);
}

void
overtaken_by_other(void)
{
    struct bus_responder *other;
    CHECK_EQUAL(bus_responder_open(server, service, NULL, &other), 0);
    overtake(other, 1);
    CHECK_EQUAL(bus_responder_close(&other, WAIT_MS), 0);
}
