/* SPDX-License-Identifier: Apache-2.0
 * Measures one workload on one system. run.py starts the server, and client.py is for Python.
 *
 *     client SYSTEM ADDRESS WORKLOAD NUMBER SECONDS
 *
 *     latency RATE    from a producer to a consumer, at RATE records a second
 *     busy RATE       the same, with a producer that spins instead of sleeping
 *     64k READERS     from the loan of a frame of 64 KiB until a reader has read it, 1000 a second
 *     4m READERS      the same for frames of 4 MiB, 50 a second
 *     stream COUNT    the rate at a consumer, whose producer writes COUNT records at a time
 *     lossless COUNT  the rate at a subscriber for which its publisher waits; a gap is a failure
 *     delay RATE      like latency, to a subscriber that gets only new records
 *     flood COUNT     the rate at such a subscriber, counted in COUNTs; the sender never waits
 *     write COUNT     writing COUNT records, until they are acknowledged
 *     threads COUNT   writing one record, in each of COUNT threads of one process
 *     read COUNT      reading a backlog of COUNT records once, however long that takes
 *     work COUNT      taking one job at a time from a backlog of COUNT
 *     call CALLERS    a request and its reply, with one server and CALLERS processes
 *     paced PAUSE     such calls from one process, which sleeps for PAUSE microseconds before each
 *     get KEYS        reading one value from a table of KEYS keys
 *     open KEYS       opening such a table, and reading one value
 *
 * In a cluster, ADDRESS is that of the broker of the processes that receive or serve, a comma, and
 * that of the broker of those that send or call. The environment may have these variables:
 *
 *     BENCH_BYTES         the size of a value
 *     BENCH_UID           the user and group to which the senders and callers change from root
 *     BENCH_USERS         if set, each further caller has the next user
 *     BENCH_RECEIVER_UID  the user and group of the other processes
 *     BENCH_SERVER_PIDS   the processes whose CPU time is measured, separated by spaces
 *
 * The workload runs for SECONDS, after a warm-up of a quarter of that. The output is a JSON object
 * with "rate" (a second), and "p50", "p99" and "server_cpu" for one record (in microseconds), as
 * far as they apply. The object is empty if the system cannot keep up with RATE.
 *
 * The producer of `latency` follows a schedule, and a record's latency begins at the time when it
 * was due. If it began at the call, a send that blocks would hide its delay from all the records
 * after it. Only if the producer's own sleep ends late does the latency begin at that end. Frames
 * are sent in the same way. The other workloads begin each operation when the previous one has
 * ended.
 */
#include "bench/compare/systems.h"

#include <err.h>
#include <grp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    SECOND_NS = 1000 * 1000 * 1000,
    TICK_NS = 100 * 1000, /* the records that are due within one tick are sent together */
    CACHE_LINE_BYTES = 64,
    SAMPLES_MAX = 10 * 1000 * 1000, /* a run ends early when it has this many */
    FILL_RECORDS = 5000,            /* a backlog is written in such steps */
};

/* The beginning of a value that is sent on a schedule. */
struct stamp {
    int64_t due_ns;
    int64_t sequence;
};

/*
 * The memory that the parent shares with the processes of a workload. All accesses can be relaxed:
 * start_ns publishes nothing else, and the parent reads the results after wait().
 */
struct results {
    _Atomic int64_t start_ns; /* the end of the warm-up; INT64_MAX until all processes are ready */
    _Atomic int64_t end_ns;   /* the end of the last operation that was counted */
    _Atomic int64_t count;    /* operations after the warm-up; may exceed SAMPLES_MAX */
    _Atomic int64_t partial;  /* thousandths of the operations that began during the warm-up */
    bool is_behind;
    int64_t samples_ns[SAMPLES_MAX];
};

static const struct system *tested;
static const char *receiver_address, *sender_address;
static int number;
static int send_rate; /* a second, on a schedule */
static size_t frame_bytes;
static int64_t duration_ns;
static struct results *results;
static int64_t server_cpu_ns; /* after the warm-up */
static int caller_count;      /* started so far */
static char *value;
size_t value_bytes = VALUE_BYTES;

void
require(bool is_ok, const char *reason)
{
    if (!is_ok)
        errx(1, "%s", reason);
}

void
format_key(char key[KEY_BYTES + 1], int index)
{
    snprintf(key, KEY_BYTES + 1, "k%07u", (unsigned)index % 10000000);
}

static int64_t
now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void
sleep_until(int64_t due_ns)
{
    struct timespec due = {due_ns / SECOND_NS, due_ns % SECOND_NS};
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
}

static int64_t
load(const _Atomic int64_t *field)
{
    return atomic_load_explicit(field, memory_order_relaxed);
}

/* Records an operation, unless it began during the warm-up. Ends the process after the last one. */
static void
record_operation(int64_t began_ns)
{
    int64_t ended_ns = now_ns(), start_ns = load(&results->start_ns);

    /* A long operation does much of its work after the warm-up, and the rate must include that. */
    if (began_ns < start_ns && ended_ns > start_ns) {
        int64_t part = 1000 * (ended_ns - start_ns) / (ended_ns - began_ns);
        atomic_fetch_add_explicit(&results->partial, part, memory_order_relaxed);
    }
    if (began_ns < start_ns)
        return;

    int64_t index = atomic_fetch_add_explicit(&results->count, 1, memory_order_relaxed);
    atomic_store_explicit(&results->end_ns, ended_ns, memory_order_relaxed);
    if (index >= SAMPLES_MAX)
        _exit(0);

    results->samples_ns[index] = ended_ns - began_ns;
    if (began_ns - start_ns >= duration_ns)
        _exit(0);
}

/* ---- the steps, each of which a process repeats until it ends ---- */

/* Returns the stamp of the next record, which is due at a multiple of `tick_ns`. */
static struct stamp
next_stamp(int64_t tick_ns)
{
    static int64_t first_ns, sequence;
    if (sequence == 0)
        first_ns = now_ns();

    int64_t elapsed_ns = sequence * SECOND_NS / send_rate;
    return (struct stamp){first_ns + elapsed_ns - elapsed_ns % tick_ns, sequence++};
}

/* Sleeps until the next record is due, and puts its stamp into `value`. */
static void
sleep_until_due(void)
{
    static int64_t woke_ns;
    struct stamp stamp = next_stamp(TICK_NS);

    /* By default, the kernel may prolong a sleep by half a tick. */
    if (stamp.sequence == 0)
        prctl(PR_SET_TIMERSLACK, 1UL);

    if (now_ns() < stamp.due_ns) {
        sleep_until(stamp.due_ns);
        woke_ns = now_ns();
    }

    if (stamp.due_ns < woke_ns)
        stamp.due_ns = woke_ns;
    memcpy(value, &stamp, sizeof stamp);
}

static void
sleep_and_send(void)
{
    sleep_until_due();
    tested->send(value);
}

static void
spin_and_send(void)
{
    struct stamp stamp = next_stamp(1);
    while (now_ns() < stamp.due_ns)
        continue;

    memcpy(value, &stamp, sizeof stamp);
    tested->send(value);
}

static void
fill_frame(void *frame)
{
    memset(frame, 1, frame_bytes);
    memcpy(frame, value, sizeof(struct stamp));
}

static void
sleep_and_send_frame(void)
{
    sleep_until_due();
    tested->send_frame(frame_bytes, fill_frame);
}

static void
time_record(const void *received)
{
    static int64_t sequence;
    struct stamp stamp;
    memcpy(&stamp, received, sizeof stamp);

    /* In a cluster, a subscription takes a moment to reach the sender's broker. */
    if (sequence == 0)
        sequence = stamp.sequence;

    /* An overloaded system either drops records, or builds a backlog. */
    if (stamp.sequence != sequence++ || now_ns() - stamp.due_ns > SECOND_NS) {
        results->is_behind = true;
        _exit(0);
    }

    record_operation(stamp.due_ns);
}

static void
receive_and_time(void)
{
    tested->receive(time_record);
}

static void
time_frame(const void *frame)
{
    for (size_t at = 0; at < frame_bytes; at += CACHE_LINE_BYTES)
        (void)((const volatile char *)frame)[at];
    time_record(frame);
}

static void
receive_and_time_frames(void)
{
    tested->receive(time_frame);
}

static void
write_untimed(void)
{
    tested->write(value, number);
}

/* Reading the clock for each record would slow the consumer, so `number` are one operation. */
static void
count_record(const void *received)
{
    static int64_t count;
    memcpy(value, received, VALUE_BYTES);

    if (++count % number == 0)
        record_operation(now_ns());
}

static void
receive_and_count(void)
{
    tested->receive(count_record);
}

static void
send_untimed(void)
{
    tested->send(value);
}

/* A client fetches ahead, so the server's cost is known only for the whole backlog. */
static void
read_backlog(void)
{
    while (now_ns() < load(&results->start_ns))
        sleep_until(now_ns() + TICK_NS);

    while (load(&results->count) == 0)
        receive_and_count();
    _exit(0);
}

/* The run ends early if the backlog does. spawn() has taken the first job. */
static void
time_job(void)
{
    static int taken = 1;
    int64_t began_ns = now_ns();
    tested->work();
    record_operation(began_ns);

    if (++taken == number)
        _exit(0);
}

static void
send_numbered(void)
{
    static struct stamp stamp;
    memcpy(value, &stamp, sizeof stamp);
    tested->send(value);
    stamp.sequence++;
}

static void
check_and_count_record(const void *received)
{
    static int64_t sequence;
    struct stamp stamp;
    memcpy(&stamp, received, sizeof stamp);
    require(stamp.sequence == sequence++, "a record is missing");
    count_record(received);
}

static void
receive_numbered(void)
{
    tested->receive(check_and_count_record);
}

static void
time_write(void)
{
    int64_t began_ns = now_ns();
    tested->write(value, number);
    record_operation(began_ns);
}

static void *
time_writes_forever(void *)
{
    for (;;) {
        int64_t began_ns = now_ns();
        tested->write_from_thread(value, value_bytes);
        record_operation(began_ns);
    }
    return NULL;
}

static void
time_writes_in_threads(void)
{
    pthread_t thread;
    for (int i = 1; i < number; i++)
        require(pthread_create(&thread, NULL, time_writes_forever, NULL) == 0, "no thread");
    time_writes_forever(NULL);
}

static void
time_call(void)
{
    int64_t began_ns = now_ns();
    tested->call(value);
    record_operation(began_ns);
}

static void
sleep_and_time_call(void)
{
    nanosleep(&(struct timespec){.tv_nsec = number * 1000L}, NULL);
    time_call();
}

static void
serve(void)
{
    tested->serve();
}

static void
time_get(void)
{
    char key[KEY_BYTES + 1];
    format_key(key, (int)(random() % number));

    int64_t began_ns = now_ns();
    tested->table_get(key);
    record_operation(began_ns);
}

static void
time_open(void)
{
    char key[KEY_BYTES + 1];
    format_key(key, number - 1);
    tested->table_close();

    int64_t began_ns = now_ns();
    tested->table_open();
    tested->table_get(key);
    record_operation(began_ns);
}

/* ---- the parent ---- */

static bool
is_receiver(enum role role)
{
    return role == ROLE_CONSUMER || role == ROLE_SUBSCRIBER || role == ROLE_READER ||
           role == ROLE_WORKER || role == ROLE_SERVER;
}

/* The program does this itself, because the other user may have no access to the build. */
static void
change_user(enum role role)
{
    const char *text = getenv(is_receiver(role) ? "BENCH_RECEIVER_UID" : "BENCH_UID");
    if (!text)
        return;

    uid_t id = (uid_t)strtol(text, NULL, 10);
    if (role == ROLE_CALLER && getenv("BENCH_USERS"))
        id += (uid_t)caller_count;
    require(
        setgroups(0, NULL) == 0 && setgid(id) == 0 && setuid(id) == 0, "cannot change the user");
}

/* Stores the records that a role expects to find. */
static void
fill(enum role role)
{
    if (role == ROLE_TABLE) {
        tested->table_fill(value, number);
        tested->table_open();
    }

    if (role == ROLE_READER || role == ROLE_WORKER) {
        for (int left = number; left > 0; left -= FILL_RECORDS)
            tested->write(value, left < FILL_RECORDS ? left : FILL_RECORDS);
    }

    /* A worker joins its group with its first job, which may take longer than the warm-up. */
    if (role == ROLE_WORKER)
        tested->work();
}

/* Starts a process that repeats `step`, and returns when it has connected. */
static void
spawn(enum role role, void (*step)(void))
{
    int ready[2];
    require(pipe(ready) == 0, "cannot create a pipe");
    pid_t child = fork();
    require(child >= 0, "cannot fork");

    if (child == 0) {
        change_user(role); /* first, because it resets the signal */
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        tested->open(is_receiver(role) ? receiver_address : sender_address, role);
        fill(role);

        /* Map the pages now, so that their faults are not part of the measurement. */
        if (role != ROLE_SERVER && role != ROLE_CALLER)
            memset(results->samples_ns, 0, sizeof results->samples_ns);

        require(write(ready[1], "", 1) == 1, "cannot write to the pipe");
        for (;;)
            step();
    }

    char byte;
    close(ready[1]);
    require(read(ready[0], &byte, 1) == 1, "a process has failed to start");
    close(ready[0]);
    caller_count += role == ROLE_CALLER;
}

/* Returns the CPU time that all threads of the servers have used so far. */
static int64_t
read_server_cpu_ns(void)
{
    int64_t total_ns = 0;
    for (char *pids = getenv("BENCH_SERVER_PIDS"); pids && *pids;) {
        clockid_t clock;
        struct timespec used;
        pid_t pid = (pid_t)strtol(pids, &pids, 10);
        require(pid > 0 && clock_getcpuclockid(pid, &clock) == 0, "a server has ended");
        require(clock_gettime(clock, &used) == 0, "cannot read the CPU time of a server");
        total_ns += (int64_t)used.tv_sec * SECOND_NS + used.tv_nsec;
    }
    return total_ns;
}

/* Begins the warm-up, and waits for the `count` processes that record operations. */
static void
measure(int count)
{
    atomic_store_explicit(&results->start_ns, now_ns() + duration_ns / 4, memory_order_relaxed);
    sleep_until(load(&results->start_ns));
    int64_t before_ns = read_server_cpu_ns();

    for (int i = 0, status; i < count; i++)
        require(wait(&status) > 0 && status == 0, "a process has failed");
    server_cpu_ns = read_server_cpu_ns() - before_ns;
    require(results->is_behind || load(&results->count) > 0, "the run has ended in its warm-up");
}

static int
compare_i64(const void *left, const void *right)
{
    int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

/* Begins the output, if each operation has handled `items` records, calls or keys. */
static void
print_rate_and_cpu(int items)
{
    int64_t elapsed_ns = load(&results->end_ns) - load(&results->start_ns);
    double total = ((double)load(&results->count) + (double)load(&results->partial) / 1000) * items;

    printf("{\"rate\": %.1f", total * SECOND_NS / (double)elapsed_ns);
    if (server_cpu_ns > 0)
        printf(", \"server_cpu\": %.4f", (double)server_cpu_ns / 1e3 / total);
}

static void
print_rate(int items)
{
    print_rate_and_cpu(items);
    puts("}");
}

static void
print_rate_and_times(int items)
{
    size_t count = (size_t)load(&results->count);
    if (count > SAMPLES_MAX)
        count = SAMPLES_MAX;
    qsort(results->samples_ns, count, sizeof *results->samples_ns, compare_i64);

    int64_t p50_ns = results->samples_ns[count / 2], p99_ns = results->samples_ns[count * 99 / 100];
    print_rate_and_cpu(items);
    printf(", \"p50\": %.3f, \"p99\": %.3f}\n", (double)p50_ns / 1e3, (double)p99_ns / 1e3);
}

static void
measure_delay(
    int per_second, void (*send)(void), enum role role, int receivers, void (*receive)(void))
{
    send_rate = per_second;
    for (int i = 0; i < receivers; i++)
        spawn(role, receive);
    spawn(ROLE_SENDER, send);

    measure(receivers);
    if (results->is_behind)
        puts("{}");
    else
        print_rate_and_times(1);
}

/* Runs a workload in which records are sent and received. Returns false for any other. */
static bool
run_stream(const char *name)
{
    if (strcmp(name, "latency") == 0 && tested->send) {
        measure_delay(number, sleep_and_send, ROLE_CONSUMER, 1, receive_and_time);
    } else if (strcmp(name, "delay") == 0 && tested->send) {
        measure_delay(number, sleep_and_send, ROLE_SUBSCRIBER, 1, receive_and_time);
    } else if (strcmp(name, "busy") == 0 && tested->send) {
        measure_delay(number, spin_and_send, ROLE_CONSUMER, 1, receive_and_time);
    } else if (strcmp(name, "64k") == 0 && tested->send_frame) {
        frame_bytes = 64 << 10;
        measure_delay(1000, sleep_and_send_frame, ROLE_CONSUMER, number, receive_and_time_frames);
    } else if (strcmp(name, "4m") == 0 && tested->send_frame) {
        frame_bytes = 4 << 20;
        measure_delay(50, sleep_and_send_frame, ROLE_CONSUMER, number, receive_and_time_frames);
    } else if (strcmp(name, "stream") == 0 && tested->receive && tested->write) {
        spawn(ROLE_CONSUMER, receive_and_count);
        spawn(ROLE_WRITER, write_untimed);
        measure(1);
        print_rate(number);
    } else if (strcmp(name, "flood") == 0 && tested->send) {
        spawn(ROLE_SUBSCRIBER, receive_and_count);
        spawn(ROLE_SENDER, send_untimed);
        measure(1);
        print_rate(number);
    } else if (strcmp(name, "lossless") == 0 && tested->can_wait) {
        spawn(ROLE_SUBSCRIBER, receive_numbered);
        spawn(ROLE_PUBLISHER, send_numbered);
        measure(1);
        print_rate(number);
    } else {
        return false;
    }
    return true;
}

static void
run_workload(const char *name)
{
    if (run_stream(name))
        return;

    if (strcmp(name, "read") == 0 && tested->receive && tested->write) {
        spawn(ROLE_READER, read_backlog);
        measure(1);
        print_rate(number);
    } else if (strcmp(name, "work") == 0 && tested->work) {
        spawn(ROLE_WORKER, time_job);
        measure(1);
        print_rate(1);
    } else if (strcmp(name, "write") == 0 && tested->write) {
        spawn(ROLE_WRITER, time_write);
        measure(1);
        print_rate_and_times(number);
    } else if (strcmp(name, "threads") == 0 && tested->write_from_thread) {
        spawn(ROLE_WRITER, time_writes_in_threads);
        measure(1);
        print_rate_and_times(1);
    } else if (strcmp(name, "call") == 0 && tested->call) {
        spawn(ROLE_SERVER, serve);
        for (int i = 0; i < number; i++)
            spawn(ROLE_CALLER, time_call);
        measure(number);
        print_rate_and_times(1);
    } else if (strcmp(name, "paced") == 0 && tested->call) {
        spawn(ROLE_SERVER, serve);
        spawn(ROLE_CALLER, sleep_and_time_call);
        measure(1);
        print_rate_and_times(1);
    } else if (strcmp(name, "get") == 0 && tested->table_get) {
        spawn(ROLE_TABLE, time_get);
        measure(1);
        print_rate_and_times(1);
    } else if (strcmp(name, "open") == 0 && tested->table_get) {
        spawn(ROLE_TABLE, time_open);
        measure(1);
        print_rate_and_times(1);
    } else {
        errx(2, "%s has no workload '%s'", tested->name, name);
    }
}

int
main(int argc, char **argv)
{
    static const char usage[] = "usage: client SYSTEM ADDRESS WORKLOAD NUMBER SECONDS";
    static const struct system *const systems[] = {&dbus_system, &file_system, &iceoryx_system,
        &kafka_system, &kafka_tls_system, &kafka_zstd_system, &nats_system, &redis_system,
        &shmbus_system, &shmbus_unreplicated_system, &zeromq_system};
    require(argc == 6, usage);

    for (size_t i = 0; i < sizeof systems / sizeof systems[0]; i++) {
        if (strcmp(argv[1], systems[i]->name) == 0)
            tested = systems[i];
    }

    char *remaining = argv[2];
    receiver_address = strsep(&remaining, ",");
    sender_address = remaining ? remaining : receiver_address;
    number = (int)strtol(argv[4], NULL, 10);
    duration_ns = (int64_t)(strtod(argv[5], NULL) * SECOND_NS);
    if (!tested || number <= 0 || duration_ns <= 0)
        errx(2, "%s", usage);

    const char *bytes = getenv("BENCH_BYTES");
    if (bytes)
        value_bytes = strtoul(bytes, NULL, 10);
    require(value_bytes >= VALUE_BYTES, "BENCH_BYTES is too small");
    value = calloc(1, value_bytes);

    results =
        mmap(NULL, sizeof *results, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    require(value && results != MAP_FAILED, "out of memory");
    atomic_init(&results->start_ns, INT64_MAX);

    run_workload(argv[3]);
    return 0;
}
