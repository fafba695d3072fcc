/* SPDX-License-Identifier: Apache-2.0
 * The queued replies of a service; see outbox.h. An entry is freed once it is both complete and
 * without a watcher.
 */
#include "service/outbox.h"

#include "base/list.h"
#include "client/conn.h"

#include <stdatomic.h>
#include <stdlib.h>

enum { EXPECTED_REPLIES_MAX = 4096 };

struct expected_reply {
    struct expected_reply *prev, *next;
    struct receipt receipt;
    uint64_t bus_id;
};

void
outbox_init(struct outbox *outbox)
{
    *outbox = (struct outbox){0};
    pthread_mutex_init(&outbox->lock, NULL);
}

static void
forget_expected(struct outbox *outbox, struct expected_reply *expected)
{
    DL_DELETE(outbox->expected, expected);
    free(expected);
    atomic_fetch_sub_explicit(&outbox->expected_count, 1, memory_order_relaxed);
}

bool
outbox_expect(struct outbox *outbox, const struct receipt *receipt, uint64_t bus_id)
{
    struct expected_reply *expected = malloc(sizeof *expected);
    if (!expected)
        return false;
    *expected = (struct expected_reply){.receipt = *receipt, .bus_id = bus_id};

    pthread_mutex_lock(&outbox->lock);
    DL_PREPEND(outbox->expected, expected);
    if (atomic_fetch_add_explicit(&outbox->expected_count, 1, memory_order_relaxed) ==
        EXPECTED_REPLIES_MAX)
        forget_expected(outbox, outbox->expected->prev);
    pthread_mutex_unlock(&outbox->lock);
    return true;
}

static bool
is_same_request(const struct receipt *a, const struct receipt *b)
{
    return a->tag == b->tag && a->offset == b->offset && a->partition == b->partition;
}

bool
outbox_admit(struct outbox *outbox, const struct receipt *receipt, uint64_t bus_id)
{
    if (atomic_load_explicit(&outbox->expected_count, memory_order_relaxed) == 0)
        return true;

    pthread_mutex_lock(&outbox->lock);
    struct expected_reply *expected = outbox->expected;
    while (expected && !is_same_request(&expected->receipt, receipt))
        expected = expected->next;

    /* A rejected entry stays, because the server usually goes on to send an error reply. */
    bool is_admitted = !expected || expected->bus_id == bus_id;
    if (expected && is_admitted)
        forget_expected(outbox, expected);
    pthread_mutex_unlock(&outbox->lock);
    return is_admitted;
}

struct queued_reply *
outbox_add(struct outbox *outbox, const struct receipt *receipt, struct conn *conn)
{
    struct queued_reply *reply = malloc(sizeof *reply);
    if (!reply)
        return NULL;
    *reply = (struct queued_reply){
        .outbox = outbox, .receipt = *receipt, .conn = conn, .status = REPLY_QUEUED};

    pthread_mutex_lock(&outbox->lock);
    DL_PREPEND(outbox->replies, reply);
    pthread_mutex_unlock(&outbox->lock);
    return reply;
}

void
outbox_complete(struct queued_reply *reply, enum reply_status status)
{
    struct outbox *outbox = reply->outbox;

    pthread_mutex_lock(&outbox->lock);
    DL_DELETE(outbox->replies, reply);
    reply->status = status;
    if (reply->watcher.notify)
        reply->watcher.notify(reply->watcher.context);
    else
        free(reply);
    pthread_mutex_unlock(&outbox->lock);
}

struct queued_reply *
outbox_watch(struct outbox *outbox, int32_t partition, int64_t offset, struct reply_watcher watcher)
{
    pthread_mutex_lock(&outbox->lock);
    struct queued_reply *reply = outbox->replies;
    for (; reply; reply = reply->next) {
        bool matches = reply->receipt.partition == partition && reply->receipt.offset == offset;
        /* A reply that has a watcher belongs to another delivery of the request. */
        if (matches && !reply->watcher.notify) {
            reply->watcher = watcher;
            break;
        }
    }
    pthread_mutex_unlock(&outbox->lock);
    return reply;
}

enum reply_status
outbox_get_status(const struct queued_reply *reply)
{
    pthread_mutex_lock(&reply->outbox->lock);
    enum reply_status status = reply->status;
    pthread_mutex_unlock(&reply->outbox->lock);
    return status;
}

void
outbox_expedite(const struct queued_reply *reply)
{
    pthread_mutex_lock(&reply->outbox->lock);
    if (reply->status == REPLY_QUEUED)
        conn_expedite(reply->conn);
    pthread_mutex_unlock(&reply->outbox->lock);
}

void
outbox_unwatch(struct queued_reply *reply)
{
    struct outbox *outbox = reply->outbox;

    pthread_mutex_lock(&outbox->lock);
    if (reply->status == REPLY_QUEUED)
        reply->watcher = (struct reply_watcher){0};
    else
        free(reply);
    pthread_mutex_unlock(&outbox->lock);
}
