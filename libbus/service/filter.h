/* SPDX-License-Identifier: Apache-2.0
 * Keeps a server from running requests that are answered or have expired.
 *
 * The filter reads the receipts only when another server may have had a request. It loads them when
 * the server starts, goes back, or takes over from another one. It updates them for the requests
 * that exist by then, and for one that arrives late. For those requests, it also reads the private
 * reply topic that they name. Other requests cost no call to busd.
 *
 * Thread: the consumer's.
 */
#ifndef SERVICE_FILTER_H
#define SERVICE_FILTER_H

#include <bus/consumer.h>

struct reader_context;

/** The filter of one service, and the head of a list of them. */
struct request_filter;

/**
 * Adds a filter to the list if this process serves `topic` and the list has none for it. `context`
 * must outlive the list. Returns 0 or NO_MEMORY. Blocks: no.
 */
int request_filter_add(
    struct request_filter **list, const struct reader_context *context, const char *topic);

/** Frees the list. */
void request_filter_free(struct request_filter **list);

/**
 * Call it before each poll. Returns false if the consumer must not read, because the receipts are
 * unavailable at present. Blocks: up to `request.timeout.ms` until they have been read, except
 * in bus_try_poll().
 */
bool request_filter_prepare(struct request_filter *list);

enum request_action {
    REQUEST_RUN,
    REQUEST_SKIP,
    REQUEST_DEFER, /* the receipts are unavailable: read the request again */
};

/**
 * Decides on a record of any topic. `handovers` must change whenever the consumer may get the
 * requests of another server as first deliveries. Blocks: like request_filter_prepare(), and now
 * and then like private_replies_find() or for a call to the leader. Sets RECORD_USER_IS_CHECKED in
 * a request that may run, if that applies.
 */
enum request_action request_filter_check(
    struct request_filter *list, struct bus_record *record, uint64_t handovers);

/** Returns true if request_filter_check() may query busd if it is called now. Blocks: no. */
bool request_filter_may_block(
    struct request_filter *list, const struct bus_record *record, uint64_t handovers);

#endif
