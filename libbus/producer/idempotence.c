/* SPDX-License-Identifier: Apache-2.0
 * Idempotence: a producer's id, the sequence numbers of its batches in each partition, and what an
 * answer says about them.
 *
 * An append to the mapped log happens or does not, and the writer knows, unless the log was damaged
 * and repaired at that moment. A batch that went through the socket may be in the log although no
 * answer came. In both cases it keeps its sequence number and goes through busd again, which knows
 * it by that. When busd says that a batch is out of order, and no
 * earlier one of the lane is on its way, then neither it nor any behind it is in the log: they are
 * numbered anew in the next epoch. That is how a batch that failed for good is closed up; when it
 * was the last one on its way, the next epoch begins without asking.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "producer/producer.h"
#include "record/batch_header.h"

enum {
    IN_FLIGHT_MAX = 5, /* batches of which busd recognises a repetition */
    ID_WAIT_MS = 500,  /* for another id, while others wait for the lane */
};

static bool
settings_allow_idempotence(const struct settings *settings)
{
    return settings->acks == SETTING_ACKS_ALL && settings->max_in_flight <= IN_FLIGHT_MAX &&
           settings->retries > 0;
}

int
idempotence_init(struct bus_producer *producer)
{
    const struct settings *settings = &producer->settings;
    bool possible = settings_allow_idempotence(settings);
    producer->producer_id = -1;
    bool off = settings->enable_idempotence == SETTING_IDEMPOTENCE_FALSE || !possible;
    atomic_store_explicit(
        &producer->idempotence, off ? IDEMPOTENCE_OFF : IDEMPOTENCE_NEEDS_ID, memory_order_relaxed);
    if (settings->enable_idempotence != SETTING_IDEMPOTENCE_TRUE || possible)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "enable.idempotence needs acks=all, max.in.flight.requests.per.connection of at most %d "
        "and retries above 0",
        IN_FLIGHT_MAX);
}

/* Takes what busd gave, unless another lane was faster. */
static void
publish_id(struct bus_producer *producer, int64_t id, enum idempotence_state state)
{
    pthread_mutex_lock(&producer->lock);
    if (atomic_load_explicit(&producer->idempotence, memory_order_relaxed) ==
        IDEMPOTENCE_NEEDS_ID) {
        producer->producer_id = id;
        /* Release: pairs with the load in fetch(); the id is there. */
        atomic_store_explicit(&producer->idempotence, state, memory_order_release);
    }
    pthread_mutex_unlock(&producer->lock);
}

/* Sees to an id for lanes that have none. */
static int
fetch_id(struct bus_producer *producer, unsigned flags, int64_t deadline_ns)
{
    /* Acquire: pairs with the store in settle(). */
    if (atomic_load_explicit(&producer->idempotence, memory_order_acquire) != IDEMPOTENCE_NEEDS_ID)
        return 0;
    struct init_producer_id_request request = {.producer_id = -1, .producer_epoch = -1};
    struct conn_response *response;
    int rc = conn_call(producer->bus->conn, API_INIT_PRODUCER_ID, &request, flags | CONN_RETRY,
        deadline_ns, &response);
    /* A busd from before idempotence: what nobody has asked for is done without. */
    if (rc == -BUS_ERR_UNSUPPORTED_VERSION &&
        producer->settings.enable_idempotence == SETTING_IDEMPOTENCE_AUTO) {
        publish_id(producer, -1, IDEMPOTENCE_OFF);
        return 0;
    }
    if (rc < 0)
        return err_prefix(rc, "asking for a producer id");
    const struct init_producer_id_response *body = response->message;
    rc = conn_server_error(body->error_code, NULL);
    if (rc == 0 && body->producer_id < 0)
        rc = err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "busd's answer has no id");
    if (rc == 0)
        publish_id(producer, body->producer_id, IDEMPOTENCE_HAS_ID);
    conn_response_free(&response);
    return err_prefix(rc, "asking for a producer id");
}

static bool
is_idempotent(const struct partition_writer *writer)
{
    return writer->producer_id >= 0;
}

int
idempotence_acquire_id(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    struct bus_producer *producer = writer->topic->producer;
    if (is_idempotent(writer))
        return 0;
    int rc = fetch_id(producer, flags, deadline_ns);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&producer->lock);
    writer->producer_id = producer->producer_id;
    pthread_mutex_unlock(&producer->lock);
    return 0;
}

/* ---- numbers -------------------------------------------------------------------------------- */

void
idempotence_stamp(struct partition_writer *writer)
{
    if (is_idempotent(writer))
        builder_set_producer(
            &writer->builder, writer->producer_id, writer->epoch, writer->sequence);
}

void
idempotence_stamp_bytes(const struct partition_writer *writer, uint8_t *bytes)
{
    if (!is_idempotent(writer))
        return;
    bytes_put_i64(bytes + BATCH_AT_PRODUCER_ID, writer->producer_id);
    bytes_put_i16(bytes + BATCH_AT_PRODUCER_EPOCH, writer->epoch);
    bytes_put_i32(bytes + BATCH_AT_BASE_SEQUENCE, writer->sequence);
}

void
idempotence_advance(struct partition_writer *writer, uint32_t records)
{
    writer->sequence = (int32_t)(((uint32_t)writer->sequence + records) & INT32_MAX);
}

/* ---- answers -------------------------------------------------------------------------------- */

/* A partition takes any number from a producer that it does not know (KIP-360). Were the second
 * batch on its way beside the first, it could come in alone, and the first would then be out of
 * order although the second is in the log. */
int64_t
idempotence_in_flight_max(const struct partition_writer *writer)
{
    return is_idempotent(writer) && !writer->id_accepted
               ? 1
               : writer->topic->producer->settings.max_in_flight;
}

void
idempotence_batch_accepted(struct partition_writer *writer)
{
    writer->id_accepted = is_idempotent(writer);
}

/* Whether something of the lane that was sent before is still on its way. */
static bool
is_oldest_unsent(const struct producer_batch *batch)
{
    const struct producer_batch *at = batch->writer->queue;
    while (at != batch && at->state != BATCH_WAITING && at->state != BATCH_IN_FLIGHT)
        at = at->next;
    return at == batch;
}

bool
idempotence_may_retry(struct producer_batch *batch, int rc)
{
    if (!is_idempotent(batch->writer))
        return false;
    if (rc != -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER) {
        /* A log that is being repaired may have it. */
        bool again = batch->indeterminate && rc == -BUS_ERR_PARTITION_OFFLINE;
        batch->indeterminate = true;
        return again;
    }
    if (is_oldest_unsent(batch))
        batch->writer->needs_resequence = true;
    return true;
}

void
idempotence_mark_indeterminate(struct producer_batch *batch)
{
    struct partition_writer *writer = batch->writer;
    batch->indeterminate = is_idempotent(writer);
    /* By a new number busd would not know it; if one is due, busd says so. */
    writer->needs_resequence = writer->needs_resequence && !batch->indeterminate;
}

void
idempotence_batch_failed(struct partition_writer *writer)
{
    /* Of what is on its way busd has to tell whether it is in the log: see above. */
    if (is_idempotent(writer) && writer->unsent == 0)
        writer->needs_resequence = true;
}

/* An id has so many epochs; the next id has them all again. */
static int
change_id(struct partition_writer *writer)
{
    struct bus_producer *producer = writer->topic->producer;
    int64_t old = writer->producer_id;
    pthread_mutex_lock(&producer->lock);
    if (producer->producer_id == old)
        atomic_store_explicit(&producer->idempotence, IDEMPOTENCE_NEEDS_ID, memory_order_relaxed);
    pthread_mutex_unlock(&producer->lock);
    writer->producer_id = -1;
    writer->id_accepted = false;
    int rc = idempotence_acquire_id(writer, 0, clock_mono_ns() + ID_WAIT_MS * INT64_C(1000000));
    if (rc < 0)
        writer->producer_id = old;
    return rc;
}

static int
next_epoch(struct partition_writer *writer)
{
    int32_t epoch = writer->epoch + 1;
    if (epoch > INT16_MAX) {
        int rc = change_id(writer);
        if (rc < 0)
            return rc;
        epoch = 0;
    }
    writer->epoch = (int16_t)epoch;
    writer->sequence = 0;
    return 0;
}

/* Gives a batch that waits the lane's next number. */
static void
assign_sequence(struct partition_writer *writer, struct producer_batch *batch)
{
    idempotence_stamp_bytes(writer, batch->bytes);
    batch_seal(batch->bytes, batch->size);
    batch->indeterminate = false;
    idempotence_advance(writer, batch->records);
}

bool
idempotence_resequence(struct partition_writer *writer)
{
    if (!writer->needs_resequence)
        return true;
    if (writer->in_flight > 0)
        return false;
    if (next_epoch(writer) < 0) {
        sender_wake(writer, clock_mono_ns() + ID_WAIT_MS * INT64_C(1000000));
        return false;
    }
    writer->needs_resequence = false;
    for (struct producer_batch *batch = writer->queue; batch; batch = batch->next)
        if (batch->state == BATCH_WAITING)
            assign_sequence(writer, batch);
    return true;
}
