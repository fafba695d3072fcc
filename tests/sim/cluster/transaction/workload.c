/* SPDX-License-Identifier: Apache-2.0
 * Starts, pauses and kills the applications, and plans their transactions.
 */
#include "sim/cluster/transaction/workload.h"

#include "sim/cluster/transaction/calls.h"
#include "sim/cluster/transaction/logs.h"
#include "sim/cluster/transaction/member.h"

#include <inttypes.h>

enum { SOURCES = 3, APPLICATIONS = STAGES + SOURCES, SHARED_KEYS = 4 };

struct process {
    struct sim_producer producer;
    struct stage_member member; /* of a transformer */
    uint32_t begin_percent;
    int64_t paused_until_ms, silent_until_ms; /* the latter holds up only the member */
    bool began_when_calm;
};

/** The two processes of a source fence each other. Those of a stage mostly have different ids. */
static struct application {
    int stage;
    struct sim_txn_id ids[2];
    struct process processes[2];
} applications[APPLICATIONS] = {
    {.stage = STAGE_NONE, .ids = {{.name = "steady", .is_steady = true}}},
    {.stage = STAGE_NONE, .ids = {{.name = "source-1"}}},
    {.stage = STAGE_NONE, .ids = {{.name = "source-2"}}},
    {.stage = 0, .ids = {{.name = "a-to-b-1"}, {.name = "a-to-b-2"}}},
    {.stage = 1, .ids = {{.name = "b-to-c-1"}, {.name = "b-to-c-2"}}},
    {.stage = 2, .ids = {{.name = "c-to-a-1"}, {.name = "c-to-a-2"}}},
};

/** Reads a topic, and the offset of its group. */
static struct observer {
    struct sim_reader reader;
    struct offset_query query;
    int64_t group_offset;
    bool has_rewound; /* after the faults */
} observers[TOPICS];

static uint32_t steps_per_event;              /* for each process; 0 until the workload starts */
static enum sim_txn_protocol common_protocol; /* PROTOCOLS if each producer chooses */
static bool has_late_requests;

/* ---- processes ------------------------------------------------------------------------------- */

static bool
is_running(const struct process *p)
{
    return p->producer.state != PRODUCER_STOPPED;
}

static bool
has_committed_when_calm(const struct process *p)
{
    return p->began_when_calm && p->producer.has_committed;
}

/** After the faults, no successor ends the transaction that a source has left open. */
static bool
should_start(const struct application *a, int index)
{
    bool has_twin = is_running(&a->processes[!index]);
    if (a->ids->is_steady)
        return index == 0;
    /* A group that has no input commits nothing, and health would report it as falling behind. */
    if (a->stage != STAGE_NONE && cluster.has_one_bad_host && cluster.has_retention)
        return false;

    if (cluster.is_calm)
        return a->stage != STAGE_NONE && !has_twin;
    return random_below(has_twin && a->stage == STAGE_NONE ? 2 * steps_per_event : 60) == 0;
}

static void
start_process(struct application *a, int index)
{
    struct process *p = &a->processes[index];
    *p = (struct process){.begin_percent = random_chance(60) ? 100 : 1U << random_below(4)};
    enum sim_txn_protocol protocol = common_protocol == PROTOCOLS
                                         ? (enum sim_txn_protocol)random_below(PROTOCOLS)
                                         : common_protocol;

    sim_producer_start(
        &p->producer, &a->ids[a->stage == STAGE_NONE ? 0 : index ^ random_chance(15)], protocol);
    if (a->stage != STAGE_NONE)
        stage_member_start(&p->member, a->stage);
}

static void
disturb_process(struct process *p)
{
    int64_t until_ms = sim_now() + random_between(1, 120 * link_tick_ms());
    if (random_chance(30) && !p->producer.id->is_steady) {
        sim_producer_stop(&p->producer);
    } else if (random_chance(50)) {
        SIM_TRACE("%s: a process is paused until %" PRId64 " ms", p->producer.id->name, until_ms);
        p->paused_until_ms = until_ms;
    } else {
        p->silent_until_ms = until_ms;
    }
}

static void
begin_txn(const struct application *a, struct process *p)
{
    struct sim_txn *txn = ledger_add_txn(p->producer.producer_id, p->producer.timeout_ms);
    struct sim_txn_plan plan = {.commits = cluster.is_calm || random_chance(75)};
    int next = a->stage + 1;
    int64_t count = random_between(1, a->stage == STAGE_NONE ? TXN_RECORDS_MAX : 2);

    if (a->stage != STAGE_NONE)
        plan.offset = stage_member_take_inputs(&p->member, txn);
    /* The record for the next stage has a unique key, so that compaction keeps it. */
    if (a->stage != STAGE_NONE || cluster.is_calm || random_chance(50))
        plan.records[plan.record_count++] =
            ledger_add_record(txn, next % TOPICS, next < STAGES ? next : STAGE_NONE, KEY_UNIQUE);

    /* The other records share a few keys, and so give the cleaner work. */
    while (plan.record_count < count) {
        int topic = (int)random_below(TOPICS);
        struct sim_record *record =
            ledger_add_record(txn, topic, STAGE_NONE, (int32_t)random_below(SHARED_KEYS));
        record->is_tombstone = sim_is_compacted(topic) && random_chance(30);
        plan.records[plan.record_count++] = record;
    }

    p->began_when_calm = cluster.is_calm;
    sim_producer_begin(&p->producer, &plan);
}

static bool
has_work(const struct application *a, const struct process *p)
{
    if (a->stage != STAGE_NONE)
        return p->member.reader.input_count > 0;
    return cluster.is_calm ? !has_committed_when_calm(p) : random_chance(p->begin_percent);
}

static void
step_process(const struct application *a, struct process *p)
{
    bool was_idle = p->producer.state == PRODUCER_IDLE;
    sim_producer_receive(&p->producer);
    bool is_idle = p->producer.state == PRODUCER_IDLE;

    /* After an abort, a transformer must read its inputs again. */
    if (a->stage != STAGE_NONE && is_idle && !was_idle && !p->producer.has_committed)
        stage_member_rewind(&p->member);
    if (a->stage != STAGE_NONE)
        stage_member_step(&p->member, !is_idle, sim_fault_lasts(p->silent_until_ms));

    if (is_idle && has_work(a, p))
        begin_txn(a, p);
    sim_producer_send(&p->producer);

    if (!cluster.is_calm && random_chance(1))
        sim_producer_give_up(&p->producer);
    if (is_running(p) && !cluster.is_calm && random_below(steps_per_event) == 0)
        disturb_process(p);
    if (!is_running(p))
        stage_member_stop(&p->member);
}

/* ---- the workload ---------------------------------------------------------------------------- */

static void
step_observer(struct observer *o, int topic)
{
    if (cluster.is_calm ? !o->has_rewound : random_below(200) == 0)
        sim_reader_seek(&o->reader, cluster.is_calm ? 0 : random_between(0, o->reader.position));
    o->has_rewound = cluster.is_calm;
    sim_reader_step(&o->reader);

    int64_t offset = random_chance(5) ? offset_query_step(&o->query, topic) : -1;
    if (offset >= 0)
        o->group_offset = offset;
}

static void
start(void)
{
    for (int topic = 0; topic < TOPICS; topic++)
        observers[topic].reader = (struct sim_reader){
            .link = {.topic = topic, .is_kafka_client = cluster.is_mixed}, .stage = STAGE_NONE};
    steps_per_event = 200U << random_below(4);
    links_init();
    txn_calls_init();

    if (random_chance(50))
        common_protocol = PROTOCOLS;
    else
        common_protocol = random_chance(60) ? PROTOCOL_V1 : PROTOCOL_CHAIN;
}

static void
step(void)
{
    if (steps_per_event == 0 && cluster.is_calm)
        return;
    if (steps_per_event == 0)
        start();

    logs_step();
    txn_calls_step();
    has_late_requests = links_step();

    for (uint32_t i = 0, first = random_below(2 * APPLICATIONS); i < 2 * APPLICATIONS; i++) {
        struct application *a = &applications[(first + i) / 2 % APPLICATIONS];
        int index = (int)(first + i) % 2;
        struct process *p = &a->processes[index];
        if (!is_running(p) && should_start(a, index))
            start_process(a, index);
        if (is_running(p) && !sim_fault_lasts(p->paused_until_ms))
            step_process(a, p);
    }

    for (int topic = 0; topic < TOPICS; topic++)
        step_observer(&observers[topic], topic);
}

static const char *
find_problem(void)
{
    if (steps_per_event == 0)
        return NULL;

    if (logs_have_open_txn())
        return "termination: a transaction stays open";
    for (int i = 0; i < 2 * APPLICATIONS; i++)
        if (applications[i / 2].processes[i % 2].producer.state > PRODUCER_IDLE)
            return "termination: a producer is stuck";
    if (has_late_requests || !has_committed_when_calm(applications->processes))
        return "termination: a request does not end, or a producer cannot commit";

    for (int topic = 0; topic < TOPICS && ledger_is_strict(); topic++) {
        if (observers[topic].reader.position < ledger_committed_end(topic))
            return "isolation: a reader is stuck";
        if (observers[topic].group_offset < ledger_group_offset(topic))
            return "termination: the offset of a group does not become stable";
    }
    if (ledger_lacks_output())
        return "exactly once: a committed input is in no output";

    ledger_trace();
    return NULL;
}

const struct sim_workload sim_txn_workload = {step, find_problem};
