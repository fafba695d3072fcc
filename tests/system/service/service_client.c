/* SPDX-License-Identifier: Apache-2.0
 * Servers and callers for take_page.py. They end at SIGTERM.
 *
 * Usage: service_client ROLE SERVICE LEDGER [SETTING=VALUE...]
 *
 *     poll    a server that waits in bus_poll()
 *     loop    a server with an event loop
 *     batch   a server that polls for many requests
 *     call    a caller that keeps a few numbered requests in flight, and fails if one does
 *     overtake   the same caller, but it gets any distance ahead of an unanswered request
 *     commit, abort   sends one record, named after the role, in a transaction
 *
 * The caller marks each reply in the file LEDGER, where the servers count the requests that start
 * after their reply. A server prints all other requests, and some of those control it:
 *
 *     hold    on its first delivery, the handler waits for SIGUSR1
 *     keep    the request is never answered, but the server continues
 *     die     the server exits
 *     renew   while busd is stopped, the server accepts it with a renewal in flight
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { WAIT_MS = 120000, IN_FLIGHT = 4, BATCH = 100, CALLS_PER_LINE = 100, CALLS_MAX = 1 << 28 };
enum { SEND_MS = 200 }; /* for a commit that only has to send its request */

/* Later requests may overwrite a running one, which then cannot go to another server
 * (docs/services.md). So a caller that expects each reply stays this close to its oldest
 * unanswered request. A topic of 4 MiB keeps more than twice as many. */
enum { LEAD_MAX = 4000 };

static struct ledger {
    _Atomic int64_t repeats;
    _Atomic bool has_reply[CALLS_MAX]; /* the file is sparse */
} * ledger;

struct numbered_request {
    int64_t zero, number;
};

static struct bus *bus;
static struct bus_responder *responder;
static struct bus_consumer *_Atomic consumer;
static _Atomic bool is_stopping;
static sigset_t resume_signal;

static void
on_terminate(int number)
{
    (void)number;
    is_stopping = true;
    if (consumer)
        bus_consumer_wakeup(consumer);
}

static bool
has_value(const struct bus_record *request, const char *text)
{
    return request->value_size == strlen(text) && memcmp(request->value, text, strlen(text)) == 0;
}

static void
accept_beside_renewal(const struct bus_record *request)
{
    CHECK_EQUAL(bus_ack(consumer, request, BUS_RENEW), 0);
    CHECK_EQUAL(bus_commit_sync(consumer, SEND_MS), -BUS_ERR_TIMED_OUT);
    CHECK_EQUAL(bus_ack(consumer, request, BUS_ACCEPT), 0);
    puts("accepted");

    CHECK_EQUAL(bus_commit_sync(consumer, WAIT_MS), 0);
    puts("committed");
}

static void
handle(const struct bus_record *request, int polled)
{
    struct numbered_request numbered = {.zero = 1};
    if (request->value_size == sizeof numbered)
        memcpy(&numbered, request->value, sizeof numbered);

    if (numbered.zero == 0)
        ledger->repeats += ledger->has_reply[numbered.number];
    else
        printf("run %.*s %d %d\n", (int)request->value_size, (const char *)request->value,
            bus_record_deliveries(request), polled);

    if (has_value(request, "keep"))
        return;
    if (has_value(request, "renew")) {
        accept_beside_renewal(request);
        return;
    }
    if (has_value(request, "die"))
        _exit(EXIT_FAILURE);
    if (has_value(request, "hold") && bus_record_deliveries(request) == 1)
        sigwait(&resume_signal, &(int){0});

    /* The reply fails for a record that is no request, and the acceptance after a lost lock. */
    const struct bus_message reply = {.value = request->value, .value_size = request->value_size};
    (void)bus_reply(responder, request, &reply);
    (void)bus_ack(consumer, request, BUS_ACCEPT);
}

static int
poll_in_loop(struct bus_record *request)
{
    struct pollfd event = {.fd = bus_consumer_fd(consumer), .events = POLLIN};
    if (poll(&event, 1, 500) <= 0)
        return 0;

    int rc = bus_try_poll(consumer, request, 1);
    return rc == -BUS_ERR_WOULD_BLOCK ? bus_poll(consumer, request, 1, 0) : rc;
}

static void
serve(const char *role, const char *service, struct bus_config *config)
{
    struct bus_consumer *opened;
    CHECK_EQUAL(bus_config_set(config, "group.id", service), 0);
    CHECK_EQUAL(bus_responder_open(bus, service, config, &responder), 0);
    CHECK_EQUAL(bus_consumer_open(bus, config, &opened), 0);
    CHECK_EQUAL(bus_subscribe_shared(opened, &service, 1), 0);
    consumer = opened;
    puts("serving");

    int max = strcmp(role, "batch") == 0 ? BATCH : 1;
    while (!is_stopping) {
        struct bus_record requests[BATCH];
        int count = strcmp(role, "loop") == 0 ? poll_in_loop(requests)
                                              : bus_poll(opened, requests, max, -1);
        CHECK(count >= 0);
        for (int i = 0; i < count; i++)
            handle(&requests[i], count);
    }

    consumer = NULL;
    CHECK_EQUAL(bus_responder_close(&responder, WAIT_MS), 0);
    (void)bus_consumer_close(&opened, WAIT_MS);
}

static void
call(const char *service, const struct bus_config *config, int64_t lead_max)
{
    struct bus_requester *requester;
    int64_t oldest = 1; /* the first request without a reply */
    CHECK_EQUAL(bus_requester_open(bus, service, config, &requester), 0);

    for (int64_t started = 0, finished = 0; !is_stopping || finished < started;) {
        if (!is_stopping && started - finished < IN_FLIGHT && started - oldest < lead_max) {
            const struct numbered_request numbered = {.number = ++started};
            const struct bus_message request = {.value = &numbered, .value_size = sizeof numbered};
            CHECK(started < CALLS_MAX);
            CHECK_EQUAL(bus_request_start(requester, &request, WAIT_MS), started);
            continue;
        }
        if (finished == started)
            break;

        struct bus_request_result result;
        CHECK_EQUAL(bus_request_poll(requester, &result, -1), 1);
        CHECK_EQUAL(result.error, 0);
        ledger->has_reply[result.id] = true;
        while (oldest <= started && ledger->has_reply[oldest])
            oldest++;
        if (++finished % CALLS_PER_LINE == 0)
            puts("calls");
    }
    bus_requester_close(&requester);
}

static void
send_in_transaction(const char *role, const char *service, struct bus_config *config)
{
    const struct bus_message message = {.value = role, .value_size = strlen(role)};
    struct bus_producer *producer;
    struct bus_topic *topic;
    CHECK_EQUAL(bus_config_set(config, "transactional.id", service), 0);
    CHECK_EQUAL(bus_producer_open(bus, config, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, service, &topic), 0);

    CHECK_EQUAL(bus_transaction_init(producer, WAIT_MS), 0);
    CHECK_EQUAL(bus_transaction_begin(producer), 0);
    CHECK_EQUAL(bus_send_async(topic, &message), 0);
    CHECK_EQUAL(bus_flush(producer, WAIT_MS), 0);
    if (strcmp(role, "commit") == 0)
        CHECK_EQUAL(bus_transaction_commit(producer, NULL, WAIT_MS), 0);
    else
        CHECK_EQUAL(bus_transaction_abort(producer, NULL, WAIT_MS), 0);
    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
}

int
main(int argc, char **argv)
{
    CHECK(argc >= 4);
    const char *role = argv[1], *service = argv[2];
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigemptyset(&resume_signal);
    sigaddset(&resume_signal, SIGUSR1);
    sigprocmask(SIG_BLOCK, &resume_signal, NULL);
    signal(SIGTERM, on_terminate);

    int fd = open(argv[3], O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    CHECK(fd >= 0 && ftruncate(fd, sizeof *ledger) == 0);
    ledger = mmap(NULL, sizeof *ledger, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    CHECK(ledger != MAP_FAILED);

    struct bus_config *config = bus_config_new();
    for (int i = 4; i < argc; i++) {
        char *value = argv[i];
        const char *name = strsep(&value, "=");
        CHECK_EQUAL(bus_config_set(config, name, value), 0);
    }
    CHECK_EQUAL(bus_open(config, &bus), 0);

    if (strcmp(role, "call") == 0)
        call(service, config, LEAD_MAX);
    else if (strcmp(role, "overtake") == 0)
        call(service, config, CALLS_MAX);
    else if (strcmp(role, "commit") == 0 || strcmp(role, "abort") == 0)
        send_in_transaction(role, service, config);
    else
        serve(role, service, config);

    bus_config_free(&config);
    bus_close(&bus);
    return 0;
}
