/* SPDX-License-Identifier: Apache-2.0
 * The libbus clients of fault/queue_faults.py. They print the history that queue_checker.py
 * describes, and run until they are killed.
 *
 * Usage: queue_client work|serve|request SOCKET TOPIC
 *
 * The share group has the name of the topic. After SIGUSR1, a worker or a server stops itself as
 * soon as it holds a record.
 */
#include "lib/client_check.h"

#include <bus/bus.h>
#include <bus/reqrep.h>

#include <err.h>
#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { JOBS_MAX = 5, REQUESTS_IN_FLIGHT = 3, REQUEST_TIMEOUT_MS = 2000, POLL_MS = 100 };

static atomic_bool must_stop; /* relaxed: it publishes no other data */

static void
on_signal(int number)
{
    (void)number;
    atomic_store_explicit(&must_stop, true, memory_order_relaxed);
}

static void
stop_if_requested(void)
{
    if (atomic_exchange_explicit(&must_stop, false, memory_order_relaxed))
        raise(SIGSTOP);
}

static double
now_s(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void
print_log(void *context, enum bus_log_level level, const char *text)
{
    (void)context, (void)level;
    warnx("%f %s", now_s(), text);
}

static bool
succeeds(int64_t rc)
{
    if (rc < 0)
        print_log(NULL, BUS_LOG_WARNING, bus_error());
    return rc >= 0;
}

static struct bus_consumer *
subscribe(struct bus *bus, const char *topic)
{
    struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    CHECK_EQUAL(bus_config_set(config, "group.id", topic), 0);
    CHECK_EQUAL(bus_consumer_open(bus, config, &consumer), 0);
    CHECK_EQUAL(bus_subscribe_shared(consumer, &topic, 1), 0);
    bus_config_free(&config);
    return consumer;
}

/** Must agree with answer() in queue_checker.py. */
static enum bus_ack_type
answer(const struct bus_record *job)
{
    char kind = *(const char *)job->value;
    if (kind == 'p' || (kind == 'o' && bus_record_deliveries(job) == 1))
        return BUS_RELEASE;
    return kind == 'r' ? BUS_REJECT : BUS_ACCEPT;
}

static void
work(struct bus *bus, const char *topic)
{
    struct bus_consumer *consumer = subscribe(bus, topic);
    struct bus_record jobs[JOBS_MAX];
    for (int max = 1;; max = max % JOBS_MAX + 1) {
        int count = bus_poll(consumer, jobs, max, -1);
        CHECK(count > 0); /* no fault of the test is the application's business */
        for (const struct bus_record *job = jobs; job < jobs + count; job++)
            printf("take %f %.*s %d %" PRId64 " %d\n", now_s(), (int)job->value_size,
                (const char *)job->value, job->partition, job->offset, bus_record_deliveries(job));
        stop_if_requested();

        double answered_s = now_s();
        for (int i = 0; i < count; i++)
            succeeds(bus_ack(consumer, &jobs[i], answer(&jobs[i]))); /* the commit fails too */
        printf("%s %f\n", succeeds(bus_commit_sync(consumer, -1)) ? "confirmed" : "failed",
            answered_s);
    }
}

/** Echoes the requests, and every second one twice. */
static void
serve(struct bus *bus, const char *topic)
{
    struct bus_responder *responder;
    CHECK_EQUAL(bus_responder_open(bus, topic, NULL, &responder), 0);
    struct bus_consumer *consumer = subscribe(bus, topic);

    for (struct bus_record request;;) {
        CHECK_EQUAL(bus_poll(consumer, &request, 1, -1), 1);
        const struct bus_message reply = {.value = request.value, .value_size = request.value_size};
        if (succeeds(bus_reply(responder, &request, &reply)))
            printf("served %f\n", now_s());
        stop_if_requested();

        bool repeats = request.offset % 2 == 0 && bus_record_deliveries(&request) == 1;
        succeeds(bus_ack(consumer, &request, repeats ? BUS_RELEASE : BUS_ACCEPT));
    }
}

static void
request(struct bus *bus, const char *topic)
{
    struct bus_requester *requester;
    struct bus_request_result result;
    CHECK_EQUAL(bus_requester_open(bus, topic, NULL, &requester), 0);

    for (int in_flight = 0, number = 0;;) {
        for (; in_flight < REQUESTS_IN_FLIGHT; in_flight++) {
            char value[32];
            snprintf(value, sizeof value, "%d.%d", getpid(), number++);
            int64_t id = bus_request_start(requester,
                &(struct bus_message){.value = value, .value_size = strlen(value)},
                REQUEST_TIMEOUT_MS);
            if (!succeeds(id))
                break;
            printf("request %f %" PRId64 " %s\n", now_s(), id, value);
        }

        /* The poll after the last result meets the repeated replies. */
        for (int rc; succeeds(rc = bus_request_poll(requester, &result, POLL_MS)) && rc > 0;) {
            in_flight--;
            if (succeeds(result.error))
                printf("reply %f %" PRId64 " %.*s\n", now_s(), result.id,
                    (int)result.reply.value_size, (const char *)result.reply.value);
            else
                printf("unanswered %f %" PRId64 "\n", now_s(), result.id);
        }
    }
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    struct bus_config *config = bus_config_new();
    setvbuf(stdout, NULL, _IOLBF, 0);
    signal(SIGUSR1, on_signal);

    CHECK(argc == 4 && bus_config_set(config, "socket.path", argv[2]) == 0);
    CHECK_EQUAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
    bus_on_log(bus, print_log, NULL);

    if (strcmp(argv[1], "work") == 0)
        work(bus, argv[3]);
    else if (strcmp(argv[1], "serve") == 0)
        serve(bus, argv[3]);
    else
        request(bus, argv[3]);
}
