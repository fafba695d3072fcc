/* SPDX-License-Identifier: Apache-2.0 */
#include "security/login_limiter.h"

#include "unit/unit.h"

enum { FREE = 20, START_MS = 1000000 };

static struct suspects suspects;

static void
test_waits(void)
{
    suspects = (struct suspects){0};
    for (int i = 0; i < FREE; i++)
        CU_ASSERT_EQUAL(suspects_note(&suspects, 7, FREE, START_MS), 0);
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 7, FREE, START_MS), 0);
    CU_ASSERT_EQUAL(suspects_note(&suspects, 7, FREE, START_MS), 3000);
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 7, FREE, START_MS + 1000), 2000);
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 8, FREE, START_MS), 0);
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 7, FREE, START_MS + 3000), 0);
    /* After a quiet minute all are free again. */
    for (int i = 0; i < FREE; i++)
        CU_ASSERT_EQUAL(suspects_note(&suspects, 7, FREE, START_MS + 63000), 0);
}

/** Who shares the address of a guesser gets in all the same. */
static void
test_no_ban(void)
{
    suspects = (struct suspects){0};
    for (int i = 0; i < 1000000; i++)
        CU_ASSERT_FATAL(suspects_note(&suspects, 7, FREE, START_MS) <= SUSPECT_WAIT_MS_MAX);
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 7, FREE, START_MS + SUSPECT_WAIT_MS_MAX), 0);
}

static void
test_bounded(void)
{
    suspects = (struct suspects){0};
    for (int i = 0; i < 2 * FREE; i++)
        suspects_note(&suspects, 7, FREE, START_MS);
    for (uint64_t network = 100; network < 100 + 10 * SUSPECTS_MAX; network++)
        CU_ASSERT_EQUAL(suspects_note(&suspects, network, FREE, START_MS), 0);
    /* The worst one is still known. */
    CU_ASSERT_EQUAL(suspects_wait_ms(&suspects, 7, FREE, START_MS), SUSPECT_WAIT_MS_MAX);
}

static const struct unit_case cases[] = {
    {"many failures in a minute have to be waited for", test_waits},
    {"nobody waits for long, whatever others do", test_no_ban},
    {"many addresses do not push out the worst", test_bounded},
    {NULL, NULL},
};

void
register_login_limiter(void)
{
    unit_register("login_limiter", cases);
}
