/* SPDX-License-Identifier: Apache-2.0
 * The requests of a transactional producer, and its reactions to errors.
 */
#include "sim/cluster/transaction/producer.h"

#include "base/check.h"
#include "coordinator/txn/transaction.h"
#include "record/builder.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { TIMEOUT_TICKS_MAX = 150, STEADY_TIMEOUT_MS = 900000, BATCH_BYTES_MAX = 256 };

__typeof__(txn_init_producer) __real_txn_init_producer, __wrap_txn_init_producer;

/* Some transactional ids start with so high an epoch that they soon need a new producer id. */
int
__wrap_txn_init_producer(struct txn *txn, struct txn_producer claimed, int64_t new_id)
{
    bool is_new = txn->state == TXN_DEAD;
    int rc = __real_txn_init_producer(txn, claimed, new_id);
    if (is_new && rc == 0 && random_chance(50))
        txn->producer.epoch = (int16_t)(TXN_EPOCH_MAX - random_below(12));
    return rc;
}

static bool
is_v1(const struct sim_producer *p)
{
    return p->protocol == PROTOCOL_V1;
}

static struct sim_record *
next_record(const struct sim_producer *p)
{
    return p->plan.records[p->sent_count];
}

static struct link *
current_link(struct sim_producer *p)
{
    if (p->state == PRODUCER_PRODUCING)
        return &p->leaders[next_record(p)->topic];
    return p->state == PRODUCER_SENDING_OFFSET ? &p->group : &p->coordinator;
}

/* ---- requests -------------------------------------------------------------------------------- */

/** Returns the batch of the next record, which is valid until the next call. */
static const struct buf *
build_batch(const struct sim_producer *p)
{
    static struct buf batch;
    const struct sim_record *record = next_record(p);
    int32_t key = record->key == KEY_UNIQUE ? -1 - record->number : record->key;
    struct sim_value value = {WRITER_TRANSACTIONAL, record->number, (int32_t)p->txn->began_ms};
    struct builder_record fields = {.ts = sim_host_wall_ms(NULL) - sim_now() + p->txn->began_ms,
        .key = &key,
        .key_bytes = sizeof key,
        .value = &value,
        .value_bytes = sizeof value};

    /* A tombstone ends with a header instead, in which sim_batch_value() finds the value. */
    uint8_t tail[sizeof value + 1] = {0};
    struct builder_header header = {"value", 5, memcpy(tail, &value, sizeof value), sizeof tail};
    if (record->is_tombstone) {
        fields.value_bytes = -1;
        fields.headers = &header;
        fields.header_count = 1;
    }

    struct batch_builder builder;
    const void *built;
    size_t size;
    MUST(builder_init(&builder, BATCH_BYTES_MAX, BATCH_BYTES_MAX) == 0);
    builder_set_producer(&builder, p->producer_id, p->epoch, p->sequences[record->topic]);
    MUST(builder_append(&builder, &fields) == 0 && builder_finish(&builder, &built, &size) == 0);

    buf_clear(&batch);
    buf_put(&batch, built, size);
    builder_fini(&builder);

    batch.data[BATCH_AT_ATTRIBUTES + 1] |= BATCH_ATTR_TRANSACTIONAL;
    batch_seal(batch.data, size);
    return &batch;
}

static void
send_init(struct sim_producer *p)
{
    link_send(&p->coordinator, API_INIT_PRODUCER_ID, is_v1(p) ? 4 : 5,
        &(struct init_producer_id_request){.transactional_id = p->id->name,
            .transaction_timeout_ms = p->timeout_ms,
            .producer_id = p->producer_id,
            .producer_epoch = p->epoch,
            .abort_on_disconnect = p->protocol == PROTOCOL_CHAIN},
        p->id->is_steady && p->producer_id < 0 ? DELAY_NONE : DELAY_ANY);
}

static void
send_add_partition(struct sim_producer *p)
{
    int32_t partition = 0;
    struct add_partitions_to_txn_request_topic data = {
        sim_topic_name(next_record(p)->topic), &partition, 1};
    link_send(&p->coordinator, API_ADD_PARTITIONS_TO_TXN, 3,
        &(struct add_partitions_to_txn_request){p->id->name, p->producer_id, p->epoch, &data, 1},
        DELAY_ANY);
}

static void
send_add_group(struct sim_producer *p)
{
    link_send(&p->coordinator, API_ADD_OFFSETS_TO_TXN, 3,
        &(struct add_offsets_to_txn_request){p->id->name, p->producer_id, p->epoch, p->group.name},
        DELAY_ANY);
}

static void
send_batch(struct sim_producer *p)
{
    const struct buf *batch = build_batch(p);
    struct produce_request_topic_partition partition = {
        .records = {batch->data, (int32_t)batch->length}};
    struct produce_request_topic data = {.name = sim_topic_name(next_record(p)->topic),
        .partition_data = &partition,
        .partition_data_count = 1};
    link_send(current_link(p), API_PRODUCE, is_v1(p) ? 9 : 12,
        &(struct produce_request){.transactional_id = p->id->name,
            .acks = -1,
            .timeout_ms = (int32_t)(4 * cluster.session_ms),
            .topic_data = &data,
            .topic_data_count = 1},
        DELAY_ANY);
}

/* With V1, no broker could distinguish a late copy from an offset of the next transaction. */
static void
send_offset(struct sim_producer *p)
{
    const struct sim_txn_offset *offset = &p->plan.offset;
    char number[16];
    snprintf(number, sizeof number, "%d", p->txn->number);
    struct txn_offset_commit_request_topic_partition partition = {
        .committed_offset = offset->offset,
        .committed_leader_epoch = offset->leader_epoch,
        .committed_metadata = number};
    struct txn_offset_commit_request_topic data = {sim_topic_name(offset->topic), &partition, 1};

    link_send(&p->group, API_TXN_OFFSET_COMMIT, is_v1(p) ? 3 : 5,
        &(struct txn_offset_commit_request){.transactional_id = p->id->name,
            .group_id = offset->group,
            .producer_id = p->producer_id,
            .producer_epoch = p->epoch,
            .generation_id = offset->member_epoch,
            .member_id = offset->member_id,
            .topics = &data,
            .topics_count = 1},
        is_v1(p) ? DELAY_NONE : DELAY_ANY);
}

static void
send_end(struct sim_producer *p)
{
    if (p->plan.commits && !p->txn->requests_commit) {
        p->txn->requests_commit = true;
        p->txn->is_fenced = p->initialized_step < p->id->fenced_until;
    }

    link_send(&p->coordinator, API_END_TXN, is_v1(p) ? 3 : 5,
        &(struct end_txn_request){.transactional_id = p->id->name,
            .producer_id = p->producer_id,
            .producer_epoch = p->epoch,
            .committed = p->plan.commits,
            .abort_on_disconnect = p->protocol == PROTOCOL_CHAIN,
            .chain = p->protocol == PROTOCOL_CHAIN},
        DELAY_ANY);
}

static const struct {
    const char *name;
    void (*send)(struct sim_producer *p);
} requests[] = {
    [PRODUCER_INITIALIZING] = {"InitProducerId", send_init},
    [PRODUCER_ADDING_PARTITION] = {"AddPartitionsToTxn", send_add_partition},
    [PRODUCER_PRODUCING] = {"Produce", send_batch},
    [PRODUCER_ADDING_GROUP] = {"AddOffsetsToTxn", send_add_group},
    [PRODUCER_SENDING_OFFSET] = {"TxnOffsetCommit", send_offset},
    [PRODUCER_ENDING] = {"EndTxn", send_end},
};

/* ---- responses ------------------------------------------------------------------------------- */

static int16_t
error_in(const struct sim_producer *p, const void *response)
{
    const struct add_partitions_to_txn_response *added = response;
    const struct produce_response *produced = response;
    const struct txn_offset_commit_response *sent = response;
    switch (p->state) {
    case PRODUCER_INITIALIZING:
        return ((const struct init_producer_id_response *)response)->error_code;
    case PRODUCER_ADDING_PARTITION:
        return added->topics->partitions->error_code;
    case PRODUCER_PRODUCING:
        return produced->responses->partition_responses->error_code;
    case PRODUCER_ADDING_GROUP:
        return ((const struct add_offsets_to_txn_response *)response)->error_code;
    case PRODUCER_SENDING_OFFSET:
        return sent->topics->partitions->error_code;
    default:
        return ((const struct end_txn_response *)response)->error_code;
    }
}

static void
set_epoch(struct sim_producer *p, int64_t producer_id, int16_t epoch)
{
    SIM_MUST(producer_id >= 0 && epoch >= 0 && epoch < INT16_MAX &&
                 (producer_id != p->producer_id || epoch > p->epoch),
        "ordering: %s: producer %" PRId64 "/%d becomes %" PRId64 "/%d", p->id->name, p->producer_id,
        p->epoch, producer_id, epoch);

    p->producer_id = producer_id;
    p->epoch = epoch;
    memset(p->sequences, 0, sizeof p->sequences);
}

static enum sim_producer_state
next_state(const struct sim_producer *p)
{
    if (p->sent_count < p->plan.record_count)
        return is_v1(p) && !(p->added_topics & 1U << next_record(p)->topic)
                   ? PRODUCER_ADDING_PARTITION
                   : PRODUCER_PRODUCING;
    if (!p->plan.offset.group)
        return PRODUCER_ENDING;
    return is_v1(p) ? PRODUCER_ADDING_GROUP : PRODUCER_SENDING_OFFSET;
}

/** Returns the next state. */
static enum sim_producer_state
on_success(struct sim_producer *p, const void *response)
{
    const struct init_producer_id_response *init = response;
    const struct produce_response *produced = response;
    const struct end_txn_response *end = response;
    switch (p->state) {
    case PRODUCER_INITIALIZING:
        if (p->producer_id < 0)
            p->initialized_step = cluster.sim->step;
        if (p->id->fenced_until < p->started_step)
            p->id->fenced_until = p->started_step;
        set_epoch(p, init->producer_id, init->producer_epoch);
        return PRODUCER_IDLE;
    case PRODUCER_ADDING_PARTITION:
        p->txn->is_registered = true;
        p->txn->registered_epoch = p->epoch;
        p->added_topics |= 1U << next_record(p)->topic;
        return PRODUCER_PRODUCING;
    case PRODUCER_PRODUCING:
        ledger_acknowledge(next_record(p), produced->responses->partition_responses->base_offset);
        sim_history_add_ack(next_record(p)->topic, next_record(p)->offset, build_batch(p));
        p->sequences[next_record(p)->topic]++;
        p->sent_count++;
        return next_state(p);
    case PRODUCER_ADDING_GROUP:
        return PRODUCER_SENDING_OFFSET;
    case PRODUCER_SENDING_OFFSET:
        return PRODUCER_ENDING;
    default:
        ledger_decide(p->txn, p->plan.commits, "the response to EndTxn");
        p->has_committed = p->plan.commits;
        if (!is_v1(p))
            set_epoch(p, end->producer_id, end->producer_epoch);
        return is_v1(p) && p->has_failed ? PRODUCER_INITIALIZING : PRODUCER_IDLE;
    }
}

static void
abort_txn(struct sim_producer *p)
{
    p->has_failed = true;
    p->plan.commits = false;
    p->state = PRODUCER_ENDING;
}

static bool
is_expected(const struct sim_producer *p, int16_t error)
{
    switch (error) {
    case BUS_ERR_INVALID_PRODUCER_EPOCH:
    case BUS_ERR_INVALID_PRODUCER_ID_MAPPING:
    case BUS_ERR_INVALID_TXN_STATE:
    case BUS_ERR_PRODUCER_FENCED:
    case BUS_ERR_TRANSACTION_ABORTABLE:
        /* Only a forced recovery may fence a steady producer. */
        return !p->id->is_steady || sim_metadata()->admission.recovery_epoch > 0;
    case BUS_ERR_ILLEGAL_GENERATION:
    case BUS_ERR_UNKNOWN_MEMBER_ID:
        return p->state == PRODUCER_SENDING_OFFSET;
    default:
        return false;
    }
}

static void
on_error(struct sim_producer *p, int16_t error)
{
    SIM_MUST(is_expected(p, error) || !ledger_is_strict(),
        "atomicity: %s: node %d fails %s with %s without a cause", p->id->name,
        current_link(p)->connection->node, requests[p->state].name, bus_err_name(-error));

    bool is_abortable =
        p->state == PRODUCER_ENDING && p->plan.commits && error == BUS_ERR_TRANSACTION_ABORTABLE;
    if (is_abortable)
        ledger_decide(p->txn, false, "the error of EndTxn");

    /* After the faults, a successor with the longest timeout takes over. */
    if (cluster.is_calm || p->state == PRODUCER_INITIALIZING)
        sim_producer_stop(p);
    else if (p->state != PRODUCER_ENDING || is_abortable)
        abort_txn(p);
    else
        p->state = PRODUCER_INITIALIZING;
}

static void
on_response(struct sim_producer *p, const void *response)
{
    struct link *link = current_link(p);
    int16_t error = error_in(p, response);
    SIM_TRACE("%s: %" PRId64 "/%d, transaction %d: node %d answers %s: %s", p->id->name,
        p->producer_id, p->epoch, p->txn ? p->txn->number : -1, link->connection->node,
        requests[p->state].name, bus_err_name(-error));

    if (error == 0)
        p->state = on_success(p, response);
    else if (bus_err_retriable(-error) || error == BUS_ERR_DISK_FULL ||
             error == BUS_ERR_PARTITION_OFFLINE)
        link_close(link);
    else
        on_error(p, error);
}

/* ---- the process ----------------------------------------------------------------------------- */

void
sim_producer_start(struct sim_producer *p, struct sim_txn_id *id, enum sim_txn_protocol protocol)
{
    static const char *const names[PROTOCOLS] = {"V1", "V2", "chains"};
    int64_t ticks = cluster.is_calm ? TIMEOUT_TICKS_MAX : random_between(20, TIMEOUT_TICKS_MAX);
    *p = (struct sim_producer){.state = PRODUCER_INITIALIZING,
        .id = id,
        .protocol = protocol,
        .timeout_ms = id->is_steady ? STEADY_TIMEOUT_MS : (int32_t)(ticks * link_tick_ms()),
        .started_step = cluster.sim->step,
        .producer_id = -1,
        .epoch = -1,
        .coordinator.name = id->name};
    for (int topic = 0; topic < TOPICS; topic++)
        p->leaders[topic].topic = topic;

    SIM_TRACE("%s: a producer starts, with %s and a timeout of %d ms", id->name, names[p->protocol],
        p->timeout_ms);
}

void
sim_producer_stop(struct sim_producer *p)
{
    SIM_TRACE("%s: %" PRId64 "/%d stops", p->id->name, p->producer_id, p->epoch);
    link_hang_up(&p->coordinator);
    link_hang_up(&p->group);
    for (int topic = 0; topic < TOPICS; topic++)
        link_hang_up(&p->leaders[topic]);
    p->state = PRODUCER_STOPPED;
}

void
sim_producer_begin(struct sim_producer *p, const struct sim_txn_plan *plan)
{
    MUST(p->state == PRODUCER_IDLE);
    p->txn = plan->records[0]->txn;
    p->plan = *plan;
    p->group.name = plan->offset.group;
    p->sent_count = 0;
    p->added_topics = 0;
    p->has_failed = p->has_committed = false;
    p->state = next_state(p);
}

void
sim_producer_send(struct sim_producer *p)
{
    if (requests[p->state].send && link_is_idle(current_link(p)))
        requests[p->state].send(p);
}

void
sim_producer_receive(struct sim_producer *p)
{
    const void *response = link_receive(current_link(p));
    if (response)
        on_response(p, response);
}

void
sim_producer_give_up(struct sim_producer *p)
{
    if (current_link(p) == &p->coordinator)
        return;

    SIM_TRACE(
        "%s: transaction %d gives up %s", p->id->name, p->txn->number, requests[p->state].name);
    link_abandon(current_link(p));
    abort_txn(p);
}
