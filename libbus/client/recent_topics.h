/* SPDX-License-Identifier: Apache-2.0
 * Lists of topics, each with the time of its last event: the topics to which a thread has sent, and
 * those that have lost records. A reply compares the two; see check_outputs() in responder.c.
 *
 * The time is that of the *request clock*, which counts the requests that this process has polled.
 * So an event has happened since a poll if its time is at least that of the poll. The clock is 0 in
 * a process that has never had a responder.
 *
 * A list has a fixed size, and a zeroed one is empty. When it overflows, its oldest entry comes to
 * stand for all topics, so that a query may find too much, but never too little.
 *
 * Thread: any, but one at a time for a list. Blocks: no.
 */
#ifndef CLIENT_RECENT_TOPICS_H
#define CLIENT_RECENT_TOPICS_H

#include <bus/binding.h>
#include <stdatomic.h>

/** The request clock. Relaxed throughout: the program orders a poll, its handler and its reply. */
extern _Atomic uint64_t request_clock __attribute__((visibility("hidden")));

/** The topics to which this thread has sent records that count as outputs; see outputs.h. */
extern thread_local struct bus_recent_topics topics_of_thread __attribute__((visibility("hidden")));

/** Returns the time of the request clock. */
static inline uint64_t
request_clock_now(void)
{
    return atomic_load_explicit(&request_clock, memory_order_relaxed);
}

/** Advances the request clock, and returns the new time. */
static inline uint64_t
request_clock_tick(void)
{
    return atomic_fetch_add_explicit(&request_clock, 1, memory_order_relaxed) + 1;
}

/** Makes the end of this thread advance the clock. Returns false if the process has no key left. */
[[nodiscard]] bool request_clock_tick_at_thread_exit(void);

/** The entries of a list that are from `since` or later. `since` is above 0. */
struct topics_since {
    const struct bus_recent_topics *list;
    uint64_t since;
};

/** Records an event of a topic at the present time. */
void recent_topics_add(struct bus_recent_topics *list, const char *topic);

/** Returns true if there is no such entry. */
static inline bool
recent_topics_are_empty(struct topics_since topics)
{
    return topics.list->private_latest < topics.since;
}

/** Returns true if the entries include a topic. */
bool recent_topics_contain(struct topics_since topics, const char *topic);

/** Returns true if both have a topic in common. */
bool recent_topics_overlap(struct topics_since a, struct topics_since b);

#endif
