/* SPDX-License-Identifier: Apache-2.0
 * A server's row in the take page of one partition (shm/take_page.h).
 *
 * A server may drop its page at any time. Each fetch says whether it has one, and the leader
 * absorbs the page before it applies an acknowledgement from the socket. So whatever goes wrong
 * with a page, the server can fetch instead.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_PAGE_H
#define WORKER_PAGE_H

#include "worker/partition.h"

/** Returns true if a fetch is to request pages. */
bool worker_pages_are_wanted(const struct worker_context *context, int64_t now_ns);

/** Applies the TakeRow of a response, which is not 0. `fd` is borrowed, and -1 if it was lost. */
void worker_page_receive(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *entry, int fd);

/** Unmaps the partition's page, if it has one. */
void worker_page_drop(struct worker_context *context, struct worker_partition *partition);

/** Like worker_page_drop(), after a failure. The worker requests no page for a while. */
void worker_page_fail(struct worker_context *context, struct worker_partition *partition);

/** Returns true if the partition has a page, but must attach its log before it can use that. */
bool worker_page_needs_attach(const struct worker_partition *partition);

/** Records the result of that attach, which has also compared the clock with that of busd. */
void worker_page_end_attach(
    struct worker_context *context, struct worker_partition *partition, int rc);

enum take_status {
    TAKE_NOTHING,
    TAKE_DONE,    /* the partition has unread records */
    TAKE_NO_SEAT, /* the leader must absorb the page first */
};

/** Takes up to `max` requests, if the partition has a page. It must have no unread records. */
enum take_status worker_page_take(
    struct worker_context *context, struct worker_partition *partition, int max, int64_t now_ns);

/**
 * Applies an acceptance in the page, and removes the job. Returns false if the acknowledgement must
 * be sent to the leader instead, as any other type must.
 */
bool worker_page_accept(const struct worker_context *context, struct worker_partition *partition,
    struct job *job, enum share_ack_type type);

/** Returns true if a poll has something to do for one of the pages. */
bool worker_pages_are_ready(const struct worker_context *context);

/** Registers the server as idle, and adds its futexes to a set, after wait_begin() on that set. */
void worker_pages_begin_wait(struct worker_context *context, struct wait_set *set);

/** Ends that registration, if there is one, so that another server watches the logs. */
void worker_pages_end_wait(struct worker_context *context);

#endif
