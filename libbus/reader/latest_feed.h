/* SPDX-License-Identifier: Apache-2.0
 * A feed keeps the newest record of one leader's partitions at hand, for consume.mode=latest.
 *
 * A transfer of every record falls ever further behind on a link that is too slow for the topic.
 * And a request that only a poll sends has a response that is as old as the previous poll. So a
 * feed has a thread, which keeps requesting the leader's last offset, and replaces the records that
 * no poll has taken.
 *
 * Thread: the owner of the readers, with the watcher lock held.
 */
#ifndef READER_LATEST_FEED_H
#define READER_LATEST_FEED_H

#include "reader/partition_reader.h"

struct latest_feed;

/**
 * Starts a feed from broker `node`, which wakes the fetcher of `context` (borrowed) when it has
 * something for a reader. Returns 0, NO_MEMORY or SYSTEM. Blocks: no.
 */
int latest_feed_new(struct reader_context *context, int32_t node, struct latest_feed **feed);

/** Frees `*feed`, which may be NULL. Blocks: briefly, until its threads have ended. */
void latest_feed_free(struct latest_feed **feed);

struct feed_result {
    bool has_progress;   /* a reader has got batches or an error */
    bool has_responded;  /* the last request was for all these readers, and has had a response */
    bool is_unreachable; /* the last request has had none */
};

/**
 * Makes the feed follow those of `readers` that fetch from its broker, and passes them what has
 * arrived. Blocks: no.
 */
struct feed_result latest_feed_serve(
    struct latest_feed *feed, struct partition_reader *const *readers, size_t count);

#endif
