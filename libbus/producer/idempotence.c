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
is_possible(const struct settings *settings)
{
    return settings->acks == SETTING_ACKS_ALL && settings->max_in_flight <= IN_FLIGHT_MAX &&
           settings->retries > 0;
}

int
identity_init(struct bus_producer *producer)
{
    const struct settings *settings = &producer->settings;
    bool possible = is_possible(settings);
    producer->producer_id = -1;
    bool off = settings->enable_idempotence == SETTING_IDEMPOTENCE_FALSE || !possible;
    atomic_store_explicit(
        &producer->identity, off ? IDENTITY_OFF : IDENTITY_WANTED, memory_order_relaxed);
    if (settings->enable_idempotence != SETTING_IDEMPOTENCE_TRUE || possible)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "enable.idempotence needs acks=all, max.in.flight.requests.per.connection of at most %d "
        "and retries above 0",
        IN_FLIGHT_MAX);
}

/* Takes what busd gave, unless another lane was faster. */
static void
settle(struct bus_producer *producer, int64_t id, enum identity_state state)
{
    pthread_mutex_lock(&producer->lock);
    if (atomic_load_explicit(&producer->identity, memory_order_relaxed) == IDENTITY_WANTED) {
        producer->producer_id = id;
        /* Release: pairs with the load in fetch(); the id is there. */
        atomic_store_explicit(&producer->identity, state, memory_order_release);
    }
    pthread_mutex_unlock(&producer->lock);
}

/* Sees to an id for lanes that have none. */
static int
fetch(struct bus_producer *producer, unsigned flags, int64_t deadline_ns)
{
    /* Acquire: pairs with the store in settle(). */
    if (atomic_load_explicit(&producer->identity, memory_order_acquire) != IDENTITY_WANTED)
        return 0;
    struct init_producer_id_request request = {.producer_id = -1, .producer_epoch = -1};
    struct conn_reply *reply;
    int rc = conn_call(producer->bus->conn, API_INIT_PRODUCER_ID, &request, flags | CONN_AGAIN,
        deadline_ns, &reply);
    /* A busd from before idempotence: what nobody has asked for is done without. */
    if (rc == -BUS_ERR_UNSUPPORTED_VERSION &&
        producer->settings.enable_idempotence == SETTING_IDEMPOTENCE_AUTO) {
        settle(producer, -1, IDENTITY_OFF);
        return 0;
    }
    if (rc < 0)
        return err_prefix(rc, "asking for a producer id");
    const struct init_producer_id_response *answer = reply->message;
    rc = conn_refused(answer->error_code, NULL);
    if (rc == 0 && answer->producer_id < 0)
        rc = err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "busd's answer has no id");
    if (rc == 0)
        settle(producer, answer->producer_id, IDENTITY_KNOWN);
    conn_reply_free(&reply);
    return err_prefix(rc, "asking for a producer id");
}

static bool
has_numbers(const struct lane *lane)
{
    return lane->producer_id >= 0;
}

int
identity_get(struct lane *lane, unsigned flags, int64_t deadline_ns)
{
    struct bus_producer *producer = lane->topic->producer;
    if (has_numbers(lane))
        return 0;
    int rc = fetch(producer, flags, deadline_ns);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&producer->lock);
    lane->producer_id = producer->producer_id;
    pthread_mutex_unlock(&producer->lock);
    return 0;
}

/* ---- numbers -------------------------------------------------------------------------------- */

void
identity_stamp(struct lane *lane)
{
    if (has_numbers(lane))
        builder_set_producer(&lane->builder, lane->producer_id, lane->epoch, lane->sequence);
}

void
identity_stamp_bytes(const struct lane *lane, uint8_t *batch)
{
    if (!has_numbers(lane))
        return;
    bytes_put_i64(batch + BATCH_AT_PRODUCER_ID, lane->producer_id);
    bytes_put_i16(batch + BATCH_AT_PRODUCER_EPOCH, lane->epoch);
    bytes_put_i32(batch + BATCH_AT_BASE_SEQUENCE, lane->sequence);
}

void
identity_advance(struct lane *lane, uint32_t records)
{
    lane->sequence = (int32_t)(((uint32_t)lane->sequence + records) & INT32_MAX);
}

/* ---- answers -------------------------------------------------------------------------------- */

/* A partition takes any number from a producer that it does not know (KIP-360). Were the second
 * batch on its way beside the first, it could come in alone, and the first would then be out of
 * order although the second is in the log. */
int64_t
identity_in_flight_max(const struct lane *lane)
{
    return has_numbers(lane) && !lane->known ? 1 : lane->topic->producer->settings.max_in_flight;
}

void
identity_accepted(struct lane *lane)
{
    lane->known = has_numbers(lane);
}

/* Whether something of the lane that was sent before is still on its way. */
static bool
is_first(const struct parcel *parcel)
{
    const struct parcel *at = parcel->lane->queue;
    while (at != parcel && at->state != PARCEL_WAITING && at->state != PARCEL_IN_FLIGHT)
        at = at->next;
    return at == parcel;
}

bool
identity_may_retry(struct parcel *parcel, int rc)
{
    if (!has_numbers(parcel->lane))
        return false;
    if (rc != -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER) {
        /* A log that is being repaired may have it. */
        bool again = parcel->unknown && rc == -BUS_ERR_PARTITION_OFFLINE;
        parcel->unknown = true;
        return again;
    }
    if (is_first(parcel))
        parcel->lane->renumber = true;
    return true;
}

void
identity_doubt(struct parcel *parcel)
{
    struct lane *lane = parcel->lane;
    parcel->unknown = has_numbers(lane);
    /* By a new number busd would not know it; if one is due, busd says so. */
    lane->renumber = lane->renumber && !parcel->unknown;
}

void
identity_give_up(struct lane *lane)
{
    /* Of what is on its way busd has to tell whether it is in the log: see above. */
    if (has_numbers(lane) && lane->unsent == 0)
        lane->renumber = true;
}

/* An id has so many epochs; the next id has them all again. */
static int
change_id(struct lane *lane)
{
    struct bus_producer *producer = lane->topic->producer;
    int64_t old = lane->producer_id;
    pthread_mutex_lock(&producer->lock);
    if (producer->producer_id == old)
        atomic_store_explicit(&producer->identity, IDENTITY_WANTED, memory_order_relaxed);
    pthread_mutex_unlock(&producer->lock);
    lane->producer_id = -1;
    lane->known = false;
    int rc = identity_get(lane, 0, clock_mono_ns() + ID_WAIT_MS * INT64_C(1000000));
    if (rc < 0)
        lane->producer_id = old;
    return rc;
}

static int
next_epoch(struct lane *lane)
{
    int32_t epoch = lane->epoch + 1;
    if (epoch > INT16_MAX) {
        int rc = change_id(lane);
        if (rc < 0)
            return rc;
        epoch = 0;
    }
    lane->epoch = (int16_t)epoch;
    lane->sequence = 0;
    return 0;
}

/* Gives a batch that waits the lane's next number. */
static void
number(struct lane *lane, struct parcel *parcel)
{
    identity_stamp_bytes(lane, parcel->bytes);
    batch_seal(parcel->bytes, parcel->size);
    parcel->unknown = false;
    identity_advance(lane, parcel->records);
}

bool
identity_settle(struct lane *lane)
{
    if (!lane->renumber)
        return true;
    if (lane->in_flight > 0)
        return false;
    if (next_epoch(lane) < 0) {
        sender_wake(lane, clock_mono_ns() + ID_WAIT_MS * INT64_C(1000000));
        return false;
    }
    lane->renumber = false;
    for (struct parcel *parcel = lane->queue; parcel; parcel = parcel->next)
        if (parcel->state == PARCEL_WAITING)
            number(lane, parcel);
    return true;
}
