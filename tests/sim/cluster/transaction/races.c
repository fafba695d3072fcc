/* SPDX-License-Identifier: Apache-2.0
 * The model "transaction-race": scripts for the races that random faults reach only rarely. Each
 * arranges one race, and leaves the verdict to the checks of the model "transaction".
 */
#include "base/check.h"
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "coordinator/txn/txns.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/loop.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/transaction/calls.h"
#include "sim/cluster/transaction/logs.h"
#include "sim/cluster/transaction/member.h"
#include "storage/log/transactions_internal.h"

#include <string.h>

/* The nodes, by their roles at the start. LEADER leads the topics A and B. */
enum { COORDINATOR = 1, LEADER = 2, SPARE = 3 };
enum { TOPIC_A, TOPIC_B };

enum {
    STEP_MS = 40,
    SESSION_MS = 2000, /* the default of broker.session.timeout.ms */
    REACTION_MS = 700, /* enough for a request and its write */
    SHORT_TIMEOUT_MS = 2500,
    WAIT_MS_MAX = 30000,
};

static struct sim_txn_id ids[2] = {{"producer-1", true, 0}, {"rival", true, 0}};
static struct sim_producer producer, rival;
static enum { HOLD_NOTHING, HOLD_MARKERS, HOLD_ADMISSIONS } held; /* from COORDINATOR to LEADER */

/* ---- the actions ----------------------------------------------------------------------------- */

static int64_t
on_message(int32_t from, int32_t to, const struct peer_call_request *request)
{
    bool holds =
        from == COORDINATOR && to == LEADER && held == (request ? HOLD_MARKERS : HOLD_ADMISSIONS);
    return holds ? WAIT_MS_MAX : 0;
}

/** Runs everything but the clients once. Returns false if the run has failed. */
static bool
step(int64_t deadline_ms, const char *awaited)
{
    SIM_MUST(sim_now() < deadline_ms, "termination: the script waits in vain for %s", awaited);
    if (cluster.sim->failed)
        return false;

    cluster.sim->now_ms += random_between(1, STEP_MS);
    cluster.sim->step++;
    sim_cluster_step_brokers();
    logs_step();
    links_step();
    return true;
}

/** Runs a step, and then the statement that follows, until a condition holds. */
#define UNTIL(condition)                                                                           \
    for (int64_t deadline = sim_now() + WAIT_MS_MAX; !(condition) && step(deadline, #condition);)

static void
pause_for(int64_t ms)
{
    int64_t end_ms = sim_now() + ms;
    UNTIL(sim_now() >= end_ms)
    {
    }
}

/** Runs a producer until it is about to send the request of `state`, or is idle. */
static void
run_to(struct sim_producer *p, enum sim_producer_state state)
{
    UNTIL(p->state == state || p->state <= PRODUCER_IDLE)
    {
        sim_producer_send(p);
        sim_producer_receive(p);
    }
}

/** Sends the producer's next request, and takes the response if that comes soon. */
static void
try_request(void)
{
    sim_producer_send(&producer);
    pause_for(REACTION_MS);
    sim_producer_receive(&producer);
}

static void
release_calls(void)
{
    held = HOLD_NOTHING;
    sim_network_release_calls();
    pause_for(REACTION_MS);
}

static bool
is_led_by(const char *topic, int32_t partition, int32_t leader)
{
    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct metadata_image *image = &sim_broker(node)->controller->image;
        if (image_find_topic(image, topic)->partitions[partition].leader != leader)
            return false;
    }
    return true;
}

static void
move_leader(const char *topic, int32_t partition, int32_t successor)
{
    UNTIL(is_led_by(topic, partition, successor))
    {
        for (int32_t node = 1; node <= cluster.size; node++)
            txn_calls_hand_over(node, topic, partition, successor);
    }
}

static int32_t
partition_of(const char *name)
{
    return state_log_partition_for(sim_broker(SPARE)->state_log, name);
}

static void
move_coordinator(int32_t successor)
{
    move_leader(OFFSETS_TOPIC, partition_of(ids->name), successor);
}

/** Replaces the coordinator of a name, which does not learn of that while its lease lasts. */
static void
depose(const char *name)
{
    int32_t partition = partition_of(name), node = sim_partition(OFFSETS_TOPIC)[partition].leader;
    sim_network_block_control(node, sim_now() + WAIT_MS_MAX);
    UNTIL(sim_partition(OFFSETS_TOPIC)[partition].leader != node)
    {
        /* For silence alone, the controller would wait until the lease has ended. */
        sim_propose(LEADER, &(struct metadata_record){.type = METADATA_NODE_FENCE, .node = node});
    }
}

/** Keeps what a broker appends from its followers. Its calls still pass. */
static void
stall_replication(int32_t node)
{
    for (int32_t other = 1; other <= cluster.size; other++)
        sim_network_stall(node, other, STALL_RECORDS | STALL_TRICKLES);
}

/** The producer may fail only if it `times_out`. */
static void
start(enum sim_txn_protocol protocol, bool times_out)
{
    ids->is_steady = !times_out;
    sim_producer_start(&producer, ids, protocol);
    if (times_out)
        producer.timeout_ms = SHORT_TIMEOUT_MS;
    run_to(&producer, PRODUCER_IDLE);
}

/** Begins a transaction that writes to A and then to B, and runs it up to `state`. */
static void
begin(bool commits, enum sim_producer_state state)
{
    struct sim_txn *txn = ledger_add_txn(producer.producer_id, producer.timeout_ms);
    struct sim_txn_plan plan = {.record_count = 2, .commits = commits};
    plan.records[0] = ledger_add_record(txn, TOPIC_A, 0, KEY_UNIQUE);
    plan.records[1] = ledger_add_record(txn, TOPIC_B, STAGE_NONE, KEY_UNIQUE);

    if (producer.state == PRODUCER_IDLE)
        sim_producer_begin(&producer, &plan);
    run_to(&producer, state);
}

/* ---- the scripts ----------------------------------------------------------------------------- */

/* The coordinator fails before the registration of a partition is committed. */
static void
lose_registration(void)
{
    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_PRODUCING);
    stall_replication(COORDINATOR);
    try_request();
    sim_broker_crash(COORDINATOR, CRASH_KILL, WAIT_MS_MAX);
}

/*
 * The coordinator fails before a decision is committed. Its successor aborts before the producer
 * retries.
 */
static void
lose_decision(void)
{
    start(PROTOCOL_V2, true);
    begin(true, PRODUCER_ENDING);
    stall_replication(COORDINATOR);
    try_request();
    sim_broker_crash(COORDINATOR, CRASH_KILL, WAIT_MS_MAX);
    pause_for(SESSION_MS + SHORT_TIMEOUT_MS);
}

/* A leader fails with an uncommitted marker, which a new coordinator has repeated. */
static void
lose_marker(void)
{
    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_ENDING);
    stall_replication(LEADER);
    run_to(&producer, PRODUCER_IDLE);
    move_coordinator(SPARE);
    pause_for(3 * REACTION_MS);
    sim_broker_crash(LEADER, CRASH_KILL, WAIT_MS_MAX);
}

/* To a deposed coordinator, the commit looks like a repetition of the previous one. */
static void
use_deposed_coordinator(void)
{
    start(PROTOCOL_V1, true);
    begin(true, PRODUCER_IDLE);
    pause_for(2 * REACTION_MS);

    struct link old = producer.coordinator;
    producer.coordinator.connection = NULL;
    depose(ids->name);
    begin(true, PRODUCER_ENDING);

    link_close(&producer.coordinator);
    producer.coordinator = old;
    try_request();
}

/* A commit that the producer has repeated arrives during the next transaction. */
static void
delay_commit(void)
{
    start(PROTOCOL_V1, false);
    begin(true, PRODUCER_ENDING);
    producer.coordinator.next_delay_ms = 3 * REACTION_MS;
    run_to(&producer, PRODUCER_IDLE);
    begin(false, PRODUCER_ENDING);
    UNTIL(!links_step())
    {
    }
}

/* A commit arrives during the next transaction, after another broker has served the producer. */
static void
delay_commit_past_coordinator(void)
{
    start(PROTOCOL_V1, false);
    begin(true, PRODUCER_ENDING);
    producer.coordinator.next_delay_ms = 10 * REACTION_MS;
    sim_producer_send(&producer);
    move_coordinator(SPARE);
    run_to(&producer, PRODUCER_IDLE);
    begin(false, PRODUCER_ENDING);
    move_coordinator(COORDINATOR);
    UNTIL(!links_step())
    {
    }
}

/* A batch arrives after the abort of its transaction. */
static void
delay_batch(void)
{
    start(PROTOCOL_V1, false);
    begin(false, PRODUCER_PRODUCING);
    producer.leaders[TOPIC_A].next_delay_ms = 2 * REACTION_MS;
    try_request();
    sim_producer_give_up(&producer);
    run_to(&producer, PRODUCER_INITIALIZING);
    UNTIL(!links_step())
    {
    }
}

/* The admission of a batch arrives after the abort of its transaction. */
static void
delay_admission(void)
{
    start(PROTOCOL_V1, false);
    begin(false, PRODUCER_PRODUCING);
    held = HOLD_ADMISSIONS;
    try_request();
    /* The marker could not overtake the copy of the response on its own connection. */
    sim_network_drop_held(COORDINATOR, LEADER);
    sim_producer_give_up(&producer);
    run_to(&producer, PRODUCER_IDLE);
    release_calls();
}

/* The next batch of a chain arrives before the marker. */
static void
overtake_marker(void)
{
    start(PROTOCOL_CHAIN, false);
    held = HOLD_MARKERS;
    begin(true, PRODUCER_IDLE);
    begin(false, PRODUCER_PRODUCING);
    try_request();
    release_calls();
}

/* The marker of an earlier coordinator arrives during the next transaction. */
static void
delay_marker_past_coordinator(void)
{
    start(PROTOCOL_V1, false);
    held = HOLD_MARKERS;
    begin(true, PRODUCER_IDLE);
    move_coordinator(SPARE);
    begin(false, PRODUCER_ENDING);
    release_calls();
}

/* A marker arrives during the next transaction, at a broker that has become the leader again. */
static void
delay_marker_past_leader(void)
{
    start(PROTOCOL_V1, false);
    held = HOLD_MARKERS;
    begin(true, PRODUCER_IDLE);
    move_leader(sim_topic_name(TOPIC_A), 0, SPARE);
    move_leader(sim_topic_name(TOPIC_B), 0, SPARE);
    begin(false, PRODUCER_ENDING);
    move_leader(sim_topic_name(TOPIC_A), 0, LEADER);
    release_calls();
}

/* A new coordinator repeats the markers of a chain whose next transaction is open. */
static void
take_over_chain(void)
{
    start(PROTOCOL_CHAIN, false);
    begin(true, PRODUCER_IDLE);
    begin(true, PRODUCER_ENDING);
    move_coordinator(SPARE);
    pause_for(REACTION_MS);
}

/** Makes the leader read its transactions again, as at a start, while a batch of A is corrupt. */
static void
corrupt_batch(int64_t offset)
{
    if (cluster.sim->failed)
        return;

    const struct uuid *id = &image_find_topic(sim_metadata(), sim_topic_name(TOPIC_A))->id;
    struct log *log = log_cache_find(&sim_broker_enter(LEADER)->cache, id->b, 0)->log;
    struct log_slice slice;
    MUST(log_read(log,
             &(struct log_read_options){.offset = offset, .max_bytes = 1, .at_least_one = true},
             &slice) == 0);

    sim_disk_flip_bit(slice.fd, slice.position + BATCH_AT_CRC, 0);
    sim_disk_flip_bit(slice.fd, slice.position + BATCH_AT_CRC + 1, 0); /* beyond correction */
    sim_history_add_corruption(TOPIC_A, LEADER);
    log_slice_release(&slice);

    MUST(log_maintenance_trylock(log));
    pthread_mutex_lock(&log->mutex);
    MUST(files_remove(log->dir, TXN_CHECKPOINT_FILE) == 0); /* so that all batches are read */
    enum sim_context context = sim_set_context(CONTEXT_EXEMPT);
    MUST(txns_load(log) == 0);
    sim_set_context(context);
    pthread_mutex_unlock(&log->mutex);
    pthread_mutex_unlock(&log->maintenance_lock);
    sim_broker_leave();
}

/* The previous marker is corrupt when the next one arrives. */
static void
corrupt_marker(void)
{
    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_IDLE);
    begin(true, PRODUCER_ENDING);
    held = HOLD_MARKERS;
    run_to(&producer, PRODUCER_IDLE);
    corrupt_batch(1);
    release_calls();
}

/* A new coordinator repeats a marker while the first batch of the next transaction is corrupt. */
static void
corrupt_first_batch(void)
{
    move_coordinator(SPARE);
    start(PROTOCOL_CHAIN, false);
    begin(true, PRODUCER_IDLE);
    begin(false, PRODUCER_ENDING);
    held = HOLD_MARKERS;
    move_coordinator(COORDINATOR);
    pause_for(REACTION_MS);
    corrupt_batch(2);
    release_calls();
}

/** Joins the group of the first stage, reads, and runs a transaction up to its offset. */
static void
transform(struct sim_producer *p, struct stage_member *m)
{
    stage_member_start(m, 0);
    m->session_ms = SESSION_MS;
    UNTIL(m->reader.input_count > 0)
    {
        stage_member_step(m, false, false);
    }

    struct sim_txn *txn = ledger_add_txn(p->producer_id, p->timeout_ms);
    struct sim_txn_plan plan = {.records = {ledger_add_record(txn, TOPIC_B, 1, KEY_UNIQUE)},
        .record_count = 1,
        .commits = true,
        .offset = stage_member_take_inputs(m, txn)};
    stage_member_stop(m);

    if (p->state == PRODUCER_IDLE)
        sim_producer_begin(p, &plan);
    run_to(p, PRODUCER_SENDING_OFFSET);
}

/* KIP-447: a member loses its partition while its offset waits for the admission. */
static void
replace_member(void)
{
    struct stage_member member;
    stage_member_start(&member, 0);
    int32_t group_partition = partition_of(member.link.name);
    move_leader(OFFSETS_TOPIC, group_partition, LEADER);
    move_leader(sim_topic_name(TOPIC_B), 0, SPARE);
    MUST(partition_of(ids->name) != group_partition);

    start(PROTOCOL_V2, false);
    sim_producer_start(&rival, &ids[1], PROTOCOL_V2);
    run_to(&rival, PRODUCER_IDLE);
    begin(true, PRODUCER_IDLE);

    transform(&producer, &member);
    held = HOLD_ADMISSIONS;
    sim_producer_send(&producer);
    transform(&rival, &member);
    release_calls();
    run_to(&rival, PRODUCER_IDLE);
}

/* A deposed group coordinator knows neither a pending offset nor its commit. */
static void
fetch_from_deposed_coordinator(void)
{
    struct stage_member member;
    struct offset_query query = {0};
    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_IDLE);
    transform(&producer, &member);

    move_leader(OFFSETS_TOPIC, partition_of(member.link.name), SPARE);
    UNTIL(offset_query_step(&query, 0) >= 0)
    {
    }

    producer.plan.offset.member_id[0] = '\0'; /* its session would expire */
    producer.plan.offset.member_epoch = -1;
    depose(member.link.name);
    run_to(&producer, PRODUCER_IDLE);

    UNTIL(offset_query_step(&query, 0) >= 0)
    {
    }
    link_close(&query.link);
}

/* The responses to a group coordinator are behind records that do not arrive. */
static void
commit_behind_records(void)
{
    struct stage_member member;
    stage_member_start(&member, 0);
    move_leader(OFFSETS_TOPIC, partition_of(member.link.name), SPARE);
    sim_network_hold_calls(NULL);
    sim_network_stall(LEADER, SPARE, STALL_RECORDS | STALL_TRICKLES);

    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_IDLE);
    transform(&producer, &member);
    try_request();

    SIM_MUST(
        producer.state != PRODUCER_SENDING_OFFSET, "termination: an offset waits behind records");
    sim_network_stall(LEADER, SPARE, 0);
}

/* As after a restore, the coordinator does not know a transaction with a batch and an offset. */
static void
leave_orphan(void)
{
    struct stage_member member;
    struct offset_query query = {0};
    start(PROTOCOL_V2, false);
    begin(true, PRODUCER_IDLE);
    transform(&producer, &member);
    run_to(&producer, PRODUCER_ENDING);
    sim_producer_stop(&producer);
    if (cluster.sim->failed)
        return;

    txn_reset(&sim_broker(COORDINATOR)->txns->coordinator.entries->txn);
    producer.txn->timeout_ms = 0;

    int64_t lost_ms = sim_now();
    UNTIL(!logs_have_open_txn())
    {
        logs_check_age(lost_ms);
    }
    UNTIL(offset_query_step(&query, 0) >= 0)
    {
    }
    link_close(&query.link);
}

/** Opens a second transaction, and takes its coordinator back to the decision of the first. */
static struct txn_entry *
roll_coordinator_back(bool commits, bool changes_leader)
{
    start(PROTOCOL_V1, false);
    held = HOLD_MARKERS;
    begin(commits, PRODUCER_IDLE);
    if (cluster.sim->failed)
        return NULL;

    struct txn_entry *e = sim_broker(COORDINATOR)->txns->coordinator.entries;
    struct buf history = {0};
    buf_put(&history, e->txn.history.data, e->txn.history.length);

    release_calls();
    begin(false, PRODUCER_ENDING);
    if (changes_leader)
        move_leader(sim_topic_name(TOPIC_A), 0, SPARE);

    e->txn.state = commits ? TXN_PREPARE_COMMIT : TXN_PREPARE_ABORT;
    buf_clear(&e->txn.history);
    if (changes_leader) /* the old leader must manage without the offsets of the admissions */
        buf_put(&e->txn.history, history.data, history.length);
    buf_fini(&history);
    return e;
}

/* A coordinator that has lost state repeats a COMMIT during a later transaction. */
static void
repeat_commit(bool changes_leader)
{
    struct txn_entry *e = roll_coordinator_back(true, changes_leader);
    if (!e)
        return;

    sim_producer_stop(&producer);
    producer.txn->timeout_ms = 0;
    sim_broker_enter(COORDINATOR);
    state_log_touch(e->object);
    sim_broker_leave();
    pause_for(REACTION_MS);
    move_coordinator(SPARE);
}

static void
repeat_outdated_marker(void)
{
    repeat_commit(false);
}

static void
repeat_marker_to_new_leader(void)
{
    repeat_commit(true);
}

/*
 * A coordinator that has lost state takes an abort for a repetition, and sends no marker before the
 * next transaction.
 */
static void
forget_transaction(void)
{
    struct txn_entry *e = roll_coordinator_back(false, false);
    if (!e)
        return;

    e->txn.admitted_count = 0;
    txn_complete(&e->txn);
    run_to(&producer, PRODUCER_IDLE);
    move_coordinator(SPARE);
    begin(true, PRODUCER_IDLE);
}

/* A recovery ends the open transaction, but not the decided one whose markers are on the way. */
static void
recover_during_chain(void)
{
    start(PROTOCOL_CHAIN, false);
    held = HOLD_MARKERS;
    begin(true, PRODUCER_IDLE);
    begin(true, PRODUCER_PRODUCING);
    if (cluster.sim->failed)
        return;
    ledger_decide(producer.txn, false, "the recovery");

    sim_broker_wipe(SPARE);
    UNTIL(sim_broker(COORDINATOR)->controller->image.admission.recovery_epoch > 0)
    {
        sim_propose(LEADER, &(struct metadata_record){.type = METADATA_NODE_LOST, .node = SPARE});
    }
    release_calls();
    run_to(&producer, PRODUCER_IDLE);

    sim_producer_stop(&producer);
    start(PROTOCOL_V1, false);
    begin(true, PRODUCER_IDLE);
    SIM_MUST(
        producer.state == PRODUCER_IDLE, "atomicity: a producer from after the recovery is fenced");
}

/* ---- a run ----------------------------------------------------------------------------------- */

static const struct race {
    const char *name;
    void (*run)(void);
} races[] = {
    {"lost-registration", lose_registration},
    {"lost-decision", lose_decision},
    {"lost-marker", lose_marker},
    {"deposed-coordinator", use_deposed_coordinator},
    {"late-commit", delay_commit},
    {"late-batch", delay_batch},
    {"late-admission", delay_admission},
    {"overtaken-marker", overtake_marker},
    {"old-coordinator-epoch", delay_marker_past_coordinator},
    {"old-leader-epoch", delay_marker_past_leader},
    {"chain-takeover", take_over_chain},
    {"replaced-member", replace_member},
    {"stale-offset", fetch_from_deposed_coordinator},
    {"orphan", leave_orphan},
    {"corrupt-marker", corrupt_marker},
    {"corrupt-first-batch", corrupt_first_batch},
    {"outdated-marker", repeat_outdated_marker},
    {"outdated-marker-new-leader", repeat_marker_to_new_leader},
    {"forgotten-transaction", forget_transaction},
    {"stuck-connection", commit_behind_records},
    {"late-commit-after-move", delay_commit_past_coordinator},
    {"recovery", recover_during_chain},
};

enum { RACES = sizeof races / sizeof races[0] };

static const struct race *race;

static void
run_race(void)
{
    if (cluster.sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = 3;
    cluster.step_ms = STEP_MS;
    cluster.session_ms = SESSION_MS;
    /* has_one_bad_host gives the default timeouts, and three replicas. */
    cluster.has_one_bad_host = cluster.keeps_records = cluster.is_calm = true;
    sim_cluster_init();
    UNTIL(sim_partition(OFFSETS_TOPIC) && !sim_cluster_leader_problem())
    {
        sim_operator_step();
    }
    if (cluster.sim->failed)
        return;

    move_coordinator(COORDINATOR);
    move_leader(sim_topic_name(TOPIC_A), 0, LEADER);
    move_leader(sim_topic_name(TOPIC_B), 0, LEADER);
    sim_network_hold_calls(on_message);

    cluster.is_calm = false;
    SIM_TRACE("the script %s begins", race->name);
    race->run();

    run_to(&producer, PRODUCER_IDLE);
    pause_for(REACTION_MS);
    UNTIL(!logs_have_open_txn())
    {
    }

    ledger_trace();
    if (!cluster.sim->failed)
        sim_brokers_close();
}

static const char *
race_name(size_t index)
{
    return index < RACES ? races[index].name : NULL;
}

/** Consecutive seeds take the scripts in turn. */
static void
run(struct sim *sim)
{
    race = &races[sim->seed % RACES];
    for (size_t i = 0; sim->fault && i < RACES; i++)
        if (strcmp(races[i].name, sim->fault) == 0)
            race = &races[i];
    sim->fault = race->name;
    sim->brokers = 0;

    sim_run_in_child(sim, run_race);
}

const struct sim_model sim_transaction_race = {
    .name = "transaction-race",
    .invariant = "no late message or lost write changes how a transaction ends",
    .steps = 1,
    .seeds = RACES,
    .run = run,
    .fault_name = race_name,
};
