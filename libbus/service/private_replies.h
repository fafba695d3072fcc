/* SPDX-License-Identifier: Apache-2.0
 * The receipts in the private reply topics of a service.
 *
 * A private reply is followed by a copy of its receipt in the shared topic, and a server can die
 * between the two. The reply is then the only proof that its request has run. Each topic has its
 * own table, which counts only for the requests that name that topic.
 *
 * Thread: the consumer's.
 */
#ifndef SERVICE_PRIVATE_REPLIES_H
#define SERVICE_PRIVATE_REPLIES_H

#include "reader/context.h"
#include "service/envelope.h"

/** The receipts of one topic, and the head of a list of them. */
struct private_replies;

/** A request that may have been answered. */
struct private_query {
    const char *reply_topic; /* a private one of the service, which the request names */
    const struct bus_record *request;
    const struct envelope *envelope;
    uint64_t poll; /* above 0; the requests of one poll need only one read of their topic */
};

/**
 * Returns 1 if the topic has a reply to the request, and otherwise 0. Fails with NO_MEMORY, or as
 * metadata_check_access(), router_check_leader() and answered_load() do. Blocks: up to two seconds,
 * or router_wait_ms() on a slow link.
 */
int private_replies_find(struct private_replies **list, const struct reader_context *context,
    struct private_query query);

/** Drops the receipts, for when the offsets of the requests may have started again. */
void private_replies_clear(struct private_replies *list);

/** Frees the list, and sets the pointer to NULL. */
void private_replies_free(struct private_replies **list);

#endif
