/* SPDX-License-Identifier: Apache-2.0
 * Waiting for records: an adaptive spin, then a futex sleep.
 */
#include "base/clock.h"
#include "base/cpu.h"
#include "consumer/consumer.h"

enum {
    SPIN_MIN_NS = 1000, /* long enough that a spin can still succeed */
    SPIN_PROBE = 64,    /* every Nth wait spins for the full spin.us */
    SPINS_PER_CLOCK_READ = 16,
    SHORT_SLEEP_MS = 2, /* when not all partitions fit in the wait set */
    FALSE_ALARM_MS = 5, /* backoff for a reader that looks ready but is empty */
};

/* Lowers `next_ns` to the reader's retry time, if it has one. */
static void
lower_to_retry(const struct partition_reader *reader, int64_t *next_ns)
{
    if (!reader->paused && !reader->deletion_reported && reader->retry_ns != 0 &&
        reader->retry_ns < *next_ns)
        *next_ns = reader->retry_ns;
}

/* Lowers `next_ns` to when the fetcher must run. */
static void
lower_to_fetcher(const struct fetcher *fetcher, int64_t *next_ns)
{
    if (fetcher->is_active && fetcher->due_ns < *next_ns)
        *next_ns = fetcher->due_ns;
}

bool
consumer_ready(const struct bus_consumer *consumer, int64_t now_ns, int64_t *next_ns)
{
    const struct fetcher *fetcher = &consumer->fetcher;
    if (consumer_is_notified(consumer))
        return true;
    if (fetcher->is_active && (fetcher_is_notified(fetcher) || now_ns >= fetcher->due_ns))
        return true;
    lower_to_fetcher(fetcher, next_ns);
    for (size_t i = 0; i < consumer->count; i++) {
        const struct partition_reader *reader = consumer->readers[i];
        if (reader_ready(reader, now_ns))
            return true;
        lower_to_retry(reader, next_ns);
    }
    return false;
}

bool
consumer_wait_set(const struct bus_consumer *consumer, struct wait_set *set)
{
    bool complete = wait_add_word(set, &consumer->group_word);
    if (consumer->fetcher.is_active)
        complete = wait_add_word(set, &consumer->fetcher.word);
    for (size_t i = 0; i < consumer->count && complete; i++) {
        const struct partition_reader *reader = consumer->readers[i];
        const struct shm_partition *view = &reader->attachment.view;
        if (reader->paused || reader->is_fetching)
            continue;
        complete = wait_add(set, view);
        if (complete && consumer->isolation == CURSOR_DURABLE)
            complete = wait_add_word(set, &view->control->durable_seq);
    }
    return complete;
}

/*
 * Reads if a reader is ready. One that looks ready but returns nothing backs off; otherwise we
 * would never sleep.
 */
static int
read_if_ready(struct bus_consumer *consumer, struct bus_record *records, int max, int64_t *next_ns)
{
    int64_t now_ns = clock_mono_ns();
    if (!consumer_ready(consumer, now_ns, next_ns))
        return 0;
    int rc = consumer_read_next(consumer, records, max);
    for (size_t i = 0; rc == 0 && i < consumer->count; i++) {
        struct partition_reader *reader = consumer->readers[i];
        if (reader_ready(reader, now_ns))
            reader->retry_ns = now_ns + FALSE_ALARM_MS * NS_PER_MS;
        lower_to_retry(reader, next_ns);
    }
    lower_to_fetcher(&consumer->fetcher, next_ns);
    return rc;
}

/* A cheap readiness check that does not read the clock. */
static bool
any_ready(const struct bus_consumer *consumer)
{
    for (size_t i = 0; i < consumer->count; i++) {
        const struct partition_reader *reader = consumer->readers[i];
        if (reader->retry_ns == 0 && reader_ready(reader, 0))
            return true;
    }
    return consumer->fetcher.is_active && fetcher_is_notified(&consumer->fetcher);
}

/* Spins for up to the current budget. Returns 1 if a reader became ready, else 0. */
static int
spin(struct bus_consumer *consumer, int64_t deadline_ns)
{
    int64_t max_ns = consumer->settings.spin_us * 1000;
    if (max_ns == 0)
        return 0;
    int64_t budget_ns = ++consumer->waits % SPIN_PROBE == 0 ? max_ns : consumer->spin_ns;
    int64_t until_ns = clock_mono_ns() + budget_ns;
    if (until_ns > deadline_ns)
        until_ns = deadline_ns;
    do {
        for (int i = 0; i < SPINS_PER_CLOCK_READ; i++) {
            if (any_ready(consumer)) {
                int64_t longer_ns = consumer->spin_ns * 2 + SPIN_MIN_NS;
                consumer->spin_ns = longer_ns < max_ns ? longer_ns : max_ns;
                return 1;
            }
            cpu_relax();
        }
        if (consumer_is_woken(consumer) || consumer_is_notified(consumer))
            return 0;
    } while (clock_mono_ns() < until_ns);
    consumer->spin_ns = consumer->spin_ns / 2 > SPIN_MIN_NS ? consumer->spin_ns / 2 : SPIN_MIN_NS;
    return 0;
}

void
consumer_release_deleted(struct bus_consumer *consumer)
{
    int64_t second = clock_wall_coarse_ms() / 1000;
    if (second == consumer->release_second)
        return;
    consumer->release_second = second;
    for (size_t i = 0; i < consumer->count; i++)
        reader_release_deleted(consumer->readers[i], consumer->readers[i] == consumer->last_read);
}

void
consumer_prefetch(struct bus_consumer *consumer)
{
    bool any_paused = false;
    for (size_t i = 0; i < consumer->count; i++) {
        struct attachment *attachment = &consumer->readers[i]->attachment;
        const struct shm_segment *segment = consumer->readers[i]->cursor.segment;
        attachment_prefetch(attachment);
        if (segment)
            shm_partition_release_segments(&attachment->view, segment->seq);
        any_paused |= consumer->readers[i]->paused;
    }
    /* Other readers move on by themselves, so a busy-polling consumer need not read the clock. */
    if (any_paused)
        consumer_release_deleted(consumer);
}

/*
 * The process may have been suspended while it waited. A member that is past its deadline must not
 * read, since its partitions may have been reassigned.
 */
static bool
is_late(const struct bus_consumer *consumer, int64_t deadline_ns)
{
    return consumer->membership && clock_mono_ns() >= deadline_ns;
}

int
consumer_wait(
    struct bus_consumer *consumer, struct bus_record *records, int max, int64_t deadline_ns)
{
    struct wait_set set;
    if (spin(consumer, deadline_ns) == 1 && !is_late(consumer, deadline_ns)) {
        int rc = consumer_read_next(consumer, records, max);
        if (rc != 0)
            return rc;
    }
    for (;;) {
        int64_t until_ns = deadline_ns;
        consumer_prefetch(consumer);
        consumer_release_deleted(consumer);
        wait_init(&set);
        wait_add_word(&set, &consumer->wake);
        bool complete = consumer_wait_set(consumer, &set);
        wait_begin(&set);
        if (is_late(consumer, deadline_ns))
            return 0;
        int rc = read_if_ready(consumer, records, max, &until_ns);
        if (rc != 0 || consumer_is_notified(consumer) || consumer_is_woken(consumer))
            return rc;
        int64_t now_ns = clock_mono_ns();
        if (now_ns >= deadline_ns)
            return 0;
        if (!complete && until_ns > now_ns + SHORT_SLEEP_MS * NS_PER_MS)
            until_ns = now_ns + SHORT_SLEEP_MS * NS_PER_MS;
        wait_sleep(&set, until_ns);
    }
}
