/* SPDX-License-Identifier: Apache-2.0
 * Measures the TCP listener with librdkafka clients, default batching and acks=1: produce and
 * consume rates, and busd's CPU usage. The baselines are a bare loopback TCP connection, and the
 * same producer with a broker that discards all records. It first measures the round trip of a
 * hand-built one-record request with acks=1, against a TCP ping-pong of the same bytes.
 *
 * The client runs on one CPU and the server on the others. librdkafka allocates each record in one
 * thread and frees it in another, which takes three quarters of its time if their CPUs are far
 * apart.
 *
 *     bench_kafka PORT BUSD_PID [SECONDS [ACKS]]
 *
 * The topics bench-kafka-100, bench-kafka-1024 and bench-kafka-trip must exist, be empty and have
 * one partition each.
 */
#include "base/bytes.h"
#include "bench/lib/kafka_sink.h"
#include "record/builder.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <librdkafka/rdkafka.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    PRODUCE_BATCH_RECORDS = 1000, /* per call of librdkafka */
    STREAM_BYTES = 1 << 20,       /* per write of the bare stream */
    TRIPS = 20000,
    RESPONSE_BYTES = 64, /* size of a Produce response */
    FRAME_BYTES_MAX = 512,
    PAGE_BYTES = 4096,
    WARM_CHUNK_BYTES = 1 << 20,
};

struct broker {
    uint16_t port;
    pid_t pid;
};

/* Half of this covers what the four producers write per second of run time. */
static const double WARM_BYTES_PER_S = 3e9;

static struct broker busd;
static double seconds = 3;
static const char *acks = "1";
static double bare_tcp; /* loopback bytes per second, measured before each size */

static double
now_s(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void
fail(const char *what, const char *why)
{
    fprintf(stderr, "bench_kafka: %s: %s\n", what, why);
    exit(1);
}

/** Returns the CPU time that a broker has used, in seconds. */
static double
cpu_s(const struct broker *broker)
{
    char path[64], line[1024];
    unsigned long user = 0, kernel = 0;
    snprintf(path, sizeof path, "/proc/%d/stat", (int)broker->pid);
    FILE *file = fopen(path, "r");
    if (!file || !fgets(line, sizeof line, file))
        fail(path, "cannot read the file; is this the pid of busd?");
    fclose(file);
    const char *at = strrchr(line, ')');
    if (!at ||
        sscanf(at + 2, "%*c %*d %*d %*d %*d %*d %*u %*u %*u %*u %*u %lu %lu", &user, &kernel) != 2)
        fail(path, "unexpected format");
    return (double)(user + kernel) / (double)sysconf(_SC_CLK_TCK);
}

/* ---- CPU placement --------------------------------------------------------------------------- */

static cpu_set_t all_cpus, client_cpus, broker_cpus;

static void
set_affinity(pid_t pid, const cpu_set_t *cpus)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/task", (int)pid);
    DIR *threads = opendir(path);
    for (struct dirent *entry; threads && (entry = readdir(threads));) {
        pid_t thread = (pid_t)strtol(entry->d_name, NULL, 10);
        if (thread > 0 && sched_setaffinity(thread, sizeof *cpus, cpus) < 0)
            fail("cannot set the CPU affinity", strerror(errno));
    }
    if (threads)
        closedir(threads);
}

static void
release_busd(void)
{
    set_affinity(busd.pid, &all_cpus);
}

static void
divide_cpus(void)
{
    size_t last = CPU_SETSIZE - 1;
    if (sched_getaffinity(0, sizeof all_cpus, &all_cpus) < 0)
        fail("cannot get the CPU affinity", strerror(errno));
    while (!CPU_ISSET(last, &all_cpus))
        last--;
    CPU_SET(last, &client_cpus);
    broker_cpus = all_cpus;
    if (CPU_COUNT(&all_cpus) > 1)
        CPU_CLR(last, &broker_cpus);
    set_affinity(getpid(), &client_cpus);
    set_affinity(busd.pid, &broker_cpus);
    atexit(release_busd);
}

/* ---- Baseline: bare TCP ---------------------------------------------------------------------- */

static int
connect_to(uint16_t to)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(to)};
    int on = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address) < 0)
        fail("connecting", "refused");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return fd;
}

/** Forks a child that runs `serve` until the connection is closed, and connects to it. */
static int
connect_to_child(void (*serve)(int fd))
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t bytes = sizeof address;
    int on = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (bind(fd, (struct sockaddr *)&address, sizeof address) < 0 || listen(fd, 1) < 0 ||
        getsockname(fd, (struct sockaddr *)&address, &bytes) < 0)
        fail("listening", "refused");
    fflush(NULL);
    if (fork() == 0) {
        set_affinity(getpid(), &broker_cpus);
        int client = accept(fd, NULL, NULL);
        setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        serve(client);
        _exit(0);
    }
    close(fd);
    return connect_to(ntohs(address.sin_port));
}

static void
serve_stream(int fd)
{
    char *space = malloc(STREAM_BYTES);
    while (recv(fd, space, STREAM_BYTES, 0) > 0)
        continue;
}

static void
serve_ping(int fd)
{
    char space[FRAME_BYTES_MAX];
    while (recv(fd, space, sizeof space, 0) > 0)
        send(fd, space, RESPONSE_BYTES, 0);
}

/** Returns the bytes per second of a bare connection. */
static double
stream_baseline(void)
{
    char *bytes = calloc(STREAM_BYTES, 1);
    int fd = connect_to_child(serve_stream);
    double start_s = now_s(), sent = 0;
    while (now_s() - start_s < 1) {
        ssize_t n = send(fd, bytes, STREAM_BYTES, 0);
        sent += n > 0 ? (double)n : 0;
    }
    double rate = sent / (now_s() - start_s);
    close(fd);
    wait(NULL);
    free(bytes);
    return rate;
}

/* ---- Throughput ------------------------------------------------------------------------------ */

static void
set(rd_kafka_conf_t *conf, const char *name, const char *value)
{
    char why[256];
    if (rd_kafka_conf_set(conf, name, value, why, sizeof why) != RD_KAFKA_CONF_OK)
        fail(name, why);
}

static rd_kafka_t *
new_client(rd_kafka_type_t type, const struct broker *broker)
{
    char why[256], servers[32];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    snprintf(servers, sizeof servers, "127.0.0.1:%u", broker->port);
    set(conf, "bootstrap.servers", servers);
    if (type == RD_KAFKA_PRODUCER) {
        set(conf, "acks", acks);
        set(conf, "queue.buffering.max.messages", "500000");
    } else {
        set(conf, "queued.min.messages", "1000000");
    }
    rd_kafka_t *client = rd_kafka_new(type, conf, why, sizeof why);
    if (!client)
        fail("librdkafka", why);
    return client;
}

/** The result of one producer or consumer. */
struct result {
    int64_t records;
    double records_per_s;
    double broker_cores;
};

static struct result
make_result(int64_t records, double took_s, double broker_cpu_s)
{
    return (struct result){records, (double)records / took_s, broker_cpu_s / took_s};
}

static void
print_result(const char *what, size_t size, const struct result *f)
{
    double bytes_per_s = f->records_per_s * (double)size;
    printf("%s %5zu B  %5.2f M/s  %6.1f MB/s  %4.2f of bare TCP (%.0f MB/s)  busd %.2f cores", what,
        size, f->records_per_s / 1e6, bytes_per_s / 1e6, bytes_per_s / bare_tcp, bare_tcp / 1e6,
        f->broker_cores);
}

/**
 * Prefaults memory for the log and the producer's queue, because faults that the hypervisor must
 * serve are slower than anything measured here. The hypervisor reclaims free memory within seconds,
 * but only in blocks of 2 MiB, so every other MiB stays mapped until the next call.
 */
static void
warm(void)
{
    static uint8_t *area;
    size_t bytes = (size_t)(seconds * WARM_BYTES_PER_S);
    if (area)
        munmap(area, bytes);
    area = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (area == MAP_FAILED)
        fail("memory", "not enough for a run of this length");
    madvise(area, bytes, MADV_NOHUGEPAGE);
    for (size_t at = 0; at < bytes; at += PAGE_BYTES)
        area[at] = 1;
    for (size_t at = 0; at + WARM_CHUNK_BYTES <= bytes; at += 2 * WARM_CHUNK_BYTES)
        madvise(area + at, WARM_CHUNK_BYTES, MADV_DONTNEED);
}

/**
 * Runs one producer. With `flags` 0, librdkafka borrows the values, as in rdkafka_performance;
 * otherwise it copies them.
 */
static struct result
produce(const struct broker *broker, const char *name, size_t size, int flags)
{
    static rd_kafka_message_t messages[PRODUCE_BATCH_RECORDS];
    rd_kafka_t *client = new_client(RD_KAFKA_PRODUCER, broker);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    char *value = malloc(size);
    memset(value, 'v', size);
    double start_s = now_s(), before_s = cpu_s(broker);
    int64_t count = 0;
    while (now_s() - start_s < seconds) {
        for (int i = 0; i < PRODUCE_BATCH_RECORDS; i++)
            messages[i] = (rd_kafka_message_t){.payload = value, .len = size};
        int n = rd_kafka_produce_batch(topic, 0, flags, messages, PRODUCE_BATCH_RECORDS);
        count += n;
        if (n < PRODUCE_BATCH_RECORDS)
            rd_kafka_poll(client, 1);
    }
    if (rd_kafka_flush(client, 60000) != RD_KAFKA_RESP_ERR_NO_ERROR)
        fail("flushing", "some records were not delivered");
    struct result result = make_result(count, now_s() - start_s, cpu_s(broker) - before_s);
    free(value);
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(client);
    return result;
}

static void
count_one(rd_kafka_message_t *message, void *context)
{
    int64_t *got = context;
    *got += message->err == RD_KAFKA_RESP_ERR_NO_ERROR;
}

static struct result
consume(const char *name, int64_t count)
{
    rd_kafka_t *client = new_client(RD_KAFKA_CONSUMER, &busd);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, name, NULL);
    int64_t early = 0, got = 0;
    if (rd_kafka_consume_start(topic, 0, RD_KAFKA_OFFSET_BEGINNING) < 0)
        fail("consuming", rd_kafka_err2str(rd_kafka_last_error()));
    /* Like rdkafka_performance, start at the first record: the client idles for 0.5 s before it. */
    while (early == 0)
        rd_kafka_consume_callback(topic, 0, 1000, count_one, &early);
    double start_s = now_s(), before_s = cpu_s(&busd);
    while (early + got < count)
        rd_kafka_consume_callback(topic, 0, 1000, count_one, &got);
    struct result result = make_result(got, now_s() - start_s, cpu_s(&busd) - before_s);
    rd_kafka_consume_stop(topic, 0);
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(client);
    return result;
}

/** Produces to a sink and then to busd. Returns the number of records written to busd. */
static int64_t
produce_to_sink_and_busd(const char *what, const char *name, size_t size, int flags)
{
    struct broker sink;
    sink.pid = kafka_sink_start(name, &sink.port);
    if (sink.pid < 0)
        fail("cannot start the sink", strerror(errno));
    set_affinity(sink.pid, &broker_cpus);
    struct result discarded = produce(&sink, name, size, flags);
    kill(sink.pid, SIGKILL);
    waitpid(sink.pid, NULL, 0);
    struct result written = produce(&busd, name, size, flags);
    print_result(what, size, &written);
    printf("  %.2f of the rate into a sink (%.1f MB/s, %.2f cores)\n",
        written.records_per_s / discarded.records_per_s,
        discarded.records_per_s * (double)size / 1e6, discarded.broker_cores);
    return written.records;
}

static void
throughput(const char *name, size_t size)
{
    warm();
    bare_tcp = stream_baseline();
    int64_t count = produce_to_sink_and_busd("produce nocopy", name, size, 0);
    count += produce_to_sink_and_busd("produce copy  ", name, size, RD_KAFKA_MSG_F_COPY);
    struct result read = consume(name, count);
    print_result("consume       ", size, &read);
    putchar('\n');
}

/* ---- Round trip ------------------------------------------------------------------------------ */

static int
by_value(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

static void
put_text(struct buf *out, const char *text)
{
    uint8_t length[2];
    bytes_put_i16(length, (int16_t)strlen(text));
    buf_put(out, length, sizeof length);
    buf_put(out, text, strlen(text));
}

static void
put_i32(struct buf *out, int32_t value)
{
    uint8_t bytes[4];
    bytes_put_i32(bytes, value);
    buf_put(out, bytes, sizeof bytes);
}

/** Builds a Produce v3 request with one record of 100 bytes. */
static void
make_request(struct buf *out)
{
    static const uint8_t head[] = {0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1};
    static const uint8_t wants_one_ack[] = {0xff, 0xff, 0, 1};
    static uint8_t value[100];
    struct batch_builder builder;
    struct builder_record record = {
        .ts = 1, .key_bytes = -1, .value = value, .value_bytes = sizeof value};
    const void *batch;
    size_t bytes = 0;
    if (builder_init(&builder, 4096, 4096) < 0 || builder_append(&builder, &record) != BUILDER_OK ||
        builder_finish(&builder, &batch, &bytes) < 0)
        fail("round trip", "cannot build the batch");
    buf_put(out, head, sizeof head);
    put_text(out, "bench");
    buf_put(out, wants_one_ack, sizeof wants_one_ack);
    put_i32(out, 30000);
    put_i32(out, 1);
    put_text(out, "bench-kafka-trip");
    put_i32(out, 1);
    put_i32(out, 0);
    put_i32(out, (int32_t)bytes);
    buf_put(out, batch, bytes);
    bytes_put_u32(out->data, (uint32_t)(out->length - 4));
    builder_fini(&builder);
}

/** Measures TRIPS round trips, in sorted microseconds. Assumes that a response takes one read. */
static void
measure_trips(int fd, const struct buf *request, double took_us[TRIPS])
{
    char response[FRAME_BYTES_MAX];
    for (int i = 0; i < TRIPS; i++) {
        double start_s = now_s();
        if (send(fd, request->data, request->length, 0) != (ssize_t)request->length ||
            recv(fd, response, sizeof response, 0) <= 0)
            fail("round trip", "the connection was closed");
        took_us[i] = (now_s() - start_s) * 1e6;
    }
    qsort(took_us, TRIPS, sizeof *took_us, by_value);
    close(fd);
}

static void
round_trip(void)
{
    static double baseline_us[TRIPS], took_us[TRIPS];
    struct buf request;
    buf_init(&request);
    make_request(&request);
    measure_trips(connect_to_child(serve_ping), &request, baseline_us);
    wait(NULL);
    measure_trips(connect_to(busd.port), &request, took_us);
    printf("round trip acks=1  p50 %.1f us  p99 %.1f us  %.2f of TCP ping-pong (p50 %.1f us)\n",
        took_us[TRIPS / 2], took_us[TRIPS - TRIPS / 100],
        took_us[TRIPS / 2] / baseline_us[TRIPS / 2], baseline_us[TRIPS / 2]);
    buf_fini(&request);
}

int
main(int argc, char **argv)
{
    if (argc < 3)
        fail("usage", "bench_kafka PORT BUSD_PID [SECONDS [ACKS]]");
    busd.port = (uint16_t)strtoul(argv[1], NULL, 10);
    busd.pid = (pid_t)strtol(argv[2], NULL, 10);
    if (argc > 3)
        seconds = strtod(argv[3], NULL);
    if (argc > 4)
        acks = argv[4];
    divide_cpus();
    round_trip();
    throughput("bench-kafka-100", 100);
    throughput("bench-kafka-1024", 1024);
    return 0;
}
