/* SPDX-License-Identifier: Apache-2.0
 * Torture scenarios for the producer and consumer, against a fake busd that is exempt from faults.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/fake_busd.h"
#include "shm/flush.h"
#include "torture/scenarios.h"

#include <bus/bus.h>
#include <string.h>

enum { RECORDS = 5, WAIT_MS = 20000 };

struct fixture {
    struct fake_busd fake;
    struct bus_config *config;
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_consumer *consumer;
    int callbacks, failed;
};

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct fixture *fixture = context;
    (void)opaque;
    fixture->callbacks++;
    fixture->failed += delivery->error != 0;
}

static int
open_all(struct fixture *fixture)
{
    fixture->config = bus_config_new();
    if (!fixture->config)
        return -BUS_ERR_NO_MEMORY;

    int rc = bus_config_set(fixture->config, "socket.path", fixture->fake.path);
    if (rc == 0)
        rc = bus_config_set(fixture->config, "delivery.timeout.ms", "2000");
    if (rc == 0)
        rc = bus_config_set(fixture->config, "request.timeout.ms", "2000");
    if (rc == 0)
        rc = bus_config_set(fixture->config, "reconnect.backoff.ms", "1");

    if (rc == 0)
        rc = bus_open(fixture->config, &fixture->bus);
    if (rc == 0)
        rc = bus_producer_open(fixture->bus, fixture->config, &fixture->producer);
    if (rc == 0)
        bus_producer_on_delivery(fixture->producer, on_delivery, fixture);
    if (rc == 0)
        rc = bus_producer_topic(fixture->producer, "t", &fixture->topic);

    if (rc == 0)
        rc = bus_consumer_open(fixture->bus, fixture->config, &fixture->consumer);
    return rc;
}

static int
send_all(struct fixture *fixture, int *taken)
{
    struct bus_message message = {.has_partition = true,
        .timestamp_ms = 1,
        .key = "k",
        .key_size = 1,
        .value = "value",
        .value_size = 5};

    int rc = 0;
    for (int i = 0; i < RECORDS && rc == 0; i++) {
        rc = bus_send_async(fixture->topic, &message);
        *taken += rc == 0;
    }

    if (rc == 0) {
        bus_topic_close(&fixture->topic);
        rc = bus_producer_topic(fixture->producer, "t", &fixture->topic);
    }
    return rc == 0 ? bus_send(fixture->topic, &message, NULL) : rc;
}

/* Checks that every acknowledged record can be read, in order. */
static int
read_all(struct fixture *fixture, int expected)
{
    struct bus_assignment assignment = {
        .topic = "t", .partition = 0, .offset = BUS_OFFSET_BEGINNING};
    struct bus_record records[RECORDS + 1];
    int rc = bus_assign(fixture->consumer, &assignment, 1);

    int64_t deadline_ms = clock_mono_ms() + WAIT_MS;
    for (int64_t next = 0; rc == 0 && next < expected;) {
        int n = bus_poll(fixture->consumer, records, RECORDS + 1, 100);
        if (n < 0)
            return n;
        if (n == 0 && clock_mono_ms() > deadline_ms)
            return 1;

        for (int i = 0; i < n; i++, next++)
            if (records[i].offset != next || records[i].value_size != 5 ||
                memcmp(records[i].value, "value", 5) != 0)
                return 2;
    }
    return rc;
}

static int
run_client(struct fixture *fixture)
{
    int taken = 0;
    int rc = open_all(fixture);
    if (rc == 0)
        rc = send_all(fixture, &taken);

    int flushed = fixture->producer ? bus_flush(fixture->producer, WAIT_MS) : 0;
    if (rc == 0)
        rc = flushed;

    if (rc == 0)
        rc = read_all(fixture, RECORDS + 1);

    bus_consumer_close(&fixture->consumer, -1);
    int closed = bus_producer_close(&fixture->producer, WAIT_MS);
    if (rc == 0)
        rc = closed;
    if (rc == 0 && (fixture->callbacks != RECORDS || fixture->failed != 0))
        rc = 3; /* each record gets exactly one callback */

    bus_close(&fixture->bus);
    bus_config_free(&fixture->config);
    return rc;
}

static int
run(bool via_broker)
{
    static struct fixture fixture;
    torture_pause();
    memset(&fixture, 0, sizeof fixture);
    int rc = fake_busd_init_with(&fixture.fake, NULL, torture_pause);
    fixture.fake.via_broker = via_broker;
    torture_resume();

    if (rc == 0)
        rc = run_client(&fixture);

    torture_pause();
    fake_busd_fini(&fixture.fake);
    torture_resume();
    return rc;
}

int
scenario_client_direct(void *unused)
{
    (void)unused;
    return run(false);
}

int
scenario_client_via_broker(void *unused)
{
    (void)unused;
    return run(true);
}
