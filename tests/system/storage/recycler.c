/* SPDX-License-Identifier: Apache-2.0
 * Writes and reads a memory topic that recycles its segments, for recycle.py. It is the only
 * producer of partition 0, and every byte of a value follows from the record's offset.
 *
 *   recycler SOCKET TOPIC laps COUNT      a reader is lapped COUNT times while it has a record
 *   recycler SOCKET TOPIC hold 0          held records outlast laps, also in a forked child
 *   recycler SOCKET TOPIC faults BYTES    prints the page faults of frames of that size
 *
 * laps and hold need the segments of --memory 4m.
 */
#include <bus/bus.h>
#include <err.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include <unistd.h>

enum {
    SEGMENTS = 4,
    SEGMENT_RECORDS = 3,
    LAP_RECORDS = (SEGMENTS + 1) * SEGMENT_RECORDS,
    ROLL_BYTES = (1 << 20) - 200, /* a loan of this size fits only into an empty segment */
    PAGE_BYTES = 4096,
    POLL_MS = 60000,
};

static const char *topic_name;
static struct bus *bus;
static struct bus_topic *topic;
static int64_t end_offset; /* the main thread's */
static atomic_bool is_done;

static int
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
    return rc;
}

static struct bus_consumer *
open_consumer(const char *reset)
{
    struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    check(bus_config_set(config, "auto.offset.reset", reset));
    check(bus_consumer_open(bus, config, &consumer));
    bus_config_free(&config);
    struct bus_assignment assignment = {.topic = topic_name, .offset = BUS_OFFSET_END};
    check(bus_assign(consumer, &assignment, 1));
    return consumer;
}

/* Writes the offset to every `stride` bytes of a value, in a loan of `capacity` bytes. */
static void
write_record(size_t capacity, size_t size, size_t stride)
{
    struct bus_loan loan;
    struct bus_delivery delivery;
    check(bus_loan_begin(topic, &(struct bus_message){.value_size = capacity}, &loan));
    for (size_t at = 0; at < size; at += stride)
        memcpy((char *)loan.value + at, &end_offset, sizeof end_offset);
    loan.value_size = size;
    check(bus_loan_commit(&loan, &delivery));
    if (delivery.offset != end_offset++)
        errx(1, "a record got offset %lld", (long long)delivery.offset);
}

static bool
is_intact(const struct bus_record *record, size_t stride)
{
    bool intact = record->value_size > 0;
    for (size_t at = 0; at < record->value_size; at += stride)
        intact &= memcmp((const char *)record->value + at, &record->offset, 8) == 0;
    return intact;
}

static void
expect_intact(const struct bus_record *record, size_t stride, const char *when)
{
    if (!is_intact(record, stride))
        errx(1, "record %lld is torn or foreign %s", (long long)record->offset, when);
}

/*
 * Rolls after every few small records, so that a lap is quick. With only two sizes, an old batch
 * often starts exactly at the end of the log.
 */
static void
write_small(int count)
{
    for (int i = 0; i < count; i++) {
        size_t size = end_offset % 7 < 4 ? 256 : 2048;
        write_record(end_offset % SEGMENT_RECORDS == 0 ? ROLL_BYTES : size, size, 8);
    }
}

static struct bus_record
read_one(struct bus_consumer *consumer)
{
    struct bus_record record;
    if (check(bus_poll(consumer, &record, 1, POLL_MS)) != 1)
        errx(1, "no record arrived");
    return record;
}

/* Keeps returning to the oldest record, which busd is about to recycle. */
static void *
chase_log_start(void *consumer)
{
    for (unsigned polls = 0; !atomic_load(&is_done); polls++) {
        struct bus_record records[2];
        if (polls % 4 == 0)
            check(bus_seek(consumer, topic_name, 0, BUS_OFFSET_BEGINNING));
        int count = check(bus_poll(consumer, records, 2, 10));
        sched_yield(); /* lets the writer and busd run while the records are in use */
        for (int i = 0; i < count; i++)
            expect_intact(&records[i], 8, "at the start of the log");
    }
    return NULL;
}

static void
run_laps(long count)
{
    struct bus_consumer *consumer = open_consumer("none"), *chaser = open_consumer("earliest");
    pthread_t thread;
    pthread_create(&thread, NULL, chase_log_start, chaser);
    write_small(LAP_RECORDS);
    for (long lap = 0; lap < count; lap++) {
        int64_t offset = end_offset - 1 - lap % (2 * SEGMENT_RECORDS);
        check(bus_seek(consumer, topic_name, 0, offset));
        struct bus_record record = read_one(consumer);
        if (record.offset != offset)
            errx(1, "read %lld instead of %lld", (long long)record.offset, (long long)offset);
        write_small(LAP_RECORDS + (int)(lap % 2));
        expect_intact(&record, 8, "after a lap");
        if (bus_poll(consumer, &record, 1, POLL_MS) != -BUS_ERR_OFFSET_OUT_OF_RANGE)
            errx(1, "the reader was not told that it was overtaken in lap %ld", lap);
    }
    atomic_store(&is_done, true);
    pthread_join(thread, NULL);
    bus_consumer_close(&chaser, -1);
    bus_consumer_close(&consumer, -1);
}

static void *
release_hold(void *hold)
{
    bus_hold_release(hold);
    return NULL;
}

static void
run_hold(void)
{
    write_small(LAP_RECORDS); /* the value at offset 0 is all zeros, like a file that is freed */
    struct bus_consumer *consumer = open_consumer("latest");
    struct bus_hold *hold;
    write_small(1);
    struct bus_record record = read_one(consumer);
    check(bus_record_hold(consumer, &record, &hold));
    for (int i = 0; i < 3 * LAP_RECORDS; i++) {
        write_small(1);
        read_one(consumer);
    }
    expect_intact(&record, 8, "while it is held");
    int status, go[2];
    pid_t child = pipe(go) == 0 ? fork() : -1;
    if (child == 0)
        _exit(close(go[1]) == 0 && read(go[0], &status, 1) == 0 && is_intact(&record, 8) ? 0 : 1);
    pthread_t thread;
    pthread_create(&thread, NULL, release_hold, &hold);
    for (int i = 0; i < 3 * LAP_RECORDS; i++) {
        write_small(1);
        read_one(consumer);
    }
    pthread_join(thread, NULL);
    write_small(2 * LAP_RECORDS);
    close(go[1]);
    if (waitpid(child, &status, 0) != child || status != 0)
        errx(1, "a record changed in a child after the parent had released it");
    bus_consumer_close(&consumer, -1);
}

static long
count_faults(void)
{
    struct rusage usage;
    getrusage(RUSAGE_THREAD, &usage);
    return usage.ru_minflt + usage.ru_majflt;
}

/* A segment must hold exactly one frame. */
static void
run_faults(size_t bytes)
{
    struct bus_consumer *consumer = open_consumer("none");
    for (int lap = 0; lap < 3; lap++) {
        long before = count_faults();
        for (int frame = 0; frame < SEGMENTS; frame++) {
            write_record(bytes, bytes, PAGE_BYTES);
            struct bus_record record = read_one(consumer);
            expect_intact(&record, PAGE_BYTES, "in a frame");
        }
        long faults = count_faults() - before;
        printf("%ld\n", faults);
    }
    bus_consumer_close(&consumer, -1);
}

int
main(int argc, char **argv)
{
    if (argc != 5)
        errx(2, "wrong number of arguments; see the comment at the top of recycler.c");
    struct bus_producer *producer;
    topic_name = argv[2];
    setenv("BUS_SOCKET", argv[1], 1);
    check(bus_open(NULL, &bus));
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, topic_name, &topic));
    if (strcmp(argv[3], "laps") == 0)
        run_laps(strtol(argv[4], NULL, 10));
    else if (strcmp(argv[3], "hold") == 0)
        run_hold();
    else
        run_faults((size_t)strtol(argv[4], NULL, 10));
    check(bus_producer_close(&producer, POLL_MS));
    bus_close(&bus);
    return 0;
}
