/* SPDX-License-Identifier: Apache-2.0
 * Scenarios for the rules that all handles share, for handles.py.
 *
 * Usage: handles SCENARIO TOPIC
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <dirent.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CONFIG(...) set_config((const char *const[]){__VA_ARGS__, NULL})

enum { WAIT_MS = 60000 };
enum handle { BUS, PRODUCER, CONSUMER, REQUESTER, RESPONDER, HANDLES };
enum role { STANDALONE, MEMBER, WORKER, ROLES };

static const char *name;
static struct bus_config *config;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;
static struct bus_consumer *consumer;
static struct bus_requester *requester;
static struct bus_responder *responder;
static struct bus_record record;
static const struct bus_message hello = {.value = "hello", .value_size = 5};
static const char *const groups[ROLES] = {"standalone", "member", "worker"};

static const struct bus_config *
set_config(const char *const *pairs)
{
    bus_config_free(&config);
    for (config = bus_config_new(); *pairs; pairs += 2)
        CHECK_EQUAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    return config;
}

static int
open_handle(int handle, const struct bus_config *own)
{
    if (handle == PRODUCER)
        return bus_producer_open(bus, own, &producer);
    if (handle == CONSUMER)
        return bus_consumer_open(bus, own, &consumer);
    return handle == REQUESTER ? bus_requester_open(bus, name, own, &requester)
                               : bus_responder_open(bus, name, own, &responder);
}

static void
close_handle(int handle)
{
    if (handle == BUS)
        bus_close(&bus);
    else if (handle == PRODUCER)
        CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
    else if (handle == CONSUMER)
        CHECK_EQUAL(bus_consumer_close(&consumer, WAIT_MS), 0);
    else if (handle == REQUESTER)
        bus_requester_close(&requester);
    else
        CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
}

static void
open_all(const struct bus_config *shared)
{
    CHECK_EQUAL(bus_open(shared, &bus), 0);
    for (int handle = RESPONDER; handle > BUS; handle--)
        CHECK_EQUAL(open_handle(handle, NULL), 0);
    CHECK_EQUAL(bus_producer_topic(producer, name, &topic), 0);
}

static void
close_all(void)
{
    for (int handle = 0; handle < HANDLES; handle++)
        close_handle(handle);
}

static void
start_reading(int role)
{
    const struct bus_assignment first = {.topic = name};
    if (role == STANDALONE)
        CHECK_EQUAL(bus_assign(consumer, &first, 1), 0);
    else
        CHECK_EQUAL((role == MEMBER ? bus_subscribe : bus_subscribe_shared)(consumer, &name, 1), 0);
}

static int
count_descriptors(void)
{
    int count = 0;
    DIR *dir = opendir("/proc/self/fd");
    CHECK(dir);
    while (readdir(dir))
        count++;
    closedir(dir);
    return count;
}

/* Closes the handles in the permutation `order`, and uses those that are left. */
static void
close_in_order(int order)
{
    struct bus_request_result result;
    int left[] = {BUS, PRODUCER, CONSUMER, REQUESTER, RESPONDER};
    for (int count = HANDLES; count > 0; order /= count--) {
        CHECK(!producer || bus_send(topic, &hello, NULL) == 0);
        int timeout_ms = producer ? WAIT_MS : 0;
        int polled = consumer ? bus_poll(consumer, &record, 1, timeout_ms) : 0;
        CHECK(!consumer || polled >= !!producer);
        if (polled > 0 && bus_record_deliveries(&record) > 0)
            CHECK_EQUAL(bus_ack(consumer, &record, BUS_ACCEPT), 0);
        CHECK(!requester || bus_request_poll(requester, &result, 0) == 0);
        close_handle(left[order % count]);
        left[order % count] = left[count - 1];
    }
}

static void
orders(void)
{
    int before = 0;
    for (int order = 0; order < 5 * 4 * 3 * 2; order++) {
        open_all(CONFIG("group.id", groups[order % ROLES]));
        close_handle(CONSUMER);
        CHECK_EQUAL(open_handle(CONSUMER, config), 0); /* so that it commits in every role */
        start_reading(order % ROLES);
        close_in_order(order);
        before = order == 0 ? count_descriptors() : before;
        CHECK_EQUAL(count_descriptors(), before);
    }
}

static void
settings(void)
{
    int64_t offset;
    open_all(CONFIG("group.id", "g", "request.timeout.ms", "1m", "transactional.id", "x"));
    CHECK_EQUAL(bus_committed(consumer, name, 0, &offset), 0);
    CHECK_EQUAL(bus_send(topic, &hello, NULL), -BUS_ERR_INVALID_TXN_STATE);
    for (int handle = PRODUCER; handle < HANDLES; handle++) {
        close_handle(handle);
        /* Even the default is another value. */
        CHECK_EQUAL(
            open_handle(handle, CONFIG("request.timeout.ms", "30s")), -BUS_ERR_INVALID_CONFIG);
        CHECK(strstr(bus_error(), "request.timeout.ms"));
        CHECK_EQUAL(open_handle(handle, CONFIG("socket.path", "/other")), -BUS_ERR_INVALID_CONFIG);
        CHECK_EQUAL(open_handle(handle, CONFIG("request.timeout.ms", "60000", "socket.path",
                                            getenv("BUS_SOCKET"), "retry.backoff.ms", "7")),
            0);
    }
    CHECK_EQUAL(bus_committed(consumer, name, 0, &offset), 0);
    close_handle(CONSUMER);
    CHECK_EQUAL(open_handle(CONSUMER, CONFIG("group.id", "")), 0);
    CHECK_EQUAL(bus_committed(consumer, name, 0, &offset), -BUS_ERR_INVALID_GROUP_ID);
    /* Requests and replies are not transactional. */
    start_reading(STANDALONE);
    CHECK(bus_request_start(requester, &hello, -1) > 0);
    CHECK(
        bus_poll(consumer, &record, 1, WAIT_MS) == 1 && bus_reply(responder, &record, &hello) == 0);
}

/* Reads two records and closes the consumer. Returns the offset of the connection's group. */
static int64_t
offset_after_reading(const char *group, int role, const char *setting, const char *value)
{
    int64_t offset;
    open_all(CONFIG("group.id", group, "auto.commit.interval.ms", "0"));
    close_handle(RESPONDER);
    close_handle(CONSUMER);
    CHECK_EQUAL(open_handle(CONSUMER, setting ? CONFIG(setting, value) : NULL), 0);
    CHECK(bus_send(topic, &hello, NULL) == 0 && bus_send(topic, &hello, NULL) == 0);
    start_reading(role);
    for (int i = 0; i < 2; i++)
        CHECK_EQUAL(bus_poll(consumer, &record, 1, WAIT_MS), 1);
    if (role == MEMBER) { /* a former member does not commit either */
        CHECK_EQUAL(bus_unsubscribe(consumer), 0);
        start_reading(STANDALONE);
        CHECK_EQUAL(bus_poll(consumer, &record, 1, WAIT_MS), 1);
    }
    close_handle(CONSUMER);
    CHECK(open_handle(CONSUMER, NULL) == 0 && bus_committed(consumer, name, 0, &offset) == 0);
    close_all();
    return offset;
}

static void
inherited_group(void)
{
    CHECK_EQUAL(offset_after_reading("a", STANDALONE, NULL, NULL), -1);
    CHECK_EQUAL(offset_after_reading("b", STANDALONE, "check.crcs", "true"), -1);
    CHECK_EQUAL(offset_after_reading("c", STANDALONE, "group.id", "c"), 2);
    CHECK_EQUAL(offset_after_reading("d", STANDALONE, "enable.auto.commit", "true"), 2);
    CHECK_EQUAL(offset_after_reading("e", MEMBER, NULL, NULL), 2);
}

static void
wake_busy_consumer(int role, const char *group, bool is_server)
{
    open_all(CONFIG("group.id", group));
    if (!is_server)
        close_handle(RESPONDER);
    for (int i = 0; i < 3; i++)
        CHECK_EQUAL(bus_send(topic, &hello, NULL), 0);
    start_reading(role);
    for (int i = 0; i < 3; i++) {
        bus_consumer_wakeup(consumer);
        CHECK_EQUAL(bus_poll(consumer, &record, 1, -1), 0);
        CHECK_EQUAL(bus_poll(consumer, &record, 1, -1), 1);
    }
    close_all();
}

static void
wakeups(void)
{
    wake_busy_consumer(STANDALONE, "", false);
    for (int i = 0; i < 2 * ROLES; i++)
        wake_busy_consumer(i % ROLES, groups[i % ROLES], i < ROLES);
}

static void *
wake_instead_of_replying(void *unused)
{
    CHECK(bus_poll(consumer, &record, 1, WAIT_MS) == 1 && record.offset == 0);
    bus_requester_wakeup(requester);
    return unused;
}

static void
interruption(void)
{
    struct bus_record reply;
    pthread_t thread;
    open_all(NULL);
    start_reading(STANDALONE);
    bus_requester_wakeup(requester);
    CHECK_EQUAL(bus_request(requester, &hello, &reply, -1), -BUS_ERR_INTERRUPTED);
    CHECK_EQUAL(bus_poll(consumer, &record, 1, 0), 0);
    CHECK_EQUAL(pthread_create(&thread, NULL, wake_instead_of_replying, NULL), 0);
    CHECK_EQUAL(bus_request(requester, &hello, &reply, -1), -BUS_ERR_INTERRUPTED);
    pthread_join(thread, NULL);
    CHECK_EQUAL(bus_reply(responder, &record, &hello), 0);
    CHECK_EQUAL(bus_request(requester, &hello, &reply, 50), -BUS_ERR_TIMED_OUT);
}

/* Runs an event loop until there is a result, and returns its error. */
static int
await_through_fd(int fd)
{
    struct bus_request_result result, none;
    struct pollfd event = {.fd = fd, .events = POLLIN};
    do
        CHECK_EQUAL(poll(&event, 1, WAIT_MS), 1);
    while (bus_request_poll(requester, &result, 0) == 0);
    for (int i = 0; poll(&event, 1, 20) == 1; i++)
        CHECK(bus_request_poll(requester, &none, 0) == 0 && i < 100);
    return result.error;
}

static void
descriptor(void)
{
    open_all(NULL);
    start_reading(STANDALONE);
    int fd = bus_requester_fd(requester);
    for (int i = 0; i < 2; i++) {
        CHECK(bus_request_start(requester, &hello, -1) > 0);
        CHECK_EQUAL(bus_poll(consumer, &record, 1, WAIT_MS), 1);
        CHECK_EQUAL(bus_reply(responder, &record, &hello), 0);
        /* The second time, the requester's thread takes the reply from the log meanwhile. */
        CHECK_EQUAL(bus_poll(consumer, &record, 1, i * 1500), 0);
        CHECK_EQUAL(await_through_fd(fd), 0);
    }
    CHECK(bus_request_start(requester, &hello, 100) > 0);
    CHECK_EQUAL(await_through_fd(fd), -BUS_ERR_TIMED_OUT);
}

/* handles.py stops or kills busd before it closes the standard input. */
static void
failed_commits(void)
{
    struct bus_consumer *all[2 * ROLES];
    open_all(CONFIG("enable.auto.commit", "true", "auto.commit.interval.ms", "1h",
        "reconnect.backoff.max.ms", "200"));
    close_handle(RESPONDER);
    close_handle(REQUESTER);
    close_handle(CONSUMER);
    CHECK_EQUAL(bus_send(topic, &hello, NULL), 0);
    close_handle(PRODUCER);
    struct bus_record records[2 * ROLES];
    for (int i = 0; i < 2 * ROLES; i++) {
        const char group[] = {(char)('a' + i), '\0'};
        /* The timeout is only for bus_unsubscribe(); bus_assign() must not run into it. */
        CHECK_EQUAL(open_handle(CONSUMER, CONFIG("group.id", group, "default.api.timeout.ms",
                                              i > ROLES ? "100" : "0")),
            0);
        start_reading(i % ROLES);
        CHECK_EQUAL(bus_poll(all[i] = consumer, &records[i], 1, WAIT_MS), 1);
    }
    consumer = NULL;
    puts("ready");
    fflush(stdout);
    CHECK_EQUAL(getchar(), EOF);
    const struct bus_assignment next = {.topic = name, .offset = 1};
    CHECK_EQUAL(bus_commit_offsets(all[STANDALONE], &next, 1, 10), -BUS_ERR_TIMED_OUT);
    for (int i = 0; i < 2 * ROLES; i++) {
        CHECK(i % ROLES != WORKER || bus_ack(all[i], &records[i], BUS_ACCEPT) == 0);
        CHECK(i >= ROLES || bus_commit_sync(all[i], 10) == -BUS_ERR_TIMED_OUT);
        CHECK(i <= ROLES || bus_unsubscribe(all[i]) == -BUS_ERR_TIMED_OUT);
        CHECK(bus_consumer_close(&all[i], 10) == (i > ROLES ? 0 : -BUS_ERR_TIMED_OUT) && !all[i]);
    }
}

static void
expect_transactions(size_t count)
{
    struct bus_transactions *transactions;
    CHECK_EQUAL(bus_transactions_fetch(bus, NULL, &transactions), 0);
    CHECK_EQUAL(bus_transactions_count(transactions), count);
    bus_transactions_free(&transactions);
}

static void
snapshots(void)
{
    CHECK_EQUAL(bus_open(NULL, &bus), 0);
    expect_transactions(0);
    CHECK_EQUAL(open_handle(PRODUCER, CONFIG("transactional.id", "x")), 0);
    CHECK_EQUAL(bus_transaction_begin(producer), 0);
    expect_transactions(1);
    CHECK_EQUAL(bus_transaction_abort(producer, NULL, WAIT_MS), 0);

    struct bus *other;
    struct bus_clients *clients;
    struct bus_client_info client;
    CHECK(bus_open(NULL, &other) == 0 && bus_clients_fetch(other, &clients) == 0);
    size_t count = bus_clients_count(clients);
    CHECK(count > 0 && bus_clients_get(clients, count - 1, &client) == 0);
    CHECK(bus_clients_get(clients, count, &client) < 0);
    bus_clients_free(&clients);
    bus_close(&other);
}

int
main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } scenarios[] = {{"orders", orders}, {"settings", settings}, {"wakeups", wakeups},
        {"interruption", interruption}, {"descriptor", descriptor},
        {"failed_commits", failed_commits}, {"inherited_group", inherited_group},
        {"snapshots", snapshots}};
    CHECK_EQUAL(argc, 3);
    name = argv[2];
    size_t i = 0;
    while (strcmp(scenarios[i].name, argv[1]) != 0)
        CHECK(++i < sizeof scenarios / sizeof *scenarios);
    scenarios[i].run();
    close_all();
    bus_config_free(&config);
    return 0;
}
