/* SPDX-License-Identifier: Apache-2.0
 * Tests which commands the plug-in for Mosquitto skips because of their age.
 */
#include "mosquitto/cutoff.h"

#include "unit/unit.h"

enum { DAY_MS = 86400000 };

static void
test_stored_cutoff(void)
{
    struct cutoff c = {.first_start_ms = 1000};

    CU_ASSERT_PTR_NOT_NULL(cutoff_check(&c, 999));
    CU_ASSERT_PTR_NULL(cutoff_check(&c, 1000));
    CU_ASSERT_PTR_NULL(cutoff_check(&c, INT64_MAX));
}

static void
test_first_start(void)
{
    struct cutoff c;
    cutoff_init(&c, "c");
    int64_t start_ms = cutoff_time_ms(&c);

    /* The clock was a week slow at the start, and has been set since. */
    c.first_start_ms -= 7 * DAY_MS;
    c.needs_save = false;
    CU_ASSERT_PTR_NOT_NULL(cutoff_check(&c, start_ms - DAY_MS));
    CU_ASSERT_TRUE(c.needs_save);

    CU_ASSERT_PTR_NOT_NULL(cutoff_check(&c, start_ms + DAY_MS));
    c.has_published = true;
    CU_ASSERT_PTR_NULL(cutoff_check(&c, start_ms + DAY_MS));
}

static void
test_offsets(void)
{
    struct cutoff c;
    cutoff_init(&c, "c");

    CU_ASSERT_EQUAL(cutoff_set_offset(&c, 40, 7), 0);
    CU_ASSERT_EQUAL(cutoff_get_offset(&c, 40), 7);
    CU_ASSERT(cutoff_get_offset(&c, 39) == -1 && cutoff_get_offset(&c, 41) == -1);
    cutoff_fini(&c);
}

static const struct unit_case cases[] = {
    {"a stored cutoff skips only earlier commands", test_stored_cutoff},
    {"the first start follows the clock, and distrusts the future at first", test_first_start},
    {"each partition has its own offset", test_offsets},
    {NULL, NULL},
};

void
register_cutoff(void)
{
    unit_register("cutoff", cases);
}
