/* SPDX-License-Identifier: Apache-2.0
 * The queued replies of a service; see outbox.h. An entry is freed once it is both complete and
 * without a watcher.
 */
#include "service/outbox.h"

#include "base/list.h"
#include "client/conn.h"

#include <stdlib.h>

void
outbox_init(struct outbox *outbox)
{
    *outbox = (struct outbox){0};
    pthread_mutex_init(&outbox->lock, NULL);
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
