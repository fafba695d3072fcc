/* SPDX-License-Identifier: Apache-2.0
 * The records that were acknowledged before their flush; see early_acks.h.
 */
#include "api/data/early_acks.h"

#include "api/request/request.h"
#include "base/clock.h"
#include "base/hash.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "quota/resource_limit.h"
#include "replication/replica.h"
#include "storage/log/log.h"

#include <stdlib.h>

enum { FLUSH_TIMEOUT_MS = 10000 }; /* for one log */

struct early_ack {
    UT_hash_handle hh; /* in session.early_acks */
    struct early_ack_key key;
    int64_t end_offset;
};

static struct early_ack *
find_ack(const struct session *session, const struct early_ack_key *key)
{
    struct early_ack *ack;
    HASH_FIND(hh, session->early_acks, key, sizeof *key, ack);
    return ack;
}

static void
remove_ack(struct session *session, struct early_ack *ack)
{
    HASH_DEL(session->early_acks, ack);
    if (session->limits)
        resource_limit_release(session->limits, RESOURCE_BYTES, sizeof *ack);
    free(ack);
}

static struct early_ack *
insert_ack(struct session *session, const struct early_ack_key *key)
{
    struct early_ack *ack = calloc(1, sizeof *ack);
    if (!ack)
        return NULL;

    ack->key = *key;
    HASH_ADD(hh, session->early_acks, key, sizeof *key, ack);
    if (hash_added(&ack->hh)) {
        if (!session->limits ||
            resource_limit_charge(session->limits, RESOURCE_BYTES, sizeof *ack) == 0)
            return ack;
        HASH_DEL(session->early_acks, ack);
    }
    free(ack);
    return NULL;
}

bool
early_acks_add(struct session *session, const struct early_ack_key *key, int64_t end_offset)
{
    struct early_ack *ack = find_ack(session, key);
    if (!ack && !(ack = insert_ack(session, key)))
        return false;

    ack->end_offset = end_offset;
    session->wants_stop_notice = true;
    return true;
}

void
early_acks_remove(struct session *session, const struct early_ack_key *key, int64_t end_offset)
{
    struct early_ack *ack = find_ack(session, key);
    if (ack && ack->end_offset <= end_offset)
        remove_ack(session, ack);
}

/* Returns true if the records are as safe as acks=all requires. */
static bool
flush_records(struct api *api, const struct early_ack *ack)
{
    /* Deleting the topic would have removed the records even after their flush. */
    struct log_cache *cache = api->deps.cache;
    if (!image_find_topic_by_id(cache->image, &ack->key.topic_id))
        return true;

    /* If the partition has got other replicas meanwhile, this disk alone proves nothing. */
    struct cached_log *log = log_cache_find(cache, ack->key.topic_id.b, ack->key.partition);
    if (!log || !log_cache_is_live(log) || !replica_is_unreplicated(log))
        return false;

    /* A log that has lost its end continues in a new epoch, with other records at those offsets. */
    struct log_epoch_end end;
    int64_t deadline_ns = clock_mono_ns() + FLUSH_TIMEOUT_MS * NS_PER_MS;
    return log_find_epoch_end(log->log, ack->key.leader_epoch, &end) == 0 &&
           end.end_offset >= ack->end_offset &&
           log_flush(log->log, ack->end_offset, deadline_ns) == LOG_FLUSHED;
}

bool
early_acks_flush(struct api *api, const struct session *session)
{
    for (const struct early_ack *ack = session->early_acks; ack; ack = ack->hh.next)
        if (!flush_records(api, ack))
            return false;
    return session->wants_stop_notice;
}

void
early_acks_clear(struct session *session)
{
    while (session->early_acks)
        remove_ack(session, session->early_acks);
}
