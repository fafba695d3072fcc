/* SPDX-License-Identifier: Apache-2.0
 * Partition writer: attaches to a partition, collects records into a batch, and either appends the
 * batch directly or queues it for the sender thread.
 */
#include "base/array.h"
#include "base/clock.h"
#include "client/local_broker.h"
#include "client/router.h"
#include "producer/producer.h"
#include "shm/flush.h"

#include <stdlib.h>
#include <string.h>

enum {
    LOCK_WAIT_MS = 20,         /* for the append lock, before the stall is reported */
    REATTACH_WAIT_MS = 500,    /* for a response, with the writer lock held */
    SPACE_WAIT_MS = 20,        /* for preallocation, which takes busd a few ms */
    SPACE_POLL_US = 100,       /* between checks for preallocated space */
    HOLD_MS_MAX = 100,         /* a held batch has no delivery.timeout.ms yet */
    UNCOMMITTED_BACKLOG = 256, /* after a fail-over, each may need a request of its own */
    CONTEXTS_MIN = 64,
};

int64_t
producer_coarse_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static struct partition_writer *
writer_new(struct bus_topic *topic, int32_t partition)
{
    struct partition_writer *writer = calloc(1, sizeof *writer);
    if (!writer) {
        err_no_memory();
        return NULL;
    }
    struct bus *bus = topic->producer->bus;
    writer->topic = topic;
    writer->partition = partition;
    writer->producer_id = -1;
    writer->max_request_stale = true;
    writer->route.metadata_index = -1;
    writer->tick.tv_nsec = WINDOW_CLOSED;
    biased_mutex_init(&writer->lock);
    pthread_mutex_init(&writer->flush_lock, NULL);
    attachment_init(&writer->attachment, bus, topic->name, partition, ATTACH_WRITE);
    attachment_init(&writer->flush_attachment, bus, topic->name, partition, ATTACH_WRITE);
    return writer;
}

void
writer_free(struct partition_writer **writer)
{
    struct partition_writer *old = *writer;
    *writer = NULL;
    if (!old)
        return;
    attachment_fini(&old->flush_attachment);
    attachment_fini(&old->attachment);
    builder_fini(&old->builder);
    free(old->contexts);
    free(old->route.error_text);
    pthread_mutex_destroy(&old->flush_lock);
    biased_mutex_fini(&old->lock);
    free(old);
}

struct partition_writer *
writer_get(struct bus_topic *topic, int32_t partition)
{
    struct partition_writer *writer = topic_writer(topic, partition);
    if (writer)
        return writer;
    pthread_mutex_lock(&topic->producer->lock);
    writer = atomic_load_explicit(&topic->writers[partition], memory_order_relaxed);
    if (!writer) {
        writer = writer_new(topic, partition);
        /* Release, both: they pair with topic_writer() and topic_writers_end(). */
        atomic_store_explicit(&topic->writers[partition], writer, memory_order_release);
        if (writer && partition >= atomic_load_explicit(&topic->writers_end, memory_order_relaxed))
            atomic_store_explicit(&topic->writers_end, partition + 1, memory_order_release);
    }
    pthread_mutex_unlock(&topic->producer->lock);
    return writer;
}

static const struct settings *
settings(const struct partition_writer *writer)
{
    return &writer->topic->producer->settings;
}

bool
writer_must_flush(const struct partition_writer *writer)
{
    if (settings(writer)->acks != SETTING_ACKS_ALL || writer->mode != WRITE_DIRECT)
        return false;
    uint32_t flags = writer_control_flags(writer);
    return (flags & SHM_FLAG_FLUSH_ON_ACK) && !(flags & SHM_FLAG_MEMORY);
}

/* Closes a writer with direct=require that could not attach, and returns the error. */
static int
reject_broker_path(struct partition_writer *writer)
{
    writer->mode = WRITE_CLOSED;
    if (writer->path_reason == PATH_NOT_LEADER) {
        /* The local broker may be about to lead, as after the creation of the topic. */
        struct conn *leader;
        int rc = route_find(writer, &leader);
        if (rc < 0)
            return rc;
        if (leader == writer->topic->producer->bus->conn)
            return err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
                "%s-%d: the local broker is not ready to lead the partition", writer->topic->name,
                writer->partition);
    }
    return err_set(BUS_ERR_DIRECT_UNAVAILABLE,
        "%s-%d: cannot write in place, as direct=require demands: %s", writer->topic->name,
        writer->partition, path_reason_text(writer->path_reason));
}

static int
open_via_broker(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    if (settings(writer)->direct == SETTING_DIRECT_REQUIRE)
        return reject_broker_path(writer);
    /* The builder may hold a batch already, so the broker's limits apply from the next one. */
    if (writer->mode != WRITE_VIA_BROKER)
        writer->max_request_stale = writer->limits_stale = true;
    writer->mode = WRITE_VIA_BROKER;
    writer->try_direct_ns =
        producer_coarse_ns() + settings(writer)->metadata_max_age_ms * NS_PER_MS;
    int rc = writer->has_builder ? 0 : writer_fetch_limits(writer, flags, deadline_ns);
    if (rc < 0)
        writer->mode = WRITE_CLOSED;
    writer->needs_key = false; /* busd validates the keys itself */
    return rc;
}

static int
open_direct(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    writer->mode = WRITE_DIRECT;
    /* Attach now, while busd is running, so that a flush works when it is not. */
    int rc = writer_must_flush(writer) ? writer_flush_prepare(writer, flags, deadline_ns) : 0;
    if (writer->is_replicated)
        rc = 0; /* the leader may just have changed; see writer_flush_replicated() */
    if (rc >= 0 && !writer->has_builder)
        rc = writer_update_limits(writer);
    if (rc < 0)
        writer->mode = WRITE_CLOSED;
    return rc;
}

/*
 * Completes an attach in a cluster, whose result was `rc`. Returns that, or ATTACH_VIA_BROKER if
 * the local broker does not lead the partition or the writer cannot check its lease. Then it also
 * sets *reason.
 */
static int
attach_in_cluster(struct partition_writer *writer, int rc, int64_t deadline_ns, int *reason)
{
    struct bus *bus = writer->topic->producer->bus;
    /* If the log is offline, the response to Produce tells whether another replica takes over. */
    bool is_transient = rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER || rc == -BUS_ERR_PARTITION_OFFLINE;
    if (rc == ATTACH_DONE || rc == ATTACH_CHANGED) {
        writer->is_replicated = writer_control_flags(writer) & SHM_FLAG_REPLICATED;
        is_transient = writer->is_replicated && local_broker_attach(bus, deadline_ns) < 0;
        if (writer->is_replicated && local_broker_has_other_clock(bus)) {
            rc = ATTACH_VIA_BROKER;
            *reason = PATH_TIME_NAMESPACE;
        }
    }
    if (is_transient) {
        writer->route.is_unconfirmed = true; /* so that route_confirm() tries again */
        rc = ATTACH_VIA_BROKER;
        *reason = PATH_NOT_LEADER;
    }
    if (rc == ATTACH_CHANGED || rc == ATTACH_VIA_BROKER)
        commit_doubt(writer);
    return rc;
}

/* Attaches the writer. Bumps view_version if the view is new or changed, to notify flushes. */
static int
attach_view(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    struct uuid before = writer->attachment.topic_id;
    bool first = !writer->attachment.mapped, known = writer->attachment.registered;
    if (writer->is_replicated)
        sender_watch(writer, NULL, 0);
    /* After this, only the leader may know that the records are flushed, and it can be down. */
    if (!first && !writer->attachment.view.corrupt &&
        shm_durable_offset(&writer->attachment.view) >= writer->flush_end)
        writer->flush_end = 0;
    int rc = attachment_attach(&writer->attachment, flags, deadline_ns);
    if (rc == ATTACH_CHANGED || (rc == ATTACH_DONE && first))
        /* Release: pairs with the load in sync_view() in writer_flush.c. */
        atomic_fetch_add_explicit(&writer->view_version, 1, memory_order_release);
    if (known && memcmp(&before, &writer->attachment.topic_id, sizeof before) != 0)
        writer->flush_end = 0; /* unflushed records were deleted with the topic */
    int reason = PATH_MEDIATED + (uint8_t)writer->attachment.mediated_reason;
    if (writer->is_replicated || route_is_cluster(writer))
        rc = attach_in_cluster(writer, rc, deadline_ns, &reason);
    if (rc >= 0)
        writer_set_path(writer, rc == ATTACH_VIA_BROKER ? reason : PATH_DIRECT);
    if (rc != ATTACH_VIA_BROKER)
        return rc;
    writer->is_replicated = false;
    attachment_fini(&writer->attachment);
    attachment_init(&writer->attachment, writer->topic->producer->bus, writer->topic->name,
        writer->partition, ATTACH_WRITE);
    return rc;
}

int
writer_open(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    if (atomic_load_explicit(&writer->topic->producer->closing, memory_order_relaxed))
        return err_set(BUS_ERR_WRONG_STATE, "the producer is being closed");
    int rc = idempotence_acquire_id(writer, flags, deadline_ns);
    if (rc < 0)
        return rc;
    if (settings(writer)->direct == SETTING_DIRECT_NEVER) {
        writer_set_path(writer, PATH_NEVER);
        return open_via_broker(writer, flags, deadline_ns);
    }
    rc = attach_view(writer, flags, deadline_ns);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        /* It may have been recreated with fewer partitions. */
        topic_refresh(writer->topic, clock_mono_ns());
    if (rc < 0)
        return rc;
    return rc == ATTACH_VIA_BROKER ? open_via_broker(writer, flags, deadline_ns)
                                   : open_direct(writer, flags, deadline_ns);
}

int
writer_reattach(struct partition_writer *writer, int64_t deadline_ns)
{
    int rc = attach_view(writer, 0, deadline_ns);
    if (rc < 0) {
        writer->attachment.retry_ns = producer_coarse_ns() + REATTACH_WAIT_MS * NS_PER_MS;
        return rc;
    }
    if (rc == ATTACH_CHANGED && writer_must_flush(writer))
        /* On failure, the next flush attaches. */
        (void)writer_flush_prepare(writer, 0, deadline_ns);
    return rc == ATTACH_VIA_BROKER ? open_via_broker(writer, 0, deadline_ns) : 0;
}

void
writer_refresh(struct partition_writer *writer, int64_t now_ns)
{
    struct attachment *attachment = &writer->attachment;
    if (__builtin_expect(attachment_is_stale(attachment), 0) && now_ns >= attachment->retry_ns)
        (void)writer_reattach(writer, clock_mono_ns() + REATTACH_WAIT_MS * NS_PER_MS);
}

bool
writer_error_is_final(int rc)
{
    switch (-rc) {
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
    case BUS_ERR_PARTITION_OFFLINE:
    case BUS_ERR_DISK_FULL:
        return true;
    case BUS_ERR_NOT_LEADER_OR_FOLLOWER:
    case BUS_ERR_UNKNOWN_TOPIC_ID:
    case BUS_ERR_CORRUPT_MESSAGE:
        return false;
    default:
        return !bus_err_retriable(rc);
    }
}

void
writer_report_stall(struct partition_writer *writer)
{
    const struct attachment *attachment = &writer->attachment;
    struct report_stall_request request = {.topic_id = attachment->topic_id,
        .partition = writer->partition,
        .generation = (int32_t)attachment->generation,
        .owner = (int32_t)atomic_load_explicit(
            &attachment->view.control->append_lock, memory_order_relaxed)};
    (void)conn_start(
        writer->topic->producer->bus->conn, API_REPORT_STALL, &request, NULL, NULL, NULL);
}

void
writer_release_segments(struct partition_writer *writer)
{
    struct shm_partition *view = &writer->attachment.view;
    bool released = shm_partition_release_segments(view, INT64_MAX);
    if (__builtin_expect(released || view->added != writer->flush_view_added, 0))
        writer_flush_sync_segments(writer);
}

void
writer_look_ahead(struct partition_writer *writer, int64_t now_ns)
{
    topic_refresh_when_due(writer->topic, now_ns);
    /* Map the spare while busd is available, so that neither a roll nor a flush after the roll
     * depends on busd. */
    attachment_prefetch(&writer->attachment);
    writer_release_segments(writer);
}

void
writer_appended(struct partition_writer *writer, int64_t end, int64_t now_ns)
{
    writer->log_full_since_ns = 0;
    if (writer_must_flush(writer) && !writer->is_replicated)
        writer->flush_end = end;
    writer_look_ahead(writer, now_ns);
}

/* Works like shm_append(), on a replicated log. */
static int
append_replicated(struct partition_writer *writer, const struct append_batch *batch, int64_t now_ns,
    struct append_result *result)
{
    struct shm_partition *view = &writer->attachment.view;
    int rc = commit_check_append(writer, now_ns);
    if (rc == 0)
        rc = shm_append(view, batch, now_ns + LOCK_WAIT_MS * NS_PER_MS, result);
    if (rc == -BUS_ERR_PARTITION_OFFLINE)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "the leader's replica is offline because of a failed flush or corrupt data, and no "
            "other has taken over yet: see the busd log");
    if (rc != APPEND_DONE)
        return rc;
    if (result->must_kick)
        view->source.kick(view->source.context);
    route_clear_failure(writer);
    return APPEND_DONE;
}

int
writer_append(struct partition_writer *writer, const struct append_batch *batch, bool has_null_key,
    struct append_result *result)
{
    int64_t now_ns = producer_coarse_ns();
    writer_refresh(writer, now_ns);
    if (writer->mode != WRITE_DIRECT)
        return APPEND_FENCED;
    if (has_null_key && writer_is_compacted(writer))
        return writer_reject_null_key(writer);
    int rc = __builtin_expect(writer->is_replicated, 0)
                 ? append_replicated(writer, batch, now_ns, result)
                 : shm_append(
                       &writer->attachment.view, batch, now_ns + LOCK_WAIT_MS * NS_PER_MS, result);
    if (__builtin_expect(rc == APPEND_DONE, 1))
        writer_appended(writer, result->base_offset + batch->offset_count, now_ns);
    else if (rc == APPEND_NO_SPACE)
        writer_release_segments(writer);
    return rc == APPEND_BUSY && attachment_is_fenced(&writer->attachment) ? APPEND_FENCED : rc;
}

/* ---- adding records to the batch ------------------------------------------------------------- */

static int
grow_contexts(struct partition_writer *writer)
{
    size_t count = writer->context_capacity ? writer->context_capacity + 1 : CONTEXTS_MIN;
    return ARRAY_RESERVE(writer->contexts, writer->context_capacity, count) ? 0
                                                                            : -BUS_ERR_NO_MEMORY;
}

int
producer_convert_headers(const struct bus_message *message,
    struct builder_header on_stack[HEADERS_ON_STACK], struct builder_header **converted)
{
    *converted = on_stack;
    if (message->header_count > INT32_MAX)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "too many record headers: %zu", message->header_count);
    if (message->header_count > 0 && !message->headers)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "header_count is %zu, but headers is NULL",
            message->header_count);
    if (message->header_count > HEADERS_ON_STACK)
        *converted = calloc(message->header_count, sizeof **converted);
    if (!*converted)
        return err_no_memory();
    for (size_t i = 0; i < message->header_count; i++) {
        const struct bus_header *from = &message->headers[i];
        size_t key_size = from->key ? strlen(from->key) : 0;
        if (!from->key || key_size > INT32_MAX || from->value_size > INT32_MAX)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "header %zu has no key or is too long", i);
        (*converted)[i] = (struct builder_header){.key = from->key,
            .key_bytes = (int32_t)key_size,
            .value = from->value,
            .value_bytes = from->value ? (int32_t)from->value_size : -1};
    }
    return 0;
}

static int
append_with_headers(struct partition_writer *writer, const struct bus_message *message,
    struct builder_record *record)
{
    struct builder_header on_stack[HEADERS_ON_STACK], *headers;
    int rc = producer_convert_headers(message, on_stack, &headers);
    record->headers = headers;
    record->header_count = (int32_t)message->header_count;
    if (rc == 0)
        rc = builder_append(&writer->builder, record);
    if (headers != on_stack)
        free(headers);
    return rc;
}

static int
reject_record(const struct partition_writer *writer, const struct bus_message *message)
{
    if (!message->key && message->key_size > 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the message has a key_size of %zu, but no key",
            message->key_size);
    if (!message->value && message->value_size > 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "the message has a value_size of %zu, but no value: for a tombstone, set neither",
            message->value_size);
    if (!message->key && writer->needs_key)
        return writer_reject_null_key(writer);
    return err_set(BUS_ERR_MESSAGE_TOO_LARGE, "the record is larger than 2 GiB");
}

/* Starts the linger.ms timer when a batch gets its first record. */
static void
begin_linger(struct partition_writer *writer)
{
    int64_t linger_ns = writer->topic->producer->linger_ns;
    if (linger_ns == 0)
        return;
    writer->linger_deadline_ns = producer_coarse_ns() + linger_ns;
    if (sender_start(writer->topic->producer) == 0)
        sender_wake(writer, writer->linger_deadline_ns);
}

/* Returns 0, BUILDER_FULL or a negative error. */
static inline int
try_add_record(
    struct partition_writer *writer, const struct bus_message *message, int64_t timestamp_ms)
{
    int rc = builder_count(&writer->builder) == 0 ? writer_update_limits(writer) : 0;
    if (rc < 0)
        return rc;
    if (__builtin_expect((!message->key && writer->needs_key) ||
                             message->key_size > (message->key ? INT32_MAX : 0) ||
                             message->value_size > (message->value ? INT32_MAX : 0),
            0))
        return reject_record(writer, message);
    struct builder_record record = {.ts = timestamp_ms,
        .key = message->key,
        .key_bytes = message->key ? (int32_t)message->key_size : -1,
        .value = message->value,
        .value_bytes = message->value ? (int32_t)message->value_size : -1};
    bool has_callback = writer->topic->producer->delivered != NULL;
    if (has_callback && (size_t)builder_count(&writer->builder) >= writer->context_capacity &&
        grow_contexts(writer) < 0)
        return -BUS_ERR_NO_MEMORY;
    rc = __builtin_expect(message->header_count == 0, 1)
             ? builder_append(&writer->builder, &record)
             : append_with_headers(writer, message, &record);
    if (__builtin_expect(rc != BUILDER_OK, 0))
        return err_prefix(rc, "%s-%d", writer->topic->name, writer->partition);
    writer->has_null_key |= !message->key;
    if (has_callback)
        writer->contexts[builder_count(&writer->builder) - 1] =
            (struct record_context){.opaque = message->opaque, .timestamp_ms = timestamp_ms};
    if (__builtin_expect(builder_count(&writer->builder) == 1, 0))
        begin_linger(writer);
    return 0;
}

int
writer_add_record(
    struct partition_writer *writer, const struct bus_message *message, int64_t timestamp_ms)
{
    int rc = try_add_record(writer, message, timestamp_ms);
    if (__builtin_expect(rc == 0, 1))
        return 0;
    bool violates_limits = rc == -BUS_ERR_MESSAGE_TOO_LARGE || rc == -BUS_ERR_INVALID_RECORD;
    if (rc != BUILDER_FULL && !violates_limits)
        return rc;
    writer_send(writer);
    if (violates_limits) /* the limits may have changed since we read them */
        writer_invalidate_limits(writer);
    return try_add_record(writer, message, timestamp_ms);
}

/* ---- sending batches ------------------------------------------------------------------------- */

/*
 * Creates a queue entry for the records in the builder. If `with_contexts`, the entry takes over
 * their contexts for the delivery callback.
 */
static struct producer_batch *
batch_from_builder(struct partition_writer *writer, bool with_contexts)
{
    struct record_context *new_contexts =
        with_contexts ? malloc(CONTEXTS_MIN * sizeof *new_contexts) : NULL;
    if (with_contexts && !new_contexts) {
        err_no_memory();
        return NULL;
    }
    struct producer_batch *batch = producer_batch_new(writer, BATCH_WAITING);
    if (!batch) {
        free(new_contexts);
        return NULL;
    }
    batch->records = (uint32_t)builder_count(&writer->builder);
    batch->timestamp_ms = writer->builder.base_timestamp;
    if (with_contexts) {
        producer_batch_charge(
            batch, sizeof *batch + writer->context_capacity * sizeof *new_contexts);
        batch->contexts = writer->contexts;
        writer->contexts = new_contexts;
        writer->context_capacity = CONTEXTS_MIN;
    }
    return batch;
}

/* Fails the batch in the builder. Returns `rc`, which the caller reports if there is a waiter. */
static int
fail_batch(struct partition_writer *writer, int rc, struct send_waiter *waiter)
{
    struct bus_producer *producer = writer->topic->producer;
    struct producer_batch *batch =
        producer->delivered && !waiter ? batch_from_builder(writer, true) : NULL;
    if (batch)
        producer_batch_complete(batch, rc);
    else
        writer_report_failure(writer, (uint32_t)builder_count(&writer->builder), rc);
    if (waiter)
        return rc;
    if (!batch)
        producer_record_error(producer, rc);
    writer_collect_batches(writer);
    return rc;
}

/* Reports a successful direct append to the waiter or the delivery callback, if any. */
static int
report_appended(struct partition_writer *writer, size_t size, const struct append_result *result,
    struct send_waiter *waiter, struct bus_delivery *delivery)
{
    struct bus_producer *producer = writer->topic->producer;
    uint32_t records = (uint32_t)builder_count(&writer->builder);
    idempotence_advance(writer, records);
    if (waiter || !producer->delivered)
        writer_count_batch(writer, true, records, size);
    if (waiter) {
        *delivery = (struct bus_delivery){.partition = writer->partition,
            .offset = result->base_offset,
            .timestamp_ms = result->log_append_time_ms >= 0 ? result->log_append_time_ms
                                                            : writer->builder.base_timestamp};
        return 0;
    }
    if (!producer->delivered)
        return 0;
    bool flush = writer_must_flush(writer);
    int rc = flush ? sender_start(producer) : 0;
    struct producer_batch *batch = rc == 0 ? batch_from_builder(writer, true) : NULL;
    if (!batch)
        return fail_batch(writer, rc < 0 ? rc : -BUS_ERR_NO_MEMORY, NULL);
    batch->size = size;
    producer_batch_appended(batch, result);
    if (flush)
        sender_wake(writer, 0);
    else
        producer_batch_complete(batch, 0);
    writer_collect_batches(writer);
    return 0;
}

/* Queues the batch for the sender. `append_rc` is the result of the direct attempt, or 0. */
static int
queue_batch(struct partition_writer *writer, const void *bytes, size_t size, int append_rc,
    struct send_waiter *waiter)
{
    struct bus_producer *producer = writer->topic->producer;
    int rc = sender_start(producer);
    if (rc < 0)
        return fail_batch(writer, rc, waiter);
    uint8_t *copy = malloc(size);
    struct producer_batch *batch =
        copy ? batch_from_builder(writer, !waiter && producer->delivered) : NULL;
    if (!batch) {
        free(copy);
        return fail_batch(writer, err_no_memory(), waiter);
    }
    memcpy(copy, bytes, size);
    idempotence_advance(writer, (uint32_t)builder_count(&writer->builder));
    producer_batch_set_bytes(batch, copy, size);
    batch->has_null_key = writer->has_null_key;
    batch->waiter = waiter;
    if (append_rc == APPEND_INDETERMINATE)
        idempotence_mark_indeterminate(batch);
    sender_wake(writer, 0);
    return WRITER_QUEUED;
}

/* Queues a batch that was appended to a replicated log, to await its commit. */
static int
queue_uncommitted(struct partition_writer *writer, const struct append_batch *batch,
    const struct append_result *result, struct send_waiter *waiter)
{
    int rc = queue_batch(writer, batch->bytes, batch->size_bytes, 0, waiter);
    if (rc == WRITER_QUEUED)
        commit_add(writer->queue->prev, result);
    else
        idempotence_advance(writer, batch->offset_count); /* the log has these numbers */
    return rc;
}

/* Returns true if retrying an append that failed with `rc` would fail the same way. */
static bool
is_permanent_error(int rc)
{
    switch (-rc) {
    case BUS_ERR_INVALID_RECORD:
    case BUS_ERR_MESSAGE_TOO_LARGE:
    case BUS_ERR_RECORD_LIST_TOO_LARGE:
    case BUS_ERR_PARTITION_OFFLINE:
    case BUS_ERR_WRONG_STATE:
        return true;
    default:
        return false;
    }
}

/*
 * Appends, waiting briefly if the producer has outrun busd's preallocation. That is cheaper than a
 * handover to the sender, and applies backpressure to the thread that causes the load.
 */
static int
append_with_retry(
    struct partition_writer *writer, const struct append_batch *batch, struct append_result *result)
{
    int rc = writer_append(writer, batch, writer->has_null_key, result);
    if (__builtin_expect(rc != APPEND_NO_SPACE, 1) || writer->log_full_since_ns)
        return rc;
    int64_t wait_ms = settings(writer)->max_block_ms;
    int64_t until_ns =
        clock_mono_ns() + (wait_ms < SPACE_WAIT_MS ? wait_ms : SPACE_WAIT_MS) * NS_PER_MS;
    while (rc == APPEND_NO_SPACE && clock_mono_ns() < until_ns) {
        struct timespec pause = {.tv_nsec = SPACE_POLL_US * 1000};
        nanosleep(&pause, NULL);
        rc = writer_append(writer, batch, writer->has_null_key, result);
    }
    return rc;
}

static int
dispatch_batch(
    struct partition_writer *writer, struct send_waiter *waiter, struct bus_delivery *delivery)
{
    const void *bytes;
    size_t size;
    idempotence_stamp(writer);
    int rc = builder_finish(&writer->builder, &bytes, &size);
    if (rc < 0)
        return fail_batch(writer, rc, waiter);
    if (writer->mode != WRITE_DIRECT || writer->unsent > 0)
        return queue_batch(writer, bytes, size, 0, waiter);
    struct append_batch batch = {.bytes = bytes,
        .size_bytes = size,
        .offset_count = (uint32_t)builder_count(&writer->builder),
        .flush = writer_must_flush(writer)};
    struct append_result result;
    rc = append_with_retry(writer, &batch, &result);
    if (__builtin_expect(rc == APPEND_DONE, 1))
        return __builtin_expect(writer_must_commit(writer), 0)
                   ? queue_uncommitted(writer, &batch, &result, waiter)
                   : report_appended(writer, size, &result, waiter, delivery);
    if (rc < 0 && is_permanent_error(rc))
        return fail_batch(
            writer, err_prefix(rc, "%s-%d", writer->topic->name, writer->partition), waiter);
    return queue_batch(writer, bytes, size, rc, waiter);
}

int
writer_send_with_waiter(
    struct partition_writer *writer, struct send_waiter *waiter, struct bus_delivery *delivery)
{
    int rc = dispatch_batch(writer, waiter, delivery);
    writer_move_sticky(writer);
    writer->linger_deadline_ns = 0;
    writer->has_null_key = false;
    builder_reset(&writer->builder, &writer->topic->producer->builder_options);
    return rc;
}

void
writer_send(struct partition_writer *writer)
{
    if (writer->has_builder && builder_count(&writer->builder) > 0)
        (void)writer_send_with_waiter(writer, NULL, NULL);
}

bool
writer_has_backlog(const struct partition_writer *writer)
{
    if (writer->mode == WRITE_DIRECT && !writer->is_replicated)
        return false;
    return writer->commit.batches >= UNCOMMITTED_BACKLOG ||
           (writer->unsent >= settings(writer)->max_in_flight && route_is_cluster(writer));
}

void
writer_send_or_hold(struct partition_writer *writer)
{
    if (!writer->has_builder || builder_count(&writer->builder) == 0)
        return;
    if (!writer_has_backlog(writer)) {
        (void)writer_send_with_waiter(writer, NULL, NULL);
    } else if (writer->linger_deadline_ns == 0) {
        writer->linger_deadline_ns = producer_coarse_ns() + HOLD_MS_MAX * NS_PER_MS;
        sender_wake(writer, writer->linger_deadline_ns);
    }
}

int
writer_abandon(struct partition_writer *writer)
{
    struct bus_producer *producer = writer->topic->producer;
    int rc = 0;
    writer->mode = WRITE_CLOSED;
    commit_cancel(writer);
    int timeout_rc =
        err_set(BUS_ERR_TIMED_OUT, "%s-%d: the producer was closed before the record was delivered",
            writer->topic->name, writer->partition);
    for (struct producer_batch *batch = writer->queue; batch; batch = batch->next) {
        if (batch->state == BATCH_IN_FLIGHT)
            conn_cancel(batch->conn, batch->call);
        if (batch->state != BATCH_DONE)
            producer_batch_complete(batch, rc = timeout_rc);
    }
    /* A callback may have sent more records during the close. */
    if (writer->has_builder && builder_count(&writer->builder) > 0) {
        rc = fail_batch(writer, timeout_rc, NULL);
        builder_reset(&writer->builder, &producer->builder_options);
    }
    writer_collect_batches(writer);
    return rc;
}
