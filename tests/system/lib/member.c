/* SPDX-License-Identifier: Apache-2.0
 * A consumer controlled through standard input, so that a test can put it into any state.
 *
 *   member SOCKET [name=value…]
 *
 * It reads one command per line and prints one line per event. The last line of a command's output
 * is "= ERROR TEXT", or "= NONE" on success. Commands:
 *
 *   subscribe TOPIC…           assign TOPIC PARTITION OFFSET     unsubscribe
 *   poll MS                    prints "read TOPIC PARTITION OFFSET" for each record
 *   wait MS                    polls the consumer's fd; prints "readable" or "silent"
 *   wake COUNT                 runs COUNT polls without a timeout, each ended by
 *                              bus_consumer_wakeup()
 *   commit [TOPIC PARTITION OFFSET]      async [TOPIC PARTITION OFFSET]
 *   faithful                   commits on every later revocation; prints "committed ERROR TEXT"
 *   hang                       makes the next callback print "hangs" and wait for an input line
 *   committed TOPIC PARTITION  position TOPIC PARTITION          end TOPIC PARTITION
 *                              each prints "offset OFFSET"
 *   seek TOPIC PARTITION OFFSET          pause TOPIC PARTITION   resume TOPIC PARTITION
 *   member                     prints "member EPOCH ID"
 *   assignment                 prints "assignment COUNT", and the first two partitions
 *   link                       prints "connected" or "disconnected"
 *   path TOPIC PARTITION       prints "path direct|broker REASON"
 *   counters                   prints "counters NAME=VALUE…"
 *   verbose                    from now on, prints "reset TOPIC PARTITION FROM TO", and writes
 *                              log messages to standard error as "LEVEL MESSAGE"
 *   close
 *
 * Callbacks print "assigned|revoked|lost TOPIC PARTITION OFFSET" and "stored COUNT ERROR TEXT".
 */
#include <bus/bus.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { RECORDS_MAX = 100, WORDS_MAX = 20 };

static struct bus *bus;
static struct bus_consumer *consumer;
static bool commit_on_revoke, hang_next_callback;

static void
maybe_hang(void)
{
    char line[8];
    if (!hang_next_callback)
        return;

    hang_next_callback = false;
    puts("hangs");
    if (!fgets(line, sizeof line, stdin))
        exit(1);
}

static void
on_rebalance(void *context, struct bus_consumer *from, enum bus_rebalance what,
    const struct bus_assignment *assignments, size_t count)
{
    static const char *const words[] = {
        [BUS_ASSIGNED] = "assigned", [BUS_REVOKED] = "revoked", [BUS_LOST] = "lost"};
    (void)context;
    for (size_t i = 0; i < count; i++)
        printf("%s %s %d %" PRId64 "\n", words[what], assignments[i].topic,
            (int)assignments[i].partition, assignments[i].offset);

    maybe_hang();
    if (commit_on_revoke && what == BUS_REVOKED) {
        int rc = bus_commit_offsets(from, assignments, count, -1);
        printf("committed %s %s\n", rc < 0 ? bus_err_name(rc) : "NONE", rc < 0 ? bus_error() : "");
    }
}

static void
on_commit(void *context, struct bus_consumer *from, int rc, const struct bus_assignment *offsets,
    size_t count)
{
    (void)context;
    (void)from;
    (void)offsets;
    printf(
        "stored %zu %s %s\n", count, rc < 0 ? bus_err_name(rc) : "NONE", rc < 0 ? bus_error() : "");
    maybe_hang();
}

static void
on_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    (void)context;
    printf("reset %s %d %" PRId64 " %" PRId64 "\n", topic, (int)partition, from, to);
}

static void
on_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context;
    fprintf(stderr, "%d %s\n", (int)level, message);
}

static int
do_verbose(void)
{
    bus_consumer_on_reset(consumer, on_reset, NULL);
    bus_on_log(bus, on_log, NULL);
    return 0;
}

static int
do_counters(void)
{
    struct bus_consumer_counters counters;
    bus_consumer_get_counters(consumer, &counters);
    fputs("counters", stdout);
#define PRINT(name) printf(" " #name "=%" PRIu64, counters.name)
    PRINT(records);
    PRINT(bytes);
    PRINT(direct_records);
    PRINT(broker_records);
    PRINT(offset_resets);
    PRINT(skipped_records);
    PRINT(rebalances);
    PRINT(lost_partitions);
    PRINT(commits);
    PRINT(failed_commits);
#undef PRINT
    putchar('\n');
    return 0;
}

static int
do_path(const char *topic, int32_t partition)
{
    const char *reason;
    int path = bus_consumer_path(consumer, topic, partition, &reason);
    if (path >= 0)
        printf("path %s %s\n", path == BUS_PATH_DIRECT ? "direct" : "broker", reason);
    return path;
}

static int
do_poll(int timeout_ms)
{
    struct bus_record records[RECORDS_MAX];
    int count = bus_poll(consumer, records, RECORDS_MAX, timeout_ms);
    for (int i = 0; i < count; i++)
        printf("read %s %d %" PRId64 "\n", records[i].topic, (int)records[i].partition,
            records[i].offset);
    return count < 0 ? count : 0;
}

static int
do_wait(int timeout_ms)
{
    struct pollfd pfd = {.fd = bus_consumer_fd(consumer), .events = POLLIN};
    if (pfd.fd < 0)
        return pfd.fd;
    puts(poll(&pfd, 1, timeout_ms) > 0 ? "readable" : "silent");
    return 0;
}

static _Atomic int polls_returned; /* number of polls that have returned */

static void *
wakeup_thread(void *arg)
{
    const int *count = arg;
    for (int i = 0; i < *count; i++) {
        while (atomic_load_explicit(&polls_returned, memory_order_relaxed) < i)
            ;
        bus_consumer_wakeup(consumer);
    }
    return NULL;
}

static int
do_wake(int count)
{
    pthread_t thread;
    int rc = 0;
    atomic_store_explicit(&polls_returned, 0, memory_order_relaxed);
    if (pthread_create(&thread, NULL, wakeup_thread, &count) != 0)
        exit(1);

    for (int i = 1; i <= count; i++) {
        rc = rc < 0 ? rc : do_poll(-1);
        atomic_store_explicit(&polls_returned, i, memory_order_relaxed);
    }
    pthread_join(thread, NULL);
    return rc;
}

static int
do_assignment(void)
{
    struct bus_assignment list[2];
    size_t count = bus_consumer_assignment(consumer, list, 2);
    printf("assignment %zu", count);
    for (size_t i = 0; i < count && i < 2; i++)
        printf(" %s-%d@%lld", list[i].topic, list[i].partition, (long long)list[i].offset);
    printf("\n");
    return 0;
}

static int
do_member(void)
{
    char id[600];
    int32_t epoch = bus_consumer_member(consumer, id, sizeof id);
    printf("member %d %s\n", (int)epoch, id);
    return 0;
}

static int
do_offset_query(const char *verb, const char *topic, int32_t partition)
{
    int64_t offset;
    int rc;
    if (strcmp(verb, "position") == 0)
        rc = bus_position(consumer, topic, partition, &offset);
    else if (strcmp(verb, "end") == 0)
        rc = bus_end_offset(consumer, topic, partition, &offset);
    else
        rc = bus_committed(consumer, topic, partition, &offset);

    if (rc == 0)
        printf("offset %" PRId64 "\n", offset);
    return rc;
}

static int
do_partition_command(
    const char *verb, const char *topic, int32_t partition, int64_t offset, bool has_partition)
{
    struct bus_assignment assignment = {.topic = topic, .partition = partition, .offset = offset};
    if (strcmp(verb, "assign") == 0)
        return bus_assign(consumer, &assignment, 1);
    if (strcmp(verb, "seek") == 0)
        return bus_seek(consumer, topic, partition, offset);
    if (strcmp(verb, "path") == 0)
        return do_path(topic, partition);
    if (strcmp(verb, "pause") == 0)
        return bus_pause(consumer, topic, partition);
    if (strcmp(verb, "resume") == 0)
        return bus_resume(consumer, topic, partition);
    if (strcmp(verb, "commit") == 0)
        return has_partition ? bus_commit_offsets(consumer, &assignment, 1, -1)
                             : bus_commit_sync(consumer, -1);
    if (strcmp(verb, "async") == 0)
        return bus_commit_async(consumer, has_partition ? &assignment : NULL, 1, on_commit, NULL);
    if (strcmp(verb, "committed") == 0 || strcmp(verb, "position") == 0 || strcmp(verb, "end") == 0)
        return do_offset_query(verb, topic, partition);

    fprintf(stderr, "member: unknown command: %s\n", verb);
    exit(2);
}

static int
dispatch_command(const char *const *words, int count)
{
    const char *verb = words[0];
    if (strcmp(verb, "subscribe") == 0)
        return bus_subscribe(consumer, words + 1, (size_t)count - 1);
    if (strcmp(verb, "unsubscribe") == 0)
        return bus_unsubscribe(consumer);
    if (strcmp(verb, "assignment") == 0)
        return do_assignment();
    if (strcmp(verb, "member") == 0)
        return do_member();
    if (strcmp(verb, "verbose") == 0)
        return do_verbose();
    if (strcmp(verb, "counters") == 0)
        return do_counters();
    if (strcmp(verb, "link") == 0) {
        puts(bus_connected(bus) ? "connected" : "disconnected");
        return 0;
    }
    if (strcmp(verb, "faithful") == 0) {
        commit_on_revoke = true;
        return 0;
    }
    if (strcmp(verb, "hang") == 0) {
        hang_next_callback = true;
        return 0;
    }
    if (strcmp(verb, "close") == 0)
        return bus_consumer_close(&consumer, -1);

    long number = count > 1 ? strtol(words[1], NULL, 10) : 0;
    if (strcmp(verb, "poll") == 0)
        return do_poll((int)number);
    if (strcmp(verb, "wait") == 0)
        return do_wait((int)number);
    if (strcmp(verb, "wake") == 0)
        return do_wake((int)number);

    return do_partition_command(verb, count > 1 ? words[1] : "",
        count > 2 ? (int32_t)strtol(words[2], NULL, 10) : 0,
        count > 3 ? strtoll(words[3], NULL, 10) : 0, count > 1);
}

static void
fail(const char *what)
{
    fprintf(stderr, "member: %s: %s\n", what, bus_error());
    exit(1);
}

static void
run_command(char *line)
{
    const char *words[WORDS_MAX];
    int count = 0;
    line[strcspn(line, "\n")] = '\0';
    for (char *word; count < WORDS_MAX && (word = strsep(&line, " "));)
        words[count++] = word;

    int rc = dispatch_command(words, count);
    printf("= %s %s\n", rc < 0 ? bus_err_name(rc) : "NONE", rc < 0 ? bus_error() : "");
}

int
main(int argc, char **argv)
{
    struct bus_config *config = bus_config_new();
    char *line = NULL;
    size_t capacity = 0;
    if (argc < 2 || !config)
        return 2;

    setvbuf(stdout, NULL, _IOLBF, 0);
    if (bus_config_set(config, "socket.path", argv[1]) < 0)
        fail("set socket.path");
    for (int i = 2; i < argc; i++) {
        char *value = strchr(argv[i], '=');
        if (!value)
            return 2;
        *value++ = '\0';
        if (bus_config_set(config, argv[i], value) < 0)
            fail(argv[i]);
    }

    if (bus_open(config, &bus) < 0 || bus_consumer_open(bus, config, &consumer) < 0)
        fail("open");
    bus_consumer_on_rebalance(consumer, on_rebalance, NULL);

    while (getline(&line, &capacity, stdin) > 0)
        run_command(line);

    free(line);
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    bus_config_free(&config);
    return 0;
}
