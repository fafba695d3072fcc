/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of mirrors. A request is a long poll for one partition, replicated or not, and
 * gets what a consumer's Fetch would get. The leader keeps no state between requests.
 *
 * A request goes on getting responses until they have brought its StreamBytes, or WAIT_MS have
 * passed. So a record rarely waits for a request, and a mirror that ends need not cancel anything.
 */
#include "replication/mirror/mirror_requests.h"

#include "base/err.h"
#include "replication/component.h"
#include "replication/replica.h"
#include "transport/transport.h"

#include <stdlib.h>
#include <string.h>

enum {
    WAIT_MS = 1000, /* then an empty response passes on the log start offset */
    POLL_MS = 10,   /* for a log that cannot be watched */
    RESPONSE_BYTES_MAX = 1 << 20,
};

struct mirror_request {
    struct replication *owner;
    struct peer_mirror_fetch fetch;
    int32_t node;
    uint64_t connection;
    int64_t expires_ms;
    struct cached_log *log; /* pinned; NULL until it is found */
    struct task task;
    struct waiter waiter;                               /* for records, or for the connection */
    uint8_t key[PARTITION_KEY_BYTES + sizeof(int32_t)]; /* the partition and the broker */
    UT_hash_handle hh;                                  /* in owner->mirror_requests.table */
};

static void
free_request(struct mirror_request *request)
{
    HASH_DEL(request->owner->mirror_requests.table, request);
    wait_list_remove(&request->waiter);
    if (request->log)
        log_cache_wait_end(request->log);
    task_fini(&request->task);
    free(request);
}

/* Checks that this broker may still serve the request, and pins the log on the first call. */
static int
find_log(struct mirror_request *request)
{
    struct replication *r = request->owner;
    const struct topic_image *topic = image_find_topic_by_id(r->image, &request->fetch.topic_id);
    struct cached_log *log;
    if (!topic || !image_find_partition(topic, request->fetch.partition))
        return -BUS_ERR_UNKNOWN_TOPIC_ID;

    /* The other broker has authorized the mirror's readers. If it did so under other rights than
     * this broker has, end the mirror. Its readers then use Fetch, which is authorized here. */
    if (request->fetch.rights_epoch != r->image->rights_epoch)
        return -BUS_ERR_NOT_LEADER_OR_FOLLOWER;

    int rc = replication_get_leader_log(r, topic, request->fetch.partition, &log);
    if (rc < 0)
        return rc;
    if (request->log)
        return request->log == log ? 0 : -BUS_ERR_NOT_LEADER_OR_FOLLOWER;
    log_cache_wait_begin(log);
    request->log = log;
    return 0;
}

/* Checks that the log continues the history that the mirror holds (KIP-320). */
static int
check_position(struct log *log, const struct peer_mirror_fetch *fetch)
{
    struct log_epoch_end end;
    if (fetch->last_epoch < 0)
        return 0;
    int rc = log_find_epoch_end(log, fetch->last_epoch, &end);
    if (rc == 0 && (end.leader_epoch != fetch->last_epoch || end.end_offset < fetch->offset))
        return -BUS_ERR_OFFSET_OUT_OF_RANGE;
    return rc;
}

/* Copies the next batches below the high watermark, and passes them. Returns 0 or an error. */
static int
read_records(struct mirror_request *request, struct buf *records)
{
    struct peer_mirror_fetch *fetch = &request->fetch;
    size_t batch_max = fetch->max_batch_bytes > 0 ? (size_t)fetch->max_batch_bytes : 0;
    size_t turn_bytes =
        transport_turn_bytes(request->owner->transport, request->connection, RESPONSE_BYTES_MAX);
    const struct log_read_options options = {.offset = fetch->offset,
        .max_bytes = batch_max < turn_bytes ? batch_max : turn_bytes,
        .isolation = LOG_READ_VISIBLE,
        .at_least_one = true};

    struct log_slice slice;
    int rc = log_read(request->log->log, &options, &slice);
    if (rc == 0)
        rc = slice.bytes > batch_max ? -BUS_ERR_MESSAGE_TOO_LARGE : log_slice_copy(&slice, records);
    if (rc == 0)
        fetch->offset = slice.next_offset;
    log_slice_release(&slice);
    return rc;
}

static struct peer_mirror_data
response_to(const struct peer_mirror_fetch *fetch, int rc)
{
    return (struct peer_mirror_data){.topic_id = fetch->topic_id,
        .partition = fetch->partition,
        .fetch_id = fetch->fetch_id,
        .error_code = rc < 0 ? err_to_wire(rc) : 0};
}

/* Sends a response, and frees the request unless it gets further ones. */
static void
respond(struct mirror_request *request, int rc, const struct buf *records,
    const struct log_bounds *bounds)
{
    struct replication *r = request->owner;
    struct peer_mirror_data data = response_to(&request->fetch, rc);
    data.start_offset = bounds->start_offset;
    data.end_offset = bounds->visible_offset;
    if (rc == 0) {
        data.records = (struct bytes){records->data, (int32_t)records->length};
        data.continues = data.records.len < request->fetch.stream_bytes &&
                         replication_now_ms(r) < request->expires_ms;
    }
    transport_send(r->transport, request->connection, PEER_MIRROR_DATA, &data);
    if (!data.continues) {
        free_request(request);
        return;
    }

    /* The mirror now has this leader's history, which must still reach the offset next time. */
    request->fetch.last_epoch = bounds->leader_epoch;
    request->fetch.stream_bytes -= data.records.len;
    task_wake(&request->task);
}

/* The task of a request: responds, or waits for records or for the connection. */
static void
run_request(void *context)
{
    struct mirror_request *request = context;
    struct replication *r = request->owner;
    if (!transport_is_writable(r->transport, request->connection)) {
        wait_list_add(&r->mirror_requests.writable_waiters, &request->waiter, &request->task);
        return;
    }

    /* The log is watched before it is read, so that no append after the read is missed. */
    struct buf records;
    struct log_bounds bounds = {0};
    buf_init(&records);
    int rc = find_log(request);
    bool is_watched = rc == 0 && log_cache_ensure_watched(request->log);
    if (rc == 0)
        rc = check_position(request->log->log, &request->fetch);
    if (rc == 0)
        rc = read_records(request, &records);
    if (rc == 0)
        rc = log_bounds(request->log->log, &bounds);

    int64_t now_ms = replication_now_ms(r);
    if (rc == 0 && records.length == 0 && now_ms < request->expires_ms) {
        wait_list_add(&request->log->append_waiters, &request->waiter, &request->task);
        /* Without a watch, a direct writer's append wakes no waiter, so the log must be polled. */
        task_set_deadline(&request->task, is_watched ? request->expires_ms : now_ms + POLL_MS);
    } else {
        respond(request, rc, &records, &bounds);
    }
    buf_fini(&records);
}

static struct mirror_request *
get_request(struct replication *r, int32_t node, const struct peer_mirror_fetch *fetch)
{
    struct mirror_request initial = {.owner = r, .node = node}, *request;
    partition_key(fetch->topic_id.b, fetch->partition, initial.key);
    memcpy(initial.key + PARTITION_KEY_BYTES, &node, sizeof node);
    HASH_FIND(hh, r->mirror_requests.table, initial.key, sizeof initial.key, request);
    /* A broker has one mirror for each partition, with one request. So an existing request is from
     * a mirror that has ended, and can be reused. */
    if (request)
        return request;

    request = malloc(sizeof *request);
    if (!request)
        return NULL;
    *request = initial;
    if (task_init(&request->task, r->options.tasks, TASK_REQUEST, run_request, request) == 0)
        HASH_ADD(hh, r->mirror_requests.table, key, sizeof request->key, request);
    if (hash_added(&request->hh))
        return request;
    task_fini(&request->task);
    free(request);
    return NULL;
}

void
mirror_requests_add(
    struct replication *r, struct replication_peer *peer, const struct peer_mirror_fetch *fetch)
{
    struct mirror_request *request = get_request(r, peer->node, fetch);
    if (!request) {
        struct peer_mirror_data data = response_to(fetch, -BUS_ERR_NO_MEMORY);
        transport_send(r->transport, peer->inbound, PEER_MIRROR_DATA, &data);
        return;
    }
    request->fetch = *fetch;
    request->connection = peer->inbound;
    request->expires_ms = replication_now_ms(r) + WAIT_MS;
    task_wake(&request->task);
}

void
mirror_requests_drop(struct replication *r, int32_t node)
{
    for (struct mirror_request *request = r->mirror_requests.table, *next; request;
         request = next) {
        next = request->hh.next;
        if (node < 0 || request->node == node)
            free_request(request);
    }
}
