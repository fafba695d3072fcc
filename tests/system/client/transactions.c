/* SPDX-License-Identifier: Apache-2.0
 * A transactional producer and its consumer, for transactions.py. It reads one command from each
 * line of its input, and prints one line for it: "OK" and any values, or an error's name and text.
 *
 * Usage: transactions SOCKET UID INPUT OUTPUT [SETTING=VALUE]...
 *
 *   begin, commit MS, abort MS   the last two with the consumer
 *   send VALUE, queue VALUE      bus_send() and bus_send_async(), each with a new handle of OUTPUT
 *   subscribe, poll COUNT        poll waits for COUNT records of INPUT
 *   seek OFFSET, committed       for partition 0 of INPUT
 *   copy LAST                    copies INPUT to OUTPUT, up to the value LAST
 *   race COUNT                   commits and aborts in turn while a thread sends
 *   epochs COUNT                 aborts COUNT empty transactions
 *   fork, close
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <grp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static struct bus_producer *producer;
static struct bus_consumer *consumer;
static const char *input, *output;
static char values[4096];
static _Atomic bool is_racing; /* relaxed: it publishes nothing */

static int
send_value(const void *value, size_t size, bool waits)
{
    struct bus_topic *topic;
    const struct bus_message message = {.value = value, .value_size = size};
    int rc = bus_producer_topic(producer, output, &topic);
    if (rc == 0)
        rc = waits ? bus_send(topic, &message, NULL) : bus_send_async(topic, &message);
    bus_topic_close(&topic);
    return rc;
}

static int
poll_values(int count)
{
    struct bus_record record;
    int rc = 0;
    while (count-- > 0 && (rc = bus_poll(consumer, &record, 1, -1)) > 0)
        snprintf(values + strlen(values), sizeof values - strlen(values), " %.*s",
            (int)record.value_size, (const char *)record.value);
    return rc;
}

static int
copy_until(const char *last)
{
    struct bus_record record;
    int rc;
    while ((rc = bus_poll(consumer, &record, 1, -1)) > 0) {
        CHECK_EQUAL(bus_transaction_begin(producer), 0);
        CHECK_EQUAL(send_value(record.value, record.value_size, false), 0);
        do /* with a short timeout, so that it resumes in each of its steps */
            rc = bus_transaction_commit(producer, consumer, 2);
        while (rc == -BUS_ERR_TIMED_OUT);
        if (rc == -BUS_ERR_TRANSACTION_ABORTABLE)
            CHECK_EQUAL(bus_transaction_abort(producer, consumer, -1), 0);
        else if (rc < 0 || (record.value_size == strlen(last) &&
                               memcmp(record.value, last, record.value_size) == 0))
            break;
    }
    return rc;
}

static void *
keep_sending(void *unused)
{
    while (atomic_load_explicit(&is_racing, memory_order_relaxed)) {
        int rc = send_value("other", 5, true);
        CHECK(rc == 0 || rc == -BUS_ERR_INVALID_TXN_STATE || rc == -BUS_ERR_TRANSACTION_ABORTABLE);
    }
    return unused;
}

static int
race(int count)
{
    pthread_t thread;
    atomic_store_explicit(&is_racing, true, memory_order_relaxed);
    CHECK_EQUAL(pthread_create(&thread, NULL, keep_sending, NULL), 0);
    for (int i = 0; i < count; i++) {
        CHECK(bus_transaction_begin(producer) == 0 && send_value("kept", 4, true) == 0);
        CHECK_EQUAL(bus_transaction_commit(producer, NULL, -1), 0);
        CHECK(bus_transaction_begin(producer) == 0 && send_value("aborted", 7, i % 2) == 0);
        CHECK_EQUAL(bus_transaction_abort(producer, NULL, -1), 0);
    }
    atomic_store_explicit(&is_racing, false, memory_order_relaxed);
    return pthread_join(thread, NULL);
}

static int
use_epochs(int count)
{
    int rc = 0;
    while (rc == 0 && count-- > 0 && (rc = bus_transaction_begin(producer)) == 0)
        rc = bus_transaction_abort(producer, NULL, -1);
    return rc;
}

static int
use_in_child(void)
{
    int status;
    pid_t pid = fork();
    if (pid == 0)
        _exit(bus_transaction_abort(producer, NULL, -1) != -BUS_ERR_WRONG_STATE ||
              bus_producer_close(&producer, -1) != 0);
    CHECK(waitpid(pid, &status, 0) == pid && status == 0);
    return 0;
}

static int
run_command(const char *name, const char *text)
{
    int number = (int)strtol(text, NULL, 10);
    if (strcmp(name, "begin") == 0)
        return bus_transaction_begin(producer);
    if (strcmp(name, "commit") == 0)
        return bus_transaction_commit(producer, consumer, *text ? number : -1);
    if (strcmp(name, "abort") == 0)
        return bus_transaction_abort(producer, consumer, *text ? number : -1);
    if (strcmp(name, "send") == 0 || strcmp(name, "queue") == 0)
        return send_value(text, strlen(text), *name == 's');
    if (strcmp(name, "subscribe") == 0)
        return bus_subscribe(consumer, &input, 1);
    if (strcmp(name, "poll") == 0)
        return poll_values(number);
    if (strcmp(name, "seek") == 0)
        return bus_seek(consumer, input, 0, number);
    if (strcmp(name, "copy") == 0)
        return copy_until(text);
    if (strcmp(name, "race") == 0)
        return race(number);
    if (strcmp(name, "epochs") == 0)
        return use_epochs(number);
    if (strcmp(name, "fork") == 0)
        return use_in_child();
    if (strcmp(name, "close") == 0)
        return bus_producer_close(&producer, -1);
    CHECK(strcmp(name, "committed") == 0);
    int64_t offset = -1;
    int rc = bus_committed(consumer, input, 0, &offset);
    snprintf(values, sizeof values, " %lld", (long long)offset);
    return rc;
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    struct bus_config *config = bus_config_new();
    CHECK(argc >= 5 && bus_config_set(config, "socket.path", argv[1]) == 0);
    uid_t uid = (uid_t)strtol(argv[2], NULL, 10);
    CHECK(uid == getuid() || (setgroups(0, NULL) == 0 && setgid(uid) == 0 && setuid(uid) == 0));
    input = argv[3];
    output = argv[4];
    for (int i = 5; i < argc; i++) {
        const char *name = strsep(&argv[i], "=");
        CHECK_EQUAL(bus_config_set(config, name, argv[i]), 0);
    }
    CHECK(bus_open(config, &bus) == 0 && bus_consumer_open(bus, config, &consumer) == 0);
    CHECK_EQUAL(bus_producer_open(bus, config, &producer), 0);
    bus_config_free(&config);
    for (char line[80]; fgets(line, sizeof line, stdin); fflush(stdout)) {
        char *rest = line, *name = strsep(&rest, " \n");
        values[0] = '\0';
        int rc = run_command(name, strsep(&rest, "\n"));
        if (rc < 0)
            printf("%s %s\n", bus_err_name(rc), bus_error());
        else
            printf("OK%s\n", values);
    }
    bus_producer_close(&producer, 0);
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    return 0;
}
