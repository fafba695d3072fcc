/* SPDX-License-Identifier: Apache-2.0
 * A program that embeds libbus in awkward circumstances, for embedding.py.
 *
 * Usage: host SCENARIO SOCKET TOPIC. A scenario that prints "ready" then waits for the test to
 * inspect the process, and continues when its standard input is closed.
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <err.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

static const char *topic_name;
static struct bus_config *config;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;
static struct bus_consumer *consumer;
static struct bus_record record;
static const struct bus_message message = {
    .has_partition = true, .timestamp_ms = BUS_TIME_NOW, .value = "hello", .value_size = 5};

static void
open_producer(void)
{
    CHECK(bus || bus_open(config, &bus) == 0);
    CHECK_EQUAL(bus_producer_open(bus, config, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, topic_name, &topic), 0);
    CHECK_EQUAL(bus_send(topic, &message, NULL), 0);
}

static void
open_consumer(void)
{
    struct bus_assignment assignment = {
        .topic = topic_name, .partition = 0, .offset = BUS_OFFSET_BEGINNING};
    CHECK(bus || bus_open(config, &bus) == 0);
    CHECK_EQUAL(bus_consumer_open(bus, config, &consumer), 0);
    CHECK_EQUAL(bus_assign(consumer, &assignment, 1), 0);
    CHECK_EQUAL(bus_poll(consumer, &record, 1, -1), 1);
}

static void
close_all(void)
{
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_producer_close(&producer, -1), 0);
    bus_close(&bus);
    CHECK(!consumer && !producer && !bus);
}

static void
report_ready(void)
{
    CHECK_EQUAL(write(STDOUT_FILENO, "ready\n", 6), 6);
}

static bool
input_is_closed(int timeout_ms)
{
    return poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, timeout_ms) == 1;
}

static void
await_inspection(void)
{
    report_ready();
    CHECK(input_is_closed(-1));
}

static void
closed_stdio(void)
{
    int saved[3];
    for (int fd = 0; fd < 3; fd++)
        saved[fd] = fcntl(fd, F_DUPFD_CLOEXEC, 3);
    for (int fd = 0; fd < 3; fd++)
        close(fd);
    open_producer();
    open_consumer();
    CHECK(bus_consumer_fd(consumer) > 2);
    /* poll() also reports a placeholder as closed, which another thread may hold right now. */
    struct pollfd standard[3] = {{.fd = 0}, {.fd = 1}, {.fd = 2}};
    CHECK_EQUAL(poll(standard, 3, 0), 3);
    for (int fd = 0; fd < 3; fd++)
        CHECK_EQUAL(standard[fd].revents, POLLNVAL);
    for (int fd = 3; fd < 100; fd++)
        CHECK(fcntl(fd, F_GETFD) != 0);
    close_all();
    for (int fd = 0; fd < 3; fd++)
        dup2(saved[fd], fd);
}

static bool
is_rejected(int rc)
{
    return rc == -BUS_ERR_WRONG_STATE && strstr(bus_error(), "fork()");
}

static void
use_inherited_handles(struct bus_loan *loan)
{
    struct bus_producer *new_producer;
    struct bus_consumer *new_consumer;
    struct bus_topic *new_topic;
    struct bus_status status;
    struct bus_loan copy = *loan, new_loan;
    int64_t offset;
    CHECK(!bus_connected(bus));
    CHECK(is_rejected(bus_status_fetch(bus, &status)));
    CHECK(is_rejected(bus_topic_delete(bus, topic_name)));
    CHECK(is_rejected(bus_producer_open(bus, config, &new_producer)));
    CHECK(is_rejected(bus_consumer_open(bus, config, &new_consumer)));
    CHECK(is_rejected(bus_producer_topic(producer, topic_name, &new_topic)));
    CHECK(is_rejected(bus_send(topic, &message, NULL)));
    CHECK(is_rejected(bus_send_async(topic, &message)));
    CHECK(is_rejected(bus_send_many(topic, &message, 1)));
    CHECK(is_rejected(bus_flush(producer, -1)));
    CHECK(is_rejected(bus_loan_begin(
        topic, &(struct bus_message){.has_partition = true, .value_size = 1}, &new_loan)));
    CHECK(is_rejected(bus_loan_commit(loan, NULL)));
    bus_loan_abort(&copy);
    CHECK(is_rejected(bus_poll(consumer, &record, 1, -1)));
    CHECK(is_rejected(bus_assign(consumer, NULL, 0)));
    CHECK(is_rejected(bus_seek(consumer, topic_name, 0, 0)));
    CHECK(is_rejected(bus_pause(consumer, topic_name, 0)));
    CHECK(is_rejected(bus_end_offset(consumer, topic_name, 0, &offset)));
    CHECK(is_rejected(bus_consumer_fd(consumer)));
    CHECK(is_rejected(bus_subscribe(consumer, &topic_name, 1)));
    CHECK(is_rejected(bus_unsubscribe(consumer)));
    CHECK(is_rejected(bus_commit_sync(consumer, -1)));
    CHECK(is_rejected(bus_committed(consumer, topic_name, 0, &offset)));
    CHECK_EQUAL(bus_consumer_member(consumer, NULL, 0), -1);
}

/* Forks in the middle of a loan, so the child inherits locks that are held. */
static void
forked(void)
{
    struct bus_loan loan;
    int status;
    open_producer();
    open_consumer();
    CHECK(bus_consumer_fd(consumer) >= 0);
    CHECK(bus_loan_begin(
              topic, &(struct bus_message){.has_partition = true, .value_size = 1}, &loan) == 0);
    pid_t child = fork();
    if (child == 0) {
        await_inspection();
        use_inherited_handles(&loan);
        close_all();
        open_producer();
        close_all();
        _exit(0);
    }
    bus_loan_abort(&loan);
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    CHECK_EQUAL(bus_send(topic, &message, NULL), 0);
    for (int64_t offset = 1; offset <= 2; offset++)
        CHECK(bus_poll(consumer, &record, 1, -1) == 1 && record.offset == offset);
    CHECK(bus_connected(bus));
}

static void
locked_memory(void)
{
    if (mlockall(MCL_FUTURE) < 0)
        exit(77);
    open_producer();
    open_consumer();
    await_inspection();
    /* The test has truncated the segment, so this access makes the guard replace the mapping. */
    CHECK_EQUAL(*(const volatile char *)record.value, 0);
    struct rusage usage;
    CHECK(getrusage(RUSAGE_SELF, &usage) == 0 && usage.ru_maxrss < 128 * 1024);
}

static void
ignore_delivery(void *, void *, const struct bus_delivery *)
{
}

/* Starts sender threads, with and without a callback, where a default stack cannot be locked. */
static void
locked_stacks(void)
{
    if (mlockall(MCL_FUTURE) < 0)
        exit(77);
    CHECK_EQUAL(bus_config_set(config, "direct", "never"), 0);
    CHECK_EQUAL(bus_open(config, &bus), 0);
    for (int has_callback = 0; has_callback <= 1; has_callback++) {
        CHECK_EQUAL(bus_producer_open(bus, config, &producer), 0);
        if (has_callback)
            bus_producer_on_delivery(producer, ignore_delivery, nullptr);
        CHECK_EQUAL(bus_producer_topic(producer, topic_name, &topic), 0);
        CHECK_EQUAL(bus_send(topic, &message, NULL), 0);
        CHECK_EQUAL(bus_producer_close(&producer, -1), 0);
    }
    open_producer();
}

static void
on_alarm(int number)
{
    (void)number;
}

/* Starts each kind of thread, and interrupts the system calls of the main thread. */
static void
interrupted(void)
{
    struct itimerval timer = {.it_interval.tv_usec = 200, .it_value.tv_usec = 200};
    sigaction(SIGALRM, &(struct sigaction){.sa_handler = on_alarm}, NULL);
    CHECK_EQUAL(setitimer(ITIMER_REAL, &timer, NULL), 0);
    CHECK_EQUAL(bus_config_set(config, "linger.ms", "1"), 0);
    CHECK_EQUAL(bus_config_set(config, "group.id", "g"), 0);
    CHECK_EQUAL(bus_config_set(config, "enable.auto.commit", "true"), 0);
    CHECK_EQUAL(bus_config_set(config, "auto.offset.reset", "earliest"), 0);
    open_producer();
    CHECK_EQUAL(bus_consumer_open(bus, config, &consumer), 0);
    CHECK(bus_subscribe(consumer, &topic_name, 1) == 0 && bus_consumer_fd(consumer) >= 0);
    for (int64_t offset = 0; offset < 20; offset++) {
        CHECK(bus_poll(consumer, &record, 1, -1) == 1 && record.offset == offset);
        CHECK_EQUAL(bus_commit_sync(consumer, -1), 0);
        CHECK_EQUAL(bus_send(topic, &message, NULL), 0);
    }
    CHECK(setitimer(ITIMER_REAL, &(struct itimerval){0}, NULL) == 0);
    await_inspection();
}

/* Exits with 0 if the handler runs with the signals blocked that it was installed with. */
static void
on_sigbus(int number)
{
    sigset_t blocked;
    pthread_sigmask(SIG_BLOCK, NULL, &blocked);
    _exit(sigismember(&blocked, number) && sigismember(&blocked, SIGUSR1) ? 0 : 1);
}

static void
handle_sigbus(void)
{
    struct sigaction action = {.sa_handler = on_sigbus};
    sigemptyset(&action.sa_mask);
    sigaddset(&action.sa_mask, SIGUSR1);
    sigaction(SIGBUS, &action, NULL);
}

static void
raise_fault(void)
{
    volatile char *page = mmap(NULL, 1, PROT_READ, MAP_SHARED, memfd_create("empty", 0), 0);
    errx(1, "read %d without a fault", *page);
}

static void
sigbus_before(void)
{
    handle_sigbus();
    open_producer();
    raise_fault();
}

static void
sigbus_after(void)
{
    open_producer();
    handle_sigbus();
    open_consumer();
    raise_fault();
}

static void
idle_producer(void)
{
    open_producer();
    await_inspection();
    int rc = bus_send(topic, &message, NULL);
    CHECK(rc == 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
}

static void
poll_until_input_is_closed(void)
{
    report_ready();
    while (!input_is_closed(0)) {
        int rc = bus_poll(consumer, &record, 1, 100);
        CHECK(rc >= 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    }
}

static void
waiting_consumer(void)
{
    open_consumer();
    poll_until_input_is_closed();
}

static void
paused_consumer(void)
{
    open_consumer();
    CHECK_EQUAL(bus_pause(consumer, topic_name, 0), 0);
    poll_until_input_is_closed();
    CHECK_EQUAL(bus_resume(consumer, topic_name, 0), 0);
    int rc = bus_poll(consumer, &record, 1, 100);
    CHECK(rc >= 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
}

static void
paused_event_loop(void)
{
    open_consumer();
    CHECK(bus_consumer_fd(consumer) >= 0 && bus_pause(consumer, topic_name, 0) == 0);
    CHECK_EQUAL(bus_poll(consumer, &record, 1, 0), 0);
    await_inspection();
}

/* Keeps a record while the watcher thread releases segments. */
static void
record_holder(void)
{
    open_consumer();
    CHECK(bus_pause(consumer, topic_name, 0) == 0 && bus_consumer_fd(consumer) >= 0);
    await_inspection();
    CHECK(record.value_size == 5 && memcmp(record.value, "hello", 5) == 0);
}

static void *
create_fd_while_cancelled(void *unused)
{
    pthread_cancel(pthread_self());
    bus_consumer_fd(consumer);
    pthread_testcancel();
    return unused;
}

/* fork() would wait forever for a lock that the cancelled thread still held. */
static void
cancelled(void)
{
    pthread_t thread;
    void *result;
    open_producer();
    open_consumer();
    CHECK_EQUAL(pthread_create(&thread, NULL, create_fd_while_cancelled, NULL), 0);
    CHECK(pthread_join(thread, &result) == 0 && result == PTHREAD_CANCELED);
    pid_t child = fork();
    if (child == 0)
        _exit(0);
    CHECK(child > 0 && waitpid(child, NULL, 0) == child);
}

static const struct {
    const char *name;
    void (*run)(void);
} scenarios[] = {
    {"closed_stdio", closed_stdio},
    {"forked", forked},
    {"cancelled", cancelled},
    {"locked_memory", locked_memory},
    {"locked_stacks", locked_stacks},
    {"interrupted", interrupted},
    {"sigbus_before", sigbus_before},
    {"sigbus_after", sigbus_after},
    {"idle_producer", idle_producer},
    {"waiting_consumer", waiting_consumer},
    {"paused_consumer", paused_consumer},
    {"paused_event_loop", paused_event_loop},
    {"record_holder", record_holder},
};

int
main(int argc, char **argv)
{
    CHECK_EQUAL(argc, 4);
    topic_name = argv[3];
    config = bus_config_new();
    CHECK(config && bus_config_set(config, "socket.path", argv[2]) == 0);
    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        if (strcmp(argv[1], scenarios[i].name) == 0) {
            scenarios[i].run();
            close_all();
            bus_config_free(&config);
            return 0;
        }
    }
    errx(2, "unknown scenario %s", argv[1]);
}
