/* SPDX-License-Identifier: Apache-2.0
 * Defers the Stores of a service in memory, which would otherwise flush the disk for each request.
 *
 * A server of libbus skips a request whose reply has a receipt, so its acceptance need not be
 * stored to be final. But the next load must find all those receipts, and the reply topic
 * overwrites them. So the leader watches that topic, and makes the Store in time.
 *
 * A service that is only in this broker's memory can do without Stores altogether, because no other
 * broker could take over its requests. While the broker has no quorum, the service is *alone*: it
 * loads without the coordinator, and its servers wait for no Store. Its state is then *ahead*,
 * until it has replaced the stored one. The calls to the coordinator are repeated all the time, and
 * all other sessions wait for them as usual.
 *
 * The design is in docs/design/queues.md.
 */
#include "base/math.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "share/leader_state.h"
#include "share/page.h"
#include "storage/log/log.h"
#include "storage/log/retention_lease.h"

#include <string.h>

enum {
    DEFER_MS_MAX = 60000,
    /* After a failure, new requests wait until the servers have skipped this many. */
    DEFERRED_RECORDS_MAX = 1000,
    /* Half of what a reply topic of the default size retains, and far less than a server reads. */
    REPLY_BYTES_MAX = 1 << 20,
};

/* Returns the reply topic if the topic is a service in memory, and otherwise NULL. */
static const struct topic_image *
find_replies(const struct metadata_image *image, const struct topic_image *topic)
{
    if (!topic || settings_int(&topic->settings, TOPIC_STORAGE_TYPE) != TOPIC_STORAGE_MEMORY)
        return NULL;
    return origin_find_replies(image, topic);
}

bool
share_may_be_outdated(const struct share_deps *deps, const struct share_key *key,
    const struct share_partition *stored)
{
    const struct metadata_image *image = &deps->controller->image;
    const struct topic_image *requests = image_find_topic_by_id(image, &key->topic_id);
    if (!find_replies(image, requests))
        return false;

    /* Servers that have come and gone without a quorum have left nothing in the stored state. */
    bool may_have_been_alone = image->node_count > 1 && requests->partitions[0].replica_count == 1;
    return stored->had_workers || may_have_been_alone;
}

void
share_leader_defer_records(struct share_leader *l, int64_t records)
{
    if (l->deferred.records == 0)
        l->deferred.since_ms = now_ms(l);
    l->deferred.records += records;
    l->deferred.has_begun = true;
}

bool
share_leader_defer_acks(const struct share_handle *handle, const struct share_acks *acks)
{
    struct share_leader *l = handle->leader;
    if (!handle->is_server || share_must_confirm(handle))
        return false;

    int64_t records = 0;
    for (size_t i = 0; i < acks->count; i++) {
        const struct share_ack *ack = &acks->items[i];
        if (ack->type == SHARE_ACK_ACCEPT)
            records += ack->end - ack->first;
        else if (ack->type != SHARE_ACK_RENEW)
            return false;
    }
    if (records == 0 ||
        !find_replies(image_of(l), image_find_topic_by_id(image_of(l), &l->key.topic_id)))
        return false;

    if (l->deferred.records == 0)
        l->deferred.check_ms = now_ms(l) + STORE_DELAY_MS;
    share_leader_defer_records(l, records);
    return true;
}

/*
 * Returns the bytes by which the reply topic has grown since this broker opened its logs, and sets
 * `*limit` to the growth that its receipts are certain to outlast. Returns -1 if that is unknown,
 * or if a failure could take the replies and leave the requests.
 */
static int64_t
measure_replies(const struct share_leader *l, int64_t *limit)
{
    const struct metadata_image *image = image_of(l);
    const struct topic_image *requests = image_find_topic_by_id(image, &l->key.topic_id);
    const struct topic_image *replies = find_replies(image, requests);
    const struct partition_info *own =
        replies ? image_find_partition(requests, l->key.partition) : NULL;
    if (!own)
        return -1;

    int64_t bytes = 0;
    for (int32_t i = 0; i < replies->partition_count; i++) {
        const struct partition_info *p = &replies->partitions[i];
        if (!nodes_contain(p->isr, p->isr_count, image->local_node) ||
            p->replica_count < own->replica_count)
            return -1;

        /* A log that has a writer is open. */
        struct cached_log *log = log_cache_find(l->table->deps->cache, replies->id.b, i);
        struct log_bounds bounds = {0};
        if (log && log_bounds(log->log, &bounds) < 0)
            return -1;
        bytes += bounds.growth_bytes;
    }

    int64_t retained = settings_int(&replies->settings, TOPIC_RETENTION_BYTES);
    *limit = retained < 0 ? REPLY_BYTES_MAX : min_i64(retained / 2, REPLY_BYTES_MAX);
    return bytes;
}

/* Returns true if the receipts for all acceptances since the last Store are safe for now. */
static bool
are_receipts_safe(const struct share_leader *l)
{
    int64_t limit = 0, before = l->deferred.reply_bytes, bytes = measure_replies(l, &limit);
    /* The count falls if a log was closed, which leaves the growth unknown. */
    return bytes >= 0 && bytes >= before && bytes - before < limit;
}

int64_t
share_leader_run_deferred(struct share_leader *l)
{
    struct deferred_store *deferred = &l->deferred;
    if (deferred->records == 0)
        return INT64_MAX;
    if (now_ms(l) < deferred->check_ms)
        return deferred->check_ms;

    /* The replies for other partitions and groups fill the topic too, so this check is repeated
     * even while no request arrives here. */
    deferred->check_ms = next_period_ms(l, STORE_DELAY_MS);
    if (deferred->records >= DEFERRED_RECORDS_MAX ||
        now_ms(l) - deferred->since_ms >= DEFER_MS_MAX || !are_receipts_safe(l))
        l->store_ms = min_i64(l->store_ms, now_ms(l));
    return deferred->check_ms;
}

void
share_leader_end_deferral(struct share_leader *l)
{
    int64_t limit;
    l->deferred.records = 0;
    l->deferred.reply_bytes = max_i64(measure_replies(l, &limit), 0);
}

void
share_leader_describe_progress(const struct share_leader *l, struct share_describe_result *response)
{
    response->has_progress = true;
    response->first_unfinished = share_partition_start(&l->state);
    response->next_offset = l->state.next;
    response->unfinished = share_partition_unfinished(&l->state);
    response->delayed = l->state.counts[SHARE_DELAYED];
}

/* ---- the requests that no caller may retain ---------------------------------------------------
 */

static bool
has_server(const struct share_leader *l)
{
    for (const struct share_handle *h = l->handles; h; h = h->next)
        if (h->is_server)
            return true;
    return false;
}

/* Walks down from the first request that was never delivered. */
static struct served_offsets
measure_served(const struct share_partition *state, int64_t start_offset)
{
    struct served_offsets served = {state->next, state->next};
    for (size_t i = state->range_count; i > 0 && state->ranges[i - 1].end > start_offset; i--) {
        const struct share_range *range = &state->ranges[i - 1];
        served.finished = range->first;
        if (range->end == served.overtaken || range->state != SHARE_ACQUIRED)
            served.overtaken = range->first;
    }
    return served;
}

bool
share_leaders_find_served(struct share_leaders *leaders, const struct uuid *topic_id,
    int32_t partition, int64_t start_offset, struct served_offsets *served)
{
    *served = (struct served_offsets){INT64_MAX, INT64_MAX};
    for (struct share_leader *l = leaders->by_key; l; l = l->hh.next) {
        if (l->key.partition != partition || memcmp(&l->key.topic_id, topic_id, sizeof *topic_id))
            continue;

        /* A Kafka client does not say that it is a server, but the name of its group does. */
        const struct topic_image *topic = image_find_topic_by_id(image_of(l), topic_id);
        if (!has_server(l) && !(l->handles && topic && strcmp(l->key.group, topic->name) == 0))
            continue;

        /* The state of a share-partition that is not loaded is empty, and so releases nothing. */
        share_page_absorb(l);
        struct served_offsets own = measure_served(&l->state, start_offset);
        served->finished = min_i64(served->finished, own.finished);
        served->overtaken = min_i64(served->overtaken, own.overtaken);
    }
    return served->finished != INT64_MAX;
}

/* ---- without a quorum ------------------------------------------------------------------------ */

static bool
is_only_here(const struct metadata_image *image, const struct topic_image *topic)
{
    return topic->partition_count == 1 && topic->partitions[0].replica_count == 1 &&
           topic->partitions[0].leader == image->local_node;
}

/* Returns true if the requests and their receipts depend on no other broker. */
static bool
is_local_service(const struct share_leader *l)
{
    const struct metadata_image *image = image_of(l);
    const struct topic_image *requests = image_find_topic_by_id(image, &l->key.topic_id);
    const struct topic_image *replies = find_replies(image, requests);
    if (!replies || !is_only_here(image, requests) || !is_only_here(image, replies))
        return false;

    /* The leader checks a client's rights on the topic and the group. But only the coordinator
     * limits the number of groups, and decides which topics may reach a dead-letter topic. */
    return strcmp(l->key.group, requests->name) == 0 && !share_leader_config(l).keeps_dead;
}

bool
share_leader_is_alone(const struct share_leader *l)
{
    if (now_ms(l) < controller_lease_ms(l->table->deps->controller))
        return false;

    /* Workers that read no receipts rely on the stored state, so they must not cause its loss. */
    bool is_served = has_server(l) || l->deferred.has_begun || l->lone.is_ahead;
    return is_served && is_local_service(l);
}

bool
share_leader_load_alone(struct share_leader *l)
{
    struct cached_log *log;
    struct log_bounds bounds;
    int64_t leased_offset;
    if (share_open_log(l->table->deps, &l->key, &log, &bounds) < 0 ||
        !log_get_leased_offset(log->log, &leased_offset))
        return false;

    /* From the start of the log, the servers would have to skip thousands of requests, and would
     * repeat those that were finished without a receipt. Start at the first one for which a
     * requester waits. A Kafka caller has no lease, so also include all that cannot have been
     * delivered. */
    int64_t offset = min_i64(leased_offset, log->undelivered_offset);
    offset = min_i64(max_i64(offset, bounds.start_offset), bounds.visible_offset);
    l->state.next = l->lone.skipped_end = offset;
    l->outdated_end = bounds.end_offset;
    l->log_start_offset = bounds.start_offset;
    l->progress_ms = now_ms(l);

    /* The servers of the previous load are unknown, so wait the whole grace period for their
     * claims. A sum of 0 stands for a worker that never returns. */
    l->awaited_workers = 1;
    l->awaited_sum = 0;
    l->grace_end_ms = max_i64(l->load_ms + SHARE_GRACE_MS, now_ms(l) + 2 * SHARE_RENEW_MS);
    return true;
}

void
share_leader_go_ahead(struct share_leader *l)
{
    if (l->lone.is_ahead)
        return;

    l->lone.is_ahead = true;
    for (struct share_handle *h = l->handles; h; h = h->next)
        if (h->is_server)
            h->ack_serial = min_i64(h->ack_serial, l->stored_serial);
    wait_list_wake(&l->store_waiters);

    /* Only a Store ends this, so one must be due. Without the delay, a broker that reaches its
     * coordinator but no controller would store all the time. */
    l->store_ms = min_i64(l->store_ms, now_ms(l) + CHECK_DELAY_MS);
}

bool
share_handle_skips_stores(const struct share_handle *handle)
{
    return handle->is_server && handle->leader->lone.is_ahead && is_local_service(handle->leader);
}

void
share_leader_save_progress(const struct share_leader *l)
{
    struct cached_log *log =
        log_cache_find(l->table->deps->cache, l->key.topic_id.b, l->key.partition);
    if (log && is_local_service(l))
        log->undelivered_offset = l->state.next;
}
