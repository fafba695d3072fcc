/* SPDX-License-Identifier: Apache-2.0
 * Tests of the token bucket.
 */
#include "quota/token_bucket.h"

#include "unit/unit.h"

static const struct token_rate thousand = {1000, 1000, 10000}; /* one token per ms */

static void
test_burst(void)
{
    struct token_bucket bucket = {0};
    CU_ASSERT_TRUE(token_bucket_is_full(&bucket, 5000));

    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 400, 5000), 0);
    CU_ASSERT_FALSE(token_bucket_is_full(&bucket, 5399));
    CU_ASSERT_TRUE(token_bucket_is_full(&bucket, 5400));

    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 600, 5000), 0);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 0, 5000), 0);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 250, 5000), 250);

    /* Halfway through the delay, then at its end, when the bucket is exactly empty. */
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 0, 5125), 125);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 0, 5250), 0);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 1, 5250), 1);

    /* A long idle period accumulates no more than one window of tokens. */
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &thousand, 1001, 1000000), 1);
}

/** A client that honors the delays achieves the configured rate, whatever its request size. */
static void
test_rate(void)
{
    static const int64_t sizes[] = {1, 7, 999, 1000, 1001, 9999};
    for (size_t i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
        struct token_bucket bucket = {0};
        int64_t now_ms = 1000, used = 0;
        while (now_ms < 1001000) {
            now_ms += token_bucket_take(&bucket, &thousand, sizes[i], now_ms);
            used += sizes[i];
        }
        /* 1000 seconds at the rate, plus the first window and the rounding to whole requests. */
        CU_ASSERT(used >= 1000000 && used <= 1000000 + 1000 + 2 * sizes[i]);
    }
}

static void
test_delay_is_capped(void)
{
    struct token_bucket bucket = {0};
    struct token_rate slowest = {1, 1000, 10000}, fastest = {INT64_MAX, 1000, 10000};

    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &slowest, INT64_MAX, 1000), 10000);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &slowest, INT64_MAX, 1000), 10000);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &slowest, 0, 11000), 0);
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &slowest, 1, 11000), 1000);

    bucket = (struct token_bucket){0};
    CU_ASSERT_EQUAL(token_bucket_take(&bucket, &fastest, INT64_MAX, 1000), 0);
}

/** Tokens that cost less than the clock's resolution are still counted. */
static void
test_small_costs(void)
{
    struct token_bucket bucket = {0};
    struct token_rate size = {1000000, 1000, 10000}; /* one token per microsecond */
    int64_t wait_ms = 0;

    for (int i = 0; i < 1200000; i++)
        wait_ms = token_bucket_take(&bucket, &size, 1, 1000);
    /* The window covers a million tokens, and the other 200000 take 200 ms. */
    CU_ASSERT_EQUAL(wait_ms, 200);
}

static const struct unit_case cases[] = {
    {"a burst of one window is allowed, then the client is delayed", test_burst},
    {"a client that honors the delays achieves the rate", test_rate},
    {"the delay never exceeds the maximum", test_delay_is_capped},
    {"costs below the clock's resolution are counted", test_small_costs},
    {NULL, NULL},
};

void
register_token_bucket(void)
{
    unit_register("token_bucket", cases);
}
