/* SPDX-License-Identifier: Apache-2.0
 * Measures the latency from a producer to a sleeping consumer in another process, at a fixed rate.
 *
 *     client shmbus|zeromq|redis SOCKET RATE SECONDS
 *
 * The producer follows a schedule, and a record's latency begins at the time when it was due. If
 * it began at the call, a send that blocks would hide its delay from all the records after it.
 *
 * The program prints the p50 and the p99 in microseconds, or nothing if the system cannot keep up
 * with the rate. run.py starts the servers, and client.py does the same from Python.
 */
#include <bus/bus.h>
#include <hiredis/hiredis.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <zmq.h>

enum {
    VALUE_BYTES = 100, /* a value begins with the time at which it was due */
    POLL_RECORDS = 500,
    SECOND_NS = 1000 * 1000 * 1000,
    SPIN_NS = 200 * 1000, /* a sleep may end this late, so the producer spins for the last part */
    WARM_UP_SECONDS = 1,
};

enum role { PRODUCER, CONSUMER };

/* A messaging system, used in the plain way and with its client's default settings. */
struct system {
    const char *name;
    void (*open)(const char *path, enum role role);
    void (*send)(const char *value);
    void (*receive)(void); /* waits for at least one value, and passes each to record_latency() */
};

static const char stream_name[] = "latency";
static int64_t *latencies_ns;
static int64_t received, total;

static void
require(bool is_ok, const char *reason)
{
    if (is_ok)
        return;
    fprintf(stderr, "latency client: %s\n", reason);
    exit(1);
}

static int64_t
now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void
record_latency(const void *value)
{
    int64_t due_ns;
    memcpy(&due_ns, value, sizeof due_ns);
    require(received < total, "the stream has records of another producer");
    latencies_ns[received++] = now_ns() - due_ns;
}

/* ---- shmbus ---- */

static struct bus_topic *topic;
static struct bus_consumer *consumer;

static void
shmbus_check(int rc)
{
    if (rc < 0)
        require(false, bus_error());
}

static void
shmbus_open(const char *path, enum role role)
{
    struct bus *bus;
    setenv("BUS_SOCKET", path, 1);
    shmbus_check(bus_open(NULL, &bus));

    if (role == PRODUCER) {
        struct bus_producer *producer;
        shmbus_check(bus_producer_open(bus, NULL, &producer));
        shmbus_check(bus_producer_topic(producer, stream_name, &topic));
    } else {
        struct bus_assignment from = {.topic = stream_name, .offset = BUS_OFFSET_BEGINNING};
        shmbus_check(bus_consumer_open(bus, NULL, &consumer));
        shmbus_check(bus_assign(consumer, &from, 1));
    }
}

static void
shmbus_send(const char *value)
{
    struct bus_message message = {
        .timestamp_ms = BUS_TIME_NOW, .value = value, .value_size = VALUE_BYTES};
    shmbus_check(bus_send_async(topic, &message));
}

static void
shmbus_receive(void)
{
    struct bus_record records[POLL_RECORDS];
    int count = bus_poll(consumer, records, POLL_RECORDS, -1);
    shmbus_check(count);

    for (int i = 0; i < count; i++)
        record_latency(records[i].value);
}

/* ---- ZeroMQ: PUSH and PULL, which lose nothing, over a Unix socket ---- */

static void *zeromq;

static void
zeromq_check(int rc)
{
    if (rc < 0)
        require(false, zmq_strerror(zmq_errno()));
}

static void
zeromq_open(const char *path, enum role role)
{
    char endpoint[256];
    snprintf(endpoint, sizeof endpoint, "ipc://%s", path);

    zeromq = zmq_socket(zmq_ctx_new(), role == PRODUCER ? ZMQ_PUSH : ZMQ_PULL);
    if (role == PRODUCER)
        zeromq_check(zmq_connect(zeromq, endpoint));
    else
        zeromq_check(zmq_bind(zeromq, endpoint));
}

static void
zeromq_send(const char *value)
{
    zeromq_check(zmq_send(zeromq, value, VALUE_BYTES, 0));
}

static void
zeromq_receive(void)
{
    char value[VALUE_BYTES];
    zeromq_check(zmq_recv(zeromq, value, sizeof value, 0));
    record_latency(value);
}

/* ---- Redis Streams ---- */

static redisContext *redis;

static redisReply *
redis_check(redisReply *reply)
{
    require(reply != NULL, redis->errstr);
    require(reply->type != REDIS_REPLY_ERROR, reply->str);
    return reply;
}

static void
redis_open(const char *path, enum role role)
{
    redis = redisConnectUnix(path);
    require(redis && !redis->err, "cannot connect to Redis");

    /* The other producers do not wait for an acknowledgement either. */
    if (role == PRODUCER)
        redisAppendCommand(redis, "CLIENT REPLY OFF");
}

static void
redis_send(const char *value)
{
    redisAppendCommand(redis, "XADD %s * v %b", stream_name, value, (size_t)VALUE_BYTES);
    for (int is_written = 0; !is_written;)
        require(redisBufferWrite(redis, &is_written) == REDIS_OK, redis->errstr);
}

static void
redis_receive(void)
{
    static char last_id[48] = "0";
    redisReply *reply = redis_check(redisCommand(
        redis, "XREAD COUNT %d BLOCK 0 STREAMS %s %s", POLL_RECORDS, stream_name, last_id));

    /* The reply is [[stream, [[id, [field, value]], ...]]]. */
    redisReply *entries = reply->element[0]->element[1];
    for (size_t i = 0; i < entries->elements; i++)
        record_latency(entries->element[i]->element[1]->element[1]->str);

    redisReply *last = entries->element[entries->elements - 1];
    snprintf(last_id, sizeof last_id, "%s", last->element[0]->str);
    freeReplyObject(reply);
}

/* ---- the measurement ---- */

static const struct system systems[] = {
    {"shmbus", shmbus_open, shmbus_send, shmbus_receive},
    {"zeromq", zeromq_open, zeromq_send, zeromq_receive},
    {"redis", redis_open, redis_send, redis_receive},
};

static void
produce(const struct system *system, int64_t rate)
{
    char value[VALUE_BYTES] = {0};
    int64_t start_ns = now_ns();

    for (int64_t i = 0; i < total; i++) {
        int64_t due_ns = start_ns + i * SECOND_NS / rate;
        int64_t sleep_ns = due_ns - SPIN_NS - now_ns();
        if (sleep_ns > 0)
            nanosleep(&(struct timespec){.tv_nsec = sleep_ns}, NULL);
        while (now_ns() < due_ns)
            continue;

        memcpy(value, &due_ns, sizeof due_ns);
        system->send(value);
    }
}

static int
compare_i64(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

static void
consume(const struct system *system, int64_t rate)
{
    /* Touch the pages now, so that their faults are not part of the latencies. */
    size_t bytes = (size_t)total * sizeof *latencies_ns;
    latencies_ns = malloc(bytes);
    require(latencies_ns != NULL, "out of memory");
    memset(latencies_ns, 1, bytes);

    while (received < total) {
        system->receive();
        if (received > 0 && latencies_ns[received - 1] > SECOND_NS)
            return;
    }

    int64_t *measured = latencies_ns + WARM_UP_SECONDS * rate;
    size_t count = (size_t)(total - WARM_UP_SECONDS * rate);
    qsort(measured, count, sizeof *measured, compare_i64);
    int64_t p50_ns = measured[count / 2], p99_ns = measured[count * 99 / 100];
    printf("%.1f %.1f\n", (double)p50_ns / 1e3, (double)p99_ns / 1e3);
}

int
main(int argc, char **argv)
{
    static const char usage[] = "usage: client shmbus|zeromq|redis SOCKET RATE SECONDS";
    require(argc == 5, usage);

    const struct system *system = NULL;
    for (size_t i = 0; i < sizeof systems / sizeof *systems; i++) {
        if (strcmp(argv[1], systems[i].name) == 0)
            system = &systems[i];
    }
    int64_t rate = strtol(argv[3], NULL, 10), seconds = strtol(argv[4], NULL, 10);
    require(system && rate > 0 && seconds > 0, usage);
    total = rate * (WARM_UP_SECONDS + seconds);

    pid_t producer = fork();
    require(producer >= 0, "cannot fork");
    if (producer == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        system->open(argv[2], PRODUCER);
        produce(system, rate);

        /* A client library may still be sending the last records. */
        for (;;)
            pause();
    }

    system->open(argv[2], CONSUMER);
    consume(system, rate);

    kill(producer, SIGKILL);
    waitpid(producer, NULL, 0);
    return 0;
}
