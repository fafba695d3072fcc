/* SPDX-License-Identifier: Apache-2.0
 * A worker sends only to a broker that is serving, so that its request takes effect at once. A
 * request that may wait for a Store lists only one partition, so that a rejected acknowledgement is
 * answered at once too. All others have thus been applied.
 */
#include "sim/cluster/share_group/worker.h"

#include "base/bytes.h"
#include "base/check.h"
#include "coordinator/state_log/state_log.h"
#include "record/batch_header.h"
#include "share/holder.h"
#include "share/leader_state.h"
#include "share/share.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/share_group/calls.h"
#include "sim/cluster/share_group/queue.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    WORKERS = SHARE_GROUPS * JOB_TOPICS * 2,
    ACKS_MAX = 64,
    RECORDS_MAX = 8,       /* of a fetch */
    WAKE_STEPS_MAX = 8,    /* in which an available record must reach some waiting worker */
    READ_BYTES = 16 << 10, /* more than MaxBytes */
    STEPS_PER_FAULT = 150,
};

/** What every worker does with a job while there are faults, by its offset modulo JOB_KINDS. */
enum job_kind { JOB_FAILS = 5, JOB_HANGS = 17, JOB_CRASHES = 29, JOB_KINDS = 41 };

struct acks {
    struct queue_ack items[ACKS_MAX];
    int count;
};

/** A worker's state in one partition. */
struct worker_topic {
    bool is_fetched;
    bool is_listed; /* in the last request */
    struct acks held, sent;
    int failures; /* records that it has released or rejected since it last accepted one */
    struct acks unconfirmed;                  /* applied */
    int64_t available_offset, available_step; /* of a record that it has waited for since then */
};

static struct worker {
    char member_id[24]; /* empty if it is not running */
    int group;
    bool is_broken; /* it fails every job */
    int64_t paused_until_ms;

    struct sim_connection coordinator;
    int32_t member_epoch;
    int64_t heartbeat_ms;
    bool has_joined;

    struct sim_connection leader;
    struct queue_session session;
    int32_t session_epoch;
    struct worker_topic topics[JOB_TOPICS];
    bool confirms;      /* the pending request lacks NoWait */
    bool awaits_record; /* it waits for nothing else */
    bool closes;
} workers[WORKERS];

static void
add_ack(struct acks *acks, struct queue_ack ack)
{
    if (acks->count < ACKS_MAX)
        acks->items[acks->count++] = ack;
}

static void
end_session(struct worker *w)
{
    if (w->session.id != 0)
        SIM_TRACE("session %" PRId64 " ends", w->session.id);
    sim_disconnect(&w->leader);
    queue_close(&w->session);
    memset(w->topics, 0, sizeof w->topics);
}

/* ---- responses ------------------------------------------------------------------------------- */

static bool
is_batch_at(const uint8_t *bytes, size_t n, int64_t offset)
{
    struct batch_header header;
    return n >= BATCH_HEADER_BYTES && bytes_get_i64(bytes + BATCH_AT_BASE_OFFSET) == offset &&
           batch_header_read(bytes, n, &header) == BATCH_OK &&
           batch_crc_ok(bytes, batch_bytes(&header));
}

/** Reads the bytes at a location from the segment file, as a mapping would show them. */
static struct bytes
read_in_place(
    int32_t node, int topic, const struct share_fetch_response_topic_partition_location *location)
{
    static uint8_t bytes[1 << 20]; /* segment.bytes */
    char path[HOST_PATH_BYTES + 64];
    snprintf(path, sizeof path, "%s/data/topics/%s-0/%020" PRId64 ".log", sim_host(node)->dir,
        sim_topic_name(topic), location->segment_offset);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return (struct bytes){NULL, -1};

    ssize_t count = location->position < 0 ? pread(fd, bytes, sizeof bytes, 0)
                                           : pread(fd, bytes, READ_BYTES, location->position);
    close(fd);

    /* A location in a compacted topic has no position, and a corrupt batch may precede it. */
    ssize_t at = 0;
    while (location->position < 0 && at < count &&
           !is_batch_at(bytes + at, (size_t)(count - at), location->batch_offset))
        at++;
    return (struct bytes){bytes + at, (int32_t)(count - at)};
}

/** Advances `batches` to the one that begins at `offset`. Returns its size, or 0. */
static int32_t
seek_batch(struct bytes *batches, int64_t offset)
{
    struct batch_header header;
    while (batches->len > 0 &&
           batch_header_read(batches->data, (size_t)batches->len, &header) == BATCH_OK) {
        int32_t size = (int32_t)batch_bytes(&header);
        if (header.base_offset >= offset)
            return header.base_offset == offset && size <= batches->len ? size : 0;
        *batches = (struct bytes){batches->data + size, batches->len - size};
    }
    return 0;
}

static void
take_records(struct worker *w, int topic, const struct share_fetch_response_topic_partition *p)
{
    int32_t node = w->session.node;
    struct bytes batches = p->location ? read_in_place(node, topic, p->location) : p->records;
    for (int32_t i = 0; i < p->acquired_records_count; i++) {
        const struct share_fetch_response_topic_partition_range *range = &p->acquired_records[i];
        for (int64_t offset = range->first_offset; offset <= range->last_offset; offset++) {
            int32_t size = seek_batch(&batches, offset);
            SIM_MUST(size > 0,
                "integrity: %s: node %d has acquired offset %" PRId64 ", but %s lacks it",
                sim_topic_name(topic), node, offset, p->location ? "its location" : "its response");
            if (size == 0)
                return;

            queue_deliver(
                &w->session, topic, (struct bytes){batches.data, size}, range->delivery_count);
            add_ack(&w->topics[topic].held, (struct queue_ack){.topic = topic, .offset = offset});
        }
    }
}

/*
 * Confirms the applied acknowledgements if the request has waited for their Store. After an error
 * they are forgotten, unless the error concerns only this request.
 */
static void
confirm(struct worker *w, int topic, int16_t error)
{
    struct acks *unconfirmed = &w->topics[topic].unconfirmed;
    if (error == BUS_ERR_INVALID_RECORD_STATE || error == BUS_ERR_INVALID_REQUEST ||
        (error == 0 && !(w->confirms && w->topics[topic].is_listed)))
        return;

    for (int i = 0; error == 0 && i < unconfirmed->count; i++)
        queue_confirm(&w->session, &unconfirmed->items[i]);
    if (error == 0 && unconfirmed->count > 0)
        calls_threaten(w->session.node);
    unconfirmed->count = 0;
}

static const struct share_fetch_response_topic_partition *
find_partition(const struct share_fetch_response *response, int topic)
{
    for (int32_t i = 0; i < response->responses_count; i++)
        if (share_topic_index(&response->responses[i].topic_id) == topic)
            return response->responses[i].partitions;
    return NULL;
}

/* A session also continues after an error, since its broker may become the leader again. */
static void
read_response(struct worker *w, const struct share_fetch_response *response)
{
    bool has_failed = false;
    SIM_MUST(response->error_code == 0, "ShareFetch fails: %s", response->error_message);
    for (int topic = 0; topic < JOB_TOPICS; topic++) {
        const struct share_fetch_response_topic_partition *p = find_partition(response, topic);
        w->topics[topic].available_step = 0;
        if (!p)
            continue;

        if (p->error_code != 0 || p->acknowledge_error_code != 0)
            SIM_TRACE("session %" PRId64 " gets the errors %d and %d for %s", w->session.id,
                p->error_code, p->acknowledge_error_code, sim_topic_name(topic));
        confirm(w, topic, p->acknowledge_error_code);
        take_records(w, topic, p);
        has_failed |= p->error_code != 0;
    }

    if (w->closes || (has_failed && random_chance(30)))
        end_session(w);
}

void
workers_observe(void)
{
    for (struct worker *w = workers; w < workers + WORKERS; w++) {
        const struct share_fetch_response *response = sim_receive(&w->leader);
        if (response)
            read_response(w, response);
        if (w->leader.session.node == 0)
            end_session(w);
    }
}

/* ---- requests -------------------------------------------------------------------------------- */

static void
choose_type(struct queue_ack *ack, const struct share_plan *plan, bool renews)
{
    uint32_t choice = random_below(100);
    if (choice < 70)
        ack->type = renews ? SHARE_ACK_RENEW : SHARE_ACK_ACCEPT;
    else
        ack->type = choice < 78 ? SHARE_ACK_REJECT : SHARE_ACK_RELEASE;

    ack->is_unseen = choice >= 95;
    ack->delay_ms = choice >= 90 ? (int32_t)random_between(1, 2 * plan->lock_ms) : 0;
}

static int
compare_offsets(const void *a, const void *b)
{
    int64_t x = ((const struct queue_ack *)a)->offset, y = ((const struct queue_ack *)b)->offset;
    return (x > y) - (x < y);
}

/** Moves records from `held` to `sent`. A faulty worker keeps some, and adds a neighbour of one. */
static void
choose_acks(struct worker *w, struct worker_topic *t, bool is_faulty, bool renews)
{
    struct acks held = t->held;
    if (is_faulty && held.count > 0 && random_chance(5)) {
        struct queue_ack other = held.items[0];
        other.offset += random_between(other.offset > 0 ? -1 : 0, RECORDS_MAX);
        add_ack(&held, other);
    }

    qsort(held.items, (size_t)held.count, sizeof *held.items, compare_offsets);
    t->held.count = 0;
    for (int i = 0; i < held.count; i++) {
        struct queue_ack ack = held.items[i];
        if (i > 0 && ack.offset == held.items[i - 1].offset)
            continue;

        ack.type = SHARE_ACK_ACCEPT;
        if (is_faulty)
            choose_type(&ack, &share_plans[w->group], renews);
        if (is_faulty && (w->is_broken || ack.offset % JOB_KINDS == JOB_FAILS))
            ack.type = SHARE_ACK_RELEASE;

        bool is_sent = !is_faulty || (ack.offset % JOB_KINDS != JOB_HANGS && random_chance(60));
        if (is_sent)
            add_ack(&t->sent, ack);
        /* A faulty worker sometimes keeps a record that it has answered, and answers it again. */
        if (!is_sent || ack.type == SHARE_ACK_RENEW || (is_faulty && random_chance(2)))
            add_ack(&t->held, held.items[i]);
    }
}

static void
send_fetch(struct worker *w, struct share_fetch_request *request)
{
    struct share_fetch_request_topic topics[JOB_TOPICS];
    struct share_fetch_request_topic_partition partitions[JOB_TOPICS];
    struct share_fetch_request_topic_partition_batch batches[JOB_TOPICS][ACKS_MAX];
    int8_t types[JOB_TOPICS][ACKS_MAX];
    request->topics = topics;
    for (int topic = 0; topic < JOB_TOPICS; topic++) {
        const struct acks *sent = &w->topics[topic].sent;
        for (int i = 0; i < sent->count; i++) {
            const struct queue_ack *ack = &sent->items[i];
            types[topic][i] = (int8_t)ack->type;
            batches[topic][i] = (struct share_fetch_request_topic_partition_batch){
                ack->offset, ack->offset, &types[topic][i], 1, ack->delay_ms, ack->is_unseen, NULL};
        }

        partitions[topic] =
            (struct share_fetch_request_topic_partition){.acknowledgement_batches = batches[topic],
                .acknowledgement_batches_count = sent->count};
        if (w->topics[topic].is_listed)
            topics[request->topics_count++] = (struct share_fetch_request_topic){
                image_find_topic(sim_metadata(), sim_topic_name(topic))->id, &partitions[topic], 1};
    }

    sim_send(&w->leader, API_SHARE_FETCH, 2, request);
    request->topics = NULL;
}

static bool
believes_to_lead(int32_t node, int topic)
{
    const struct topic_image *found =
        sim_broker(node)
            ? image_find_topic(&sim_broker(node)->controller->image, sim_topic_name(topic))
            : NULL;
    return found && found->partitions->leader == node;
}

/** During a handover, even a request with NoWait waits for its Store. */
static bool
is_handing_over(const struct worker *w)
{
    const struct broker *broker = sim_broker(w->session.node);
    const struct share_leader *l = broker ? broker->shares->leaders.by_key : NULL;
    while (l && !(l->is_leaving && strcmp(l->key.group, share_plans[w->group].id) == 0))
        l = l->hh.next;
    return l != NULL;
}

/** Reports the acknowledgements of the request. `response` is NULL if that is parked. */
static void
report_acks(struct worker *w, const struct share_fetch_response *response)
{
    for (int topic = 0; topic < JOB_TOPICS; topic++) {
        struct worker_topic *t = &w->topics[topic];
        const struct share_fetch_response_topic_partition *p =
            response ? find_partition(response, topic) : NULL;
        int16_t error = p ? p->acknowledge_error_code : 0;
        /* From the leader, this error is about earlier acknowledgements that it has lost. */
        bool is_applied = error == 0 || (error == BUS_ERR_NOT_LEADER_OR_FOLLOWER &&
                                            believes_to_lead(w->session.node, topic));

        for (int i = 0; is_applied && i < t->sent.count; i++) {
            queue_acknowledge(&w->session, &t->sent.items[i]);
            add_ack(&t->unconfirmed, t->sent.items[i]);
            enum share_ack_type type = t->sent.items[i].type;
            t->failures = type == SHARE_ACK_ACCEPT ? 0 : t->failures + (type != SHARE_ACK_RENEW);
        }
        w->awaits_record &= !w->confirms || !t->is_listed;
    }
}

static void
fetch(struct worker *w, bool is_faulty)
{
    const struct share_plan *plan = &share_plans[w->group];
    struct share_fetch_request request = {.group_id = plan->id,
        .member_id = w->member_id,
        .share_session_epoch = w->closes ? SHARE_EPOCH_CLOSE : w->session_epoch++,
        .start_at = SHARE_START_EARLIEST};

    request.is_renew_ack = is_faulty && random_chance(5);
    request.no_wait = request.share_session_epoch == SHARE_EPOCH_OPEN || random_chance(50);
    request.in_place = random_chance(50);
    request.share_acquire_mode = random_chance(50) ? SHARE_RECORD_LIMIT : SHARE_BATCH_OPTIMIZED;
    if (!request.is_renew_ack && random_chance(80)) {
        request.max_wait_ms = (int32_t)random_below((uint32_t)plan->lock_ms);
        request.max_bytes = (int32_t)random_between(1, 4000);
        request.max_records = (int32_t)random_between(1, RECORDS_MAX);
    }

    /* A request that waits for one partition would hide the error of another from report_acks(). */
    bool lists_all = request.no_wait && !is_handing_over(w);
    int chosen = (int)random_below(JOB_TOPICS);
    for (int topic = 0; topic < JOB_TOPICS; topic++) {
        struct worker_topic *t = &w->topics[topic];
        t->is_listed = t->is_fetched && (lists_all || topic == chosen);
        t->sent.count = 0;
        if (t->is_listed)
            choose_acks(w, t, is_faulty, request.is_renew_ack);
    }

    w->confirms = !request.no_wait;
    w->awaits_record = request.max_records > 0 && !w->closes && !is_handing_over(w);
    send_fetch(w, &request);

    const struct share_fetch_response *response = sim_receive(&w->leader);
    report_acks(w, response);
    if (w->closes)
        queue_close(&w->session);
    if (response)
        read_response(w, response);
}

/**
 * Opens a session at a broker that believes that it leads a topic, and that has the settings of the
 * group.
 */
static void
open_session(struct worker *w)
{
    int32_t node = random_node();
    if (!sim_broker_is_serving(node) ||
        !believes_to_lead(node, (int)(w - workers) / SHARE_GROUPS % JOB_TOPICS) ||
        !share_plan_is_in(&share_plans[w->group], &sim_broker(node)->controller->image))
        return;

    for (int topic = 0; topic < JOB_TOPICS; topic++)
        w->topics[topic].is_fetched = believes_to_lead(node, topic);
    MUST(sim_connect(&w->leader, node));
    queue_open(&w->session, w->group, node);
    SIM_TRACE("%s opens session %" PRId64 " at node %d", w->member_id, w->session.id, node);

    w->session_epoch = SHARE_EPOCH_OPEN;
    w->closes = false;
    fetch(w, false);
}

/**
 * Checks that a waiting worker gets an available record. Another worker may be served first, so the
 * same record must have stayed available.
 */
static void
check_wait(struct worker *w)
{
    bool waits = !sim_is_idle(&w->leader) && w->awaits_record && w->leader.session.node != 0 &&
                 sim_broker_is_serving(w->session.node);
    if (waits && is_handing_over(w))
        waits = w->awaits_record = false;

    for (int topic = 0; topic < JOB_TOPICS; topic++) {
        struct worker_topic *t = &w->topics[topic];
        bool may_be_paused =
            t->failures >= SHARE_FAILURES_MAX && share_plans[w->group].backoff_ms > 0;
        int64_t offset = waits && t->is_fetched && !may_be_paused
                             ? queue_find_available(&w->session, topic)
                             : -1;

        if (offset < 0 || offset != t->available_offset || t->available_step == 0)
            t->available_step = cluster.sim->step;
        t->available_offset = offset;
        SIM_MUST(cluster.sim->step - t->available_step <= WAKE_STEPS_MAX,
            "flow control: %s/%s: session %" PRId64 " waits, although offset %" PRId64
            " is available",
            share_plans[w->group].id, sim_topic_name(topic), w->session.id, offset);
    }
}

/* ---- the process ----------------------------------------------------------------------------- */

static void
heartbeat(struct worker *w)
{
    const struct share_plan *plan = &share_plans[w->group];
    const struct share_group_heartbeat_response *response = sim_receive(&w->coordinator);
    if (response && response->error_code == 0) {
        w->member_epoch = response->member_epoch;
        w->heartbeat_ms = sim_now() + response->heartbeat_interval_ms;
        w->has_joined = true;
    } else if (response && (response->error_code == BUS_ERR_UNKNOWN_MEMBER_ID ||
                               response->error_code == BUS_ERR_FENCED_MEMBER_EPOCH)) {
        w->member_epoch = SHARE_EPOCH_OPEN;
    } else if (response) {
        sim_disconnect(&w->coordinator);
    }

    const char *names[JOB_TOPICS] = {sim_topic_name(0), sim_topic_name(1)};
    if (sim_is_idle(&w->coordinator) && sim_now() >= w->heartbeat_ms)
        sim_send(&w->coordinator, API_SHARE_GROUP_HEARTBEAT, 1,
            &(struct share_group_heartbeat_request){.group_id = plan->id,
                .member_id = w->member_id,
                .member_epoch = w->member_epoch,
                .subscribed_topic_names = names,
                .subscribed_topic_names_count = w->member_epoch == 0 ? JOB_TOPICS : -1,
                .leave_on_disconnect = true});
}

static void
start(struct worker *w)
{
    static int processes;
    snprintf(w->member_id, sizeof w->member_id, "worker-%d", ++processes);
    w->member_epoch = SHARE_EPOCH_OPEN;
    w->heartbeat_ms = w->paused_until_ms = 0;
    w->has_joined = false;
    w->is_broken = random_chance(10);
}

static void
kill_worker(struct worker *w)
{
    SIM_TRACE("%s is killed", w->member_id);
    end_session(w);
    w->coordinator.session.session.is_closed_by_client = true;
    sim_disconnect(&w->coordinator);
    w->member_id[0] = '\0';
}

static bool
holds_crashing_job(const struct worker *w)
{
    for (const struct worker_topic *t = w->topics; t < w->topics + JOB_TOPICS; t++)
        for (int i = 0; i < t->held.count; i++)
            if (t->held.items[i].offset % JOB_KINDS == JOB_CRASHES)
                return true;
    return false;
}

static void
disturb(struct worker *w)
{
    switch (random_below(4)) {
    case 0:
        kill_worker(w);
        break;
    case 1:
        w->paused_until_ms = sim_now() + random_between(1, 3 * share_plans[w->group].lock_ms);
        SIM_TRACE("%s hangs until %" PRId64, w->member_id, w->paused_until_ms);
        break;
    case 2:
        if (w->session.id != 0 && sim_is_idle(&w->leader) &&
            sim_broker_is_serving(w->session.node)) {
            w->closes = true;
            fetch(w, true);
        }
        break;
    default:
        end_session(w);
    }
}

/* A worker that hangs during a reset keeps its session, and so the leader keeps its state. */
static void
step_worker(struct worker *w, bool is_faulty)
{
    bool is_running = w->member_id[0] != '\0';
    if (share_plans[w->group].is_stopped) {
        if (is_running && w->paused_until_ms != INT64_MAX && random_chance(50))
            kill_worker(w);
        w->paused_until_ms = INT64_MAX;
        return;
    }

    /* The reset has ended, and a worker that hung through it continues a little later. */
    if (w->paused_until_ms == INT64_MAX)
        w->paused_until_ms = sim_now() + random_between(1, share_plans[w->group].session_ms);

    if (!is_running && sim_partition(OFFSETS_TOPIC) && random_chance(5) &&
        share_plan_is_in(&share_plans[w->group], sim_metadata()))
        start(w);
    if (!is_running || sim_now() < w->paused_until_ms)
        return;

    heartbeat(w);
    if (is_faulty && holds_crashing_job(w))
        kill_worker(w);
    else if (is_faulty && random_below(STEPS_PER_FAULT) == 0)
        disturb(w);
    else if (!is_faulty && random_below(STEPS_PER_FAULT) == 0 && sim_is_idle(&w->leader))
        end_session(w);
    else if (!sim_is_idle(&w->leader) && random_chance(3))
        sim_end_wait(&w->leader);
    else if (w->leader.session.node == 0 && w->has_joined)
        open_session(w);
    else if (w->session.id != 0 && sim_is_idle(&w->leader) &&
             sim_broker_is_serving(w->session.node) && random_chance(30))
        fetch(w, is_faulty);
}

void
workers_step(bool are_faulty)
{
    for (uint32_t i = 0, first = random_below(WORKERS); i < WORKERS; i++) {
        struct worker *w = &workers[(first + i) % WORKERS];
        w->group = (int)(w - workers) % SHARE_GROUPS;
        if (w->leader.session.node == 0) /* another worker's request may have ended the broker */
            end_session(w);
        check_wait(w);
        step_worker(w, are_faulty);
    }
}
