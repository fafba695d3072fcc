/* SPDX-License-Identifier: Apache-2.0
 * The producer, consumer and lookups of the demo.
 */
#include "demo/clients.h"

#include "base/clock.h"

#include <inttypes.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

enum { POLL_RECORDS = 256, LOOKUPS = 25, ONE_BY_ONE = 5000 };

struct demo_journal *
demo_journal_new(int64_t total)
{
    size_t bytes =
        sizeof(struct demo_journal) + (size_t)total * (DEMO_PARTITIONS + 2) * sizeof(int64_t);
    void *start = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (start == MAP_FAILED)
        return NULL;

    struct demo_journal *journal = start;
    journal->total = total;
    journal->streamed = total > 2 * ONE_BY_ONE ? total - ONE_BY_ONE : total / 2;
    return journal;
}

int
demo_report_failure(_Atomic int *failed, const char *role)
{
    fprintf(stderr, "demo: %s: %s\n", role, bus_error());
    atomic_store(failed, 1);
    return 1;
}

int
demo_connect(const char *socket, struct bus **bus)
{
    struct bus_config *config = bus_config_new();
    if (!config)
        return -BUS_ERR_NO_MEMORY;

    int rc = bus_config_set(config, "socket.path", socket);
    if (rc == 0)
        rc = bus_open(config, bus);
    if (rc == 0)
        bus_on_log(*bus, NULL, NULL); /* the demonstrations kill brokers on purpose */
    bus_config_free(&config);
    return rc;
}

void
demo_message_init(struct demo_message *message, const struct stanzas *stanzas, int64_t number)
{
    const struct stanza *stanza = &stanzas->list[(size_t)number % stanzas->count];
    snprintf(message->number, sizeof message->number, "%" PRId64, number);
    message->header = (struct bus_header){
        .key = "number", .value = message->number, .value_size = strlen(message->number)};
    message->message = (struct bus_message){.key = stanza->key,
        .key_size = stanza->key_size,
        .value = stanza->text,
        .value_size = stanza->text_size,
        .headers = &message->header,
        .header_count = 1};
}

/* Sends one record. The consumer may see it before bus_send() returns, so store the time first. */
static int
send_one(struct bus_topic *topic, const struct stanzas *stanzas, struct demo_journal *journal,
    int64_t number)
{
    struct demo_message message;
    demo_message_init(&message, stanzas, number);

    struct bus_delivery delivery;
    *demo_sent_ns(journal, number) = clock_mono_ns();
    int rc = bus_send(topic, &message.message, &delivery);
    if (rc < 0)
        return rc;

    *demo_stanza_at(journal, delivery.partition, delivery.offset) =
        number % (int64_t)stanzas->count + 1;
    journal->count[delivery.partition]++;
    atomic_fetch_add(&journal->sent, 1);
    return 0;
}

/* Waits for the consumer to catch up, so that the latency of the last records excludes queueing. */
static void
wait_until_read(struct demo_journal *journal, int64_t number)
{
    if (number < journal->streamed)
        return;
    while (atomic_load(&journal->read) < number && !atomic_load(&journal->failed))
        sched_yield();
}

int
demo_produce(const char *socket, const struct stanzas *stanzas, struct demo_journal *journal)
{
    struct bus_config *config = bus_config_new();
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;

    if (!config || bus_config_set(config, "acks", "1") < 0 || demo_connect(socket, &bus) < 0 ||
        bus_producer_open(bus, config, &producer) < 0 ||
        bus_producer_topic(producer, DEMO_TOPIC, &topic) < 0)
        return demo_report_failure(&journal->failed, "producer");

    journal->started_ns = clock_mono_ns();
    for (int64_t number = 0; number < journal->total; number++) {
        wait_until_read(journal, number);
        if (send_one(topic, stanzas, journal, number) < 0)
            return demo_report_failure(&journal->failed, "producer");
    }

    bus_producer_close(&producer, 10000);
    bus_close(&bus);
    bus_config_free(&config);
    return 0;
}

static int64_t
number_of(const struct bus_record *record)
{
    struct bus_record_header header;
    char text[24] = "";
    if (bus_record_get_header(record, 0, &header) < 0 || header.value_size >= sizeof text)
        return -1;
    memcpy(text, header.value, header.value_size);
    return strtoll(text, NULL, 10);
}

static bool
is_stanza(const struct bus_record *record, const struct stanza *stanza)
{
    return record->key_size == stanza->key_size && record->value_size == stanza->text_size &&
           memcmp(record->key, stanza->key, stanza->key_size) == 0 &&
           memcmp(record->value, stanza->text, stanza->text_size) == 0;
}

int64_t
demo_verify(const struct bus_record *record, const struct stanzas *stanzas)
{
    int64_t number = number_of(record);
    if (number >= 0 && is_stanza(record, &stanzas->list[(size_t)number % stanzas->count]))
        return number;
    fprintf(stderr,
        "demo: the record at offset %" PRId64 " of partition %d differs from what was sent\n",
        record->offset, (int)record->partition);
    return -1;
}

static int
compare_record(const struct bus_record *record, const struct stanzas *stanzas,
    struct demo_journal *journal, int64_t *next)
{
    int64_t number = demo_verify(record, stanzas);
    if (number < 0)
        return -1;

    if (number >= journal->total || record->offset != next[record->partition]++) {
        fprintf(stderr, "demo: partition %d continues at unexpected offset %" PRId64 "\n",
            (int)record->partition, record->offset);
        return -1;
    }

    *demo_took_ns(journal, number) = clock_mono_ns() - *demo_sent_ns(journal, number);
    return 0;
}

int
demo_assign_all(struct bus_consumer *consumer, int64_t offset)
{
    struct bus_assignment assignments[DEMO_PARTITIONS];
    for (int i = 0; i < DEMO_PARTITIONS; i++)
        assignments[i] =
            (struct bus_assignment){.topic = DEMO_TOPIC, .partition = i, .offset = offset};
    return bus_assign(consumer, assignments, DEMO_PARTITIONS);
}

int
demo_consume(const char *socket, const struct stanzas *stanzas, struct demo_journal *journal)
{
    static struct bus_record records[POLL_RECORDS];
    int64_t next[DEMO_PARTITIONS] = {0};
    struct bus *bus;
    struct bus_consumer *consumer;

    if (demo_connect(socket, &bus) < 0 || bus_consumer_open(bus, NULL, &consumer) < 0 ||
        demo_assign_all(consumer, 0) < 0)
        return demo_report_failure(&journal->failed, "consumer");

    for (int64_t seen = 0; seen < journal->total && !atomic_load(&journal->failed);) {
        int got = bus_poll(consumer, records, POLL_RECORDS, 200);
        if (got < 0)
            return demo_report_failure(&journal->failed, "consumer");

        for (int i = 0; i < got; i++)
            if (compare_record(&records[i], stanzas, journal, next) < 0)
                return atomic_store(&journal->failed, 1), 1;

        seen += got;
        if (journal->ended_ns == 0 && seen >= journal->streamed)
            journal->ended_ns = clock_mono_ns();
        atomic_store(&journal->read, seen);
    }

    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    return atomic_load(&journal->failed);
}

/* Polls until the first record of the assigned partition arrives. */
static int
first_record(struct bus_consumer *consumer, struct bus_record *record)
{
    int got;
    do
        got = bus_poll(consumer, record, 1, 5000);
    while (got == 0);
    return got;
}

/*
 * Finds a record by its offset, and then by its time. Returns 0, -1 after an error of libbus, or -2
 * after reporting a wrong record.
 */
static int
check_lookup(struct bus_consumer *consumer, const struct stanzas *stanzas,
    struct demo_journal *journal, int partition, int64_t offset)
{
    struct bus_record record;
    struct bus_assignment assignment = {
        .topic = DEMO_TOPIC, .partition = partition, .offset = offset};
    if (bus_assign(consumer, &assignment, 1) < 0 || first_record(consumer, &record) < 0)
        return -1;

    int64_t stanza = *demo_stanza_at(journal, partition, offset) - 1;
    int64_t time_ms = record.timestamp_ms;
    if (record.offset != offset || !is_stanza(&record, &stanzas->list[stanza]))
        return fprintf(stderr,
                   "demo: lookup of offset %" PRId64 " in partition %d returned the wrong record\n",
                   offset, partition),
               -2;

    /* A lookup by time must return the first record with at least that timestamp. */
    if (bus_seek_time(consumer, DEMO_TOPIC, partition, time_ms) < 0 ||
        first_record(consumer, &record) < 0)
        return -1;
    if (record.timestamp_ms < time_ms || record.offset > offset)
        return fprintf(stderr,
                   "demo: lookup of time %" PRId64
                   " ms in partition %d returned the wrong record\n",
                   time_ms, partition),
               -2;
    return 0;
}

int
demo_check_lookups(const char *socket, const struct stanzas *stanzas, struct demo_journal *journal)
{
    struct bus *bus;
    struct bus_consumer *consumer;
    int done = 0, rc = 0;
    if (demo_connect(socket, &bus) < 0 || bus_consumer_open(bus, NULL, &consumer) < 0)
        return -demo_report_failure(&journal->failed, "lookup");

    for (int partition = 0; rc == 0 && partition < DEMO_PARTITIONS; partition++) {
        int64_t count = journal->count[partition];
        for (int i = 0; rc == 0 && i < LOOKUPS && i < count; i++, done++)
            rc = check_lookup(consumer, stanzas, journal, partition, count * i / LOOKUPS);
    }
    if (rc == -1)
        demo_report_failure(&journal->failed, "lookup");

    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    return rc < 0 ? rc : done;
}
