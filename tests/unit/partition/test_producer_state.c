/* SPDX-License-Identifier: Apache-2.0
 * Idempotent producer state: sequence checks, expiry and serialization.
 */
#include "partition/producer_state.h"

#include "base/buf.h"
#include "base/err.h"
#include "unit/unit.h"

#include <string.h>

static struct producer_state state;
static struct batch_metadata original;

static struct batch_metadata
batch(int64_t id, int16_t epoch, int32_t first, int32_t count, int64_t offset)
{
    return (struct batch_metadata){id, epoch, first, count - 1, offset, -1, false};
}

static int
check(int64_t id, int16_t epoch, int32_t first, int32_t count)
{
    struct batch_metadata requested = batch(id, epoch, first, count, 0);
    return producer_state_check(&state, &requested, &original);
}

static void
apply(int64_t id, int16_t epoch, int32_t first, int32_t count, int64_t offset)
{
    struct batch_metadata applied = batch(id, epoch, first, count, offset);
    CU_ASSERT_EQUAL(producer_state_update(&state, &applied, 1000), 0);
}

static void
test_order(void)
{
    producer_state_init(&state);
    CU_ASSERT_EQUAL(check(7, 0, 0, 10), PRODUCER_STATE_NEW);

    apply(7, 0, 0, 10, 100);
    CU_ASSERT_EQUAL(check(7, 0, 10, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(7, 0, 9, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(check(7, 0, 11, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(check(7, 0, 0, 9), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(check(8, 0, 0, 1), PRODUCER_STATE_NEW);

    producer_state_fini(&state);
}

static void
test_unknown(void)
{
    producer_state_init(&state);
    CU_ASSERT_EQUAL(check(7, 3, 1234, 10), PRODUCER_STATE_NEW);
    apply(7, 3, 1234, 10, 100);
    CU_ASSERT_EQUAL(check(7, 3, 1244, 1), PRODUCER_STATE_NEW);
    producer_state_fini(&state);
}

static void
test_window(void)
{
    producer_state_init(&state);
    for (int i = 0; i < 6; i++)
        apply(7, 0, i * 2, 2, 100 + i * 2);

    /* Only the last five of the six batches are remembered. */
    CU_ASSERT_EQUAL(check(7, 0, 0, 2), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    for (int i = 1; i < 6; i++) {
        CU_ASSERT_EQUAL(check(7, 0, i * 2, 2), PRODUCER_STATE_DUPLICATE);
        CU_ASSERT_EQUAL(original.base_offset, 100 + i * 2);
    }

    CU_ASSERT_EQUAL(check(7, 0, 10, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(check(7, 0, 12, 2), PRODUCER_STATE_NEW);

    producer_state_fini(&state);
}

static void
test_reused_numbers(void)
{
    const int32_t starts[] = {0, INT32_MAX - 1};
    for (size_t i = 0; i < sizeof starts / sizeof starts[0]; i++) {
        int32_t start = starts[i];
        producer_state_init(&state);
        for (int j = 0; j < 3; j++)
            apply(7, 0, sequence_add(start, j), 1, 100 + j);
        apply(7, 0, start, 1, 103);

        CU_ASSERT(check(7, 0, start, 1) == PRODUCER_STATE_DUPLICATE && original.base_offset == 103);
        CU_ASSERT_EQUAL(check(7, 0, sequence_add(start, 2), 1), PRODUCER_STATE_DUPLICATE);

        /* The producer may continue after either numbering, but nowhere else. */
        CU_ASSERT_EQUAL(check(7, 0, sequence_add(start, 1), 5), PRODUCER_STATE_NEW);
        CU_ASSERT_EQUAL(check(7, 0, sequence_add(start, 3), 5), PRODUCER_STATE_NEW);
        CU_ASSERT(check(7, 0, sequence_add(start, 2), 5) < 0);
        CU_ASSERT(check(7, 0, sequence_add(start, 4), 5) < 0);
        CU_ASSERT(check(7, 1, sequence_add(start, 3), 5) < 0);

        /* A gap, as compaction leaves it, is no step back. */
        apply(7, 0, sequence_add(start, 9), 1, 104);
        CU_ASSERT(check(7, 0, sequence_add(start, 1), 5) < 0);
        producer_state_fini(&state);
    }
}

static void
test_epochs(void)
{
    producer_state_init(&state);
    apply(7, 2, 0, 5, 100);

    CU_ASSERT_EQUAL(check(7, 1, 5, 1), -BUS_ERR_INVALID_PRODUCER_EPOCH);
    CU_ASSERT_EQUAL(check(7, 1, 0, 5), -BUS_ERR_INVALID_PRODUCER_EPOCH);
    /* A new epoch must start at sequence 0. */
    CU_ASSERT_EQUAL(check(7, 3, 5, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(check(7, 3, 0, 5), PRODUCER_STATE_NEW);

    apply(7, 3, 0, 5, 105);
    CU_ASSERT_EQUAL(check(7, 3, 0, 5), PRODUCER_STATE_DUPLICATE);
    CU_ASSERT_EQUAL(original.base_offset, 105);
    CU_ASSERT_EQUAL(check(7, 2, 0, 5), -BUS_ERR_INVALID_PRODUCER_EPOCH);

    /* Applying a batch of the old epoch changes nothing. */
    apply(7, 2, 5, 5, 110);
    CU_ASSERT_EQUAL(check(7, 3, 5, 5), PRODUCER_STATE_NEW);

    producer_state_fini(&state);
}

static void
test_wraps(void)
{
    producer_state_init(&state);
    CU_ASSERT_EQUAL(sequence_add(INT32_MAX, 1), 0);
    CU_ASSERT_EQUAL(sequence_add(INT32_MAX - 1, 1), INT32_MAX);
    CU_ASSERT_EQUAL(sequence_add(INT32_MAX, INT32_MAX), INT32_MAX - 1);

    apply(7, 0, INT32_MAX - 1, 2, 100);
    CU_ASSERT_EQUAL(check(7, 0, 0, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(7, 0, INT32_MAX, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    apply(8, 0, INT32_MAX - 1, 5, 110);
    CU_ASSERT_EQUAL(check(8, 0, 3, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(8, 0, INT32_MAX - 1, 5), PRODUCER_STATE_DUPLICATE);

    producer_state_fini(&state);
}

static void
test_applied_twice(void)
{
    producer_state_init(&state);
    for (int i = 0; i < 8; i++)
        apply(7, 0, i, 1, i);

    for (int i = 0; i < 8; i++)
        apply(7, 0, i, 1, i);

    CU_ASSERT_EQUAL(check(7, 0, 8, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(7, 0, 7, 1), PRODUCER_STATE_DUPLICATE);

    producer_state_fini(&state);
}

static void
test_expires(void)
{
    producer_state_init(&state);
    apply(7, 0, 0, 5, 100);

    /* apply() records the time 1000. Once expired, the producer may use any sequence. */
    producer_state_expire(&state, 1999, 1000);
    CU_ASSERT_EQUAL(check(7, 0, 9, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    producer_state_expire(&state, 2000, 1000);
    CU_ASSERT_EQUAL(check(7, 0, 9, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(state.count, 0);

    producer_state_fini(&state);
}

static void
test_limit(void)
{
    producer_state_init(&state);
    struct batch_metadata first = batch(1000000, 0, 0, 1, 0);
    CU_ASSERT_EQUAL(producer_state_update(&state, &first, 500), 0);
    for (int i = 0; i < PRODUCER_STATE_MAX - 1; i++)
        apply(i, 0, 0, 1, i);
    CU_ASSERT_EQUAL(state.count, PRODUCER_STATE_MAX);
    CU_ASSERT_EQUAL(check(1000000, 0, 5, 1), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    /* One more producer evicts the one that has been idle longest. */
    apply(2000000, 0, 0, 1, 5);
    CU_ASSERT_EQUAL(state.count, PRODUCER_STATE_MAX);
    CU_ASSERT_EQUAL(check(1000000, 0, 5, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(1, 0, 0, 1), PRODUCER_STATE_DUPLICATE);

    producer_state_fini(&state);
}

static void
test_bytes(void)
{
    struct buf bytes, corrupt;
    struct producer_state copy;
    producer_state_init(&state);
    for (int i = 0; i < 9; i++)
        apply(i % 3, (int16_t)(i % 3), i / 3 * 4, 4, i * 4);
    buf_init(&bytes);
    buf_init(&corrupt);
    CU_ASSERT_EQUAL(producer_state_pack(&state, 1500, &bytes), 0);

    /* Every truncation is rejected. A changed byte may be accepted, but must not cause a crash. */
    for (size_t n = 0; n < bytes.length; n++) {
        producer_state_init(&copy);
        CU_ASSERT_EQUAL(producer_state_unpack(&copy, bytes.data, n, 0), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(copy.count, 0);
        producer_state_fini(&copy);

        buf_clear(&corrupt);
        buf_put(&corrupt, bytes.data, bytes.length);
        corrupt.data[n] ^= 0x81;
        producer_state_init(&copy);
        (void)producer_state_unpack(&copy, corrupt.data, corrupt.length, 0);
        producer_state_fini(&copy);
    }

    /* Make the first batch's sequence, and then its last delta, negative. */
    for (size_t n = 5 + 19; n <= 5 + 19 + 4; n += 4) {
        bytes.data[n] ^= 0x80;
        producer_state_init(&copy);
        CU_ASSERT_EQUAL(
            producer_state_unpack(&copy, bytes.data, bytes.length, 0), -BUS_ERR_CORRUPT_MESSAGE);
        producer_state_fini(&copy);
        bytes.data[n] ^= 0x80;
    }

    /* A producer without batches is invalid. */
    static const uint8_t silent[5 + 19] = {1, 0, 0, 0, 1};
    producer_state_init(&copy);
    CU_ASSERT_EQUAL(
        producer_state_unpack(&copy, silent, sizeof silent, 0), -BUS_ERR_CORRUPT_MESSAGE);
    producer_state_fini(&copy);

    producer_state_fini(&state);
    producer_state_init(&state);
    CU_ASSERT_EQUAL(producer_state_unpack(&state, bytes.data, bytes.length, 9000), 0);
    CU_ASSERT_EQUAL(check(2, 2, 12, 1), PRODUCER_STATE_NEW);
    CU_ASSERT_EQUAL(check(2, 2, 4, 4), PRODUCER_STATE_DUPLICATE);
    CU_ASSERT_EQUAL(original.base_offset, 20);

    /* The producers had been idle for 500 ms when they were packed, and that time still counts. */
    producer_state_expire(&state, 9499, 1000);
    CU_ASSERT_EQUAL(state.count, 3);
    producer_state_expire(&state, 9500, 1000);
    CU_ASSERT_EQUAL(state.count, 0);

    buf_fini(&bytes);
    buf_fini(&corrupt);
    producer_state_fini(&state);
}

/* ---- comparison with a reference model ------------------------------------------------------- */

enum { IDS = 3, HISTORY = 4000 };

/** The reference model: every batch that was appended. */
static struct batch_metadata history[HISTORY];
static int history_count;

static int
model_check(const struct batch_metadata *requested, int64_t *offset)
{
    int16_t epoch = -1;
    int64_t next = 0;
    int seen = 0;
    for (int i = 0; i < history_count; i++)
        if (history[i].producer_id == requested->producer_id)
            epoch = history[i].epoch;

    for (int i = history_count - 1; i >= 0; i--) {
        const struct batch_metadata *at = &history[i];
        if (at->producer_id != requested->producer_id || at->epoch != epoch)
            continue;
        if (seen == 0)
            next = ((int64_t)at->first_sequence + at->last_delta + 1) % (INT64_C(1) << 31);
        if (seen++ < 5 && requested->epoch == epoch &&
            at->first_sequence == requested->first_sequence &&
            at->last_delta == requested->last_delta) {
            *offset = at->base_offset;
            return PRODUCER_STATE_DUPLICATE;
        }
    }

    if (epoch < 0)
        return PRODUCER_STATE_NEW;
    if (requested->epoch < epoch)
        return -BUS_ERR_INVALID_PRODUCER_EPOCH;
    if (requested->epoch > epoch)
        next = 0;
    return requested->first_sequence == next ? PRODUCER_STATE_NEW
                                             : -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER;
}

static uint64_t random_state;

static int
pick(int n)
{
    random_state = random_state * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return (int)((random_state >> 33) % (uint64_t)n);
}

/** Generates a new, duplicate or invalid batch close to the producer's recent ones. */
static struct batch_metadata
invent(void)
{
    struct batch_metadata made =
        batch(pick(IDS), (int16_t)pick(2), pick(4) ? 0 : INT32_MAX - 3, 1 + pick(3), 0);

    for (int i = history_count - 1, back = pick(8); i >= 0; i--) {
        const struct batch_metadata *at = &history[i];
        if (at->producer_id != made.producer_id || back-- > 0)
            continue;
        made = *at;
        if (pick(3) > 0)
            made.first_sequence = sequence_add(at->first_sequence, at->last_delta + pick(3));
        made.epoch = (int16_t)(made.epoch + (pick(12) == 0) - (pick(12) == 0));
        if (pick(20) == 0)
            made.first_sequence = 0;
        break;
    }
    return made;
}

static void
pass_through_bytes(void)
{
    struct buf bytes;
    buf_init(&bytes);
    CU_ASSERT_EQUAL(producer_state_pack(&state, 1000, &bytes), 0);
    producer_state_fini(&state);
    producer_state_init(&state);
    CU_ASSERT_EQUAL(producer_state_unpack(&state, bytes.data, bytes.length, 1000), 0);
    buf_fini(&bytes);
}

static void
test_model(void)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        random_state = seed;
        history_count = 0;
        producer_state_init(&state);
        int64_t offset = 0;

        for (int step = 0; step < 2000; step++) {
            struct batch_metadata requested = invent();
            int64_t where = -1;
            int want = model_check(&requested, &where);
            CU_ASSERT_EQUAL_FATAL(producer_state_check(&state, &requested, &original), want);
            if (want == PRODUCER_STATE_DUPLICATE)
                CU_ASSERT_EQUAL_FATAL(original.base_offset, where);

            if (want == PRODUCER_STATE_NEW) {
                requested.base_offset = offset;
                offset += requested.last_delta + 1;
                CU_ASSERT_EQUAL_FATAL(producer_state_update(&state, &requested, 1000), 0);
                history[history_count++] = requested;
            }

            if (pick(50) == 0)
                pass_through_bytes();
            if (pick(50) == 0) /* simulate rereading the log */
                for (int i = history_count > 30 ? history_count - 30 : 0; i < history_count; i++)
                    CU_ASSERT_EQUAL_FATAL(producer_state_update(&state, &history[i], 1000), 0);
        }

        producer_state_fini(&state);
    }
}

static void
test_newest(void)
{
    struct batch_metadata newest, other;
    producer_state_init(&state);
    CU_ASSERT_FALSE(producer_state_newest(&state, &newest));

    apply(7, 0, 0, 2, 100);
    apply(8, 3, 5, 4, 110);
    apply(7, 0, 2, 1, 105);

    CU_ASSERT_TRUE_FATAL(producer_state_newest(&state, &newest));
    other = batch(8, 3, 5, 4, 110);
    CU_ASSERT_TRUE(batch_metadata_equal(&newest, &other));
    other.append_time_ms = 77; /* the append time is not part of the identity */
    CU_ASSERT_TRUE(batch_metadata_equal(&newest, &other));

    struct batch_metadata wrong[] = {batch(7, 3, 5, 4, 110), batch(8, 2, 5, 4, 110),
        batch(8, 3, 6, 4, 110), batch(8, 3, 5, 3, 110), batch(8, 3, 5, 4, 111)};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++)
        CU_ASSERT_FALSE(batch_metadata_equal(&newest, &wrong[i]));

    producer_state_fini(&state);
}

static void
test_truncate(void)
{
    struct batch_metadata newest;
    producer_state_init(&state);
    apply(7, 0, 0, 1, 100);
    apply(8, 0, 0, 1, 101);
    apply(7, 0, 1, 1, 102);
    apply(9, 0, 0, 1, 103);
    apply(7, 0, 2, 1, 104);

    producer_state_truncate(&state, 102);
    CU_ASSERT_EQUAL(state.count, 2);
    CU_ASSERT_TRUE_FATAL(producer_state_newest(&state, &newest));
    CU_ASSERT_EQUAL(newest.base_offset, 101);
    struct batch_metadata again = batch(7, 0, 1, 1, 0), found;
    CU_ASSERT_EQUAL(producer_state_check(&state, &again, &found), PRODUCER_STATE_NEW);

    producer_state_truncate(&state, 0);
    CU_ASSERT_EQUAL(state.count, 0);

    producer_state_fini(&state);
}

static const struct unit_case cases[] = {
    {"sequence numbers must be consecutive", test_order},
    {"an unknown producer may start at any sequence", test_unknown},
    {"the last five batches are recognized", test_window},
    {"a producer can continue after it has reused numbers", test_reused_numbers},
    {"a newer epoch fences older ones", test_epochs},
    {"sequences wrap around", test_wraps},
    {"applying a batch twice has no effect", test_applied_twice},
    {"idle producers expire", test_expires},
    {"the number of producers is limited", test_limit},
    {"state survives serialization", test_bytes},
    {"random histories match a reference model", test_model},
    {"the newest batch identifies the log", test_newest},
    {"truncation forgets lost batches", test_truncate},
    {NULL, NULL},
};

void
register_producer_state(void)
{
    unit_register("producer_state", cases);
}
