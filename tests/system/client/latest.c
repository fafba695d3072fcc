/* SPDX-License-Identifier: Apache-2.0
 * Scenarios for the latest value and for assignments by pattern, for latest.py.
 *
 * Usage: latest SCENARIO TOPIC WRITER_SOCKET READER_SOCKET. The writer's broker leads the topics.
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#define SETTINGS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define LATEST "consume.mode", "latest"

enum { WAIT_MS = 60000, BATCH_MAX = 10, BACKLOG = 3000 };

static const char *name;
static struct bus *writer, *reader;
static bool is_local; /* they have the same broker */
static struct bus_producer *producer;
static struct bus_consumer *consumer;

static struct bus_config *
config_new(const char *const *pairs)
{
    struct bus_config *config = bus_config_new();
    for (; *pairs; pairs += 2)
        CHECK_EQUAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    return config;
}

static struct bus *
open_bus(const char *socket)
{
    struct bus_config *config = config_new(SETTINGS("socket.path", socket));
    struct bus *bus;
    CHECK_EQUAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
    return bus;
}

static void
open_consumer(const char *const *pairs)
{
    struct bus_config *config = config_new(pairs);
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_consumer_open(reader, config, &consumer), 0);
    bus_config_free(&config);
}

static int
assign(const char *topic, int32_t partition, int64_t offset)
{
    const struct bus_assignment entry = {.topic = topic, .partition = partition, .offset = offset};
    return bus_assign(consumer, &entry, 1);
}

/* Creates a memory topic, which stays on the writer's broker, and waits until both brokers know. */
static struct bus_topic *
create_topic(const char *topic, int32_t partitions)
{
    static const struct bus_setting memory = {BUS_SETTING_MEMORY, "4m"};
    static const struct bus_setting any = {"retention.ms", "3600000"};
    struct bus_topic *handle;
    const struct bus_topic_options options = {
        .partitions = partitions, .settings = &memory, .setting_count = 1};
    CHECK_EQUAL(bus_topic_create(writer, topic, &options), 1);
    CHECK_EQUAL(bus_topic_alter(reader, topic, &any, 1), 0);
    CHECK_EQUAL(bus_producer_topic(producer, topic, &handle), 0);
    return handle;
}

/* Appends records up to `end` to partition 0, in batches of all sizes. A value is its offset. */
static void
fill(struct bus_topic *topic, int64_t start, int64_t end)
{
    while (start < end) {
        int64_t values[BATCH_MAX][64] = {0};
        struct bus_message batch[BATCH_MAX];
        int count = 0;
        for (int size = 1 + (int)(start % BATCH_MAX); count < size && start < end; count++) {
            values[count][0] = start++;
            batch[count] = (struct bus_message){
                .has_partition = true, .value = values[count], .value_size = sizeof *values};
        }
        CHECK(bus_send_many(topic, batch, count) == count && bus_flush(producer, WAIT_MS) == 0);
    }
}

/* Returns the offset of the only record of a poll. */
static int64_t
next_offset(const char *topic)
{
    struct bus_record records[BATCH_MAX];
    CHECK_EQUAL(bus_poll(consumer, records, BATCH_MAX, WAIT_MS), 1);
    CHECK(strcmp(records->topic, topic) == 0);
    CHECK(memcmp(records->value, &records->offset, sizeof records->offset) == 0);
    return records->offset;
}

static bool
is_idle(void)
{
    struct bus_record record;
    return bus_poll(consumer, &record, 1, 10) == 0;
}

static void
skip_backlogs(enum bus_path path)
{
    struct bus_topic *topic = create_topic(name, 1);
    fill(topic, 0, BACKLOG);
    open_consumer(SETTINGS(LATEST, "max.partition.fetch.bytes", "20000"));
    CHECK_EQUAL(assign(name, 0, BUS_OFFSET_BEGINNING), 0);
    CHECK(next_offset(name) == BACKLOG - 1 && is_idle());
    int64_t end = BACKLOG;
    for (int64_t more = 1; more < BACKLOG; end += more, more *= 3) {
        fill(topic, end, end + more);
        /* Records reach another broker in several responses. */
        for (int64_t last = end - 1, offset; last != end + more - 1; last = offset) {
            offset = next_offset(name);
            CHECK(is_local ? offset == end + more - 1 : offset > last);
        }
        CHECK(is_idle());
    }
    CHECK_EQUAL(bus_consumer_path(consumer, name, 0, NULL), (int)path);
    struct bus_consumer_counters counters;
    bus_consumer_get_counters(consumer, &counters);
    CHECK_EQUAL(counters.records + counters.superseded_records, (uint64_t)end);
}

static void
in_place(void)
{
    skip_backlogs(BUS_PATH_DIRECT);
}

static void
fetched(void)
{
    skip_backlogs(BUS_PATH_BROKER);
}

static atomic_bool should_stop;

static void *
write_without_pause(void *topic)
{
    for (int64_t end = 0; !should_stop; end += BATCH_MAX)
        fill(topic, end, end + BATCH_MAX);
    return NULL;
}

/* The writer overwrites the topic many times, and must not starve the consumer. */
static void
fast_writer(void)
{
    pthread_t thread;
    struct bus_topic *topic = create_topic(name, 1);
    open_consumer(SETTINGS(LATEST, "max.partition.fetch.bytes", "1000"));
    CHECK_EQUAL(assign(name, 0, BUS_OFFSET_LAST), 0);
    CHECK_EQUAL(pthread_create(&thread, NULL, write_without_pause, topic), 0);
    for (int64_t last = -1, offset, polls = 0; last < 10 * BACKLOG || polls < 20; polls++) {
        CHECK((offset = next_offset(name)) > last);
        last = offset;
    }
    should_stop = true;
    pthread_join(thread, NULL);
}

static void
last_offset(void)
{
    struct bus_topic *topic = create_topic(name, 1);
    open_consumer(SETTINGS("auto.offset.reset", "none"));
    CHECK(assign(name, 0, BUS_OFFSET_LAST) == 0 && is_idle());
    fill(topic, 0, 1);
    CHECK_EQUAL(next_offset(name), 0);
    fill(topic, 1, 20);
    CHECK(bus_seek(consumer, name, 0, BUS_OFFSET_LAST) == 0 && next_offset(name) == 19);
    CHECK(assign(name, BUS_PARTITION_ALL, BUS_OFFSET_LAST) == 0 && next_offset(name) == 19);
    int64_t start;
    CHECK_EQUAL(bus_records_delete(writer, name, 0, 20, &start), 0);
    CHECK(assign(name, 0, BUS_OFFSET_LAST) == 0 && is_idle());
    fill(topic, 20, 21);
    CHECK_EQUAL(next_offset(name), 20);
    CHECK_EQUAL(assign(name, 0, BUS_OFFSET_MAX_TIMESTAMP), -BUS_ERR_INVALID_ARGUMENT);
}

static void
recreate_and_read(struct bus_topic *topic, const char *topic_name)
{
    bus_topic_close(&topic);
    CHECK_EQUAL(bus_topic_delete(writer, topic_name), 0);
    fill(create_topic(topic_name, 1), 0, 1);
    CHECK(next_offset(topic_name) == 0 && is_idle());
}

static void
patterns(void)
{
    char pattern[100], named[100], early[100], late[100];
    snprintf(pattern, sizeof pattern, "^%s[.]", name);
    snprintf(named, sizeof named, "%s.named", name);
    snprintf(early, sizeof early, "%s.early", name);
    snprintf(late, sizeof late, "%s.late", name);
    fill(create_topic(name, 1), 0, 5); /* does not match */
    fill(create_topic(named, 1), 0, 5);
    struct bus_topic *topic = create_topic(early, 2);
    fill(topic, 0, 5);
    open_consumer(SETTINGS("consume.mode", "all"));
    CHECK_EQUAL(assign("^(", 0, 0), -BUS_ERR_INVALID_ARGUMENT);
    const struct bus_assignment entries[] = {
        {.topic = pattern, .partition = BUS_PARTITION_ALL, .offset = BUS_OFFSET_LAST},
        {.topic = named, .offset = BUS_OFFSET_END}};
    CHECK_EQUAL(bus_assign(consumer, entries, 2), 0);
    CHECK(next_offset(early) == 4 && is_idle());
    fill(create_topic(late, 1), 0, 1);
    CHECK_EQUAL(next_offset(late), 0);
    recreate_and_read(topic, early);
    struct bus_record record;
    CHECK_EQUAL(bus_topic_delete(writer, named), 0);
    CHECK_EQUAL(bus_poll(consumer, &record, 1, WAIT_MS), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
}

static void
missing_topic(void)
{
    open_consumer(SETTINGS(LATEST));
    CHECK_EQUAL(assign(name, 0, BUS_OFFSET_LAST), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    open_consumer(SETTINGS(LATEST, "allow.missing.topics", "true"));
    CHECK(assign(name, 0, BUS_OFFSET_LAST) == 0 && is_idle());
    struct bus_topic *topic = create_topic(name, 1);
    fill(topic, 0, 5);
    CHECK_EQUAL(next_offset(name), 4);
    recreate_and_read(topic, name);
}

int
main(int argc, char **argv)
{
    static const struct {
        const char *name;
        void (*run)(void);
    } scenarios[] = {
        {"in_place", in_place},
        {"fetched", fetched},
        {"fast_writer", fast_writer},
        {"last_offset", last_offset},
        {"patterns", patterns},
        {"missing_topic", missing_topic},
    };
    size_t i = 0;
    CHECK_EQUAL(argc, 5);
    while (strcmp(argv[1], scenarios[i].name) != 0)
        CHECK(++i < sizeof scenarios / sizeof *scenarios);
    name = argv[2];
    writer = open_bus(argv[3]);
    reader = open_bus(argv[4]);
    is_local = strcmp(argv[3], argv[4]) == 0;
    CHECK_EQUAL(bus_producer_open(writer, NULL, &producer), 0);
    scenarios[i].run();
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
    bus_close(&reader);
    bus_close(&writer);
    return 0;
}
