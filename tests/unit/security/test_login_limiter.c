/* SPDX-License-Identifier: Apache-2.0
 * Tests of the rate limit on failed logins.
 */
#include "security/login_limiter.h"

#include "unit/unit.h"

enum { FREE = 20, START_MS = 1000000 };

static struct login_limiter limiter;

static void
test_waits(void)
{
    limiter = (struct login_limiter){0};
    for (int i = 0; i < FREE; i++)
        CU_ASSERT_EQUAL(login_limiter_record_failure(&limiter, 7, FREE, START_MS), 0);
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 7, FREE, START_MS), 0);

    /* Twenty failures a minute are one every three seconds. */
    CU_ASSERT_EQUAL(login_limiter_record_failure(&limiter, 7, FREE, START_MS), 3000);
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 7, FREE, START_MS + 1000), 2000);
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 8, FREE, START_MS), 0);
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 7, FREE, START_MS + 3000), 0);

    /* After a minute without failures, the full allowance is available again. */
    for (int i = 0; i < FREE; i++)
        CU_ASSERT_EQUAL(login_limiter_record_failure(&limiter, 7, FREE, START_MS + 63000), 0);
}

/** A client that shares its address with an attacker can still log in. */
static void
test_no_ban(void)
{
    limiter = (struct login_limiter){0};
    for (int i = 0; i < 1000000; i++)
        CU_ASSERT_FATAL(
            login_limiter_record_failure(&limiter, 7, FREE, START_MS) <= LOGIN_WAIT_MS_MAX);
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 7, FREE, START_MS + LOGIN_WAIT_MS_MAX), 0);
}

static void
test_bounded(void)
{
    limiter = (struct login_limiter){0};
    for (int i = 0; i < 2 * FREE; i++)
        login_limiter_record_failure(&limiter, 7, FREE, START_MS);

    for (uint64_t network = 100; network < 100 + 10 * LOGIN_SOURCES_MAX; network++)
        CU_ASSERT_EQUAL(login_limiter_record_failure(&limiter, network, FREE, START_MS), 0);

    /* The source with the longest delay was not evicted. */
    CU_ASSERT_EQUAL(login_limiter_wait_ms(&limiter, 7, FREE, START_MS), LOGIN_WAIT_MS_MAX);
}

static const struct unit_case cases[] = {
    {"too many failures in a minute delay further logins", test_waits},
    {"the delay is bounded however often logins fail", test_no_ban},
    {"many new addresses do not evict the worst offender", test_bounded},
    {NULL, NULL},
};

void
register_login_limiter(void)
{
    unit_register("login_limiter", cases);
}
