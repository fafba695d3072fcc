/* SPDX-License-Identifier: Apache-2.0
 * Lists of recent topics; see recent_topics.h. An entry has the checksum of the topic's name, and
 * so outlasts the handle of that topic and its producer.
 */
#include "client/recent_topics.h"

#include "record/crc32c.h"

#include <pthread.h>
#include <string.h>

constexpr size_t ENTRIES = sizeof(struct bus_recent_topics){}.private_times / sizeof(uint64_t);

/* This entry has the latest time of those that were replaced, and matches any topic. */
constexpr size_t OVERFLOW = 0;

_Atomic uint64_t request_clock;
thread_local struct bus_recent_topics topics_of_thread;

static pthread_once_t exit_key_once = PTHREAD_ONCE_INIT;
static pthread_key_t exit_key;
static bool has_exit_key;

static void
on_thread_exit(void *)
{
    request_clock_tick();
}

static void
create_exit_key(void)
{
    has_exit_key = pthread_key_create(&exit_key, on_thread_exit) == 0;
}

bool
request_clock_tick_at_thread_exit(void)
{
    pthread_once(&exit_key_once, create_exit_key);
    return has_exit_key && pthread_setspecific(exit_key, &exit_key) == 0;
}

static uint32_t
id_of(const char *topic)
{
    return crc32c(topic, strlen(topic));
}

void
recent_topics_add(struct bus_recent_topics *list, const char *topic)
{
    uint64_t now = request_clock_now(), *times = list->private_times;
    if (now == 0)
        return;
    list->private_latest = now;

    uint32_t id = id_of(topic);
    size_t oldest = OVERFLOW + 1;
    for (size_t i = oldest; i < ENTRIES; i++) {
        if (list->private_ids[i] == id) {
            times[i] = now;
            return;
        }
        if (times[i] < times[oldest])
            oldest = i;
    }

    times[OVERFLOW] = times[oldest];
    times[oldest] = now;
    list->private_ids[oldest] = id;
}

static bool
has_entry(struct topics_since topics, size_t index)
{
    return topics.list->private_times[index] >= topics.since;
}

static bool
contains_id(struct topics_since topics, uint32_t id)
{
    for (size_t i = 0; i < ENTRIES; i++)
        if (has_entry(topics, i) && (i == OVERFLOW || topics.list->private_ids[i] == id))
            return true;
    return false;
}

bool
recent_topics_contain(struct topics_since topics, const char *topic)
{
    return contains_id(topics, id_of(topic));
}

bool
recent_topics_overlap(struct topics_since a, struct topics_since b)
{
    if (has_entry(a, OVERFLOW))
        return !recent_topics_are_empty(b);

    for (size_t i = OVERFLOW + 1; i < ENTRIES; i++)
        if (has_entry(a, i) && contains_id(b, a.list->private_ids[i]))
            return true;
    return false;
}
