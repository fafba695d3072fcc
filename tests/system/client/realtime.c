/* SPDX-License-Identifier: Apache-2.0
 * Sends and polls as docs/c.md advises for real-time threads.
 * Usage: realtime WARM_UP RECORDS
 *
 * After the warm-up, each call is announced by a write to descriptor -1, so that strace shows which
 * call has made a system call. Each use of the allocator is announced in the same way.
 */
#include <bus/bus.h>
#include <err.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static _Thread_local bool is_counting;

static void
announce(const char *what)
{
    if (is_counting && write(-1, what, strlen(what)) >= 0)
        abort();
}

void *__libc_malloc(size_t bytes);
void *__libc_calloc(size_t count, size_t bytes);
void *__libc_realloc(void *memory, size_t bytes);

void *
malloc(size_t bytes)
{
    announce("allocation");
    return __libc_malloc(bytes);
}

void *
calloc(size_t count, size_t bytes)
{
    announce("allocation");
    return __libc_calloc(count, bytes);
}

void *
realloc(void *memory, size_t bytes)
{
    announce("allocation");
    return __libc_realloc(memory, bytes);
}

static int
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
    return rc;
}

int
main(int argc, char **argv)
{
    if (argc != 3)
        return 2;
    long warm_up = strtol(argv[1], NULL, 10), records = strtol(argv[2], NULL, 10);
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_consumer *consumer;
    check(bus_open(NULL, &bus));
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, "t", &topic));
    check(bus_consumer_open(bus, NULL, &consumer));
    check(
        bus_assign(consumer, &(struct bus_assignment){.topic = "t", .offset = BUS_OFFSET_END}, 1));
    static const char value[32];
    const struct bus_message message = {
        .has_partition = true, .value = value, .value_size = sizeof value};
    for (long i = -warm_up; i < records; i++) {
        struct bus_record record;
        is_counting = i >= 0;
        announce("send");
        check(i % 2 == 0 || i < 0 ? bus_send(topic, &message, NULL)
                                  : bus_send_async(topic, &message));
        announce("poll");
        while (check(bus_poll(consumer, &record, 1, 0)) > 0)
            continue;
    }
    announce("end");
    struct bus_config *config =
        bus_config_new(); /* shows that the library's allocations are seen */
    bus_config_free(&config);
    return 0;
}
