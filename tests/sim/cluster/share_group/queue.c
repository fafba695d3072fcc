/* SPDX-License-Identifier: Apache-2.0
 * The expected state of each share-partition: what is known about its records for good, and what
 * each broker's latest load has done with them.
 */
#include "sim/cluster/share_group/queue.h"

#include "base/array.h"
#include "base/check.h"
#include "base/math.h"
#include "record/transactions.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/transaction/ledger.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/** A record that was delivered. The ids are those of the last such events, or 0. */
struct job {
    int32_t epoch; /* with the offset, it names the record */
    struct sim_value value;
    int64_t accepted_id, dead_id, confirmed_id;
    int32_t confirmed_epoch; /* of the leader */
    int64_t confirmed_ms;
    bool has_letter;
    struct job *next; /* at the same offset */
};

/** What one load has done with a record. */
struct lock {
    struct job *job; /* NULL if the load has not delivered it */
    int32_t deliveries;
    int64_t holder;  /* 0 once the lock has ended, unless by its time-out */
    int64_t end_ms;  /* of the lock, at the latest */
    int64_t held_ms; /* and at the earliest */
    /* The record becomes available between these times, which may be INT64_MAX. */
    int64_t earliest_ms, latest_ms;
};

struct load {
    int64_t id;
    int32_t leader_epoch;
    int64_t stored_id; /* of its first Store; 0 before that */
    struct lock *locks;
    size_t count, capacity;
};

/** A CancelJob that was not rejected. Of `job`, only the confirmation is set. */
struct cancellation {
    int64_t offset;
    struct job job;
};

static struct queue {
    char name[32];
    struct job **jobs; /* lists, by offset */
    size_t count, capacity;
    struct load loads[NODES];
    struct cancellation *cancellations;
    size_t cancellation_count, cancellation_capacity;
    int64_t lost_epochs_id;
    int64_t begun_reset_id, begun_reset_offset;
    int64_t reset_id, reset_end_id; /* of the last reset that has succeeded */
    int64_t reset_offset;           /* a reset may have skipped the records below this */
    int64_t expired_offset;         /* the highest start offset of a leader's log */
} queues[SHARE_GROUPS][JOB_TOPICS];

static int64_t last_id; /* orders the events */
static int64_t step_began_ms;

static struct queue *
queue_at(int group, int topic)
{
    struct queue *q = &queues[group][topic];
    if (q->name[0] == '\0')
        snprintf(q->name, sizeof q->name, "%s/%s", share_plans[group].id, sim_topic_name(topic));
    return q;
}

static struct job *
jobs_at(const struct queue *q, int64_t offset)
{
    return (size_t)offset < q->count ? q->jobs[offset] : NULL;
}

static struct job *
find_job(const struct queue *q, int64_t offset, int32_t epoch)
{
    struct job *job = jobs_at(q, offset);
    while (job && job->epoch != epoch)
        job = job->next;
    return job;
}

static struct job *
add_job(struct queue *q, const struct batch_header *header, struct bytes batch)
{
    struct job *job = find_job(q, header->base_offset, header->leader_epoch);
    if (job)
        return job;

    MUST(ARRAY_RESERVE(q->jobs, q->capacity, (size_t)header->base_offset + 1));
    while (q->count <= (size_t)header->base_offset)
        q->jobs[q->count++] = NULL;

    MUST((job = malloc(sizeof *job)));
    *job = (struct job){.epoch = header->leader_epoch,
        .value = sim_batch_value(batch.data, (size_t)batch.len),
        .next = q->jobs[header->base_offset]};
    return q->jobs[header->base_offset] = job;
}

static struct lock *
lock_at(struct load *load, int64_t offset)
{
    MUST(ARRAY_RESERVE(load->locks, load->capacity, (size_t)offset + 1));
    while (load->count <= (size_t)offset)
        load->locks[load->count++] = (struct lock){0};
    return &load->locks[offset];
}

/** Returns false for a marker, and for a record that is aborted, lost, or may be compacted. */
static bool
is_job(int topic, int64_t offset)
{
    return sim_history_is_transactional(topic, offset)
               ? ledger_must_remain(topic, offset)
               : !sim_history_is_excused(topic, offset, offset + 1);
}

static bool
may_be_cancelled(const struct queue *q, int64_t offset)
{
    for (size_t i = 0; i < q->cancellation_count; i++)
        if (q->cancellations[i].offset == offset)
            return true;
    return false;
}

/** Returns the bounds of a broker's log as they are now, or zeroes if it is not open. */
static struct log_bounds
bounds_on(int32_t node, int topic)
{
    const struct topic_image *image = image_find_topic(sim_metadata(), sim_topic_name(topic));
    struct broker *broker = sim_broker_enter(node);
    struct cached_log *log =
        broker && image ? log_cache_find(&broker->cache, image->id.b, 0) : NULL;
    struct log_bounds bounds;
    if (!log || !log->log || log_bounds(log->log, &bounds) < 0)
        bounds = (struct log_bounds){0};
    sim_broker_leave();
    return bounds;
}

/**
 * Returns true if a broker that has served a request of this step has since crashed or taken the
 * log offline. The start offset that it applied is then unknown.
 */
static bool
has_lost_log(int32_t node, int topic)
{
    return bounds_on(node, topic).end_offset == 0;
}

void
queue_begin_step(void)
{
    step_began_ms = sim_now();
    for (int topic = 0; cluster.has_retention && topic < JOB_TOPICS; topic++)
        for (int32_t node = 1; node <= cluster.size; node++)
            for (int group = 0; group < SHARE_GROUPS; group++) {
                struct queue *q = queue_at(group, topic);
                struct log_bounds bounds = bounds_on(node, topic);
                if (bounds.role != LOG_ROLE_FOLLOWER)
                    q->expired_offset = max_i64(q->expired_offset, bounds.start_offset);
            }
}

/* ---- loads and resets ------------------------------------------------------------------------ */

void
queue_load(int group, int topic, int32_t node, int32_t leader_epoch)
{
    struct queue *q = queue_at(group, topic);
    struct load *load = &q->loads[node];
    SIM_TRACE("%s: node %d loads it in epoch %d", q->name, node, leader_epoch);
    *load = (struct load){++last_id, leader_epoch, 0, load->locks, 0, load->capacity};
}

void
queue_store(int group, int topic, int32_t node)
{
    struct load *load = &queue_at(group, topic)->loads[node];
    if (load->stored_id == 0)
        load->stored_id = ++last_id;
}

void
queue_lose_epochs(int topic)
{
    for (int group = 0; sim_history_may_lose(topic) && group < SHARE_GROUPS; group++)
        queue_at(group, topic)->lost_epochs_id = ++last_id;
}

/** Returns true if a load certainly has the state from before a reset. */
static bool
precedes(const struct load *load, int64_t reset_id)
{
    return load->stored_id < reset_id;
}

void
queue_begin_reset(int group, int topic, int64_t offset)
{
    struct queue *q = queue_at(group, topic);
    SIM_TRACE("%s: a reset to offset %" PRId64 " begins", q->name, offset);
    q->begun_reset_id = ++last_id;
    q->begun_reset_offset = offset;
    q->reset_offset = max_i64(q->reset_offset, offset);
}

void
queue_end_reset(int group, int topic)
{
    struct queue *q = queue_at(group, topic);
    SIM_TRACE("%s: the reset has succeeded", q->name);
    q->reset_id = q->begun_reset_id;
    q->reset_end_id = ++last_id;
    if (!sim_history_may_lose(TOPIC_OFFSETS))
        q->reset_offset = q->begun_reset_offset;
}

/* ---- locks ----------------------------------------------------------------------------------- */

static void
start_lock(struct lock *lock, const struct share_plan *plan)
{
    bool is_last = lock->deliveries >= plan->deliveries_max;
    lock->end_ms = sim_now() + plan->lock_ms;
    lock->held_ms = step_began_ms + plan->lock_ms;
    lock->earliest_ms = is_last ? INT64_MAX : step_began_ms + plan->lock_ms + plan->backoff_ms;
    /* The backoff starts only when the broker runs again. */
    lock->latest_ms = is_last || plan->backoff_ms > 0 ? INT64_MAX : lock->end_ms;
}

static void
release_lock(struct lock *lock, const struct share_plan *plan, int64_t delay_ms)
{
    lock->holder = 0;
    if (lock->deliveries >= plan->deliveries_max)
        return;

    lock->earliest_ms = min_i64(lock->earliest_ms, step_began_ms + delay_ms);
    lock->latest_ms =
        min_i64(lock->latest_ms, sim_now() + delay_ms + plan->backoff_ms / 4); /* jitter */
}

void
queue_open(struct queue_session *session, int group, int32_t node)
{
    *session = (struct queue_session){.id = ++last_id, .group = group, .node = node};
}

void
queue_close(struct queue_session *session)
{
    const struct share_plan *plan = &share_plans[session->group];
    for (int topic = 0; session->id != 0 && topic < JOB_TOPICS; topic++) {
        struct load *load = &queue_at(session->group, topic)->loads[session->node];
        for (size_t i = 0; i < load->count; i++)
            if (load->locks[i].holder == session->id)
                release_lock(&load->locks[i], plan, plan->backoff_ms);
    }
    session->id = 0;
}

/* ---- deliveries ------------------------------------------------------------------------------ */

/* The leader epoch of the load had ended before the confirmation; history.c explains the time. */
static void
check_not_confirmed(
    const struct queue *q, const struct load *load, const struct job *job, int64_t offset)
{
    bool may_have_lease = load->leader_epoch < job->confirmed_epoch &&
                          step_began_ms - job->confirmed_ms <= 2 * cluster.session_ms;
    SIM_MUST(job->confirmed_id <= max_i64(q->begun_reset_id, q->lost_epochs_id) || may_have_lease ||
                 sim_history_may_lose(TOPIC_OFFSETS),
        "finality: %s: epoch %d delivers offset %" PRId64 ", which epoch %d confirmed at %" PRId64
        " ms",
        q->name, load->leader_epoch, offset, job->confirmed_epoch, job->confirmed_ms);
}

static const char *
unavailable_state_name(const struct lock *lock)
{
    if (lock->earliest_ms == INT64_MAX)
        return "finished or dead";
    return lock->holder ? "locked or delayed" : "delayed";
}

static void
check_next_delivery(const struct queue *q, const struct lock *lock, int64_t offset, int32_t count)
{
    SIM_MUST(sim_now() >= lock->earliest_ms,
        "exclusivity: %s: offset %" PRId64 " is delivered while it is %s", q->name, offset,
        unavailable_state_name(lock));
    SIM_MUST(count == lock->deliveries + 1,
        "exclusivity: %s: the delivery count of offset %" PRId64 " goes from %d to %d", q->name,
        offset, lock->deliveries, count);
}

/** Counts only the records that the load has delivered, and that cannot be dead. */
static int32_t
count_unfinished(const struct queue *q, const struct load *load, int topic, int64_t start_offset)
{
    int32_t count = 0;
    for (size_t i = (size_t)start_offset; i < load->count; i++)
        count += load->locks[i].job && load->locks[i].earliest_ms != INT64_MAX &&
                 is_job(topic, (int64_t)i) && !may_be_cancelled(q, (int64_t)i);
    return count;
}

void
queue_deliver(struct queue_session *session, int topic, struct bytes batch, int32_t count)
{
    const struct share_plan *plan = &share_plans[session->group];
    struct queue *q = queue_at(session->group, topic);
    struct load *load = &q->loads[session->node];
    struct batch_header header;
    MUST(batch_header_read(batch.data, (size_t)batch.len, &header) == BATCH_OK);
    int64_t offset = header.base_offset;

    SIM_TRACE("%s: node %d gives offset %" PRId64 " of epoch %d to session %" PRId64 ", count %d",
        q->name, session->node, offset, header.leader_epoch, session->id, count);
    sim_digest(cluster.sim, (uint64_t)(offset + session->id));

    sim_history_add_read(topic, session->node, batch.data, (size_t)batch.len);
    struct sim_record *record = ledger_record_in(batch.data, &header);
    if (record)
        ledger_deliver(record, session->node, offset);
    SIM_MUST(batch_has_data(&header), "integrity: %s: offset %" PRId64 " has no record", q->name,
        offset);

    struct job *job = add_job(q, &header, batch);
    struct lock *lock = lock_at(load, offset);
    check_not_confirmed(q, load, job, offset);
    for (size_t i = 0; i < q->cancellation_count && !sim_history_may_lose(topic); i++)
        if (q->cancellations[i].offset == offset)
            check_not_confirmed(q, load, &q->cancellations[i].job, offset);

    SIM_MUST(session->id < q->reset_end_id || !precedes(load, q->reset_id) ||
                 sim_history_may_lose(TOPIC_OFFSETS),
        "reset fencing: %s: node %d serves a new session from before the reset", q->name,
        session->node);
    SIM_MUST(count >= 1 && count <= plan->deliveries_max,
        "exclusivity: %s: offset %" PRId64 " has the delivery count %d", q->name, offset, count);
    if (lock->job)
        check_next_delivery(q, lock, offset, count);

    *lock = (struct lock){.job = job, .deliveries = count, .holder = session->id};
    start_lock(lock, plan);
    if (count == plan->deliveries_max)
        job->dead_id = max_i64(job->dead_id, load->stored_id);
    session->served_by[topic] = load->id;

    int32_t unfinished =
        count_unfinished(q, load, topic, bounds_on(session->node, topic).start_offset);
    SIM_MUST(unfinished <= plan->unfinished_max || has_lost_log(session->node, topic),
        "flow control: %s: %d records are unfinished", q->name, unfinished);
}

/** Returns true for a job that a node can deliver. Its log may have lost even a committed one. */
static bool
has_job(const struct queue *q, int32_t node, int topic, int64_t offset)
{
    return !may_be_cancelled(q, offset) && is_job(topic, offset) &&
           (!sim_history_may_lose(topic) || sim_history_has_record(topic, node, offset));
}

int64_t
queue_find_available(const struct queue_session *session, int topic)
{
    const struct queue *q = queue_at(session->group, topic);
    const struct load *load = &q->loads[session->node];
    /* Only a current, intact load that has already served this session is bound to deliver. */
    if (load->id == 0 || session->served_by[topic] != load->id ||
        precedes(load, q->begun_reset_id) || sim_history_needs_repair(topic, session->node) ||
        load->leader_epoch != sim_partition(sim_topic_name(topic))->leader_epoch)
        return -1;

    /* First try the records whose lock or delay has certainly ended. */
    struct log_bounds bounds = bounds_on(session->node, topic);
    for (int64_t i = bounds.start_offset; i < (int64_t)load->count; i++)
        if (load->locks[i].job && load->locks[i].latest_ms <= sim_now() &&
            has_job(q, session->node, topic, i))
            return i;

    /* A new record is certainly available only if the log is too short to reach the limit on
     * unfinished records. */
    int64_t first_new = max_i64((int64_t)q->count, max_i64(q->reset_offset, bounds.start_offset));
    while (first_new < bounds.stable_offset && !has_job(q, session->node, topic, first_new))
        first_new++;
    return first_new < bounds.stable_offset &&
                   bounds.visible_offset < share_plans[session->group].unfinished_max
               ? first_new
               : -1;
}

/* ---- acknowledgements ------------------------------------------------------------------------ */

void
queue_acknowledge(const struct queue_session *session, struct queue_ack *ack)
{
    const struct share_plan *plan = &share_plans[session->group];
    struct queue *q = queue_at(session->group, ack->topic);
    struct load *load = &q->loads[session->node];
    struct lock *lock = lock_at(load, ack->offset);
    SIM_TRACE("%s: session %" PRId64 " acknowledges offset %" PRId64 " with type %d", q->name,
        session->id, ack->offset, ack->type);

    if (ack->offset < bounds_on(session->node, ack->topic).start_offset) {
        /* Retention may have deleted the record later in this step than the leader rejected it. */
        if (ack->type == SHARE_ACK_REJECT && lock->holder == session->id)
            lock->job->dead_id = max_i64(lock->job->dead_id, load->stored_id);
        return;
    }

    if (lock->holder != session->id || step_began_ms >= lock->end_ms) {
        SIM_MUST(has_lost_log(session->node, ack->topic),
            "exclusivity: %s: node %d takes an acknowledgement of offset %" PRId64
            " without its lock",
            q->name, session->node, ack->offset);
        return;
    }

    if (ack->type == SHARE_ACK_RENEW) {
        start_lock(lock, plan);
        return;
    }

    lock->holder = 0;
    lock->earliest_ms = lock->latest_ms = INT64_MAX;
    if (ack->type == SHARE_ACK_RELEASE) {
        lock->deliveries -= ack->is_unseen;
        int64_t delay_ms = ack->delay_ms > 0 ? ack->delay_ms : plan->backoff_ms;
        release_lock(lock, plan, ack->is_unseen ? 0 : delay_ms);
        return;
    }

    /* What a load from before a reset does is lost, so the event gets the id of its load. */
    int64_t *id = ack->type == SHARE_ACK_ACCEPT ? &lock->job->accepted_id : &lock->job->dead_id;
    *id = max_i64(*id, load->stored_id);
    ack->job = lock->job;
    ack->leader_epoch = load->leader_epoch;
    ack->id = ++last_id;
}

void
queue_confirm(const struct queue_session *session, const struct queue_ack *ack)
{
    const struct queue *q = queue_at(session->group, ack->topic);
    struct job *job = ack->job;
    if (!job || ack->id < q->begun_reset_id || job->confirmed_id > q->begun_reset_id)
        return;

    SIM_TRACE("%s: offset %" PRId64 " is confirmed", q->name, ack->offset);
    if (cluster.is_mixed)
        sim_history_add_reference(ack->topic, ack->offset, job->epoch);
    job->confirmed_id = ack->id;
    job->confirmed_epoch = ack->leader_epoch;
    job->confirmed_ms = sim_now();
}

/* ---- cancellations --------------------------------------------------------------------------- */

void
queue_begin_cancel(struct queue_cancel *cancel)
{
    struct queue *q = queue_at(cancel->group, cancel->topic);
    cancel->offset = max_i64((int64_t)q->count + 2 - random_below(8), 0);
    cancel->id = ++last_id;
    SIM_TRACE("%s: node %d is to cancel offset %" PRId64, q->name, cancel->node, cancel->offset);

    MUST(ARRAY_RESERVE(q->cancellations, q->cancellation_capacity, q->cancellation_count + 1));
    q->cancellations[q->cancellation_count++] = (struct cancellation){.offset = cancel->offset};
}

void
queue_end_cancel(const struct queue_cancel *cancel, int16_t error)
{
    struct queue *q = queue_at(cancel->group, cancel->topic);
    SIM_TRACE("%s: the cancellation gets the error %d", q->name, error);

    /* After any other error, the leader may have cancelled the job without confirming that. */
    if (error == BUS_ERR_INVALID_RECORD_STATE || error == BUS_ERR_OFFSET_OUT_OF_RANGE)
        q->cancellation_count--;
    if (error != 0)
        return;

    struct load *load = &q->loads[cancel->node];
    const struct lock *lock = lock_at(load, cancel->offset);
    SIM_MUST(lock->holder == 0 || sim_now() >= lock->held_ms,
        "cancellation: %s: offset %" PRId64 " is cancelled while session %" PRId64 " holds it",
        q->name, cancel->offset, lock->holder);

    q->cancellations[q->cancellation_count - 1].job = (struct job){.confirmed_id = cancel->id,
        .confirmed_epoch = load->leader_epoch,
        .confirmed_ms = sim_now()};
}

/* ---- completeness ---------------------------------------------------------------------------- */

void
queue_add_letter(int group, int topic, int64_t offset, struct bytes value)
{
    const struct queue *q = queue_at(group, topic);
    const size_t n = sizeof(struct sim_value);
    bool may_be_corrupt =
        sim_history_may_lose(topic) || sim_history_is_excused(topic, offset, offset + 1);
    bool is_dead = value.len < 0 && may_be_corrupt;
    for (struct job *job = jobs_at(q, offset); job; job = job->next)
        if (job->dead_id != 0 &&
            (value.len < 0 || memcmp(value.data + value.len - n, &job->value, n) == 0))
            is_dead = job->has_letter = true;

    SIM_MUST(is_dead,
        "completeness: %s: the dead letter of offset %" PRId64 " is for no dead record", q->name,
        offset);
    SIM_MUST(value.len >= 0 || cluster.has_retention || sim_history_may_lose(topic) ||
                 !is_job(topic, offset),
        "integrity: %s: the dead letter of offset %" PRId64 " has no copy", q->name, offset);
}

/** Returns what a record lacks, or NULL. */
static const char *
job_problem(const struct queue *q, const struct share_plan *plan, const struct job *job)
{
    int64_t since_id = sim_history_may_lose(TOPIC_OFFSETS) ? 0 : q->reset_id;
    if (!job)
        return "was never delivered";
    if (job->accepted_id > since_id)
        return NULL;
    if (job->dead_id <= since_id)
        return "is neither accepted nor dead";
    return job->has_letter || !plan->has_dead_letters || sim_history_may_lose(TOPIC_DEAD)
               ? NULL
               : "has no dead letter";
}

const char *
queue_problem(void)
{
    static char text[128];
    for (int i = 0; i < SHARE_GROUPS * JOB_TOPICS; i++) {
        int group = i / JOB_TOPICS, topic = i % JOB_TOPICS;
        const struct queue *q = queue_at(group, topic);
        int64_t end = sim_history_end_offset(topic);
        if (end < 0)
            return "a topic has no leader";

        for (int64_t offset = max_i64(q->reset_offset, q->expired_offset); offset < end; offset++) {
            int32_t epoch = sim_history_epoch_at(topic, offset);
            const char *problem = job_problem(q, &share_plans[group], find_job(q, offset, epoch));
            if (epoch >= 0 && problem && is_job(topic, offset) && !may_be_cancelled(q, offset)) {
                snprintf(text, sizeof text, "%s: offset %" PRId64 " %s", q->name, offset, problem);
                return text;
            }
        }
    }
    return NULL;
}
