/* SPDX-License-Identifier: Apache-2.0
 * The health check of transactions that stay open.
 */
#include "api/status/health.h"
#include "record/batch_header.h"
#include "unit/fixture/api.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static struct api_fixture f;

static void
advance(int64_t ms)
{
    for (; ms > 0; ms -= 50)
        api_fixture_advance(&f, 50);
}

/** Checks the end of the message that a client gets, or with NULL that it gets none. */
static void
expect_report(int client, const char *end)
{
    struct health_report report;
    struct arena arena;
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL_FATAL(health_check(f.api, &f.clients[client].session, &arena, &report), 0);

    CU_ASSERT_PTR_NULL(health_find_problem(&report, "coordinator_stalled"));
    const struct health_problem *problem = health_find_problem(&report, "old_transactions");
    CU_ASSERT_EQUAL_FATAL(problem != NULL, end != NULL);
    if (problem) {
        CU_ASSERT_EQUAL(problem->severity, HEALTH_WARNING);
        CU_ASSERT_STRING_EQUAL(strchr(problem->message, ':') + 2, end);
    }
    arena_fini(&arena);
}

/** Starts a new producer of the id, with an open transaction. Returns its producer id. */
static int64_t
begin_transaction(const char *id, int32_t timeout_ms, const char *topic)
{
    struct init_producer_id_request init = {.transactional_id = id,
        .transaction_timeout_ms = timeout_ms,
        .producer_id = -1,
        .producer_epoch = -1};
    api_fixture_send(&f, 0, API_INIT_PRODUCER_ID, 5, &init);
    const struct init_producer_id_response *producer = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL_FATAL(producer->error_code, 0);

    struct batch_builder builder;
    struct batch_header header;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    struct bytes batch = api_fixture_batch(&builder, 1, f.wall_ms, 0);
    CU_ASSERT_EQUAL_FATAL(batch_header_read(batch.data, (size_t)batch.len, &header), BATCH_OK);
    header.attributes |= BATCH_ATTR_TRANSACTIONAL;
    header.producer_id = producer->producer_id;
    header.producer_epoch = producer->producer_epoch;
    header.base_sequence = 0;
    batch_header_write((void *)batch.data, &header);
    batch_seal((void *)batch.data, (size_t)batch.len);

    struct produce_request_topic_partition partition = {.records = batch};
    struct produce_request_topic data = {
        .name = topic, .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {.transactional_id = id,
        .acks = -1,
        .timeout_ms = 30000,
        .topic_data = &data,
        .topic_data_count = 1};
    api_fixture_send(&f, 0, API_PRODUCE, 12, &request);
    const struct produce_response *response = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL(response->responses->partition_responses->error_code, 0);
    builder_fini(&builder);
    return header.producer_id;
}

static void
test_default_timeout(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    /* The transactions overlap, so the partition always has an open one. */
    for (int second = 0; second < 160; second++) {
        if (second % 40 == 0)
            begin_transaction(second % 80 ? "a" : "b", 60000, "t");
        advance(1000);
        expect_report(0, NULL);
    }
    api_fixture_fini(&f);
}

static void
test_long_timeout(void)
{
    char expected[100];
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    int64_t id = begin_transaction("slow", 100000, "t");

    advance(80000);
    snprintf(expected, sizeof expected, "slow (producer %" PRId64 ") in t-0", id);
    expect_report(0, expected);
    snprintf(expected, sizeof expected, "producer %" PRId64 " in t-0", id);
    expect_report(1, expected);

    advance(25000);
    expect_report(0, NULL);
    api_fixture_fini(&f);
}

static void
test_hidden_topic(void)
{
    char expected[100];
    api_fixture_init(&f);
    api_fixture_create_topic(
        &f, "t", 1, (const char *[]){"access.read=self", "access.write=self", NULL});
    int64_t id = begin_transaction("slow", 100000, "t");

    advance(80000);
    snprintf(expected, sizeof expected, "slow (producer %" PRId64 ") in t-0", id);
    expect_report(0, expected);
    expect_report(1, NULL);
    api_fixture_fini(&f);
}

static void
test_queue(void)
{
    char expected[100];
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, (const char *[]){"retention.queues=t", NULL});
    int64_t id = begin_transaction("slow", 60000, "t");

    /* No other producer is waiting yet. */
    advance(20000);
    expect_report(0, NULL);

    struct batch_builder builder;
    int64_t offset;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    struct bytes job = api_fixture_batch(&builder, 1, f.wall_ms, 0);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 1, "t", job, &offset), 0);
    builder_fini(&builder);

    const char *user = f.clients[0].session.principal;
    snprintf(expected, sizeof expected, "%.30s (slow, producer %" PRId64 ") in t-0", user, id);
    expect_report(0, expected);
    snprintf(expected, sizeof expected, "%.30s (producer %" PRId64 ") in t-0", user, id);
    expect_report(1, expected);

    advance(45000);
    expect_report(0, NULL);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"reports no transaction that has the default time-out", test_default_timeout},
    {"reports an old transaction until it ends, and its id only to its owner", test_long_timeout},
    {"hides the transactions of a hidden topic", test_hidden_topic},
    {"names the user whose transaction holds up the jobs of another producer", test_queue},
    {NULL, NULL},
};

void
register_api_txn_health(void)
{
    unit_register("api_txn_health", cases);
}
