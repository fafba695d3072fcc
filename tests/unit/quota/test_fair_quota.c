/* SPDX-License-Identifier: Apache-2.0
 * Tests of the division of a resource among users.
 */
#include "quota/fair_quota.h"

#include "unit/unit.h"

enum { LIMIT = 1600 };

static void
test_allowances(void)
{
    struct fair_quota quota = {0};
    struct quota_charge anna = {0}, bert = {0};

    CU_ASSERT(fair_quota_allows(&quota, "anna", 1200, LIMIT));
    CU_ASSERT(!fair_quota_allows(&quota, "anna", 1201, LIMIT));

    /* Anna leaves 400, of which Bert may take three quarters. */
    fair_quota_charge(&quota, &anna, "anna", 1200);
    CU_ASSERT(!fair_quota_allows(&quota, "anna", 1, LIMIT));
    CU_ASSERT(fair_quota_allows(&quota, "bert", 300, LIMIT));
    CU_ASSERT(!fair_quota_allows(&quota, "bert", 301, LIMIT));

    fair_quota_charge(&quota, &bert, "bert", 300);
    CU_ASSERT(fair_quota_allows(&quota, "carl", 75, LIMIT));

    fair_quota_adjust(&quota, &anna, -1000);
    CU_ASSERT(fair_quota_allows(&quota, "bert", 750, LIMIT));
    CU_ASSERT(!fair_quota_allows(&quota, "bert", 751, LIMIT));

    fair_quota_release(&quota, &anna);
    fair_quota_release(&quota, &bert);
    CU_ASSERT(quota.total == 0 && !quota.accounts);
}

static void
test_unknown_user(void)
{
    struct fair_quota quota = {0};
    struct quota_charge charge = {0};
    CU_ASSERT(fair_quota_allows(&quota, NULL, LIMIT, LIMIT));

    fair_quota_charge(&quota, &charge, "", LIMIT - 1);
    CU_ASSERT_PTR_NULL(fair_quota_user(&charge));
    CU_ASSERT(fair_quota_allows(&quota, "anna", 1, LIMIT));
    CU_ASSERT(!fair_quota_allows(&quota, NULL, 2, LIMIT));
    fair_quota_release(&quota, &charge);
}

static void
test_recharge(void)
{
    struct fair_quota quota = {0};
    struct quota_charge charge = {0};

    fair_quota_charge(&quota, &charge, "anna", 0);
    fair_quota_charge(&quota, &charge, fair_quota_user(&charge), 1200);
    CU_ASSERT_STRING_EQUAL(fair_quota_user(&charge), "anna");

    fair_quota_charge(&quota, &charge, "bert", 1200);
    CU_ASSERT_EQUAL(quota.total, 1200);
    CU_ASSERT(fair_quota_allows(&quota, "anna", 300, LIMIT));
    CU_ASSERT(!fair_quota_allows(&quota, "bert", 1, LIMIT));

    fair_quota_release(&quota, &charge);
    CU_ASSERT_PTR_NULL(quota.accounts);
}

static void
test_overcommitted(void)
{
    struct fair_quota quota = {0};
    struct quota_charge anna = {0}, others[26] = {0};
    fair_quota_charge(&quota, &anna, "anna", LIMIT);
    CU_ASSERT_EQUAL(fair_quota_remaining(&quota, "bert", LIMIT), 0);

    quota.is_stored = true;
    CU_ASSERT_EQUAL(fair_quota_remaining(&quota, "bert", LIMIT), 300);
    CU_ASSERT_EQUAL(fair_quota_remaining(&quota, "anna", LIMIT), 0);

    for (int i = 0; i < 26; i++) {
        const char user[] = {(char)('a' + i), '\0'};
        fair_quota_charge(&quota, &others[i], user, fair_quota_remaining(&quota, user, LIMIT));
    }
    CU_ASSERT(quota.total <= LIMIT + LIMIT / 3);
    CU_ASSERT_STRING_EQUAL(fair_quota_largest_user(&quota), "anna");

    for (int i = 0; i < 26; i++)
        fair_quota_release(&quota, &others[i]);
    fair_quota_release(&quota, &anna);
}

static const struct unit_case cases[] = {
    {"stored state beyond the limit leaves others a bounded reserve", test_overcommitted},
    {"a user may take three quarters of what the others leave", test_allowances},
    {"an unknown user is limited only by the total", test_unknown_user},
    {"a charge moves to another user", test_recharge},
    {NULL, NULL},
};

void
register_fair_quota(void)
{
    unit_register("fair_quota", cases);
}
