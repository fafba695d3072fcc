/* SPDX-License-Identifier: Apache-2.0
 * One process of the device that device.py describes and measures.
 *
 *     device SYSTEM ADDRESS NUMBER [pub:TOPIC:PERIOD:FIRST:BYTES | sub:TOPIC:PUBLISHER]...
 *
 * Time is divided into ticks. The process publishes BYTES to TOPIC at tick FIRST, and then after
 * every PERIOD ticks. It sleeps until the next tick that has something to send.
 *
 * It prints "ready" when it has connected, and then reads four numbers: the time of tick 0 and the
 * length of a tick, both in nanoseconds of CLOCK_MONOTONIC, the first tick that counts, and the
 * number of ticks. At the end of its input, it prints the delay of each message that counted, in
 * nanoseconds. If the environment has BENCH_UID, it changes from root to that user and group.
 */
#include "bench/compare/device.h"

#include <err.h>
#include <grp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    SECOND_NS = 1000 * 1000 * 1000,
    CACHE_LINE_BYTES = 64,
    MESSAGE_BYTES_MAX = 16 * 1024,
    DELAYS_MAX = 100 * 1000,
};

/* The beginning of each message. ZeroMQ filters by the first bytes. */
struct stamp {
    char topic[NAME_BYTES];
    int32_t bytes;
    int64_t sent_ns; /* 0 during the warm-up */
};

static const struct device_system *tested;
static struct node node;
static int64_t delays_ns[DELAYS_MAX];
static _Atomic int delay_count;

void
require(bool is_ok, const char *reason)
{
    if (!is_ok)
        errx(1, "%s", reason);
}

static int64_t
now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * SECOND_NS + now.tv_nsec;
}

/* ---- receiving ---- */

void
on_message(const void *message)
{
    struct stamp stamp;
    memcpy(&stamp, message, sizeof stamp);
    for (int at = 0; at < stamp.bytes; at += CACHE_LINE_BYTES)
        (void)((const volatile char *)message)[at];
    if (stamp.sent_ns == 0)
        return;

    /* Relaxed: only this thread stores it. Release: pairs with print_delays(). */
    int count = atomic_load_explicit(&delay_count, memory_order_relaxed);
    require(count < DELAYS_MAX, "the run is too long");
    delays_ns[count] = now_ns() - stamp.sent_ns;
    atomic_store_explicit(&delay_count, count + 1, memory_order_release);
}

static void *
receive_forever(void *unused)
{
    for (;;)
        tested->receive();
    return unused;
}

static void
print_delays(void)
{
    /* Acquire: pairs with on_message(). */
    int count = atomic_load_explicit(&delay_count, memory_order_acquire);
    for (int i = 0; i < count; i++)
        printf("%lld\n", (long long)delays_ns[i]);
    fflush(stdout);
}

/* ---- publishing ---- */

static void
publish(int index, bool counts)
{
    static char message[MESSAGE_BYTES_MAX];
    const struct publication *publication = &node.publications[index];
    struct stamp stamp = {.bytes = publication->bytes, .sent_ns = counts ? now_ns() : 0};
    memcpy(stamp.topic, publication->topic, NAME_BYTES);

    memcpy(message, &stamp, sizeof stamp);
    tested->publish(index, message, (size_t)publication->bytes);
}

static void
run_tick(int64_t tick, int64_t due_ns, bool counts)
{
    const struct timespec due = {due_ns / SECOND_NS, due_ns % SECOND_NS};
    int sent = 0;

    for (int i = 0; i < node.publication_count; i++) {
        if (tick % node.publications[i].period != node.publications[i].first)
            continue;
        if (sent++ == 0)
            clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
        publish(i, counts);
    }

    if (sent > 0 && tested->end_tick)
        tested->end_tick();
}

static void
run_schedule(void)
{
    char line[128], *at = line;
    require(fgets(line, sizeof line, stdin) != NULL, "expected a schedule");
    int64_t start_ns = strtoll(at, &at, 10);
    int64_t tick_ns = strtoll(at, &at, 10);
    int64_t first_counted = strtoll(at, &at, 10);
    int64_t ticks = strtoll(at, &at, 10);

    for (int64_t tick = 0; tick < ticks; tick++)
        run_tick(tick, start_ns + tick * tick_ns, tick >= first_counted);
}

/* ---- the arguments ---- */

static const char *
next_field(char **remaining)
{
    const char *field = strsep(remaining, ":");
    require(field != NULL, "an argument lacks a field");
    return field;
}

static int
next_number(char **remaining)
{
    return (int)strtol(next_field(remaining), NULL, 10);
}

static void
parse_topic(char *argument)
{
    bool publishes = strcmp(next_field(&argument), "pub") == 0;
    const char *topic = next_field(&argument);
    require(strlen(topic) == NAME_BYTES - 1, "the name of a topic must have three characters");

    if (publishes) {
        struct publication *publication = &node.publications[node.publication_count++];
        memcpy(publication->topic, topic, NAME_BYTES);
        publication->period = next_number(&argument);
        publication->first = next_number(&argument);
        publication->bytes = next_number(&argument);
        require(publication->period > 0 && publication->bytes >= (int)sizeof(struct stamp) &&
                    publication->bytes <= MESSAGE_BYTES_MAX,
            "a period or a size is out of range");
    } else {
        struct subscription *subscription = &node.subscriptions[node.subscription_count++];
        memcpy(subscription->topic, topic, NAME_BYTES);
        subscription->publisher = next_number(&argument);
    }
}

/* The program does this itself, because the other user may have no access to the build. */
static void
change_user(void)
{
    const char *text = getenv("BENCH_UID");
    if (!text)
        return;

    uid_t id = (uid_t)strtol(text, NULL, 10);
    require(
        setgroups(0, NULL) == 0 && setgid(id) == 0 && setuid(id) == 0, "cannot change the user");
}

int
main(int argc, char **argv)
{
    enum { FIRST_TOPIC = 4 };
    require(argc >= FIRST_TOPIC && argc <= FIRST_TOPIC + TOPICS_MAX,
        "usage: device SYSTEM ADDRESS NUMBER TOPIC...");
    tested = find_device_system(argv[1]);
    if (!tested)
        errx(2, "unknown system '%s'", argv[1]);

    node.address = argv[2];
    node.number = (int)strtol(argv[3], NULL, 10);
    for (int i = FIRST_TOPIC; i < argc; i++)
        parse_topic(argv[i]);

    pthread_t receiver;
    change_user();
    tested->open(&node);
    require(pthread_create(&receiver, NULL, receive_forever, NULL) == 0, "cannot start a thread");
    puts("ready");
    fflush(stdout);

    run_schedule();
    while (getchar() != EOF)
        continue;
    print_delays();
    _exit(0); /* the other thread still uses the system */
}
