/* SPDX-License-Identifier: Apache-2.0
 * Light traffic for the web console: text, JSON and binary records at changing rates, and groups
 * of which one falls behind and catches up.
 */
#include "demo/traffic.h"

#include "base/clock.h"
#include "demo/clients.h"
#include "demo/process.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { STEP_MS = 100, POLL_RECORDS = 256, RESTART_MS = 20000 };

struct client {
    const char *id;
    int broker;
    const char *topic;
    int64_t rate;      /* of a producer: the mean number of records per second */
    const char *group; /* of a consumer; NULL: it reads the whole topic by itself */
    int64_t period_ms; /* of a producer's rate, or of a consumer's pauses; 0: no pauses */
};

static const struct client clients[] = {
    {"shop", 1, "orders", .rate = 300, .period_ms = 47000},
    {"gateway", 2, "sensors", .rate = 700, .period_ms = 71000},
    {"mirror", 3, DEMO_TOPIC, .rate = 60, .period_ms = 29000},
    {"billing-1", 1, "orders", .group = "billing"},
    {"billing-2", 2, "orders", .group = "billing"},
    {"alerts", 3, "sensors", .group = "alerts"},
    {"archive", 3, "orders", .group = "archive", .period_ms = 26000},
    {"display", 1, "sensors", .group = NULL},
};

enum { CLIENTS = sizeof clients / sizeof clients[0] };

/* ---- the clients ----------------------------------------------------------------------------- */

/** Returns the number of records for this step, on a smooth wave with some noise. */
static int64_t
records_due(const struct client *client)
{
    double phase = (double)(clock_mono_ms() % client->period_ms) / (double)client->period_ms;
    double ramp = phase < 0.5 ? 2 * phase : 2 - 2 * phase;
    double level = 0.4 + 0.8 * ramp * ramp * (3 - 2 * ramp) + 0.4 * drand48();
    return (int64_t)(level * (double)(client->rate * STEP_MS) / 1000);
}

static int
send_record(struct bus_topic *topic, const char *name, const struct stanzas *stanzas, int64_t n)
{
    struct demo_message stanza;
    demo_message_init(&stanza, stanzas, n);
    if (strcmp(name, DEMO_TOPIC) == 0)
        return bus_send_async(topic, &stanza.message);

    char key[32], text[128];
    int32_t readings[6] = {(int32_t)n, (int32_t)(lrand48() % 4096), (int32_t)(lrand48() % 4096)};
    struct bus_message message = {.key = key, .value = readings, .value_size = sizeof readings};
    if (strcmp(name, "orders") == 0) {
        snprintf(key, sizeof key, "customer-%ld", lrand48() % 500);
        snprintf(text, sizeof text,
            "{\"order\":%lld,\"items\":%ld,\"total\":%.2f,\"currency\":\"EUR\",\"gift\":%s}",
            (long long)n, 1 + lrand48() % 5, 200 * drand48(), n % 7 ? "false" : "true");
        message.value = text;
        message.value_size = strlen(text);
    } else {
        snprintf(key, sizeof key, "sensor-%ld", lrand48() % 40);
    }

    message.key_size = strlen(key);
    return bus_send_async(topic, &message);
}

static void
produce(const struct client *client, struct bus *bus, const struct bus_config *config,
    const struct stanzas *stanzas)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    if (bus_producer_open(bus, config, &producer) < 0 ||
        bus_producer_topic(producer, client->topic, &topic) < 0)
        return;

    for (int64_t number = 0; !demo_signal(); poll(NULL, 0, STEP_MS))
        for (int64_t due = records_due(client); due > 0; due--)
            if (send_record(topic, client->topic, stanzas, number++) < 0)
                return;
}

static void
consume(const struct client *client, struct bus *bus, const struct bus_config *config)
{
    static struct bus_record records[POLL_RECORDS];
    struct bus_assignment all = {
        .topic = client->topic, .partition = BUS_PARTITION_ALL, .offset = BUS_OFFSET_END};
    struct bus_consumer *consumer;

    int rc = bus_consumer_open(bus, config, &consumer);
    if (rc == 0)
        rc = client->group ? bus_subscribe(consumer, &client->topic, 1)
                           : bus_assign(consumer, &all, 1);

    while (rc >= 0 && !demo_signal()) {
        /* A consumer with a period pauses for two thirds of it, so that the console shows lag. */
        if (client->period_ms > 0 && clock_mono_ms() % client->period_ms > client->period_ms / 3)
            poll(NULL, 0, STEP_MS);
        else
            rc = bus_poll(consumer, records, POLL_RECORDS, STEP_MS);
    }
}

/** Starts a client. It exits after an error, as when its broker is down, and is started again. */
static pid_t
start_client(const struct client *client, const char *socket, const struct stanzas *stanzas)
{
    pid_t pid = demo_fork();
    if (pid != 0)
        return pid;

    const char *settings[][2] = {{"socket.path", socket}, {"client.id", client->id},
        {"linger.ms", "50"}, {"auto.commit.interval.ms", "500"}, {"group.id", client->group}};
    struct bus_config *config = bus_config_new();
    struct bus *bus;
    srand48(getpid());
    for (size_t i = 0; i < sizeof settings / sizeof settings[0]; i++)
        if (!config ||
            (settings[i][1] && bus_config_set(config, settings[i][0], settings[i][1]) < 0))
            _exit(1);
    if (bus_open(config, &bus) < 0)
        _exit(1);
    bus_on_log(bus, NULL, NULL); /* the terminal belongs to the user's shell */

    if (client->rate > 0)
        produce(client, bus, config, stanzas);
    else
        consume(client, bus, config);
    _exit(1);
}

/* ---- the parent ------------------------------------------------------------------------------ */

/** Creates the topics, with settings under which the demo can run for days on a small disk. */
static bool
create_topics(const struct demo_daemon *daemon)
{
    static const struct bus_setting settings[] = {
        {"retention.bytes", "8388608"}, {"flush.on.ack", "false"}};
    size_t count = sizeof settings / sizeof settings[0];
    const struct bus_topic_options orders = {.partitions = 6,
        .replication_factor = DEMO_BROKERS,
        .settings = settings,
        .setting_count = count};
    struct bus_topic_options sensors = orders;
    sensors.partitions = 3;

    struct bus *bus = NULL;
    bool good = demo_connect(daemon->socket, &bus) == 0 &&
                bus_topic_alter(bus, DEMO_TOPIC, settings, count) == 0 &&
                bus_topic_create(bus, "orders", &orders) == 1 &&
                bus_topic_create(bus, "sensors", &sensors) == 1;
    if (!good)
        fprintf(stderr, "demo: %s\n", bus_error());
    bus_close(&bus);
    return good;
}

static void
print_broker(const struct demo_daemon *daemons, int i)
{
    printf("  broker %d   http://127.0.0.1:%d/   pid %d, socket %s\n", i + 1, daemons[i].http_port,
        (int)daemons[i].pid, daemons[i].socket);
    fflush(stdout);
}

/** Restarts a broker RESTART_MS after it has exited. Returns false if that fails. */
static bool
watch_broker(struct demo_daemon *daemons, int i, int64_t *restart_ms)
{
    double ready_ms;
    if (daemons[i].pid > 0 && waitpid(daemons[i].pid, NULL, WNOHANG) > 0) {
        daemons[i].pid = 0;
        *restart_ms = clock_mono_ms() + RESTART_MS;
        printf("  broker %d   has exited, and restarts in %d s\n", i + 1, RESTART_MS / 1000);
        fflush(stdout);
    }

    if (daemons[i].pid > 0 || clock_mono_ms() < *restart_ms)
        return true;

    if (demo_daemon_start(&daemons[i], &ready_ms) < 0)
        return false;
    print_broker(daemons, i);
    return true;
}

bool
demo_traffic(struct demo_daemon daemons[DEMO_BROKERS], const struct stanzas *stanzas)
{
    pid_t pids[CLIENTS] = {0};
    int64_t restart_ms[DEMO_BROKERS] = {0};
    if (!create_topics(&daemons[0]))
        return false;

    printf("\nThe cluster keeps running, with some traffic. All users of this machine can open "
           "its consoles:\n");
    for (int i = 0; i < DEMO_BROKERS; i++)
        print_broker(daemons, i);
    printf("Kill a broker to watch a fail-over. Ctrl-C stops the cluster and removes its files.\n");

    bool good = true;
    for (; good && !demo_signal(); poll(NULL, 0, 1000)) {
        for (int i = 0; good && i < DEMO_BROKERS; i++)
            good = watch_broker(daemons, i, &restart_ms[i]);
        for (int i = 0; i < CLIENTS; i++)
            if (pids[i] <= 0 || waitpid(pids[i], NULL, WNOHANG) > 0)
                pids[i] = start_client(&clients[i], daemons[clients[i].broker - 1].socket, stanzas);
    }

    for (int i = 0; i < CLIENTS; i++)
        if (pids[i] > 0)
            demo_reap(pids[i], false);
    return good;
}
