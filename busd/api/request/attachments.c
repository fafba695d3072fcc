/* SPDX-License-Identifier: Apache-2.0 */
#include "api/request/attachments.h"
#include "api/request/authorize.h"
#include "api/request/request.h"
#include "api/request/session.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "quota/resource_limit.h"
#include "runtime/clock_source.h"
#include "security/topic_access.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

struct api_attachment *
attach_find(const struct api_peer *peer, const uint8_t *topic_id, int32_t partition)
{
    uint8_t key[PARTITION_KEY_BYTES];
    struct api_attachment *a;
    partition_key(topic_id, partition, key);
    HASH_FIND(hh, peer->attachments, key, sizeof key, a);
    return a;
}

/** Topics that were deleted count no more, though the client has not let go of them. */
static void
end_deleted(struct api_peer *peer)
{
    for (struct api_attachment *a = peer->attachments, *next; a; a = next) {
        next = a->hh.next;
        if (!logs_alive(a->log))
            attach_end(peer, a);
    }
}

static int
charge(struct api_peer *peer)
{
    if (peer->attachment_count >= API_ATTACHMENTS_MAX ||
        (peer->quota && !quota_has(peer->quota, QUOTA_ATTACHED, 1)))
        end_deleted(peer);
    if (peer->attachment_count >= API_ATTACHMENTS_MAX)
        return err_set(BUS_ERR_LIMIT_REACHED,
            "%s has %d partitions attached on one connection: open another one", peer->name,
            peer->attachment_count);
    return peer->quota ? quota_charge(peer->quota, QUOTA_ATTACHED, 1) : 0;
}

static void
link_peer(struct api *api, struct api_peer *peer)
{
    if (peer->attached_to)
        return;
    peer->attached_to = api;
    DL_PREPEND2(api->attached, peer, attached_previous, attached_next);
}

static void
unlink_peer(struct api_peer *peer)
{
    DL_DELETE2(peer->attached_to->attached, peer, attached_previous, attached_next);
    peer->attached_to = NULL;
}

int
attach_add(struct api *api, struct api_peer *peer, struct open_log *log, bool writable)
{
    struct api_attachment *a = attach_find(peer, log->topic_id, log->partition);
    if (a) {
        a->writable = writable || (a->writable && !a->refused);
        a->refused = false;
        return 0;
    }
    int rc = charge(peer);
    if (rc < 0)
        return rc;
    a = calloc(1, sizeof *a);
    if (a) {
        *a = (struct api_attachment){.log = log, .writable = writable};
        HASH_ADD_KEYPTR(hh, peer->attachments, log->key, sizeof log->key, a);
    }
    if (!a || !hash_added(&a->hh)) {
        free(a);
        if (peer->quota)
            quota_release(peer->quota, QUOTA_ATTACHED, 1);
        return err_no_memory();
    }
    link_peer(api, peer);
    peer->attachment_count++;
    logs_pin(log);
    return 0;
}

void
attach_end(struct api_peer *peer, struct api_attachment *attachment)
{
    HASH_DEL(peer->attachments, attachment);
    peer->attachment_count--;
    if (peer->quota)
        quota_release(peer->quota, QUOTA_ATTACHED, 1);
    logs_unpin(attachment->log);
    free(attachment);
    if (!peer->attachments)
        unlink_peer(peer);
}

void
attach_end_all(struct api_peer *peer)
{
    while (peer->attachments)
        attach_end(peer, peer->attachments);
}

/* ---- who may -------------------------------------------------------------------------------- */

static bool
bounds_timestamps(const struct settings *topic)
{
    return settings_int(topic, TOPIC_MESSAGE_TIMESTAMP_TYPE) != TOPIC_LOG_APPEND_TIME &&
           (settings_int(topic, TOPIC_MESSAGE_TIMESTAMP_BEFORE_MAX_MS) < INT64_MAX ||
               settings_int(topic, TOPIC_MESSAGE_TIMESTAMP_AFTER_MAX_MS) < INT64_MAX);
}

static bool
lacks_replicas(const struct cluster_topic *topic, int32_t partition)
{
    const struct cluster_partition *its = cluster_partition(topic, partition);
    return its && its->isr_count < settings_int(&topic->settings, TOPIC_MIN_INSYNC_REPLICAS);
}

static bool
bounds_flushes(const struct settings *topic)
{
    return settings_int(topic, TOPIC_FLUSH_MESSAGES) < INT64_MAX;
}

bool
attach_may_write(
    struct api *api, struct api_peer *peer, const struct cluster_topic *topic, int32_t partition)
{
    return peer->same_pids && !bounds_timestamps(&topic->settings) &&
           !bounds_flushes(&topic->settings) && !lacks_replicas(topic, partition) &&
           authorize_topic(api, peer, topic).direct;
}

/* ---- who may no more ------------------------------------------------------------------------ */

/** Whether the peer may have mapped what it has. */
static bool
may_keep(struct api *api, struct api_peer *peer, const struct api_attachment *a)
{
    struct uuid id;
    memcpy(id.b, a->log->topic_id, sizeof id.b);
    const struct cluster_topic *topic = cluster_topic_of_id(&api->wiring.controller->cluster, &id);
    if (!topic)
        return true; /* it is being deleted, and its pages end with it */
    return a->writable ? attach_may_write(api, peer, topic, a->log->partition)
                       : authorize_topic(api, peer, topic).read;
}

/** Ends the pages of a log, once in a review. False: later. */
static bool
revoke(struct api *api, struct open_log *log, uint64_t review)
{
    if (log->review == review)
        return true;
    int rc = log_revoke(log->log);
    if (rc == LOG_REVOKE_LATER)
        return false;
    if (rc < 0)
        trace(TRACE_ERROR, "who may no more use a log keeps it: %s", err_text());
    log->review = review;
    (void)api;
    return true;
}

static void
review_peer(struct api *api, struct api_peer *peer, uint64_t review)
{
    for (struct api_attachment *a = peer->attachments; a; a = a->hh.next) {
        if (a->refused || !logs_alive(a->log) || may_keep(api, peer, a))
            continue;
        if (revoke(api, a->log, review))
            a->refused = true;
        else
            task_set_deadline(
                &api->reauthorize_task, clock_source_mono_ms(api->wiring.clock) + LOG_RETRY_MS);
    }
}

void
attach_review(struct api *api)
{
    uint64_t review = ++api->reviews;
    task_set_deadline(&api->reauthorize_task, -1);
    for (struct api_peer *peer = api->attached; peer; peer = peer->attached_next)
        review_peer(api, peer, review);
}

void
attach_make_room(const struct api_wiring *wiring, struct api_peer *peer)
{
    for (struct api_attachment *a = peer->attachments; a; a = a->hh.next) {
        if (!a->writable || !logs_alive(a->log) || !log_wants_service(a->log->log))
            continue;
        if (wiring->wake_keeper) {
            store_hurry(wiring->store);
            wiring->wake_keeper(wiring->context); /* it looks at every log that asks */
            return;
        }
        if (log_make_room(a->log->log) < 0)
            trace(TRACE_DEBUG, "%s asked for room: %s", peer->name, err_text());
    }
}
