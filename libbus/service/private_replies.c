/* SPDX-License-Identifier: Apache-2.0
 * Reads the receipts in private reply topics; see private_replies.h.
 */
#include "service/private_replies.h"

#include "base/err.h"
#include "base/list.h"
#include "client/metadata.h"
#include "service/answered.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    WAIT_MS = 2000,   /* outlasts a change of the leader; all other callers wait meanwhile */
    TOPICS_MAX = 256, /* in a list, since a caller can invent names */
};

struct private_replies {
    struct private_replies *next;
    struct answered answered;
    uint64_t poll;   /* in which the topic was last read, or 0 */
    bool has_failed; /* that read */
    char topic[REPLY_TOPIC_BYTES_MAX];
};

void
private_replies_clear(struct private_replies *list)
{
    for (struct private_replies *replies = list; replies; replies = replies->next) {
        answered_clear(&replies->answered);
        replies->poll = 0;
    }
}

void
private_replies_free(struct private_replies **list)
{
    private_replies_clear(*list);
    for (struct private_replies *replies; (replies = *list); free(replies))
        *list = replies->next;
}

/* Returns NULL if out of memory. */
static struct private_replies *
find_or_add(struct private_replies **list, const char *topic)
{
    size_t count = 0;
    struct private_replies *replies;
    for (replies = *list; replies; replies = replies->next, count++)
        if (strcmp(replies->topic, topic) == 0)
            return replies;

    if (count == TOPICS_MAX)
        private_replies_free(list);
    if ((replies = calloc(1, sizeof *replies))) {
        snprintf(replies->topic, sizeof replies->topic, "%s", topic);
        LL_PREPEND(*list, replies);
    }
    return replies;
}

static int
read_receipts(
    struct private_replies *replies, const struct reader_context *context, const char *service)
{
    struct bus *bus = context->bus;
    const char *topic = replies->topic;
    int64_t deadline_ns = clock_mono_ns() + router_wait_ms(bus, WAIT_MS) * NS_PER_MS;

    /* If the topic's host is down, a wait for each of its requests would stop the service for all
     * callers. So after a failure, the topic is read only if it has a leader again. */
    if (replies->has_failed) {
        deadline_ns = reader_deadline_ns(bus);
        int rc = router_check_leader(bus, topic, 0, deadline_ns);
        if (rc < 0)
            return rc;
    }

    if (replies->answered.reply_count > 0 &&
        answered_update(&replies->answered, context, service, topic, deadline_ns) >= 0)
        return 0;

    /* Not every server may read the topic, and busd would log each attempt as a denial. */
    int rc = metadata_check_access(
        bus, topic, 0, BUS_ACL_READ, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns);
    return rc < 0 ? rc : answered_load(&replies->answered, context, service, topic, deadline_ns);
}

int
private_replies_find(
    struct private_replies **list, const struct reader_context *context, struct private_query query)
{
    const struct bus_record *request = query.request;
    struct private_replies *replies = find_or_add(list, query.reply_topic);
    if (!replies)
        return err_no_memory();

    int rc = 0;
    if (replies->poll != query.poll || replies->has_failed) {
        rc = read_receipts(replies, context, request->topic);
        replies->poll = query.poll;
        replies->has_failed = rc < 0;
    }

    /* A read that has failed may still have found the reply. */
    const struct answered *answered = &replies->answered;
    if (request->partition < answered->count &&
        answered_contains(
            &answered->partitions[request->partition], request->offset, query.envelope))
        return 1;
    return rc;
}
