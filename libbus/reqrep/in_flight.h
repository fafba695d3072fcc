/* SPDX-License-Identifier: Apache-2.0
 * The requests of one requester, from their start until the application takes their results.
 *
 * A correlation id is a tag and the number of the request. The tag is the SipHash of that number
 * under the requester's random secret, so earlier ids reveal nothing about the next. Only its first
 * byte is always the same: that is the requester's wake-up channel (shm/channel.h). The first
 * result removes the request from the table. So other requesters' replies, repeated ones and late
 * ones match nothing.
 *
 * Thread: any, with the requester's lock held. Blocks: no.
 */
#ifndef REQREP_IN_FLIGHT_H
#define REQREP_IN_FLIGHT_H

#include "base/hash.h"
#include "base/heap.h"
#include "service/envelope.h"

#define HAS_NOT_RUN "the request has not run, and will not"
#define MAY_HAVE_RUN "the request " IN_DOUBT
#define IN_DOUBT "may or may not have run" /* bus_error_retriable() recognizes these words */

enum { TAG_BYTES = 16, CORRELATION_ID_BYTES = TAG_BYTES + 8 };

/** One request. */
struct pending {
    int64_t id;
    uint64_t tag[2];
    int timeout_ms;
    size_t bytes;      /* of its value */
    int32_t partition; /* -1 until it is in the log */
    int64_t offset;
    struct heap_node deadline; /* the key is monotonic nanoseconds, or INT64_MAX */
    UT_hash_handle hh;
};

/** A result that waits for a poll. One allocation. */
struct saved_result {
    struct saved_result *prev, *next;
    struct bus_request_result result;
    const char *error_text;
    _Alignas(16) char bytes[]; /* the value, the key, the headers and the text */
};

/** Starts zeroed, except for the secret and the channel. Must not move. */
struct in_flight {
    uint64_t secret[2];
    uint8_t channel;
    bool shares_channel; /* the reply to another requester was read on it */
    int64_t last_id;
    struct pending *by_id;   /* owned; a hash table: the sentinel, then the oldest first */
    struct pending sentinel; /* id 0; an empty table would be freed, after almost every request */
    struct heap deadlines;   /* of all of them */
    struct saved_result *results; /* owned; a queue */
};

/** Returns the oldest request without a result, or NULL. The others follow through hh.next. */
static inline struct pending *
in_flight_oldest(const struct in_flight *table)
{
    return table->sentinel.hh.next;
}

/** Adds a request with a deadline in monotonic nanoseconds. Returns NULL without memory. */
struct pending *in_flight_add(struct in_flight *table, int64_t deadline_ns);

/** Returns the request with this id if it has no result yet, and otherwise NULL. */
struct pending *in_flight_find(const struct in_flight *table, int64_t id);

/** Returns the request that a reply answers, or NULL. */
struct pending *in_flight_match(const struct in_flight *table, const struct envelope *reply);

/** Removes and frees a request. */
void in_flight_remove(struct in_flight *table, struct pending *pending);

/**
 * Replaces a request with a result that has copies of `reply`, which may be NULL, and of this
 * thread's error text. Without memory, the request stays until its deadline.
 */
void in_flight_save_result(
    struct in_flight *table, struct pending *pending, int error, const struct bus_record *reply);

/** Fails the requests at offsets [from, to) of a partition, because `what` was overwritten. */
void in_flight_fail_range(
    struct in_flight *table, int32_t partition, int64_t from, int64_t to, const char *what);

/** Removes a request or its result, if there is one. */
void in_flight_cancel(struct in_flight *table, int64_t id);

/** Frees all requests and results. */
void in_flight_fini(struct in_flight *table);

#endif
