/* SPDX-License-Identifier: Apache-2.0 */
#include "quota/token_bucket.h"

#include "unit/unit.h"

static const struct bucket_size thousand = {1000, 1000, 10000}; /* one a ms */

static void
test_burst(void)
{
    struct bucket bucket = {0};
    CU_ASSERT_TRUE(bucket_is_full(&bucket, 5000));
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 400, 5000), 0);
    CU_ASSERT_FALSE(bucket_is_full(&bucket, 5399));
    CU_ASSERT_TRUE(bucket_is_full(&bucket, 5400));
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 600, 5000), 0);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 0, 5000), 0);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 250, 5000), 250);
    /* Half of the pause is over; then all of it, and nothing is left. */
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 0, 5125), 125);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 0, 5250), 0);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 1, 5250), 1);
    /* A long rest gives no more than one window. */
    CU_ASSERT_EQUAL(bucket_take(&bucket, &thousand, 1001, 1000000), 1);
}

/** Whoever pauses as told uses what he may, however large his bites are. */
static void
test_rate(void)
{
    static const int64_t bites[] = {1, 7, 999, 1000, 1001, 9999};
    for (size_t i = 0; i < sizeof bites / sizeof bites[0]; i++) {
        struct bucket bucket = {0};
        int64_t now_ms = 1000, used = 0;
        while (now_ms < 1001000) {
            now_ms += bucket_take(&bucket, &thousand, bites[i], now_ms);
            used += bites[i];
        }
        CU_ASSERT(used >= 1000000 && used <= 1000000 + 1000 + 2 * bites[i]);
    }
}

static void
test_mercy(void)
{
    struct bucket bucket = {0};
    struct bucket_size least = {1, 1000, 10000}, most = {INT64_MAX, 1000, 10000};
    CU_ASSERT_EQUAL(bucket_take(&bucket, &least, INT64_MAX, 1000), 10000);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &least, INT64_MAX, 1000), 10000);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &least, 0, 11000), 0);
    CU_ASSERT_EQUAL(bucket_take(&bucket, &least, 1, 11000), 1000);
    bucket = (struct bucket){0};
    CU_ASSERT_EQUAL(bucket_take(&bucket, &most, INT64_MAX, 1000), 0);
}

/** Tokens so cheap that one costs less than the clock's step still count. */
static void
test_crumbs(void)
{
    struct bucket bucket = {0};
    struct bucket_size size = {1000000, 1000, 10000}; /* one a us */
    int64_t wait_ms = 0;
    for (int i = 0; i < 1200000; i++)
        wait_ms = bucket_take(&bucket, &size, 1, 1000);
    CU_ASSERT_EQUAL(wait_ms, 200);
}

static const struct unit_case cases[] = {
    {"a window's worth at once, then a pause", test_burst},
    {"who pauses as told keeps the rate", test_rate},
    {"nobody waits longer than the most", test_mercy},
    {"what costs less than the clock's step counts", test_crumbs},
    {NULL, NULL},
};

void
register_token_bucket(void)
{
    unit_register("token_bucket", cases);
}
