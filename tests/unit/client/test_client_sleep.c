/* SPDX-License-Identifier: Apache-2.0
 * Tests for the limit on a consumer's sleep, against a fake busd.
 */
#include "base/clock.h"
#include "consumer/consumer.h"
#include "lib/fake_busd.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <sched.h>

static struct fake_busd fake;
static struct bus *bus;
static struct bus_consumer *consumer;

static void
set_up(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "reconnect.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    bus_config_free(&config);

    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, &(struct bus_assignment){.topic = "t"}, 1), 0);
}

static void
tear_down(void)
{
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static void
pass_one_record(void)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, NULL, &producer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    CU_ASSERT_EQUAL(bus_send(topic, &(struct bus_message){.value = "", .value_size = 0}, NULL), 0);
    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), 0);

    struct bus_record record;
    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, 10000), 1);
}

/* Returns the limit of the consumer's next sleep, as if `elapsed_ms` had passed since the last. */
static int
next_sleep_ms(int64_t elapsed_ms)
{
    struct wait_set set;
    consumer->wait.active_ms -= elapsed_ms;
    consumer_wait_begin(consumer, &consumer->wake, &set);
    return set.max_sleep_ms;
}

static void
await_connection(bool is_connected)
{
    int64_t deadline_ms = clock_mono_ms() + 30000;
    while (conn_is_connected(bus->conn) != is_connected && clock_mono_ms() < deadline_ms)
        sched_yield();
    CU_ASSERT_EQUAL_FATAL(conn_is_connected(bus->conn), is_connected);
}

static void
test_quiet_sleep(void)
{
    enum { QUIET_MS = 1000, LONG_SLEEP_MS = 250 };
    set_up();
    CU_ASSERT_EQUAL(next_sleep_ms(0), SHM_SLEEP_MAX_MS);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), LONG_SLEEP_MS);

    pass_one_record();
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), SHM_SLEEP_MAX_MS);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), LONG_SLEEP_MS);

    /* A requester. */
    consumer->wait.has_channel = true;
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), SHM_SLEEP_MAX_MS);
    consumer->wait.has_channel = false;

    /* busd restarts within one sleep. */
    fake_busd_stop(&fake);
    await_connection(false);
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    await_connection(true);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), SHM_SLEEP_MAX_MS);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), LONG_SLEEP_MS);

    fake_busd_stop(&fake);
    await_connection(false);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), SHM_SLEEP_MAX_MS);
    CU_ASSERT_EQUAL(next_sleep_ms(QUIET_MS), SHM_SLEEP_MAX_MS);
    tear_down();
}

static const struct unit_case cases[] = {
    {"sleeps longer only while it is quiet and connected", test_quiet_sleep},
    {NULL, NULL},
};

void
register_client_sleep(void)
{
    unit_register("client_sleep", cases);
}
