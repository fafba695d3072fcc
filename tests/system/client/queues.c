/* SPDX-License-Identifier: Apache-2.0
 * A worker for the tests of share groups. It reads one command from each line of its input, and
 * prints one line of JSON for it: the result, or the name of the error.
 *
 * Usage: queues SOCKET TOPIC[,TOPIC]... [SETTING=VALUE]...
 *
 *   poll MAX MS    a list of [job, partition, offset, deliveries, value]; jobs count from 0
 *   watch MAX      the same, but it waits only on the consumer's descriptor
 *   ack JOB TYPE   bus_ack(); also `retry JOB MS`, and `reject JOB LENGTH` with a reason
 *   later JOB      accepts the job on another thread, and does not wait for that
 *   locked JOB     bus_record_lock_ms()
 *   held JOB       the job's value, which a hold has kept
 *   schedule       schedules the job "later" for now, and passes NULL for each id
 *   commit [MS], joined, counters, misuse, close
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { JOBS_MAX = 20000, TOPICS_MAX = 8 };

static struct bus *bus;
static struct bus_consumer *consumer;
static const char *topics[TOPICS_MAX];
static struct bus_record jobs[JOBS_MAX];
static struct bus_hold *holds[JOBS_MAX];
static int job_count;
static pthread_t thread;
static bool has_thread;

static void
print_log(void *context, enum bus_log_level level, const char *text)
{
    (void)context, (void)level;
    fprintf(stderr, "%s\n", text);
}

static void
print_status(int rc)
{
    if (rc < 0)
        fprintf(stderr, "%s\n", bus_error());
    printf("\"%s\"\n", rc < 0 ? bus_err_name(rc) : "OK");
}

static void
print_value(const struct bus_record *job)
{
    printf("\"%.*s\"", (int)job->value_size, (const char *)job->value);
}

static void
print_jobs(int count)
{
    if (count < 0) {
        print_status(count);
        return;
    }
    printf("[");
    for (int i = 0; i < count; i++, job_count++) {
        const struct bus_record *job = &jobs[job_count];
        int rc = bus_record_hold(consumer, job, &holds[job_count]);
        CHECK(rc == 0 || rc == -BUS_ERR_LIMIT_REACHED);
        printf("%s[%d,%d,%lld,%d,", i > 0 ? "," : "", job_count, job->partition,
            (long long)job->offset, bus_record_deliveries(job));
        print_value(job);
        printf("]");
    }
    printf("]\n");
}

static int
take(int max, int timeout_ms)
{
    CHECK(job_count + max <= JOBS_MAX);
    return bus_poll(consumer, &jobs[job_count], max, timeout_ms);
}

static int
watch(int max)
{
    struct pollfd polled = {.fd = bus_consumer_fd(consumer), .events = POLLIN};
    int rc = 0;
    CHECK(polled.fd >= 0);
    while (rc == 0 && poll(&polled, 1, -1) == 1)
        rc = take(max, 0);
    return rc;
}

static void *
accept_job(void *job)
{
    CHECK_EQUAL(bus_ack(consumer, job, BUS_ACCEPT), 0);
    return NULL;
}

static void
join_thread(void)
{
    if (has_thread)
        pthread_join(thread, NULL);
    has_thread = false;
}

static int
misuse(void)
{
    int64_t offset;
    const struct bus_assignment first = {.topic = topics[0]};
    CHECK_EQUAL(bus_seek(consumer, topics[0], 0, 0), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_pause(consumer, topics[0], 0), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_assign(consumer, &first, 1), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_commit_offsets(consumer, &first, 1, -1), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_committed(consumer, topics[0], 0, &offset), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_subscribe(consumer, topics, 1), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_subscribe_shared(consumer, topics, 1), -BUS_ERR_WRONG_STATE);
    CHECK_EQUAL(bus_ack(consumer, jobs, (enum bus_ack_type)0), -BUS_ERR_INVALID_ARGUMENT);
    CHECK_EQUAL(bus_retry(consumer, jobs, -1, NULL), -BUS_ERR_INVALID_ARGUMENT);
    CHECK(bus_consumer_member(consumer, NULL, 0) > 0);
    CHECK_EQUAL(bus_unsubscribe(consumer), 0);
    CHECK_EQUAL(bus_ack(consumer, jobs, BUS_ACCEPT), -BUS_ERR_WRONG_STATE);
    CHECK(bus_subscribe_shared(consumer, (const char *[]){"^a"}, 1) == -BUS_ERR_INVALID_ARGUMENT);
    const char *two_queues[] = {"other", topics[0]};
    CHECK_EQUAL(bus_subscribe_shared(consumer, two_queues, 2), -BUS_ERR_INVALID_ARGUMENT);
    CHECK_EQUAL(bus_consumer_set_concurrency(consumer, -1), -BUS_ERR_INVALID_ARGUMENT);
    return bus_subscribe_shared(consumer, topics, 1);
}

static int
schedule_without_id(void)
{
    struct bus_producer *producer;
    const struct bus_message job = {.value = "later", .value_size = 5};
    CHECK_EQUAL(bus_producer_open(bus, NULL, &producer), 0);
    CHECK_EQUAL(bus_schedule(producer, topics[0], (int64_t)time(NULL) * 1000, NULL, &job, NULL), 0);
    CHECK_EQUAL(bus_unschedule(producer, topics[0], NULL), -BUS_ERR_INVALID_ARGUMENT);
    CHECK_EQUAL(bus_job_cancel(bus, topics[0], NULL), -BUS_ERR_INVALID_ARGUMENT);
    return bus_producer_close(&producer, -1);
}

/* The reason is `length` letters, or NULL if that is negative. */
static int
reject_job(int job, int length)
{
    char reason[1000] = "";
    CHECK(length < (int)sizeof reason);
    if (length > 0)
        memset(reason, 'x', (size_t)length);
    return bus_reject(consumer, &jobs[job], length < 0 ? NULL : reason);
}

static void
run_command(const char *name, int first, int second)
{
    struct bus_consumer_counters counters;
    if (strcmp(name, "poll") == 0) {
        print_jobs(take(first, second));
    } else if (strcmp(name, "watch") == 0) {
        print_jobs(watch(first));
    } else if (strcmp(name, "ack") == 0) {
        print_status(bus_ack(consumer, &jobs[first], (enum bus_ack_type)second));
    } else if (strcmp(name, "retry") == 0) {
        print_status(bus_retry(consumer, &jobs[first], second, NULL));
    } else if (strcmp(name, "reject") == 0) {
        print_status(reject_job(first, second));
    } else if (strcmp(name, "later") == 0) {
        join_thread();
        CHECK((has_thread = pthread_create(&thread, NULL, accept_job, &jobs[first]) == 0));
        print_status(0);
    } else if (strcmp(name, "locked") == 0) {
        print_status(bus_record_lock_ms(consumer, &jobs[first]));
    } else if (strcmp(name, "held") == 0) {
        CHECK(holds[first]);
        print_value(&jobs[first]);
        printf("\n");
    } else if (strcmp(name, "commit") == 0) {
        print_status(bus_commit_sync(consumer, first > 0 ? first : -1));
    } else if (strcmp(name, "counters") == 0) {
        bus_consumer_get_counters(consumer, &counters);
        printf("[%llu,%llu]\n", (unsigned long long)counters.direct_records,
            (unsigned long long)counters.broker_records);
    } else if (strcmp(name, "joined") == 0) {
        printf("%d\n", bus_consumer_member(consumer, NULL, 0) > 0);
    } else if (strcmp(name, "schedule") == 0) {
        print_status(schedule_without_id());
    } else if (strcmp(name, "misuse") == 0) {
        print_status(misuse());
    } else {
        CHECK(strcmp(name, "close") == 0);
        join_thread();
        print_status(bus_consumer_close(&consumer, -1));
    }
}

int
main(int argc, char **argv)
{
    struct bus_config *config = bus_config_new();
    size_t count = 0;
    CHECK(argc >= 3 && bus_config_set(config, "socket.path", argv[1]) == 0);
    for (char *list = argv[2]; list && count < TOPICS_MAX;)
        topics[count++] = strsep(&list, ",");
    for (int i = 3; i < argc; i++) {
        const char *name = strsep(&argv[i], "=");
        CHECK_EQUAL(bus_config_set(config, name, argv[i]), 0);
    }
    CHECK(bus_open(config, &bus) == 0 && bus_consumer_open(bus, config, &consumer) == 0);
    bus_config_free(&config);
    bus_on_log(bus, print_log, NULL);
    CHECK_EQUAL(bus_subscribe_shared(consumer, topics, count), 0);
    for (char line[80]; fgets(line, sizeof line, stdin); fflush(stdout)) {
        char *rest = line, *name = strsep(&rest, " \n");
        int first = (int)strtol(rest, &rest, 10);
        run_command(name, first, (int)strtol(rest, NULL, 10));
    }
    join_thread();
    bus_consumer_close(&consumer, -1);
    for (int i = 0; i < job_count; i++)
        bus_hold_release(&holds[i]);
    bus_close(&bus);
    return 0;
}
