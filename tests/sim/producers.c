/* SPDX-License-Identifier: Apache-2.0
 * The "producers" model: idempotent producers on one partition. The daemon scans the log with
 * partition/producer_state.h, saves snapshots from time to time, crashes, and loses unflushed data
 * in power failures. Each producer has up to five batches in flight over a network that loses,
 * duplicates and reorders them, and resends unacknowledged ones. A non-idempotent writer also
 * appends to the log.
 *
 * Invariants: the log contains each producer's batches once, in order and without gaps, and every
 * acknowledged batch is at the acknowledged offset.
 */
#include "partition/producer_state.h"
#include "sim/sim.h"

#include "base/buf.h"
#include "base/err.h"
#include "storage/manager/manager.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    PRODUCERS = 5,
    LOG_MAX = 16384,
    MESSAGES = 512,
    NETWORK_DELAY_MAX_MS = 20000,
    DELIVERY_TIMEOUT_MS = 60000, /* after this, a producer takes a new id or epoch */
    EXPIRY_MS = 120000,          /* exceeds the age of any batch that can still arrive */
};

/** A batch in the log. Its index is its offset. */
struct entry {
    int64_t id; /* -1 for the non-idempotent writer */
    int16_t epoch;
    int32_t first, records;
    int64_t at_ms;
};

struct message {
    int64_t at_ms;
    uint64_t order; /* breaks ties between equal times */
    bool is_response;
    int producer;
    int64_t connection;
    int64_t id;
    int16_t epoch;
    int32_t first, records;
    int64_t offset; /* in a response */
    enum bus_err error;
    bool waits; /* a response that waits for the flush */
};

struct producer_sim {
    int64_t id;
    int16_t epoch;
    int32_t next; /* next sequence number */
    struct sent {
        int32_t first, records;
        int64_t made_ms, sent_ms;
    } window[PRODUCER_STATE_WINDOW];
    int in_flight;
    int64_t connection;
    bool broken;                      /* the connection drops everything from now on */
    int64_t arrives_ms, responded_ms; /* last delivery time in each direction */
};

struct model {
    struct sim *sim;
    bool faulty;
    struct entry *log; /* LOG_MAX batches; offsets count batches, not records */
    int64_t log_start, log_end, flushed;
    struct producer_state state;
    int64_t scanned;  /* `state` covers the offsets below this */
    struct buf saved; /* the snapshot */
    int64_t saved_scanned, saved_flushed;
    bool loaded; /* `state` is from a snapshot that is not yet validated */
    struct producer_sim producers[PRODUCERS];
    int64_t last_id;
    struct message messages[MESSAGES];
    int message_count;
    uint64_t order;
    int64_t last_connection;
    int64_t acked;
};

/* ---- the log -------------------------------------------------------------------------------- */

static int64_t
append(struct model *w, const struct entry *entry)
{
    sim_must(w->sim, w->log_end < LOG_MAX, "the simulator's log is full");
    if (w->log_end == LOG_MAX)
        return 0;
    w->log[w->log_end] = *entry;
    w->log[w->log_end].at_ms = w->sim->now_ms;
    return w->log_end++;
}

static struct batch_metadata
header_at(const struct model *w, int64_t offset)
{
    const struct entry *entry = &w->log[offset];
    return (struct batch_metadata){
        entry->id, entry->epoch, entry->first, entry->records - 1, offset, -1, false};
}

/* ---- the daemon ----------------------------------------------------------------------------- */

/**
 * Returns true if the newest batch in the snapshot is still at its offset. Otherwise the log has
 * lost its tail since then, and may have been overwritten.
 */
static bool
snapshot_matches_log(const struct model *w)
{
    struct batch_metadata newest, actual;
    if (w->saved_scanned > w->log_end)
        return false;
    if (!producer_state_newest(&w->state, &newest) || newest.base_offset < w->log_start)
        return true;
    actual = header_at(w, newest.base_offset);
    return batch_metadata_equal(&newest, &actual);
}

/** Validates the snapshot against the log, as busd/partition/producer_tracker.c does. */
static void
validate_snapshot(struct model *w)
{
    int64_t known = w->loaded ? w->saved_scanned : w->scanned;
    if (w->loaded && !snapshot_matches_log(w)) {
        sim_trace(w->sim, "the snapshot does not match the end of the log");
        producer_state_truncate(&w->state, w->scanned > w->log_start ? w->scanned : w->log_start);
        w->scanned = w->log_start;
    }

    if (known < w->log_start) {
        sim_trace(w->sim, "the batches before %" PRId64 " were never scanned", w->log_start);
        producer_state_fini(&w->state);
    }

    w->loaded = false;
    if (w->scanned < w->log_start)
        w->scanned = w->log_start;
}

static void
scan_log(struct model *w)
{
    validate_snapshot(w);
    for (; w->scanned < w->log_end; w->scanned++) {
        struct batch_metadata batch = header_at(w, w->scanned);
        if (batch.producer_id < 0)
            continue;
        sim_must(
            w->sim, producer_state_update(&w->state, &batch, w->sim->now_ms) == 0, "out of memory");
    }
}

static void
save(struct model *w)
{
    buf_clear(&w->saved);
    sim_must(
        w->sim, producer_state_pack(&w->state, w->sim->now_ms, &w->saved) == 0, "out of memory");
    w->saved_scanned = w->scanned;
    /* Batches after the last flush may be lost and their offsets reused. */
    w->saved_flushed = w->scanned < w->flushed ? w->scanned : w->flushed;
    sim_trace(w->sim, "saved up to %" PRId64 ", durable %" PRId64, w->scanned, w->saved_flushed);
}

static void
start(struct model *w)
{
    w->scanned = 0;
    w->loaded = false;
    producer_state_init(&w->state);
    if (w->saved.length == 0)
        return;

    int rc = producer_state_unpack(&w->state, w->saved.data, w->saved.length, w->sim->now_ms);
    sim_must(w->sim, rc == 0, "the snapshot cannot be read");
    w->scanned = w->saved_flushed;
    w->loaded = true;
}

/** Crashes and restarts the daemon. A power failure also loses a random unflushed suffix. */
static void
die(struct model *w, bool power)
{
    if (power)
        w->log_end = sim_between(w->sim, w->flushed, w->log_end);
    sim_trace(w->sim, "%s; the log ends at %" PRId64, power ? "power loss" : "the daemon dies",
        w->log_end);

    producer_state_fini(&w->state);
    start(w);

    /* All connections break, and the messages in flight are lost. */
    w->message_count = 0;
    for (int i = 0; i < PRODUCERS; i++)
        w->producers[i].broken = true;
}

/* ---- the network ---------------------------------------------------------------------------- */

static void
post(struct model *w, const struct message *message)
{
    struct sim *sim = w->sim;
    struct producer_sim *p = &w->producers[message->producer];
    int64_t at_ms = sim->now_ms + sim_between(sim, 0, 3);
    bool current = p->connection == message->connection;

    if (w->faulty && sim_chance(sim, 5))
        at_ms += sim_between(sim, 0, NETWORK_DELAY_MAX_MS);
    if (w->faulty && current && sim_chance(sim, 3))
        p->broken = true;
    if ((current && p->broken) || w->message_count == MESSAGES)
        return;

    /* A live connection delivers its messages in order. Those of an old one arrive at any time. */
    if (current) {
        int64_t *last_ms = message->is_response ? &p->responded_ms : &p->arrives_ms;
        at_ms = *last_ms = at_ms > *last_ms ? at_ms : *last_ms;
    }

    struct message *m = &w->messages[w->message_count++];
    *m = *message;
    m->at_ms = at_ms;
    m->order = ++w->order;
}

static void
send_response(struct model *w, const struct message *request, enum bus_err error, int64_t offset)
{
    struct message m = *request;
    m.is_response = true;
    m.error = error;
    m.offset = offset;
    m.order = ++w->order;
    m.waits = error == BUS_ERR_NONE && offset >= w->flushed;
    m.at_ms = w->sim->now_ms;

    if (!m.waits)
        post(w, &m);
    else if (w->message_count < MESSAGES)
        w->messages[w->message_count++] = m;
}

/** Returns the index of the oldest response that waits for the flush, or -1. */
static int
first_waiting(const struct model *w)
{
    int first = -1;
    for (int i = 0; i < w->message_count; i++)
        if (w->messages[i].waits && (first < 0 || w->messages[i].order < w->messages[first].order))
            first = i;
    return first;
}

/** Flushes the log and sends the responses that waited for it. */
static void
flush(struct model *w)
{
    int first;
    w->flushed = w->log_end;
    while ((first = first_waiting(w)) >= 0) {
        struct message m = w->messages[first];
        w->messages[first] = w->messages[--w->message_count];
        m.waits = false;
        post(w, &m);
    }
}

/**
 * Returns true if the daemon knows the producer of a batch, and cannot expire it before the
 * producer has given that batch up and all later ones have arrived.
 */
static bool
stays_known(struct model *w, const struct batch_metadata *batch)
{
    struct batch_metadata older = *batch, known;
    older.epoch = -1;
    if (producer_state_check(&w->state, &older, &known) >= 0)
        return false;

    int64_t last_arrival_ms = w->sim->now_ms + DELIVERY_TIMEOUT_MS + 2 * NETWORK_DELAY_MAX_MS;
    for (int64_t i = w->log_end - 1; i >= 0; i--)
        if (w->log[i].id == batch->producer_id)
            return w->log[i].at_ms + EXPIRY_MS > last_arrival_ms;
    return false;
}

/** Handles a Produce request in the daemon. */
static void
produce(struct model *w, const struct message *m)
{
    struct batch_metadata batch = {m->id, m->epoch, m->first, m->records - 1, 0, -1, false};
    struct batch_metadata known;
    scan_log(w);
    int rc = producer_state_check(&w->state, &batch, &known);
    sim_trace(w->sim, "%" PRId64 "/%d sends %" PRId32 "+%" PRId32 ": %d", m->id, m->epoch, m->first,
        m->records, rc);
    if (rc == PRODUCER_STATE_DUPLICATE) {
        send_response(w, m, BUS_ERR_NONE, known.base_offset);
        return;
    }

    /* Later batches must not overtake a failed append. As in Kafka, that holds only while the
     * producer is known: from an unknown or expired one, any batch is accepted as the first. */
    if (rc == PRODUCER_STATE_NEW && w->faulty && m->first > 0 && sim_chance(w->sim, 2) &&
        stays_known(w, &batch))
        rc = -BUS_ERR_DISK_FULL;
    if (rc < 0) {
        send_response(w, m, (enum bus_err)(-rc), -1);
        return;
    }

    struct entry entry = {m->id, m->epoch, m->first, m->records, 0};
    send_response(w, m, BUS_ERR_NONE, append(w, &entry));
    if (sim_chance(w->sim, 50))
        scan_log(w);
}

/* ---- the producers -------------------------------------------------------------------------- */

static void
reconnect(struct model *w, struct producer_sim *p)
{
    p->connection = ++w->last_connection;
    p->broken = false;
    p->arrives_ms = p->responded_ms = 0;
}

static void
begin(struct model *w, struct producer_sim *p, bool new_id)
{
    reconnect(w, p);
    if (new_id || p->epoch == INT16_MAX) {
        p->id = ++w->last_id;
        p->epoch = 0;
    } else {
        p->epoch++;
    }

    p->next = 0;
    p->in_flight = 0;
}

static void
transmit(struct model *w, int number, struct sent *sent)
{
    const struct producer_sim *p = &w->producers[number];
    struct message m = {.producer = number,
        .connection = p->connection,
        .id = p->id,
        .epoch = p->epoch,
        .first = sent->first,
        .records = sent->records};
    sent->sent_ms = w->sim->now_ms;
    post(w, &m);
}

static void
resend(struct model *w, int number)
{
    struct producer_sim *p = &w->producers[number];
    reconnect(w, p);
    for (int i = 0; i < p->in_flight; i++)
        transmit(w, number, &p->window[i]);
}

static void
produce_more(struct model *w, int number)
{
    struct producer_sim *p = &w->producers[number];
    if (p->in_flight > 0 && w->sim->now_ms - p->window[0].made_ms > DELIVERY_TIMEOUT_MS) {
        begin(w, p, sim_chance(w->sim, 50));
        return;
    }

    if (p->in_flight > 0 && w->sim->now_ms - p->window[0].sent_ms > 500) {
        resend(w, number);
        return;
    }

    if (p->in_flight == PRODUCER_STATE_WINDOW || w->log_end > LOG_MAX - 64)
        return;

    struct sent *sent = &p->window[p->in_flight++];
    *sent = (struct sent){.first = p->next, .records = (int32_t)sim_between(w->sim, 1, 3)};
    p->next = sequence_add(p->next, sent->records);
    sent->made_ms = w->sim->now_ms;
    transmit(w, number, sent);
}

static void
check_acked(struct model *w, const struct message *m)
{
    const struct entry *actual = &w->log[m->offset];
    w->acked++;
    sim_must(w->sim,
        m->offset < w->flushed && actual->id == m->id && actual->epoch == m->epoch &&
            actual->first == m->first && actual->records == m->records,
        "%" PRId64 "/%d: %" PRId32 "+%" PRId32 " was acknowledged at offset %" PRId64
        ", which holds %" PRId64 "/%d: %" PRId32 "+%" PRId32,
        m->id, m->epoch, m->first, m->records, m->offset, actual->id, actual->epoch, actual->first,
        actual->records);
}

static void
handle_response(struct model *w, const struct message *m)
{
    struct producer_sim *p = &w->producers[m->producer];
    if (p->connection != m->connection || p->id != m->id || p->epoch != m->epoch)
        return;
    if (m->error)
        return; /* out of order: the batch is resent later, after its predecessors */

    check_acked(w, m);
    for (int i = 0; i < p->in_flight; i++)
        if (p->window[i].first == m->first) {
            p->in_flight--;
            memmove(
                &p->window[i], &p->window[i + 1], (size_t)(p->in_flight - i) * sizeof p->window[0]);
        }
}

/* ---- invariants ------------------------------------------------------------------------------ */

/** Checks that the log has each producer's batches exactly once and in order. */
static void
check_log(struct model *w)
{
    int32_t *next = malloc((size_t)(w->last_id + 1) * 2 * sizeof *next);
    sim_must(w->sim, next, "out of memory");
    if (!next)
        return;

    int32_t *epochs = next + w->last_id + 1;
    for (int64_t i = 0; i <= w->last_id; i++)
        epochs[i] = -1;

    for (int64_t i = 0; i < w->log_end; i++) {
        const struct entry *at = &w->log[i];
        if (at->id < 0)
            continue;
        int32_t expected = at->epoch > epochs[at->id] ? 0 : next[at->id];
        sim_must(w->sim, at->epoch >= epochs[at->id] && at->first == expected,
            "offset %" PRId64 ": %" PRId64 "/%d has %" PRId32 "+%" PRId32 ", but sequence %" PRId32
            " was expected in epoch %" PRId32,
            i, at->id, at->epoch, at->first, at->records, expected, epochs[at->id]);
        epochs[at->id] = at->epoch;
        next[at->id] = sequence_add(at->first, at->records);
    }

    free(next);
}

/* ---- time ----------------------------------------------------------------------------------- */

static bool
is_before(const struct message *a, const struct message *b)
{
    return a->at_ms < b->at_ms || (a->at_ms == b->at_ms && a->order < b->order);
}

static bool
deliver(struct model *w)
{
    int first = -1;
    for (int i = 0; i < w->message_count; i++)
        if (!w->messages[i].waits && w->messages[i].at_ms <= w->sim->now_ms &&
            (first < 0 || is_before(&w->messages[i], &w->messages[first])))
            first = i;
    if (first < 0)
        return false;

    struct message m = w->messages[first];
    w->messages[first] = w->messages[--w->message_count];
    if (m.is_response)
        handle_response(w, &m);
    else
        produce(w, &m);
    return true;
}

static void
inject_fault(struct model *w)
{
    struct sim *sim = w->sim;
    struct entry foreign = {.id = -1, .records = 1};
    switch (sim_pick(sim, 40)) {
    case 0:
        die(w, false);
        return;
    case 1:
        die(w, true);
        return;
    case 2:
    case 3:
        scan_log(w);
        save(w);
        return;
    case 4: /* retention of even the newest records; producer state is saved first */
        scan_log(w);
        save(w);
        w->log_start = sim_between(sim, w->log_start, w->flushed);
        return;
    case 5:
        scan_log(w);
        producer_state_expire(&w->state, sim->now_ms, EXPIRY_MS);
        return;
    case 6:
        sim->now_ms += sim_between(sim, 0, EXPIRY_MS);
        return;
    case 7: { /* a producer restarts and abandons its batches in flight */
        bool new_id = sim_chance(sim, 50);
        begin(w, &w->producers[sim_pick(sim, PRODUCERS)], new_id);
        return;
    }
    default:
        append(w, &foreign);
        return;
    }
}

static void
step(struct model *w)
{
    struct sim *sim = w->sim;
    sim->now_ms += sim_between(sim, 0, 3);
    while (!sim->failed && deliver(w))
        ;

    produce_more(w, (int)sim_pick(sim, PRODUCERS));
    if (sim_chance(sim, 30))
        flush(w);
    if (w->faulty && sim_chance(sim, 20))
        inject_fault(w);
}

/** Without faults, all batches in flight must soon be acknowledged. */
static void
run_to_completion(struct model *w)
{
    int in_flight = 0;
    w->faulty = false;
    for (int i = 0; i < 4 * NETWORK_DELAY_MAX_MS && !w->sim->failed; i++) {
        w->sim->now_ms++;
        while (!w->sim->failed && deliver(w))
            ;
        for (int j = 0; j < PRODUCERS; j++)
            if (w->producers[j].in_flight &&
                w->sim->now_ms - w->producers[j].window[0].sent_ms > 500)
                resend(w, j);
        flush(w);
    }

    for (int i = 0; i < PRODUCERS; i++)
        in_flight += w->producers[i].in_flight;
    sim_must(w->sim, in_flight == 0, "%d batches are never acknowledged", in_flight);
    sim_must(w->sim, w->sim->steps < 500 || w->acked > w->sim->steps / 100,
        "only %" PRId64 " batches were acknowledged in %" PRId64 " steps", w->acked, w->sim->steps);
}

static void
run(struct sim *sim)
{
    struct model *w = calloc(1, sizeof *w);
    struct entry *log = calloc(LOG_MAX, sizeof *log);
    if (!w || !log) {
        sim_must(sim, false, "out of memory");
    } else {
        w->sim = sim;
        w->log = log;
        w->faulty = true;
        buf_init(&w->saved);
        start(w);
        for (int i = 0; i < PRODUCERS; i++)
            begin(w, &w->producers[i], true);

        for (; !sim->failed && sim->step < sim->steps; sim->step++)
            step(w);
        run_to_completion(w);
        check_log(w);

        producer_state_fini(&w->state);
        buf_fini(&w->saved);
    }
    free(log);
    free(w);
}

const struct sim_model sim_producers = {
    .name = "producers",
    .invariant = "every batch is stored once, in order, at its acknowledged offset",
    .steps = 3000,
    .seeds = 200,
    .run = run,
};
