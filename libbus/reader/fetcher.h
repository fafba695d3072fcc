/* SPDX-License-Identifier: Apache-2.0
 * The fetcher: gets the records of partitions that cannot be read in place from their leaders.
 *
 * For each leader it has a connection of its own, and one Fetch request in flight for all of that
 * leader's partitions. The next request is sent as soon as a response has been distributed to the
 * readers, so it travels while the application works. Its response is held until the readers have
 * used up the previous one, which bounds the memory.
 *
 * The fetcher has no thread: polls run it. With consume.mode=latest, it leaves the requests to a
 * feed for each leader; see latest_feed.h.
 *
 * Thread: owner, with the watcher lock held.
 */
#ifndef READER_FETCHER_H
#define READER_FETCHER_H

#include "reader/fetch_state.h"

#include <stdatomic.h>

struct leader_conn;
struct partition_reader;
struct reader_context;

/** Idle when zeroed. */
struct fetcher {
    bool is_active;              /* fetcher_run() may have work; false in a cluster of one */
    int64_t due_ns;              /* when it must run even if no response arrives */
    _Atomic uint32_t word;       /* a futex word; bumped when a request completes */
    uint32_t seen;               /* `word` at the last run */
    uint64_t last_request_id;    /* number of requests sent */
    struct leader_conn *leaders; /* owned */
};

/** Makes the next poll run the fetcher, because a partition's state has changed. */
static inline void
fetcher_wake(struct fetcher *fetcher)
{
    fetcher->is_active = true;
    fetcher->due_ns = 0;
}

/** Returns true if a request has completed since the last run. */
static inline bool
fetcher_is_notified(const struct fetcher *fetcher)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&fetcher->word, memory_order_acquire) != fetcher->seen;
}

/**
 * Distributes responses and sends requests, if any are due. `readers` are all those of `context`.
 * Returns true if one of them may have got records or an error. Blocks: no.
 */
bool fetcher_run(
    struct reader_context *context, struct partition_reader *const *readers, size_t count);

/** Closes the connections. Blocks: briefly, until their threads have ended. */
void fetcher_fini(struct fetcher *fetcher);

#endif
