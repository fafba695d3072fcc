/* SPDX-License-Identifier: Apache-2.0
 * Tests of the division of a resource among users.
 */
#include "quota/fair_share.h"

#include "unit/unit.h"

enum { LIMIT = 1600 };

static void
test_shares(void)
{
    struct fair_share share = {0};
    struct share_charge anna = {0}, bert = {0};
    CU_ASSERT(fair_share_allows(&share, "anna", 1200, LIMIT));
    CU_ASSERT(!fair_share_allows(&share, "anna", 1201, LIMIT));
    fair_share_charge(&share, &anna, "anna", 1200);
    CU_ASSERT(!fair_share_allows(&share, "anna", 1, LIMIT));
    CU_ASSERT(fair_share_allows(&share, "bert", 300, LIMIT));
    CU_ASSERT(!fair_share_allows(&share, "bert", 301, LIMIT));
    fair_share_charge(&share, &bert, "bert", 300);
    CU_ASSERT(fair_share_allows(&share, "carl", 75, LIMIT));
    fair_share_adjust(&share, &anna, -1000);
    CU_ASSERT(fair_share_allows(&share, "bert", 750, LIMIT));
    CU_ASSERT(!fair_share_allows(&share, "bert", 751, LIMIT));
    fair_share_release(&share, &anna);
    fair_share_release(&share, &bert);
    CU_ASSERT(share.total == 0 && !share.accounts);
}

static void
test_unknown_user(void)
{
    struct fair_share share = {0};
    struct share_charge charge = {0};
    CU_ASSERT(fair_share_allows(&share, NULL, LIMIT, LIMIT));
    fair_share_charge(&share, &charge, "", LIMIT - 1);
    CU_ASSERT_PTR_NULL(fair_share_user(&charge));
    CU_ASSERT(fair_share_allows(&share, "anna", 1, LIMIT));
    CU_ASSERT(!fair_share_allows(&share, NULL, 2, LIMIT));
    fair_share_release(&share, &charge);
}

static void
test_recharge(void)
{
    struct fair_share share = {0};
    struct share_charge charge = {0};
    fair_share_charge(&share, &charge, "anna", 0);
    fair_share_charge(&share, &charge, fair_share_user(&charge), 1200);
    CU_ASSERT_STRING_EQUAL(fair_share_user(&charge), "anna");
    fair_share_charge(&share, &charge, "bert", 1200);
    CU_ASSERT_EQUAL(share.total, 1200);
    CU_ASSERT(fair_share_allows(&share, "anna", 300, LIMIT));
    CU_ASSERT(!fair_share_allows(&share, "bert", 1, LIMIT));
    fair_share_release(&share, &charge);
    CU_ASSERT_PTR_NULL(share.accounts);
}

static void
test_overcommitted(void)
{
    struct fair_share share = {0};
    struct share_charge anna = {0}, others[26] = {0};
    fair_share_charge(&share, &anna, "anna", LIMIT);
    CU_ASSERT_EQUAL(fair_share_remaining(&share, "bert", LIMIT), 0);
    share.is_stored = true;
    CU_ASSERT_EQUAL(fair_share_remaining(&share, "bert", LIMIT), 300);
    CU_ASSERT_EQUAL(fair_share_remaining(&share, "anna", LIMIT), 0);
    for (int i = 0; i < 26; i++) {
        const char user[] = {(char)('a' + i), '\0'};
        fair_share_charge(&share, &others[i], user, fair_share_remaining(&share, user, LIMIT));
    }
    CU_ASSERT(share.total <= LIMIT + LIMIT / 3);
    CU_ASSERT_STRING_EQUAL(fair_share_largest_user(&share), "anna");
    for (int i = 0; i < 26; i++)
        fair_share_release(&share, &others[i]);
    fair_share_release(&share, &anna);
}

static const struct unit_case cases[] = {
    {"stored state beyond the limit leaves others a bounded reserve", test_overcommitted},
    {"a user may take three quarters of what the others leave", test_shares},
    {"an unknown user is limited only by the total", test_unknown_user},
    {"a charge moves to another user", test_recharge},
    {NULL, NULL},
};

void
register_fair_share(void)
{
    unit_register("fair_share", cases);
}
