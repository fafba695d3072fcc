/* SPDX-License-Identifier: Apache-2.0
 * Schedules jobs, and checks what the movers do with them; see schedule.h.
 */
#include "sim/cluster/share_group/schedule.h"

#include "base/check.h"
#include "base/math.h"
#include "mover/mover.h"
#include "record/batch_iter.h"
#include "record/builder.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/operator/members.h"
#include "sim/cluster/operator/proposal.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define TOPIC "timers"
#define LATER_TOPIC TOPIC ".later"

enum { JOBS_MAX = 400, DELAY_MS_MAX = 8000, BATCH_BYTES = 256, POLL_MS = 1000 };

/** The value of a job. Each replacement has the next version, starting at 1. */
struct job_value {
    int32_t index, version;
};

static struct scheduled_job {
    int64_t due_ms;
    int32_t sent_version, acked_version, arrived_version;
    bool is_cancelled;    /* or may be */
    int64_t cancelled_ms; /* when that was acknowledged; 0 if it was not */
} jobs[JOBS_MAX];

static int32_t job_count;
static int32_t moving_index = -1; /* a job whose copy is on its way */
static size_t window_jobs;        /* 0 if the run schedules nothing */
static int32_t topic_factor;
static bool may_lose, may_lose_copies, may_be_early;

void
schedule_init(void)
{
    window_jobs = random_chance(40) ? 0 : 4U << random_below(5);
    topic_factor = random_chance(30) ? 1 : 3;
}

/* ---- the cluster ----------------------------------------------------------------------------- */

/** The copy of a job must be flushed even in a topic that does not flush. */
static void
create_topic(const char *name, uint8_t id, int32_t factor)
{
    struct sim_settings s = {0};
    if (strcmp(name, TOPIC) == 0) {
        s.changes[s.count++] =
            (struct setting_change){"flush.on.ack", factor > 1 ? "true" : "false", SETTING_OP_SET};
        /* The copies are read at the end, so no clock that leaps may expire them before. */
        sim_settings_add(&s, "retention.ms", -1);
        sim_settings_add(&s, "segment.bytes", 1 << 20);
        sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    }

    int32_t brokers = image_replica_node_count(sim_metadata());
    sim_propose(random_node(), &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                                   .name = name,
                                   .id = {{id}},
                                   .topic.partition_count = 1,
                                   .factor = (int32_t)min_i64(factor, brokers),
                                   .settings = s.changes,
                                   .setting_count = s.count});
}

/**
 * Returns true if a host has lost power since the topic, which does not flush, got another replica.
 * The mover flushes a copy only on the leader, so the other replica may not have flushed it yet.
 */
static bool
may_lose_unflushed_copies(void)
{
    static int32_t first_node;
    static bool has_other_replica;
    static int64_t boots_before;
    const struct partition_info *p = sim_partition(TOPIC);
    if (!p || topic_factor > 1)
        return false;

    int64_t boots = 0;
    for (int32_t node = 1; node <= cluster.size; node++)
        boots += sim_host(node)->boots;

    if (first_node == 0)
        first_node = p->replicas[0];
    if (!has_other_replica)
        boots_before = boots;
    has_other_replica = has_other_replica || p->replica_count > 1 || p->replicas[0] != first_node;
    return boots > boots_before;
}

/** Returns how many brokers have a role, since only their clocks count, and stores one of them. */
static size_t
count_clocks(int32_t *node)
{
    size_t count = 0;
    for (size_t i = 0; i < sim_metadata()->node_count; i++)
        if (node_has_any_role(&sim_metadata()->nodes[i])) {
            *node = sim_metadata()->nodes[i].id;
            count++;
        }
    return count;
}

/** Does what the daemon's timer does, and finds the faults that excuse a broken rule. */
static void
step_brokers(void)
{
    static int64_t raft_ids[NODES], polled_ms;
    bool polls = sim_now() - polled_ms >= POLL_MS;
    if (polls)
        polled_ms = sim_now();

    for (int32_t node = 1; node <= cluster.size; node++) {
        int64_t raft_id = sim_broker_identity(node)->raft_id;
        may_lose = may_lose || (raft_ids[node] != 0 && raft_id != raft_ids[node]);
        raft_ids[node] = raft_id;
        if (!sim_broker(node))
            continue;

        sim_broker(node)->movers->window_jobs = window_jobs;
        if (polls && sim_broker_is_serving(node)) {
            movers_poll(sim_broker_enter(node)->movers);
            sim_broker_leave();
        }
    }

    may_lose_copies = may_lose_copies || may_lose_unflushed_copies();
    int32_t only = 0;
    may_be_early = may_be_early ||
                   (job_count > 0 && count_clocks(&only) == 1 && sim_host(only)->wall_error_ms > 0);
}

/** Opens a connection to the leader of a topic, unless it is open. Returns true if it is open. */
static bool
connect_to_leader(struct sim_connection *c, const char *topic)
{
    const struct partition_info *p = sim_partition(topic);
    return p && sim_connect(c, p->leader);
}

/* ---- scheduling ------------------------------------------------------------------------------ */

/** Sends the job's last version, or its tombstone. */
static void
send_record(struct sim_connection *c, int32_t index)
{
    const struct scheduled_job *job = &jobs[index];
    const struct job_value value = {index, job->sent_version};
    char id[48];
    int id_bytes = snprintf(id, sizeof id, "%" PRId64 "/%d", job->due_ms, index);
    SIM_TRACE("%s: sends version %d of job %s, cancelled %d", TOPIC, value.version, id,
        job->is_cancelled);

    struct batch_builder builder;
    const struct builder_record record = {.ts = sim_host_wall_ms(NULL),
        .key = id,
        .key_bytes = id_bytes,
        .value = &value,
        .value_bytes = job->is_cancelled ? -1 : (int32_t)sizeof value};
    const void *batch;
    size_t bytes;
    MUST(builder_init(&builder, BATCH_BYTES, BATCH_BYTES) == 0);
    MUST(builder_append(&builder, &record) == 0 && builder_finish(&builder, &batch, &bytes) == 0);

    struct produce_request_topic_partition partition = {.records = {batch, (int32_t)bytes}};
    struct produce_request_topic topic = {
        .name = LATER_TOPIC, .partition_data = &partition, .partition_data_count = 1};
    sim_send(c, API_PRODUCE, 9,
        &(struct produce_request){.acks = -1,
            .timeout_ms = (int32_t)(4 * cluster.session_ms),
            .topic_data = &topic,
            .topic_data_count = 1});
    builder_fini(&builder);
}

/** A request that has failed may still take effect, so its job gets no further one. */
static bool
may_change(int32_t index)
{
    return !jobs[index].is_cancelled && jobs[index].acked_version == jobs[index].sent_version;
}

/** Adds, replaces or cancels a job. Returns its index, or -1 if there is nothing to send. */
static int32_t
change_job(void)
{
    /* The hardest replacement comes between the copy of a job and its tombstone. */
    int32_t index = moving_index;
    moving_index = -1;
    if (index >= 0 && may_change(index) && random_chance(50)) {
        jobs[index].sent_version++;
        return index;
    }

    index = job_count - 1 - (int32_t)random_below(20);
    if (index >= 0 && may_change(index) && random_chance(10)) {
        jobs[index].is_cancelled = random_chance(70);
        jobs[index].sent_version += !jobs[index].is_cancelled;
        return index;
    }

    if (job_count == JOBS_MAX || !random_chance(30))
        return -1;
    jobs[job_count] = (struct scheduled_job){
        .due_ms = sim_host_wall_ms(NULL) + random_between(0, DELAY_MS_MAX), .sent_version = 1};
    return job_count++;
}

static void
step_client(void)
{
    static struct sim_connection connection;
    static int32_t index;
    const struct produce_response *response = sim_receive(&connection);
    if (response && response->responses->partition_responses->error_code != 0)
        sim_disconnect(&connection);
    else if (response && jobs[index].is_cancelled)
        jobs[index].cancelled_ms = sim_host_wall_ms(NULL);
    else if (response)
        jobs[index].acked_version = jobs[index].sent_version;

    if (!cluster.is_calm && sim_is_idle(&connection) &&
        connect_to_leader(&connection, LATER_TOPIC) && (index = change_job()) >= 0)
        send_record(&connection, index);
}

void
schedule_step(void)
{
    if (window_jobs == 0)
        return;

    step_brokers();
    if (sim_partition(LATER_TOPIC))
        step_client();
    else if (sim_partition(TOPIC) && random_chance(20))
        create_topic(LATER_TOPIC, TOPICS + 3, 3);
    else if (!sim_partition(TOPIC) && sim_members_have_joined() && random_chance(20))
        create_topic(TOPIC, TOPICS + 2, topic_factor);
}

/* ---- the checks ------------------------------------------------------------------------------ */

/** Passes the value of each record to `visit`. Returns the offset after the batches. */
static int64_t
each_job(struct bytes batches, int64_t offset, void (*visit)(struct job_value value))
{
    struct batch_header header;
    for (int32_t at = 0; at < batches.len; at += (int32_t)batch_bytes(&header)) {
        const uint8_t *batch = batches.data + at;
        struct batch_iter iter;
        struct record record;
        struct job_value value;
        MUST(batch_header_read(batch, (size_t)(batches.len - at), &header) == BATCH_OK);
        MUST(batch_iter_init(&iter, batch, batch_bytes(&header), &header, NULL, 0) == 0);

        while (batch_iter_next(&iter, &record) == 1) {
            MUST(record.value_bytes == sizeof value);
            memcpy(&value, record.value, sizeof value);
            MUST(value.index >= 0 && value.index < job_count);
            visit(value);
        }
        offset = batch_next_offset(&header);
    }
    return offset;
}

static void
check_job(struct job_value value)
{
    const struct scheduled_job *job = &jobs[value.index];
    int64_t early_ms = job->due_ms - sim_host_wall_ms(NULL);
    SIM_TRACE("%s: node %d moves version %d of job %d", TOPIC, sim_host_current()->node,
        value.version, value.index);
    SIM_MUST(early_ms <= 0 || may_be_early, "never early: job %d is moved %" PRId64 " ms early",
        value.index, early_ms);

    /* A deposed leader goes on until its lease ends. */
    bool is_cancelled =
        job->cancelled_ms != 0 && job->cancelled_ms + 2 * cluster.session_ms < job->due_ms;
    SIM_MUST(!is_cancelled || may_lose || may_be_early,
        "cancellation: job %d is moved, which was cancelled %" PRId64 " ms before its time",
        value.index, job->due_ms - job->cancelled_ms);
    moving_index = value.index;
}

void
schedule_check_move(struct bytes batch)
{
    if (!sim_host_current()->is_dying)
        (void)each_job(batch, 0, check_job);
}

static void
record_arrival(struct job_value value)
{
    struct scheduled_job *job = &jobs[value.index];
    job->arrived_version = (int32_t)max_i64(job->arrived_version, value.version);
}

static void
read_topic(void)
{
    static struct sim_connection connection;
    static int64_t offset;
    const struct fetch_response *response = sim_receive(&connection);
    if (response && response->responses->partitions->error_code == 0)
        offset = each_job(response->responses->partitions->records, offset, record_arrival);
    else if (response)
        sim_disconnect(&connection);

    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .fetch_offset = offset, .partition_max_bytes = 1 << 16};
    struct fetch_request_topic topic = {
        .topic = TOPIC, .partitions = &partition, .partitions_count = 1};
    if (sim_is_idle(&connection) && connect_to_leader(&connection, TOPIC))
        sim_send(&connection, API_FETCH, 11,
            &(struct fetch_request){.replica_id = -1,
                .max_bytes = INT32_MAX,
                .session_epoch = -1,
                .topics = &topic,
                .topics_count = 1});
}

const char *
schedule_problem(void)
{
    static char text[64];
    if (job_count == 0 || may_lose || may_lose_copies)
        return NULL;

    /* Of two clocks, the earlier one decides, so the operator must correct it. */
    size_t clocks = count_clocks(&(int32_t){0});
    for (int32_t node = 1; clocks < 3 && node <= cluster.size; node++)
        sim_host(node)->wall_error_ms = 0;

    read_topic();
    for (int32_t i = 0; i < job_count; i++)
        if (!jobs[i].is_cancelled && jobs[i].arrived_version < jobs[i].acked_version) {
            snprintf(text, sizeof text, "version %d of job %d has not arrived",
                jobs[i].acked_version, i);
            return text;
        }
    return NULL;
}
