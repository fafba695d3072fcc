/* SPDX-License-Identifier: Apache-2.0
 * Tests of a share-partition's exact results. tests/sim/share_partition.c checks its invariants.
 */
#include "share/partition.h"

#include "base/buf.h"
#include "share/epochs.h"
#include "share/jobs/reasons.h"
#include "share/layers.h"
#include "unit/fixture/follower.h"
#include "unit/unit.h"

#include <bus/errors.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { ANNA = 1, BEN = 2, LOCK_MS = 1000 };

static struct share_partition p;
static struct share_config config;
static int64_t now_ms;

static void
reset(void)
{
    share_partition_fini(&p);
    config = (struct share_config){
        .acquired_max = 10, .unfinished_max = 10, .deliveries_max = 5, .lock_ms = LOCK_MS};
    now_ms = 0;
}

/** Acquires from one batch. Returns the deliveries as "FIRST-LASTxCOUNT ". */
static const char *
acquire_as(uint64_t holder, enum share_acquire_mode mode, int64_t max, int64_t first, int64_t end)
{
    static char text[256];
    struct share_acquisition a = {
        .holder = holder, .now_ms = now_ms, .remaining = max, .mode = mode};
    int at = text[0] = 0;

    CU_ASSERT_EQUAL(share_partition_acquire(&p, &config, &a, first, end), 0);
    for (size_t i = 0; i < a.item_count; i++)
        at += snprintf(text + at, sizeof text - (size_t)at, "%" PRId64 "-%" PRId64 "x%d ",
            a.items[i].first, a.items[i].end - 1, a.items[i].deliveries);
    free(a.items);
    return text;
}

#define ASSERT_ACQUIRES(holder, max, expected)                                                     \
    CU_ASSERT_STRING_EQUAL(acquire_as(holder, SHARE_RECORD_LIMIT, max, 0, 100), expected)

static int
ack(uint64_t holder, int64_t first, int64_t end, enum share_ack_type type)
{
    struct share_ack item = {.first = first, .end = end, .type = type};
    return share_partition_acknowledge(
        &p, &config, now_ms, &(struct share_acks){&item, 1, holder, 0});
}

static void
tick(int64_t ms)
{
    now_ms = ms;
    share_partition_tick(&p, &config, now_ms);
}

static void
test_modes(void)
{
    reset();
    CU_ASSERT_STRING_EQUAL(acquire_as(ANNA, SHARE_RECORD_LIMIT, 2, 0, 6), "0-1x1 ");
    CU_ASSERT_STRING_EQUAL(acquire_as(BEN, SHARE_BATCH_OPTIMIZED, 2, 0, 6), "2-5x1 ");
    /* acquired_max ends this acquisition in the middle of the batch. */
    CU_ASSERT_STRING_EQUAL(acquire_as(BEN, SHARE_BATCH_OPTIMIZED, 2, 6, 50), "6-9x1 ");
    CU_ASSERT_EQUAL(share_partition_peek(&p, &config), INT64_MAX);
}

static void
test_fragments(void)
{
    reset();
    ASSERT_ACQUIRES(ANNA, 8, "0-7x1 ");
    CU_ASSERT_EQUAL(ack(ANNA, 1, 4, SHARE_ACK_RELEASE), 0);
    CU_ASSERT_EQUAL(ack(ANNA, 6, 7, SHARE_ACK_RELEASE), 0);

    CU_ASSERT_STRING_EQUAL(acquire_as(BEN, SHARE_RECORD_LIMIT, 9, 1, 2), "1-1x2 ");
    CU_ASSERT_STRING_EQUAL(acquire_as(BEN, SHARE_RECORD_LIMIT, 9, 2, 3), "2-2x2 ");
    ASSERT_ACQUIRES(BEN, 9, "3-3x2 6-6x2 8-9x1 ");
    CU_ASSERT(p.counts[SHARE_ACQUIRED] == 10 && p.counts[SHARE_AVAILABLE] == 0);

    CU_ASSERT_EQUAL(ack(BEN, 1, 4, SHARE_ACK_ACCEPT), 0);
}

static void
test_slow_record(void)
{
    reset();
    ASSERT_ACQUIRES(ANNA, 1, "0-0x1 ");
    ASSERT_ACQUIRES(BEN, 50, "1-9x1 ");

    CU_ASSERT_EQUAL(ack(BEN, 1, 10, SHARE_ACK_ACCEPT), 0);
    ASSERT_ACQUIRES(BEN, 50, "10-18x1 ");
    CU_ASSERT_EQUAL(share_partition_start(&p), 0);

    CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_ACCEPT), 0);
    CU_ASSERT_EQUAL(share_partition_start(&p), 10);
}

static void
test_invalid_acks(void)
{
    reset();
    ASSERT_ACQUIRES(ANNA, 3, "0-2x1 ");
    ASSERT_ACQUIRES(BEN, 1, "3-3x1 ");

    /* Offset 3 is Ben's, so Anna's valid acknowledgement of offset 0 is not applied either. */
    struct share_ack items[] = {{.first = 0, .end = 1, .type = SHARE_ACK_ACCEPT},
        {.first = 2, .end = 4, .type = SHARE_ACK_ACCEPT}};
    struct share_acks acks = {items, 2, ANNA, 0};
    CU_ASSERT_EQUAL(
        share_partition_acknowledge(&p, &config, 0, &acks), -BUS_ERR_INVALID_RECORD_STATE);
    CU_ASSERT_EQUAL(ack(BEN, 3, 5, SHARE_ACK_ACCEPT), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_FALSE(p.has_changed);

    CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_ACCEPT), 0);
    CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_ACCEPT), -BUS_ERR_INVALID_RECORD_STATE);

    now_ms = LOCK_MS; /* before the tick */
    CU_ASSERT_EQUAL(ack(ANNA, 1, 2, SHARE_ACK_RENEW), -BUS_ERR_INVALID_RECORD_STATE);
}

static void
test_poison_record(void)
{
    reset();
    config.deliveries_max = 3;

    ASSERT_ACQUIRES(ANNA, 3, "0-2x1 ");
    share_partition_release(&p, &config, 0, ANNA);
    ASSERT_ACQUIRES(ANNA, 4, "0-2x2 3-3x1 ");
    share_partition_release(&p, &config, 0, ANNA);

    /* The third delivery is alone, and is the last that deliveries_max allows. */
    ASSERT_ACQUIRES(ANNA, 4, "0-0x3 ");
    share_partition_release(&p, &config, 0, ANNA);
    CU_ASSERT_EQUAL(p.dropped, 1);
    ASSERT_ACQUIRES(ANNA, 4, "1-1x3 ");
}

static void
test_backoff(void)
{
    static const int64_t delays_ms[] = {100, 200, 250, 250};
    reset();
    config.backoff_ms = 100;
    config.backoff_max_ms = 250;

    for (size_t i = 0; i < sizeof delays_ms / sizeof *delays_ms; i++) {
        CU_ASSERT_STRING_NOT_EQUAL(acquire_as(ANNA, SHARE_RECORD_LIMIT, 1, 0, 1), "");
        CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_RELEASE), 0);
        CU_ASSERT_EQUAL(share_partition_deadline_ms(&p), now_ms + delays_ms[i]);
        tick(now_ms + delays_ms[i]);
    }
}

static void
test_jitter(void)
{
    reset();
    config.backoff_ms = 1000;
    config.jitter_percent = 25;
    ASSERT_ACQUIRES(ANNA, 10, "0-9x1 ");

    for (int64_t i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(ack(ANNA, i, i + 1, SHARE_ACK_RELEASE), 0);

    CU_ASSERT_EQUAL(p.range_count, 10);
    for (size_t i = 0; i < p.range_count; i++)
        CU_ASSERT(p.ranges[i].deadline_ms >= 1000 && p.ranges[i].deadline_ms < 1250);
}

static bool
claim(uint64_t holder, int64_t offset, int32_t deliveries)
{
    return share_partition_claim(
        &p, &config, now_ms, &(struct share_claim){offset, deliveries, holder, false});
}

static void
test_lost_session(void)
{
    reset();
    ASSERT_ACQUIRES(ANNA, 2, "0-1x1 ");

    share_partition_await_claims(&p, ANNA, 1);
    share_partition_release(&p, &config, 0, ANNA);
    ASSERT_ACQUIRES(BEN, 1, "2-2x1 ");
    CU_ASSERT(claim(ANNA, 0, 1) && !claim(BEN, 0, 1));

    /* Offset 1 was not claimed in time, and is delivered again. */
    share_partition_tick(&p, &config, 1);
    ASSERT_ACQUIRES(BEN, 1, "1-1x2 ");
}

static void
test_claims(void)
{
    reset();
    config.keeps_dead = true;

    /* Offsets and delivery counts out of range. */
    CU_ASSERT(
        !claim(ANNA, -1, 1) && !claim(ANNA, 10, 1) && !claim(ANNA, 0, 0) && !claim(ANNA, 0, 6));

    CU_ASSERT(claim(ANNA, 3, 2) && claim(ANNA, 3, 2) && !claim(BEN, 3, 2));
    ASSERT_ACQUIRES(BEN, 4, "0-2x1 4-4x1 ");

    CU_ASSERT(ack(BEN, 0, 1, SHARE_ACK_ACCEPT) == 0 && !claim(ANNA, 0, 1));
    CU_ASSERT(ack(BEN, 1, 2, SHARE_ACK_REJECT) == 0 && !claim(ANNA, 1, 1));

    share_partition_release(&p, &config, now_ms, ANNA);
    CU_ASSERT(!claim(BEN, 3, 1) && claim(ANNA, 3, 2));
}

static void
test_retention(void)
{
    reset();
    config.keeps_dead = true;
    ASSERT_ACQUIRES(ANNA, 4, "0-3x1 ");
    CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_REJECT), 0);
    CU_ASSERT_EQUAL(ack(ANNA, 1, 2, SHARE_ACK_ACCEPT), 0);

    /* The offsets 2 to 6 expire. The rejected record stays while dead records are kept. */
    share_partition_trim(&p, 7);
    CU_ASSERT(p.expired == 5 && p.next == 7 && p.counts[SHARE_REJECTED] == 1);

    config.keeps_dead = false;
    tick(0);
    CU_ASSERT(p.dropped == 1 && share_partition_start(&p) == 7);
}

static struct buf stored[SHARE_LAYERS_MAX];
static struct share_layers layers;

/** Returns the size of the new layer. */
static size_t
store(struct share_time now)
{
    struct buf layer = {0};
    CU_ASSERT_FATAL(share_layers_encode(&p, now, 7, &layer) == 0);

    layers.count = p.layer_count;
    buf_fini(&stored[layers.count - 1]);
    stored[layers.count - 1] = layer;
    layers.items[layers.count - 1] = (struct bytes){layer.data, (int32_t)layer.length};
    return layer.length;
}

static int
load(struct share_partition *into, struct share_time now)
{
    int32_t epoch;
    share_partition_fini(into);
    return share_layers_decode(into, now, &layers, &epoch);
}

static struct share_time
time_at(int64_t mono_ms, uint32_t clock_id, int64_t age_ms, int64_t wall_ms)
{
    return (struct share_time){mono_ms, {.now_ms = age_ms, .clock_id = clock_id},
        {.earliest_ms = wall_ms, .latest_ms = wall_ms}, 0};
}

static int64_t
deadline_after_load(struct share_time now)
{
    CU_ASSERT_EQUAL(load(&p, now), 0);
    return share_partition_deadline_ms(&p);
}

static void
test_stored_state(void)
{
    reset();
    config.backoff_ms = 500;
    ASSERT_ACQUIRES(ANNA, 2, "0-1x1 ");
    CU_ASSERT_EQUAL(ack(ANNA, 1, 2, SHARE_ACK_RELEASE), 0);
    store(time_at(100, 1, 5000, 9000));

    /* 400 ms of the delay were left. The time since then comes from the age clock if that has the
     * same id, and otherwise from the wall clock. It is never negative. */
    CU_ASSERT_EQUAL(deadline_after_load(time_at(7, 1, 5100, 5)), 307);
    CU_ASSERT_EQUAL(deadline_after_load(time_at(7, 1, 5100, 99999)), 307);
    CU_ASSERT_EQUAL(deadline_after_load(time_at(7, 2, 99999, 9100)), 307);
    CU_ASSERT_EQUAL(deadline_after_load(time_at(7, 2, 99999, 0)), 407);
    CU_ASSERT_EQUAL(deadline_after_load(time_at(7, 1, 5400, 0)), INT64_MAX);
    ASSERT_ACQUIRES(BEN, 2, "0-0x1 1-1x2 ");

    /* After a power cut, the age clock is behind until it has added the downtime. */
    struct share_time boot = time_at(0, 1, 4000, 0);
    boot.age.may_leap = true;
    CU_ASSERT_EQUAL(deadline_after_load(boot), 400);
    ASSERT_ACQUIRES(ANNA, 1, "0-0x1 ");
    CU_ASSERT_EQUAL(ack(ANNA, 0, 1, SHARE_ACK_RELEASE), 0);
    share_layers_add_downtime(&p, time_at(10, 1, 5310, 0));
    CU_ASSERT(p.ranges[0].deadline_ms == 500 && p.ranges[1].deadline_ms == 100);

    layers.items[0].len--;
    CU_ASSERT_EQUAL(load(&p, boot), -BUS_ERR_CORRUPT_MESSAGE);
}

static bool
has_same_ranges(const struct share_partition *other)
{
    for (size_t i = 0; i < p.range_count && i < other->range_count; i++) {
        const struct share_range *a = &p.ranges[i], *b = &other->ranges[i];
        if (a->first != b->first || a->end != b->end || a->state != b->state ||
            a->deliveries != b->deliveries || a->deadline_ms != b->deadline_ms)
            return false;
    }
    return p.range_count == other->range_count && p.next == other->next;
}

/** Delays jobs at random, so that they are retried and finished all over the state. */
static void
test_layers(void)
{
    enum { STEPS = 4000 };
    struct share_partition loaded = {0};
    unsigned seed = 1;
    size_t bytes = 0;
    reset();
    config.unfinished_max = config.deliveries_max = STEPS;

    for (int step = 1; step <= STEPS; step++) {
        tick((int64_t)step * STEPS);
        int64_t offset = share_partition_peek(&p, &config);
        acquire_as(ANNA, SHARE_RECORD_LIMIT, 1, offset, offset + 1);
        config.backoff_ms = (int64_t)(rand_r(&seed) % 2000) * STEPS + step;
        CU_ASSERT_FATAL(ack(ANNA, offset, offset + 1,
                            rand_r(&seed) % 3 ? SHARE_ACK_RELEASE : SHARE_ACK_ACCEPT) == 0);

        const struct share_time now = time_at(now_ms, 1, now_ms, 0);
        bytes += store(now);
        CU_ASSERT_FATAL(load(&loaded, now) == 0 && has_same_ranges(&loaded));
        if (step % 50 == 0)
            CU_ASSERT_EQUAL(load(&p, now), 0);
    }

    CU_ASSERT(p.range_count > 500 && bytes / STEPS < 500);
    share_partition_fini(&loaded);
}

static void
test_invalid_layer(void)
{
    struct share_partition loaded = {0};
    const struct share_time now = time_at(0, 1, 0, 0);
    reset();
    config.backoff_ms = 100;
    for (int64_t offset = 0; offset < 8; offset++) {
        acquire_as(ANNA, SHARE_RECORD_LIMIT, 1, offset, offset + 1);
        config.backoff_ms *= 2;
        CU_ASSERT_EQUAL(ack(ANNA, offset, offset + 1, SHARE_ACK_RELEASE), 0);
    }

    store(now);
    store(now);
    CU_ASSERT_EQUAL_FATAL(layers.count, 2);
    CU_ASSERT_EQUAL(load(&loaded, now), 0);

    layers.items[0] = layers.items[1];
    layers.count = 1;
    CU_ASSERT_EQUAL(load(&loaded, now), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(loaded.range_count, 0);
}

/** Opens a leader's log with one record for each digit, which is the epoch of that record. */
static void
open_log(struct follower_fixture *f, const char *epochs)
{
    follower_fixture_init(f);
    for (; *epochs; epochs++) {
        follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, *epochs - '0');
        follower_fixture_add(f, 0, 1, 10);
        CU_ASSERT_EQUAL(follower_fixture_send(f), 0);
    }
    follower_fixture_set_role(f, LOG_ROLE_LEADER, 9);
}

/* Returns the next offset of the stored state under a new leader whose log has `epochs`. */
static int64_t
next_after_election(const char *epochs)
{
    struct follower_fixture f;
    open_log(&f, epochs);
    CU_ASSERT_EQUAL(load(&p, (struct share_time){0}), 0);
    int rc = share_epochs_truncate(&p, 7, f.storage.log, 0);
    CU_ASSERT_EQUAL(rc, p.next == 0 ? SHARE_EPOCHS_NONE_COMMON : 0);
    follower_fixture_fini(&f);
    return p.next;
}

static void
test_diverged_log(void)
{
    struct follower_fixture f;
    reset();
    open_log(&f, "113355");
    p.next = 6;
    share_epochs_update(&p, f.storage.log);
    follower_fixture_fini(&f);
    store((struct share_time){0});

    CU_ASSERT_EQUAL(next_after_election("1133558"), 6);
    CU_ASSERT_EQUAL(next_after_election("1133588"), 5);
    CU_ASSERT_EQUAL(next_after_election("1133338"), 4);
    CU_ASSERT_EQUAL(next_after_election("1111118"), 2);
    CU_ASSERT_EQUAL(next_after_election("1888888"), 1);
    CU_ASSERT_EQUAL(next_after_election("1134448"), 3);
    CU_ASSERT_EQUAL(next_after_election("1224668"), 1);

    open_log(&f, "000022");
    p.next = 6;
    share_epochs_update(&p, f.storage.log);
    follower_fixture_fini(&f);
    store((struct share_time){0});
    CU_ASSERT_EQUAL(next_after_election("0011118"), 2);

    /* Epoch 2 is not stored, so nothing shows that the first log differs from offset 1 on. */
    open_log(&f, "1224567");
    p.next = 7;
    share_epochs_update(&p, f.storage.log);
    follower_fixture_fini(&f);
    store((struct share_time){0});
    CU_ASSERT_EQUAL(next_after_election("1111118"), 0);
    CU_ASSERT_EQUAL(next_after_election("1224888"), 4);
}

static void
test_replaced_reason(void)
{
    struct job_reasons reasons = {0};
    job_reasons_set(&reasons, 7, 1, "busy");
    int64_t bytes = reasons.bytes;

    job_reasons_set(&reasons, 7, 2, "down");
    CU_ASSERT_STRING_EQUAL(job_reasons_find(&reasons, 7, 2), "down");
    CU_ASSERT_EQUAL(reasons.bytes, bytes);

    job_reasons_set(&reasons, 7, 3, "");
    CU_ASSERT_EQUAL(reasons.bytes, 0);
    job_reasons_clear(&reasons);
}

static const struct unit_case cases[] = {
    {"batch_optimized ends at a batch, but not beyond the limit", test_modes},
    {"released ranges are acquired in order, across batches", test_fragments},
    {"a slow record does not stop its partition", test_slow_record},
    {"an invalid acknowledgement changes nothing", test_invalid_acks},
    {"a record that has failed twice is acquired alone", test_poison_record},
    {"the backoff doubles up to its maximum", test_backoff},
    {"jitter spreads the retries", test_jitter},
    {"a claim takes no record from another worker, and revives none", test_claims},
    {"the records of a lost session wait for a claim", test_lost_session},
    {"retention finishes all but dead records, and counts them", test_retention},
    {"the stored state has no locks, and no wall clock changes its delays", test_stored_state},
    {"layers restore the state, and their size follows the changes", test_layers},
    {"a layer is rejected without the one from which it inherits", test_invalid_layer},
    {"forgets the epochs that a new leader lacks", test_diverged_log},
    {"the reason for a failure replaces that of the last attempt", test_replaced_reason},
    {NULL, NULL},
};

void
register_share_partition(void)
{
    unit_register("share_partition", cases);
}
