/* SPDX-License-Identifier: Apache-2.0
 * A long-lived process that plays every role on one connection, for moving_leaders.py.
 *
 * Usage: roles SOCKET HOST
 *
 * Each role has a thread. For each line on standard input, the writing roles write one round of
 * items, which are named ROUND-HOST-INDEX. The reading roles never pause. A role prints its name
 * and that of each item that it has finished. The log of libbus goes to standard error.
 *
 * To add a role, write its function, and list it in `roles` here and in ROLES of the test.
 */
#include "lib/client_check.h"

#include <bus/lock.h>
#include <bus/table.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ROUND_ITEMS = 4,
    ITEM_BYTES = 200000, /* a round of three hosts fills over two segments, and so the spare too */
    CALL_MS = 10000,
    WAIT_MS = 60000,
};

struct role {
    const char *name;
    void (*run)(struct role *role);
    const char *topic;
};

/* The state of a writing role. */
struct items {
    int count;
    char key[32];
    struct bus_message message; /* the current item, whose value starts with its name */
    char value[ITEM_BYTES];
};

static struct bus *bus;
static const char *host;
static sem_t opened;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t round_started = PTHREAD_COND_INITIALIZER;
static int rounds;

/* ---- what the roles share -------------------------------------------------------------------- */

/* Waits until the round of the next item has started, and returns that item. */
static const struct bus_message *
next_item(struct items *items)
{
    int round = items->count / ROUND_ITEMS + 1, index = items->count % ROUND_ITEMS;
    if (items->count++ == 0)
        sem_post(&opened);

    pthread_mutex_lock(&lock);
    while (rounds < round)
        pthread_cond_wait(&round_started, &lock);
    pthread_mutex_unlock(&lock);

    snprintf(items->key, sizeof items->key, "%s-%d", host, index);
    snprintf(items->value, sizeof items->value, "%d-%s", round, items->key);
    items->message = (struct bus_message){.key = items->key,
        .key_size = strlen(items->key),
        .value = items->value,
        .value_size = ITEM_BYTES};
    return &items->message;
}

static void
report(const struct role *role, const void *value)
{
    printf("%s %s\n", role->name, (const char *)value);
}

static struct bus_config *
config_new(const char *name, const char *value)
{
    struct bus_config *config = bus_config_new();
    CHECK_EQUAL(bus_config_set(config, name, value), 0);
    return config;
}

static struct bus_consumer *
open_consumer(const char *name, const char *value)
{
    struct bus_config *config = config_new(name, value);
    struct bus_consumer *consumer;
    CHECK_EQUAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);
    return consumer;
}

static void
report_records(const struct role *role, struct bus_consumer *consumer)
{
    sem_post(&opened);
    for (struct bus_record record;;) {
        CHECK_EQUAL(bus_poll(consumer, &record, 1, -1), 1);
        report(role, record.value);
    }
}

/* Accepts each job, after a reply if there is a responder. */
static void
answer_jobs(const struct role *role, struct bus_responder *responder)
{
    struct bus_consumer *consumer = open_consumer("group.id", role->topic);
    CHECK_EQUAL(bus_subscribe_shared(consumer, &role->topic, 1), 0);
    sem_post(&opened);

    for (struct bus_record job;;) {
        CHECK_EQUAL(bus_poll(consumer, &job, 1, -1), 1);
        const struct bus_message reply = {.value = job.value, .value_size = job.value_size};
        if (responder)
            CHECK_EQUAL(bus_reply(responder, &job, &reply), 0);
        report(role, job.value);

        /* A slow move may have ended the lock. */
        int rc = bus_ack(consumer, &job, BUS_ACCEPT);
        CHECK(rc == 0 || rc == -BUS_ERR_INVALID_RECORD_STATE);
    }
}

/* ---- the roles ------------------------------------------------------------------------------- */

static void
send_items(struct role *role)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    CHECK_EQUAL(bus_producer_open(bus, NULL, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, role->topic, &topic), 0);

    for (struct items items = {0};;) {
        CHECK_EQUAL(bus_send(topic, next_item(&items), NULL), 0);
        report(role, items.value);
    }
}

static void
commit_items(struct role *role)
{
    struct bus_config *config = config_new("transactional.id", host);
    struct bus_producer *producer;
    struct bus_topic *topic;
    CHECK_EQUAL(bus_producer_open(bus, config, &producer), 0);
    CHECK_EQUAL(bus_producer_topic(producer, role->topic, &topic), 0);
    CHECK_EQUAL(bus_transaction_init(producer, WAIT_MS), 0);
    bus_config_free(&config);

    for (struct items items = {0};;) {
        const struct bus_message *item = next_item(&items);
        while (bus_transaction_begin(producer) < 0 || bus_send_async(topic, item) < 0 ||
               bus_transaction_commit(producer, NULL, WAIT_MS) < 0) {
            warnx("%s: %s", role->name, bus_error());
            CHECK_EQUAL(bus_transaction_abort(producer, NULL, WAIT_MS), 0);
        }
        report(role, items.value);
    }
}

static void
read_alone(struct role *role)
{
    struct bus_consumer *consumer = open_consumer("isolation.level", "read_committed");
    const struct bus_assignment all = {.topic = role->topic, .offset = BUS_OFFSET_BEGINNING};
    CHECK_EQUAL(bus_assign(consumer, &all, 1), 0);
    report_records(role, consumer);
}

static void
read_in_group(struct role *role)
{
    struct bus_consumer *consumer = open_consumer("group.id", role->name);
    CHECK_EQUAL(bus_subscribe(consumer, &role->topic, 1), 0);
    report_records(role, consumer);
}

static void
work(struct role *role)
{
    answer_jobs(role, NULL);
}

static void
serve(struct role *role)
{
    struct bus_responder *responder;
    CHECK_EQUAL(bus_responder_open(bus, role->topic, NULL, &responder), 0);
    answer_jobs(role, responder);
}

static void
call(struct role *role)
{
    struct bus_requester *requester;
    CHECK_EQUAL(bus_requester_open(bus, role->topic, NULL, &requester), 0);

    for (struct items items = {0};;) {
        const struct bus_message *item = next_item(&items);
        struct bus_record reply;
        while (bus_request(requester, item, &reply, CALL_MS) < 0)
            warnx("%s: %s", role->name, bus_error());
        report(role, reply.value);
    }
}

static void
put(struct role *role)
{
    struct bus_table *table;
    CHECK_EQUAL(bus_table_open(bus, role->topic, NULL, &table), 0);

    for (struct items items = {0};;) {
        const struct bus_message *item = next_item(&items);
        CHECK_EQUAL(bus_table_put(table, item->key, item->key_size, item->value, ITEM_BYTES), 0);

        /* A read of the handle's own write fails while busd is down. */
        struct bus_entry entry;
        int rc;
        while ((rc = bus_table_get(table, item->key, item->key_size, &entry)) < 0)
            CHECK(bus_err_retriable(rc));
        CHECK_EQUAL(rc, 1);
        report(role, entry.value);
    }
}

static void
watch(struct role *role)
{
    struct bus_table *table;
    CHECK_EQUAL(bus_table_open(bus, role->topic, NULL, &table), 0);
    sem_post(&opened);

    for (struct bus_entry entry;;) {
        CHECK(bus_table_watch(table, &entry, -1) == 1 && entry.value);
        report(role, entry.value);
    }
}

/* The hosts compete for one lock, and take it once in each round. */
static void
hold(struct role *role)
{
    int64_t last_token = -1;
    for (struct items items = {0};;) {
        struct bus_lock *held;
        next_item(&items);
        CHECK_EQUAL(bus_lock_acquire(bus, role->name, NULL, -1, &held), 0);
        CHECK(bus_lock_token(held) > last_token);
        last_token = bus_lock_token(held);

        for (int i = 1; i < ROUND_ITEMS; i++) {
            report(role, items.value);
            next_item(&items);
        }

        int rc = bus_lock_release(&held, WAIT_MS);
        CHECK(rc == 0 || rc == -BUS_ERR_FENCED_MEMBER_EPOCH);
        report(role, items.value);
    }
}

/* Increments a counter of all hosts, and keeps a key of its own at its last item. */
static void
count(struct role *role)
{
    struct bus_table *table;
    CHECK_EQUAL(bus_table_open(bus, role->topic, NULL, &table), 0);

    char last[32] = "";
    for (struct items items = {0};;) {
        const struct bus_message *item = next_item(&items);
        CHECK_EQUAL(bus_table_put(table, item->key, item->key_size, item->value, ITEM_BYTES), 0);
        CHECK_EQUAL(bus_table_add(table, "total", 5, 1, NULL), 0);

        int rc = bus_table_put_if(table, host, strlen(host), *last ? last : NULL, strlen(last),
            items.value, strlen(items.value));
        CHECK_EQUAL(rc, 1);
        memcpy(last, items.value, sizeof last);
        report(role, items.value);
    }
}

/* They are opened in this order. */
static struct role roles[] = {
    {"send", send_items, "stream"},
    {"read", read_alone, "stream"},
    {"member", read_in_group, "jobs"},
    {"commit", commit_items, "ledger"},
    {"audit", read_alone, "ledger"},
    {"enqueue", send_items, "jobs"},
    {"work", work, "jobs"},
    {"serve", serve, "echo"},
    {"call", call, "echo"},
    {"hold", hold, "locks"},
    {"put", put, "state"},
    {"watch", watch, "state"},
    {"count", count, "counts"},
};

/* ---- the process ----------------------------------------------------------------------------- */

static void *
run_role(void *arg)
{
    struct role *role = arg;
    role->run(role);
    return NULL;
}

static void
print_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context;
    if (level <= BUS_LOG_INFO)
        fprintf(stderr, "%s\n", message);
}

int
main(int argc, char **argv)
{
    CHECK_EQUAL(argc, 3);
    host = argv[2];
    setvbuf(stdout, NULL, _IOLBF, 0);
    sem_init(&opened, 0, 0);

    struct bus_config *config = config_new("socket.path", argv[1]);
    CHECK_EQUAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
    bus_on_log(bus, print_log, NULL);

    for (size_t i = 0; i < sizeof roles / sizeof *roles; i++) {
        pthread_t thread;
        CHECK_EQUAL(pthread_create(&thread, NULL, run_role, &roles[i]), 0);
        CHECK_EQUAL(sem_wait(&opened), 0);
    }
    puts("ready");

    while (getchar() == '\n') {
        pthread_mutex_lock(&lock);
        rounds++;
        pthread_cond_broadcast(&round_started);
        pthread_mutex_unlock(&lock);
    }
    _exit(0); /* the roles never end */
}
