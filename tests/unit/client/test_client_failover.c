/* SPDX-License-Identifier: Apache-2.0
 * Tests for the producer in a cluster: following the leader, the lease, waiting for replication,
 * and batches in doubt. The fake busd plays three brokers, and its partition is replicated.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "producer/direct/append_outcome.h"
#include "producer/partition_writer.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "shm/broker_page.h"
#include "shm/flush.h"
#include "shm/wait.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

#define SETTINGS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define DEFAULTS ((const char *const[]){NULL})
#define AWAIT(condition)                                                                           \
    do {                                                                                           \
        for (int64_t until_ms = clock_mono_ms() + WAIT_MS;                                         \
             !(condition) && clock_mono_ms() < until_ms;)                                          \
            poll(NULL, 0, 1);                                                                      \
        CU_ASSERT(condition);                                                                      \
    } while (0)

enum { WAIT_MS = 30000, RECORDS_MAX = 1000, REMOTE_OFFSET = 5000, NONE = -2 };

static struct fake_busd fake;
static struct shm_broker_page *page;
static int page_fd;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;

/* How the brokers behave, and what they and the delivery callback have seen. */
static struct {
    _Atomic int32_t silent_node; /* responds to no Produce or ResolveAppends */
    _Atomic int produce_error, resolve_error;
    _Atomic int64_t clock_offset_ms;
    _Atomic int64_t epoch_end;
    _Atomic int32_t last_epoch;
    _Atomic int64_t
        lost_offset; /* if positive, has a placeholder; each response checks one batch */

    _Atomic int produces, resolves, attaches;
    _Atomic int32_t asked_epoch;
    _Atomic int accepted; /* records that came in Produce requests */
    _Atomic int32_t first_sequence, next_sequence;
    _Atomic bool is_out_of_sequence;

    int sent;
    _Atomic int delivered;
    struct bus_delivery deliveries[RECORDS_MAX];
} state;

static void
respond_to_produce(const struct fake_request *request)
{
    const struct produce_request *body = request->message;
    const struct bytes *records = &body->topic_data[0].partition_data[0].records;
    struct batch_header header;
    int error = request->node == fake.leader ? state.produce_error : BUS_ERR_NOT_LEADER_OR_FOLLOWER;
    int64_t offset = REMOTE_OFFSET + state.accepted;

    if (error == 0 && batch_header_read(records->data, (size_t)records->len, &header) == 0) {
        if (state.accepted == 0)
            state.first_sequence = state.next_sequence = header.base_sequence;
        if (header.base_sequence != state.next_sequence || header.producer_epoch != 0)
            state.is_out_of_sequence = true;
        state.next_sequence += header.count;
        state.accepted += header.count;
    }

    fake_respond_produce(request, error, offset);
}

static void
respond_to_resolve(const struct fake_request *request)
{
    const struct resolve_appends_request *body = request->message;
    state.asked_epoch = body->leader_epoch;
    int error = request->node == fake.leader ? state.resolve_error : BUS_ERR_NOT_LEADER_OR_FOLLOWER;
    struct resolve_appends_response response = {.error_code = (int16_t)error,
        .end_offset = state.epoch_end,
        .last_epoch = state.last_epoch,
        .checked_offset = state.lost_offset > 0 ? body->base_offset + 1 : -1,
        .lost_count = state.lost_offset > 0 && body->base_offset == state.lost_offset};
    fake_respond(request, &response, NULL, 0);
}

static bool
play_cluster(struct fake_busd *busd, const struct fake_request *request)
{
    bool responds = request->node != state.silent_node;
    struct attach_broker_response attached = {.clock_ms = clock_mono_ms() + state.clock_offset_ms};
    struct attach_partition_response refused = {.error_code = BUS_ERR_NOT_LEADER_OR_FOLLOWER};
    switch (request->api->key) {
    case API_ATTACH_BROKER:
        fake_respond(request, &attached, &page_fd, 1);
        return true;
    case API_ATTACH_PARTITION:
        state.attaches++;
        if (busd->leader == 0)
            return false;
        fake_respond(request, &refused, NULL, 0);
        return true;
    case API_PRODUCE:
        if (responds)
            respond_to_produce(request);
        state.produces++;
        return true;
    case API_RESOLVE_APPENDS:
        if (responds)
            respond_to_resolve(request);
        state.resolves++;
        return true;
    default:
        return false;
    }
}

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    if ((intptr_t)opaque != state.delivered)
        return; /* out of order: the test then misses the record */
    state.deliveries[state.delivered] = *delivery;
    state.delivered++;
}

static struct shm_fixture_options
page_options(bool is_replicated)
{
    return (struct shm_fixture_options){
        .flags = SHM_FLAG_FLUSH_ON_ACK | (is_replicated ? SHM_FLAG_REPLICATED : 0),
        .segment_bytes = 1 << 20,
        .max_message_bytes = 1 << 18};
}

static void
start_cluster(int32_t leader, bool is_replicated)
{
    const struct shm_fixture_options options = page_options(is_replicated);
    memset(&state, 0, sizeof state);
    state.silent_node = NONE;

    page_fd = shm_broker_page_create(&page);
    CU_ASSERT_FATAL(page_fd >= 0);
    page->lease_ms = INT64_MAX;

    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    fake.mapping.control->leader_epoch = fake.leader_epoch = 3;
    fake.leader = leader;
    fake.is_cluster = true;
    fake.hook = play_cluster;
}

static void
open_producer(const char *const *pairs)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "socket.path", fake.path), 0);
    for (; *pairs; pairs += 2)
        CU_ASSERT_EQUAL_FATAL(bus_config_set(config, pairs[0], pairs[1]), 0);

    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    bus_producer_on_delivery(producer, on_delivery, NULL);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    bus_config_free(&config);
}

static void
set_up(int32_t leader, const char *const *pairs)
{
    start_cluster(leader, true);
    open_producer(pairs);
}

static void
tear_down(void)
{
    bus_producer_close(&producer, 0);
    bus_close(&bus);
    fake_busd_fini(&fake);
    shm_broker_page_unmap(page);
    close(page_fd);
}

static void
elect(int32_t leader)
{
    fake.leader = leader;
    fake.leader_epoch++;
    page->metadata_index++;
}

static void
depose_local_leader(int32_t successor)
{
    elect(successor);
    shm_fence(&fake.mapping, SHM_STATE_FENCED);
}

static void
replicate(int64_t offset)
{
    fake.mapping.control->replicated_offset = offset;
    wait_word_wake(&fake.mapping.control->replicated_seq);
}

static int64_t
local_end(void)
{
    struct shm_tail tail;
    return shm_partition_tail(&fake.mapping, &tail) == 0 ? tail.end_offset : -1;
}

static int
send_one(struct bus_delivery *delivery)
{
    struct bus_message message = {
        .has_partition = true, .timestamp_ms = 1, .value = "value", .value_size = 5};
    return bus_send(topic, &message, delivery);
}

static void
send_async(int count)
{
    struct bus_message message = {
        .has_partition = true, .timestamp_ms = 1, .value = "value", .value_size = 5};
    while (count-- > 0) {
        message.opaque = (void *)(intptr_t)state.sent++;
        CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    }
}

/* Checks that the records from `first` to before `end` were acknowledged from `offset` on. */
static void
expect_offsets(int first, int end, int64_t offset)
{
    AWAIT(state.delivered >= end);
    int wrong = 0;
    for (int i = first; i < end; i++)
        wrong += state.deliveries[i].error != 0 || state.deliveries[i].offset != offset++;
    CU_ASSERT_EQUAL(wrong, 0);
}

static void
expect_timeout(const char *cause)
{
    /* On a loaded machine, the first record may expire before the cause is known. */
    int64_t until_ms = clock_mono_ms() + WAIT_MS;
    do {
        CU_ASSERT(send_one(NULL) < 0);
    } while (!strstr(bus_error(), cause) && clock_mono_ms() < until_ms);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), cause));
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "cluster status"));
}

/* ---- Produce requests ------------------------------------------------------------------------ */

static void
test_follows_leader(void)
{
    set_up(1, SETTINGS("acks", "1", "retries", "0"));
    CU_ASSERT_EQUAL(send_one(NULL), 0);

    fake.leader = 2; /* the local broker learns of it later */
    send_async(1);
    AWAIT(state.produces >= 3);

    page->metadata_index++;
    expect_offsets(0, 1, REMOTE_OFFSET + 1);
    CU_ASSERT_EQUAL(local_end(), 0);
    tear_down();
}

static void
test_silent_leader(void)
{
    set_up(1, DEFAULTS);
    CU_ASSERT_EQUAL(send_one(NULL), 0);

    /* Five requests may be in flight; the other records wait in the producer. */
    state.silent_node = 1;
    send_async(RECORDS_MAX);
    AWAIT(state.produces == 1 + 5);

    elect(2);
    expect_offsets(0, RECORDS_MAX, REMOTE_OFFSET + 1);
    CU_ASSERT_FALSE(state.is_out_of_sequence);
    CU_ASSERT(state.produces < RECORDS_MAX); /* the records behind the first five were batched */
    tear_down();
}

static void
test_names_cause(void)
{
    set_up(-1, SETTINGS("delivery.timeout.ms", "50"));
    expect_timeout("has no leader");

    state.produce_error = BUS_ERR_NOT_ENOUGH_REPLICAS;
    elect(2);
    expect_timeout("min.insync.replicas");
    tear_down();
}

static void
test_becomes_direct(void)
{
    set_up(1, SETTINGS("acks", "1"));
    CU_ASSERT_EQUAL(send_one(NULL), 0);

    elect(0);
    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(send_one(NULL), 0);

    /* One more record goes via the broker after the election, and nine are appended in place. */
    CU_ASSERT_EQUAL(state.accepted, 2);
    CU_ASSERT_EQUAL(local_end(), 9);
    tear_down();
}

static void
test_other_clock(void)
{
    start_cluster(0, true);
    state.clock_offset_ms = 86400000;
    open_producer(SETTINGS("acks", "1"));

    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(send_one(NULL), 0);
    CU_ASSERT_EQUAL(local_end(), 0);
    CU_ASSERT(state.attaches <= 2);
    tear_down();
}

/* ---- direct appends -------------------------------------------------------------------------- */

static void
test_lease(void)
{
    set_up(0, SETTINGS("acks", "1"));
    fake.mapping.control->armed = 1;
    send_async(1);
    CU_ASSERT_EQUAL(local_end(), 1);
    CU_ASSERT_EQUAL(fake.mapping.control->armed, 0);

    /* A lease that ended long ago holds the records back until it is renewed. */
    page->lease_ms = 1;
    send_async(3);
    CU_ASSERT_EQUAL(bus_flush(producer, 20), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(local_end(), 1);

    page->lease_ms = INT64_MAX;
    expect_offsets(0, 4, 0);
    tear_down();
}

static void
test_waits_for_replicas(void)
{
    set_up(0, DEFAULTS);

    send_async(10);
    CU_ASSERT_EQUAL(fake.mapping.control->flush_wanted, 10);
    AWAIT(shm_durable_offset(&fake.mapping) == 10);
    CU_ASSERT_EQUAL(bus_flush(producer, 20), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(state.delivered, 0);

    replicate(4);
    expect_offsets(0, 4, 0);
    CU_ASSERT_EQUAL(state.delivered, 4);

    replicate(INT64_MAX);
    CU_ASSERT_EQUAL(bus_flush(producer, WAIT_MS), 0);

    struct bus_loan loan;
    struct bus_delivery delivery;
    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message(NULL, 1), &loan), 0);
    memset(loan.value, 'x', 1);
    CU_ASSERT_EQUAL(bus_loan_commit(&loan, &delivery), 0);
    CU_ASSERT_EQUAL(delivery.offset, 10);
    CU_ASSERT_EQUAL(shm_durable_offset(&fake.mapping), 11);
    CU_ASSERT_EQUAL(state.produces + state.resolves, 0);
    tear_down();
}

static void
test_direct_errors(void)
{
    set_up(0, SETTINGS("delivery.timeout.ms", "50"));
    expect_timeout("may be in the log");

    int64_t end = local_end();
    page->lease_ms = 1;
    expect_timeout("lease has ended");

    page->lease_ms = INT64_MAX;
    fake.mapping.control->flags |= SHM_FLAG_BELOW_MIN_ISR;
    expect_timeout("min.insync.replicas");
    CU_ASSERT_EQUAL(local_end(), end);
    tear_down();

    set_up(0, SETTINGS("retries", "0"));
    fake.mapping.control->flags |= SHM_FLAG_BELOW_MIN_ISR;
    CU_ASSERT_EQUAL(send_one(NULL), -BUS_ERR_NOT_ENOUGH_REPLICAS);
    tear_down();
}

/* Restarts the fake busd with a replicated page that continues the log, and fences the old one. */
static void
start_generation(void)
{
    const struct shm_fixture_options options = page_options(true);
    int64_t end = local_end();

    fake_busd_stop(&fake);
    shm_fence(&fake.mapping, SHM_STATE_FENCED);
    shm_partition_fini(&fake.mapping);
    shm_fixture_fini(&fake.fixture);

    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&fake.fixture, &options), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fake.fixture, true, &fake.mapping), 0);
    shm_slot_prepare(fake.mapping.control, 0, end, 0, 0, fake.fixture.limit);
    fake.fixture.segments[0].base_offset = end;
    fake.mapping.control->leader_epoch = fake.leader_epoch;
    fake.generation++;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
}

static void
test_becomes_replicated(void)
{
    start_cluster(0, false);
    page->lease_ms = 0;
    open_producer(DEFAULTS);
    send_async(5);
    expect_offsets(0, 5, 0);

    page->lease_ms = INT64_MAX;
    start_generation();
    send_async(5);
    AWAIT(shm_durable_offset(&fake.mapping) == 10);
    CU_ASSERT_EQUAL(bus_flush(producer, 20), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(state.delivered, 5);

    replicate(10);
    expect_offsets(5, 10, 5);
    tear_down();
}

/* A partition with one replica moves between an append and its flush. */
static void
test_flush_after_move(void)
{
    start_cluster(0, false);
    open_producer(SETTINGS("acks", "1"));
    CU_ASSERT_EQUAL(send_one(NULL), 0);
    CU_ASSERT_EQUAL(send_one(NULL), 0);

    /* The new leader has only the first record. */
    state.epoch_end = 1;
    depose_local_leader(1);

    struct partition_writer *writer = topic_writer(topic, 0);
    int64_t deadline_ns = clock_mono_ns() + WAIT_MS * NS_PER_MS;
    CU_ASSERT_EQUAL(writer_flush(writer, 1, deadline_ns), 0);
    CU_ASSERT_EQUAL(writer_flush(writer, 2, deadline_ns), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "truncated before the records were flushed"));
    tear_down();
}

/* ---- batches in doubt ------------------------------------------------------------------------ */

static void
test_two_failovers(void)
{
    set_up(0, DEFAULTS);
    for (int i = 0; i < 500; i++) {
        send_async(1);
        CU_ASSERT_EQUAL(bus_flush(producer, 0), -BUS_ERR_TIMED_OUT); /* one batch each */
    }
    CU_ASSERT_EQUAL(local_end(), 500);

    /* The first new leader never responds to ResolveAppends. */
    state.silent_node = 1;
    state.resolve_error = BUS_ERR_OFFSET_NOT_AVAILABLE;
    depose_local_leader(1);
    AWAIT(state.resolves == 1);
    send_async(100);

    /* The second cannot answer yet. Until it does, nothing is resent or acknowledged. */
    elect(2);
    AWAIT(state.resolves >= 3);
    CU_ASSERT_EQUAL(state.produces + state.delivered, 0);

    /* The first 200 records have survived. The others are resent, before the 100 newer ones. */
    state.epoch_end = 200;
    state.last_epoch = 3;
    state.resolve_error = 0;
    expect_offsets(0, 200, 0);
    expect_offsets(200, 600, REMOTE_OFFSET);

    CU_ASSERT_EQUAL(state.asked_epoch, 3);
    CU_ASSERT_EQUAL(state.first_sequence, 200);
    CU_ASSERT_FALSE(state.is_out_of_sequence);
    tear_down();
}

/* The page of a later epoch says nothing about the batches, whatever its offsets are. */
static void
test_later_epoch(void)
{
    set_up(0, DEFAULTS);
    send_async(10);
    state.epoch_end = 6;
    state.last_epoch = 3;
    state.resolve_error = BUS_ERR_OFFSET_NOT_AVAILABLE;

    fake.mapping.control->leader_epoch = 4;
    elect(0);
    replicate(INT64_MAX);
    AWAIT(state.resolves >= 1);
    CU_ASSERT_EQUAL(state.delivered, 0);

    /* Six records have survived. The fake does not truncate its log, so the other four are appended
     * again at offset 10. */
    state.resolve_error = 0;
    expect_offsets(0, 6, 0);
    expect_offsets(6, 10, 10);
    tear_down();
}

static void
test_same_epoch(void)
{
    set_up(0, DEFAULTS);
    send_async(10);
    state.epoch_end = 10;
    state.last_epoch = 3;

    start_generation();
    replicate(INT64_MAX);
    send_async(10);

    expect_offsets(0, 20, 0);
    CU_ASSERT(state.resolves >= 1);
    CU_ASSERT_EQUAL(local_end(), 20);
    tear_down();
}

static void
test_unknown_outcome(void)
{
    set_up(0, DEFAULTS);
    send_async(3);
    state.epoch_end = 2;
    state.last_epoch = -1;

    /* The new leader does not know the epoch of the offsets 0 and 1. Only the third record is
     * certainly lost, and may be resent. */
    depose_local_leader(1);
    expect_offsets(2, 3, REMOTE_OFFSET);
    CU_ASSERT_EQUAL(state.deliveries[1].error, -BUS_ERR_REQUEST_TIMED_OUT);
    CU_ASSERT_EQUAL(bus_flush(producer, WAIT_MS), -BUS_ERR_REQUEST_TIMED_OUT);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "may or may not"));
    tear_down();
}

static void
test_corrupt_batch(void)
{
    set_up(0, DEFAULTS);
    send_async(4);
    state.epoch_end = 3;
    state.last_epoch = 3;
    state.lost_offset = 1;

    depose_local_leader(1);
    expect_offsets(3, 4, REMOTE_OFFSET);
    expect_offsets(0, 1, 0);
    expect_offsets(2, 3, 2);
    CU_ASSERT_EQUAL(state.deliveries[1].error, -BUS_ERR_CORRUPT_MESSAGE);
    tear_down();
}

static void
test_close_in_doubt(void)
{
    set_up(0, DEFAULTS);
    send_async(3);
    state.silent_node = 1;
    depose_local_leader(1);
    AWAIT(state.resolves == 1);

    CU_ASSERT_EQUAL(bus_producer_close(&producer, 0), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(state.delivered, 3);
    CU_ASSERT_EQUAL(state.deliveries[2].error, -BUS_ERR_TIMED_OUT);
    tear_down();
}

static void
test_outcomes(void)
{
    /* The batch has the offsets 10 to 19, in epoch 5. */
    static const struct {
        struct epoch_resolution resolution;
        enum append_outcome outcome;
    } rows[] = {{{20, 5, -1, 0}, OUTCOME_COMMITTED}, {{99, 5, 20, 0}, OUTCOME_COMMITTED},
        {{10, 5, 10, 0}, OUTCOME_LOST}, {{0, -1, -1, 0}, OUTCOME_LOST},
        {{10, -1, -1, 0}, OUTCOME_LOST}, {{99, 4, 20, 10}, OUTCOME_LOST},
        {{99, -1, -1, 0}, OUTCOME_UNKNOWN}, {{99, 6, -1, 0}, OUTCOME_UNKNOWN},
        {{15, 5, -1, 0}, OUTCOME_UNKNOWN}, {{99, 5, 20, 10}, OUTCOME_CORRUPT},
        {{99, 5, 30, 10}, OUTCOME_COMMITTED}, {{99, 5, 10, 5}, OUTCOME_UNCHECKED}};

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        CU_ASSERT_EQUAL(append_outcome(&rows[i].resolution, 5, 10, 20), rows[i].outcome);
}

static const struct unit_case cases[] = {
    {"follows the leader without using up retries", test_follows_leader},
    {"resends in sequence when a silent leader is replaced", test_silent_leader},
    {"names the cause of a timeout", test_names_cause},
    {"appends in place once the local broker leads", test_becomes_direct},
    {"writes through a broker with another clock", test_other_clock},
    {"appends in place only during the lease", test_lease},
    {"acknowledges what is flushed and replicated", test_waits_for_replicas},
    {"names the cause when a direct append fails", test_direct_errors},
    {"waits for replicas once the partition has them", test_becomes_replicated},
    {"fails the flush of a record that the new leader lacks", test_flush_after_move},
    {"resolves batches in doubt across two fail-overs", test_two_failovers},
    {"ignores the replicated offset of a later epoch", test_later_epoch},
    {"resends nothing after a new shm generation in the same epoch", test_same_epoch},
    {"does not resend a batch whose outcome is unknown", test_unknown_outcome},
    {"fails only the batch that the followers never received", test_corrupt_batch},
    {"reports batches in doubt on close", test_close_in_doubt},
    {"decides the outcome of a batch", test_outcomes},
    {NULL, NULL},
};

void
register_client_failover(void)
{
    unit_register("client_failover", cases);
}
