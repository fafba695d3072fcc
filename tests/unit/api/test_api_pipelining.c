/* SPDX-License-Identifier: Apache-2.0
 * Requests of one peer that wait only for their flush: others are handled meanwhile, and all are
 * answered in order.
 */
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "unit/fixture/api.h"

#include <semaphore.h>
#include <string.h>

enum { ANSWERS_MAX = 2 * API_PASSING_MAX, SILENT = -1 };

static struct world w;
static struct batch_builder builder;
static sem_t flusher_goes_on;
static int32_t sent;

/* What the door was told. */
static int passes, answers, closes;
static int32_t answered[ANSWERS_MAX]; /* the correlation ids */
static char closed_why[ERR_TEXT_BYTES_MAX];

static void
note_answer(struct api_peer *peer, struct api_answer *answer)
{
    (void)peer;
    CU_ASSERT_FATAL(answers < ANSWERS_MAX);
    answered[answers++] =
        answer->frame.length == 0 ? SILENT : bytes_get_i32(answer->frame.data + FRAME_PREFIX_BYTES);
    if (answer->close) {
        closes++;
        snprintf(closed_why, sizeof closed_why, "%s", err_text());
    }
    api_answer_fini(answer);
}

static void
note_pass(struct api_peer *peer)
{
    (void)peer;
    passes++;
}

static const struct api_peer_ops ops = {.answer = note_answer, .pass = note_pass};

static void
wait_for_test(void *context)
{
    (void)context;
    sem_wait(&flusher_goes_on);
}

/* The flusher stands still until it is let go. */
static void
set_up(void)
{
    world_init_threads(&w);
    world_topic(&w, "t", 1, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 16), 0);
    sem_init(&flusher_goes_on, 0, 0);
    CU_ASSERT_EQUAL_FATAL(worker_post(w.flusher, wait_for_test, NULL), 0);
    w.peers[0].peer.ops = &ops;
    sent = passes = answers = closes = 0;
}

static void
tear_down(void)
{
    CU_ASSERT_EQUAL(w.peers[0].peer.request_count, 0);
    CU_ASSERT_EQUAL(w.peers[0].quota.used[QUOTA_BYTES], 0);
    builder_fini(&builder);
    world_fini(&w);
    sem_destroy(&flusher_goes_on);
}

/* Lets the flusher go, and waits for so many answers in all. */
static void
let_go(int count)
{
    int64_t give_up_ms = clock_mono_ms() + 60000;
    sem_post(&flusher_goes_on);
    while (answers < count && clock_mono_ms() < give_up_ms)
        loop_turn(w.loop);
    CU_ASSERT_EQUAL_FATAL(answers, count);
}

/* Sends a request, whose correlation id is how many there were before. */
static int
post(int16_t key, int16_t version, const void *request)
{
    const struct api_info *api = api_find(key);
    struct request_header header = {
        .api_key = key, .api_version = version, .correlation_id = sent++, .client_id = "test"};
    struct buf frame;
    buf_init(&frame);
    request_header_encode(&frame, api, &header);
    CU_ASSERT_EQUAL_FATAL(wire_encode(api->request, version, request, &frame), 0);
    int outcome = api_dispatch(w.api, &w.peers[0].peer, frame.data, frame.length);
    buf_fini(&frame);
    return outcome;
}

static int
produce(const char *name, int16_t acks)
{
    struct produce_request_topic_partition row = {.records = world_batch(&builder, 1, 1, 0)};
    struct produce_request_topic topic = {name, &row, 1};
    struct produce_request request = {NULL, acks, 60000, &topic, 1};
    return post(API_PRODUCE, 9, &request);
}

static void
expect_order(int count)
{
    for (int32_t i = 0; i < count; i++)
        CU_ASSERT_EQUAL(answered[i], i);
}

static void
test_others_pass(void)
{
    set_up();
    for (int i = 1; i <= 3; i++) {
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
        CU_ASSERT_EQUAL(passes, i);
    }
    /* This one is done, and has to wait for its turn. */
    CU_ASSERT_EQUAL(produce("t", 1), API_PARKED);
    CU_ASSERT_EQUAL(passes, 4);
    CU_ASSERT_EQUAL(answers, 0);
    let_go(4);
    expect_order(4);
    CU_ASSERT_EQUAL(closes, 0);
    CU_ASSERT_EQUAL(produce("t", 1), API_ANSWERED);
    tear_down();
}

static void
test_only_so_many(void)
{
    set_up();
    for (int i = 0; i < API_PASSING_MAX; i++)
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(passes, API_PASSING_MAX);
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(passes, API_PASSING_MAX);
    let_go(API_PASSING_MAX + 1);
    expect_order(API_PASSING_MAX + 1);
    tear_down();
}

/* A refusal with acks=0 ends the connection, but not before the others have their answers. */
static void
test_end_is_last(void)
{
    set_up();
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(produce("t", 0), API_PARKED);
    CU_ASSERT_EQUAL(passes, 2);
    CU_ASSERT_EQUAL(produce("no such topic", 0), API_PARKED);
    CU_ASSERT_EQUAL(passes, 2);
    CU_ASSERT_EQUAL(closes, 0);
    let_go(3);
    CU_ASSERT_EQUAL(answered[0], 0);
    CU_ASSERT_EQUAL(answered[1], SILENT);
    CU_ASSERT_EQUAL(closes, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(closed_why, "acks=0"));
    tear_down();
}

static int
run_out_of_memory(struct api_request *r)
{
    (void)r;
    return err_no_memory();
}

/* Nothing follows the answer that is missing: the client counts them. */
static void
test_no_gap(void)
{
    set_up();
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    w.peers[0].peer.request->behind->wake = run_out_of_memory;
    let_go(3);
    CU_ASSERT_EQUAL(answered[0], 0);
    CU_ASSERT_EQUAL(answered[1], SILENT);
    CU_ASSERT_EQUAL(answered[2], SILENT);
    CU_ASSERT_EQUAL(closes, 1);
    tear_down();
}

/* A request that keeps much in memory would do so thirty times. */
static void
test_large(void)
{
    enum { ROWS = 900 };
    static struct produce_request_topic_partition rows[ROWS];
    struct produce_request_topic topic = {"t", rows, ROWS};
    struct produce_request request = {NULL, -1, 60000, &topic, 1};
    set_up();
    for (int i = 0; i < ROWS; i++)
        rows[i] = (struct produce_request_topic_partition){
            .index = i > 0 ? 7 : 0, .records = world_batch(&builder, 1, 1, 0)};
    CU_ASSERT_EQUAL(post(API_PRODUCE, 9, &request), API_PARKED);
    CU_ASSERT_EQUAL(passes, 0);
    let_go(1);
    tear_down();
}

static void
test_peer_goes(void)
{
    set_up();
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(produce("t", i % 2 ? 1 : -1), API_PARKED);
    api_peer_gone(w.api, &w.peers[0].peer);
    CU_ASSERT_EQUAL(w.peers[0].peer.request_count, 0);
    sem_post(&flusher_goes_on);
    worker_drain(w.flusher);
    task_queue_run(w.broker.tasks);
    CU_ASSERT_EQUAL(answers, 0);
    tear_down();
}

/* Who may produce only so much in a second is not to be ahead of that by thirty requests. */
static void
test_limited(void)
{
    set_up();
    CU_ASSERT_EQUAL(settings_set_named(&w.fixed, "quota.producer.default", "1000000"), 0);
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(passes, 0);
    let_go(1);
    tear_down();
}

/* What is kept for a peer is at his expense. */
static void
test_charged(void)
{
    set_up();
    struct quota *quota = &w.peers[0].quota;
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    int64_t one = quota->used[QUOTA_BYTES];
    CU_ASSERT(one > 0);
    CU_ASSERT_EQUAL(produce("t", 1), API_PARKED);
    CU_ASSERT(quota->used[QUOTA_BYTES] > one);
    quota_limit(quota, QUOTA_BYTES, quota->used[QUOTA_BYTES], BROKER_CLIENT_MAX_BYTES);
    CU_ASSERT_EQUAL(produce("t", 1), -BUS_ERR_LIMIT_REACHED);
    let_go(2);
    expect_order(2);
    tear_down();
}

static const struct unit_case cases[] = {
    {"others are handled meanwhile, and answered behind", test_others_pass},
    {"only so many", test_only_so_many},
    {"an answer that ends the connection comes last", test_end_is_last},
    {"nothing follows an answer that cannot be given", test_no_gap},
    {"a large one lets nobody pass", test_large},
    {"nothing is left of a peer that goes", test_peer_goes},
    {"who may produce only so much waits for each", test_limited},
    {"those that wait are charged", test_charged},
    {NULL, NULL},
};

void
register_api_pipelining(void)
{
    unit_register("api_pipelining", cases);
}
