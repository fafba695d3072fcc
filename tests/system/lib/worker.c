/* SPDX-License-Identifier: Apache-2.0
 * A producer or consumer for system tests. It prints one line per event, and checker.py validates
 * the resulting history.
 *
 *   worker produce SOCKET TOPIC ID COUNT [name=value…]   sends synchronously
 *   worker stream  SOCKET TOPIC ID COUNT [name=value…]   sends asynchronously
 *   worker consume SOCKET TOPIC ID COUNT [name=value…]   consumes with manual assignment
 *   worker group   SOCKET TOPIC ID COUNT [name=value…]   consumes as a member of group.id; prints
 *                                                        "assigned|revoked|lost PARTITION OFFSET",
 *                                                        and "epoch NUMBER" before the first
 *                                                        record of each member epoch
 *   worker loan    SOCKET TOPIC ID 1     [name=value…]   takes a loan, prints "lent", and commits
 *                                                        it after reading an input line
 *   worker script  SOCKET TOPIC ID 0     [name=value…]   sends the records described by its input
 *   worker cut     SOCKET TOPIC PARTITION OFFSET         deletes the records before OFFSET; prints
 *                                                        "start OFFSET"
 *   worker link    SOCKET TOPIC ID 0                     prints "connected" and "disconnected"
 *
 * With COUNT 0, the worker runs until SIGTERM. name=value is a libbus setting or one of:
 *
 *   worker.partition=N     the partition; -1 produces by key, or consumes all partitions
 *   worker.size=BYTES      the maximum value size
 *   worker.pause_us=US     produce: the pause between records, which keeps the history short
 *   worker.stop_in=SEQ     produce: stop (SIGSTOP) while libbus copies a value into the log, once,
 *                          for the first record from SEQ on that takes the short path
 *   worker.from=OFFSET     consume: the start offset
 *   worker.give_up_ms=MS   consume: exit after this long without a record
 *   worker.commit_ms=MS    group: commit after a record this often; prints
 *                          "commit PARTITION OFFSET" if the coordinator acknowledges it
 *   worker.on_corruption=N consume: after CORRUPT_MESSAGE, 0 exits, 1 polls again, and 2 seeks one
 *                          offset ahead in worker.partition and prints "skip PARTITION OFFSET"
 *   worker.loan_spare=N    script: send each value in a loan that is N bytes too large
 *   worker.opened_fd=FD    a descriptor to close when bus_open() has returned
 *
 * Each script line is a record: TIMESTAMP KEY VALUE [NAME VALUE]…, with bytes in hexadecimal, "-"
 * for null and "." for empty. An empty line flushes the producer, which starts a new batch.
 *
 * A value is "ID SEQ LENGTH CRC" plus padding. The CRC covers the whole value, to detect torn
 * writes. A producer prints "send ID SEQ", then "ack ID SEQ PARTITION OFFSET" or "fail ID SEQ
 * ERROR". A consumer prints "read PARTITION OFFSET ID SEQ", "torn PARTITION OFFSET" or "error ERROR
 * TEXT", and on exit its position as "end PARTITION OFFSET".
 */
#include "record/crc32c.h"
#include "shm/lock.h"

#include <bus/bus.h>
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum {
    VALUE_BYTES_MAX = 1 << 20,
    VALUE_BYTES_MIN = 64,
    RECORDS_MAX = 512,
    HEADERS_MAX = 16,
    POLL_MS = 100,
    FLUSH_MS = 120000,
};

static volatile sig_atomic_t stopping;

static struct {
    const char *topic;
    int id;
    long count;
    long partition;
    long size;
    long from;
    long idle_timeout_ms;
    long pause_us;
    long commit_ms;
    long on_corruption;
    long loan_spare;
    long stop_in;
    long opened_fd;
    struct bus_config *config;
} options = {.partition = -1,
    .size = 200,
    .from = BUS_OFFSET_BEGINNING,
    .idle_timeout_ms = -1,
    .loan_spare = -1,
    .stop_in = -1,
    .opened_fd = -1};

static void
on_term(int number)
{
    (void)number;
    stopping = 1;
}

_Noreturn static void
die(const char *what)
{
    printf("error %s: %s\n", what, bus_error());
    exit(1);
}

static bool
set_worker_option(const char *text)
{
    static const struct {
        const char *name;
        long *value;
    } own[] = {{"worker.partition=", &options.partition}, {"worker.size=", &options.size},
        {"worker.from=", &options.from}, {"worker.give_up_ms=", &options.idle_timeout_ms},
        {"worker.commit_ms=", &options.commit_ms}, {"worker.pause_us=", &options.pause_us},
        {"worker.on_corruption=", &options.on_corruption},
        {"worker.loan_spare=", &options.loan_spare}, {"worker.stop_in=", &options.stop_in},
        {"worker.opened_fd=", &options.opened_fd}};
    for (size_t i = 0; i < sizeof own / sizeof own[0]; i++) {
        size_t length = strlen(own[i].name);
        if (strncmp(text, own[i].name, length) == 0) {
            *own[i].value = strtol(text + length, NULL, 10);
            return true;
        }
    }
    return false;
}

static void
set_option(const char *text)
{
    char name[128];
    const char *equals = strchr(text, '=');
    if (set_worker_option(text))
        return;

    if (!equals || (size_t)(equals - text) >= sizeof name)
        die("an argument is not name=value");
    memcpy(name, text, (size_t)(equals - text));
    name[equals - text] = '\0';
    if (bus_config_set(options.config, name, equals + 1) < 0)
        die(text);
}

/* The size depends only on `seq`. It varies so that batches do not line up by accident. */
static size_t
value_fill(char *value, long seq)
{
    size_t span = options.size > VALUE_BYTES_MIN ? (size_t)(options.size - VALUE_BYTES_MIN) : 1;
    size_t size = VALUE_BYTES_MIN + (size_t)seq * 7919 % span;
    memset(value, 'a' + (int)(seq % 26), size);
    int used = snprintf(value, size, "%d %ld %zu 00000000", options.id, seq, size);
    value[used] = ' ';

    uint32_t crc = crc32c(value, size);
    snprintf(value + used - 8, 9, "%08" PRIx32, crc);
    value[used] = ' ';
    return size;
}

static bool
value_check(const void *bytes, size_t size, int *id, long *seq)
{
    static char copy[VALUE_BYTES_MAX + 1];
    size_t declared_size;
    uint32_t crc;
    int at = 0;
    if (size > VALUE_BYTES_MAX)
        return false;

    memcpy(copy, bytes, size);
    copy[size] = '\0';
    if (sscanf(copy, "%d %ld %zu %n%" SCNx32, id, seq, &declared_size, &at, &crc) != 4 ||
        declared_size != size)
        return false;

    memset(copy + at, '0', 8);
    return crc32c(copy, size) == crc;
}

/* Uses ppoll() without descriptors, so that a signal ends the pause early. */
static void
pause_between_records(void)
{
    struct timespec pause = {
        .tv_sec = options.pause_us / 1000000, .tv_nsec = options.pause_us % 1000000 * 1000};
    if (options.pause_us > 0)
        ppoll(NULL, 0, &pause, NULL);
}

static void
open_topic(struct bus *bus, struct bus_producer **producer, struct bus_topic **topic)
{
    if (bus_producer_open(bus, options.config, producer) < 0 ||
        bus_producer_topic(*producer, options.topic, topic) < 0)
        die("open a producer");
}

/* Prints the "send" line and returns message `seq`, which is valid until the next call. */
static struct bus_message
next_message(long seq)
{
    static char key[32], value[VALUE_BYTES_MAX];
    size_t size = value_fill(value, seq);
    int key_size = snprintf(key, sizeof key, "%d-%ld", options.id, seq % 17);
    printf("send %d %ld\n", options.id, seq);
    return (struct bus_message){.partition = (int32_t)options.partition,
        .has_partition = true,
        .key = key,
        .key_size = (size_t)key_size,
        .value = value,
        .value_size = size,
        .opaque = (void *)(intptr_t)seq};
}

static bool
should_send(long seq)
{
    return !stopping && (options.count == 0 || seq < options.count);
}

static void *trapped; /* VALUE_BYTES_MAX bytes */
static volatile sig_atomic_t has_stopped;

static void
on_trap(int number)
{
    (void)number;
    signal(SIGSEGV, SIG_DFL);
    /* The general path reads the value before it takes the append lock. */
    if (shm_lock_self.head && shm_lock_has_pending(shm_lock_self.head)) {
        has_stopped = 1;
        raise(SIGSTOP);
    }
    mprotect(trapped, VALUE_BYTES_MAX, PROT_READ);
}

/* Moves the value to memory whose first access calls on_trap(). */
static void
trap_value(struct bus_message *message)
{
    trapped = mmap(NULL, VALUE_BYTES_MAX, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (trapped == MAP_FAILED)
        die("map memory");
    message->value = memcpy(trapped, message->value, message->value_size);

    sigaction(SIGSEGV, &(struct sigaction){.sa_handler = on_trap}, NULL);
    mprotect(trapped, VALUE_BYTES_MAX, PROT_NONE);
}

static void
produce(struct bus *bus)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    open_topic(bus, &producer, &topic);

    for (long seq = 0; should_send(seq); seq++) {
        struct bus_delivery delivery;
        struct bus_message message = next_message(seq);
        if (options.stop_in >= 0 && seq >= options.stop_in && !has_stopped)
            trap_value(&message);

        int rc = bus_send(topic, &message, &delivery);
        if (rc < 0)
            printf("fail %d %ld %s %s\n", options.id, seq, bus_err_name(rc), bus_error());
        else
            printf("ack %d %ld %d %" PRId64 "\n", options.id, seq, (int)delivery.partition,
                delivery.offset);
        pause_between_records();
    }
    bus_producer_close(&producer, 10000);
}

/* ---- stream ---------------------------------------------------------------------------------- */

static void
on_delivered(void *context, void *opaque, const struct bus_delivery *delivery)
{
    long seq = (long)(intptr_t)opaque;
    (void)context;
    if (delivery->error < 0)
        printf("fail %d %ld %s\n", options.id, seq, bus_err_name(delivery->error));
    else
        printf("ack %d %ld %d %" PRId64 "\n", options.id, seq, (int)delivery->partition,
            delivery->offset);
}

static void
stream(struct bus *bus)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    open_topic(bus, &producer, &topic);
    bus_producer_on_delivery(producer, on_delivered, NULL);

    for (long seq = 0; should_send(seq); seq++) {
        struct bus_message message = next_message(seq);
        if (bus_send_async(topic, &message) < 0)
            printf("fail %d %ld %s\n", options.id, seq, bus_error());
        pause_between_records();
    }
    bus_producer_close(&producer, FLUSH_MS);
}

/* ---- script ---------------------------------------------------------------------------------- */

/* Decodes a hexadecimal word in place. Returns NULL for "-". */
static char *
unhex(char *word, size_t *size)
{
    *size = 0;
    if (strcmp(word, "-") == 0)
        return NULL;
    for (const char *at = word; at[0] && at[1]; at += 2) {
        char digits[3] = {at[0], at[1], '\0'};
        word[(*size)++] = (char)strtol(digits, NULL, 16);
    }
    return word;
}

static void
send_as_loan(struct bus_topic *topic, const struct bus_message *message)
{
    struct bus_message frame = *message;
    struct bus_loan loan;
    frame.value = NULL;
    frame.value_size += (size_t)options.loan_spare;
    if (bus_loan_begin(topic, &frame, &loan) < 0)
        die("take a loan");

    memset(loan.value, 0xff, loan.value_size);
    memcpy(loan.value, message->value, message->value_size);
    loan.value_size = message->value_size;
    if (bus_loan_commit(&loan, NULL) < 0)
        die("commit a loan");
}

static void
script_record(struct bus_topic *topic, char *line)
{
    struct bus_header headers[HEADERS_MAX];
    struct bus_message message = {.partition = (int32_t)options.partition,
        .has_partition = true,
        .has_timestamp = true,
        .headers = headers};
    message.timestamp_ms = strtoll(strsep(&line, " "), NULL, 10);
    char *key = strsep(&line, " "), *value = strsep(&line, " "), *name;
    if (!key || !value)
        die("a line of the script is too short");
    message.key = unhex(key, &message.key_size);
    message.value = unhex(value, &message.value_size);

    while (line && message.header_count < HEADERS_MAX && (name = strsep(&line, " ")) && line) {
        struct bus_header *header = &headers[message.header_count++];
        size_t size;
        value = strsep(&line, " ");
        header->key = unhex(name, &size);
        name[size] = '\0';
        header->value = unhex(value, &header->value_size);
    }

    if (options.loan_spare >= 0 && message.value)
        send_as_loan(topic, &message);
    else if (bus_send_async(topic, &message) < 0)
        die("send");
}

static void
script(struct bus *bus)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    char *line = NULL;
    size_t capacity = 0;
    ssize_t length;
    if (bus_producer_open(bus, options.config, &producer) < 0 ||
        bus_producer_topic(producer, options.topic, &topic) < 0)
        die("open a producer");

    while ((length = getline(&line, &capacity, stdin)) > 0) {
        line[length - 1] = '\0';
        if (length > 1)
            script_record(topic, line);
        else if (bus_flush(producer, FLUSH_MS) < 0)
            die("flush");
    }

    free(line);
    if (bus_producer_close(&producer, FLUSH_MS) < 0)
        die("close");
}

/* ---- loan ------------------------------------------------------------------------------------ */

static void
run_loan(struct bus *bus)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_loan loan;
    struct bus_delivery delivery;
    char line[16];
    if (bus_producer_open(bus, options.config, &producer) < 0 ||
        bus_producer_topic(producer, options.topic, &topic) < 0 ||
        bus_loan_begin(topic,
            &(struct bus_message){.has_partition = true, .value_size = (size_t)options.size},
            &loan) < 0)
        die("take a loan");

    value_fill(loan.value, 0);
    memset(loan.value, 'L', loan.value_size); /* invalid on purpose: a consumer reports it */
    printf("lent\n");

    ssize_t got = read(STDIN_FILENO, line, sizeof line);
    (void)got;
    memset(loan.value, 'M', loan.value_size); /* a late write, if the loan was revoked */
    int rc = bus_loan_commit(&loan, &delivery);
    printf("commit %s %s\n", rc < 0 ? bus_err_name(rc) : "NONE", rc < 0 ? bus_error() : "");
    bus_producer_close(&producer, 10000);
}

static void
print_record(const struct bus_record *record)
{
    int id;
    long seq;
    if (record->value && value_check(record->value, record->value_size, &id, &seq))
        printf("read %d %" PRId64 " %d %ld\n", (int)record->partition, record->offset, id, seq);
    else
        printf("torn %d %" PRId64 "\n", (int)record->partition, record->offset);
}

static int
assign(struct bus *bus, struct bus_consumer *consumer)
{
    struct bus_topics *topics;
    struct bus_assignment assignments[256];
    int32_t partitions = 1; /* of each topic that a pattern matches */
    if (options.topic[0] != '^') {
        if (bus_topics_fetch(bus, options.topic, &topics) < 0)
            die("fetch topic metadata");
        partitions = bus_topics_partitions(topics, 0);
        bus_topics_free(&topics);
    }

    int count = 0;
    for (int32_t i = 0; i < partitions && count < 256; i++)
        if (options.partition < 0 || options.partition == i)
            assignments[count++] = (struct bus_assignment){
                .topic = options.topic, .partition = i, .offset = (int64_t)options.from};
    if (bus_assign(consumer, assignments, (size_t)count) < 0)
        die("assign");
    return partitions;
}

static int64_t
now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * INT64_C(1000) + now.tv_nsec / 1000000;
}

/* Reports a failed poll. Returns true if the consumer should continue. */
static bool
handle_poll_error(struct bus_consumer *consumer, int rc)
{
    int32_t partition = (int32_t)options.partition;
    int64_t at;
    printf("error %s %s\n", bus_err_name(rc), bus_error());
    if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return bus_err_retriable(rc);
    if (options.on_corruption != 2)
        return options.on_corruption == 1;

    if (bus_position(consumer, options.topic, partition, &at) < 0)
        return false;
    printf("skip %d %" PRId64 "\n", (int)partition, at);
    return bus_seek(consumer, options.topic, partition, at + 1) == 0;
}

static void
print_rebalance(void *context, struct bus_consumer *consumer, enum bus_rebalance what,
    const struct bus_assignment *assignments, size_t count)
{
    static const char *const words[] = {
        [BUS_ASSIGNED] = "assigned", [BUS_REVOKED] = "revoked", [BUS_LOST] = "lost"};
    (void)context;
    (void)consumer;
    for (size_t i = 0; i < count; i++)
        printf("%s %d %" PRId64 "\n", words[what], (int)assignments[i].partition,
            assignments[i].offset);
}

static void
print_epoch(struct bus_consumer *consumer)
{
    static int32_t last_epoch = -1;
    int32_t epoch = bus_consumer_member(consumer, NULL, 0);
    if (epoch != last_epoch)
        printf("epoch %d\n", (int)epoch);
    last_epoch = epoch;
}

static void
commit_if_due(struct bus_consumer *consumer, const struct bus_record *record)
{
    static int64_t due_ms;
    struct bus_assignment next = {
        .topic = options.topic, .partition = record->partition, .offset = record->offset + 1};
    if (options.commit_ms == 0 || now_ms() < due_ms)
        return;

    if (bus_commit_offsets(consumer, &next, 1, -1) == 0)
        printf("commit %d %" PRId64 "\n", (int)next.partition, next.offset);
    due_ms = now_ms() + options.commit_ms;
}

static int32_t
subscribe(struct bus_consumer *consumer)
{
    bus_consumer_on_rebalance(consumer, print_rebalance, NULL);
    if (bus_subscribe(consumer, &options.topic, 1) < 0)
        die("subscribe");
    return 0;
}

static void
consume(struct bus *bus, bool in_group)
{
    static struct bus_record records[RECORDS_MAX];
    struct bus_consumer *consumer;
    if (bus_consumer_open(bus, options.config, &consumer) < 0)
        die("open a consumer");
    int32_t partitions = in_group ? subscribe(consumer) : assign(bus, consumer);

    int64_t last_ms = now_ms();
    for (long seen = 0; !stopping && (options.count == 0 || seen < options.count);) {
        long left = options.count == 0 ? RECORDS_MAX : options.count - seen;
        int got =
            bus_poll(consumer, records, left < RECORDS_MAX ? (int)left : RECORDS_MAX, POLL_MS);
        if (got < 0 && !handle_poll_error(consumer, got))
            break;

        if (got > 0 && in_group)
            print_epoch(consumer);
        for (int i = 0; i < got; i++)
            print_record(&records[i]);
        if (got > 0 && in_group)
            commit_if_due(consumer, &records[got - 1]);

        seen += got > 0 ? got : 0;
        if (got != 0) { /* skipping corrupt data offset by offset can take long */
            last_ms = now_ms();
        } else if (options.idle_timeout_ms >= 0 && now_ms() - last_ms > options.idle_timeout_ms) {
            break;
        }
    }

    for (int32_t i = 0; i < partitions; i++) {
        int64_t position;
        if (bus_position(consumer, options.topic, i, &position) == 0)
            printf("end %d %" PRId64 "\n", (int)i, position);
    }
    bus_consumer_close(&consumer, -1);
}

static void
delete_records(struct bus *bus)
{
    int64_t start;
    if (bus_records_delete(bus, options.topic, (int32_t)options.id, options.count, &start) < 0)
        die("delete records");
    printf("start %" PRId64 "\n", start);
}

/** Prints each change of the connection state. Checks once per millisecond, to save CPU time. */
static void
watch_connection(struct bus *bus)
{
    bool connected = false;
    for (; !stopping; poll(NULL, 0, 1)) {
        if (bus_connected(bus) == connected)
            continue;
        connected = !connected;
        puts(connected ? "connected" : "disconnected");
    }
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    if (argc < 6) {
        fprintf(stderr, "worker: too few arguments; see the comment at the top of worker.c\n");
        return 2;
    }

    setvbuf(stdout, NULL, _IOLBF, 0);
    signal(SIGTERM, on_term);

    options.topic = argv[3];
    options.id = (int)strtol(argv[4], NULL, 10);
    options.count = strtol(argv[5], NULL, 10);
    options.config = bus_config_new();
    if (bus_config_set(options.config, "socket.path", argv[2]) < 0)
        die("set socket.path");
    for (int i = 6; i < argc; i++)
        set_option(argv[i]);

    if (bus_open(options.config, &bus) < 0)
        die("open the bus");
    if (options.opened_fd >= 0)
        close((int)options.opened_fd);

    if (strcmp(argv[1], "produce") == 0)
        produce(bus);
    else if (strcmp(argv[1], "stream") == 0)
        stream(bus);
    else if (strcmp(argv[1], "loan") == 0)
        run_loan(bus);
    else if (strcmp(argv[1], "script") == 0)
        script(bus);
    else if (strcmp(argv[1], "cut") == 0)
        delete_records(bus);
    else if (strcmp(argv[1], "link") == 0)
        watch_connection(bus);
    else
        consume(bus, strcmp(argv[1], "group") == 0);

    bus_close(&bus);
    bus_config_free(&options.config);
    return 0;
}
