/* SPDX-License-Identifier: Apache-2.0
 * Accounts of the users that share a resource.
 * docs/design/security.md explains the allowances and the reserves.
 */
#include "quota/fair_quota.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/math.h"

#include <stdlib.h>
#include <string.h>

struct quota_account {
    UT_hash_handle hh;
    int64_t used;
    int64_t charge_count; /* the account is freed with its last charge */
    char user[];
};

static bool
is_known(const char *user)
{
    return user && user[0] != '\0';
}

static struct quota_account *
find_account(const struct fair_quota *quota, const char *user)
{
    struct quota_account *account;
    HASH_FIND_STR(quota->accounts, user, account);
    return account;
}

/** Finds or creates the account of a user. Returns NULL if out of memory. */
static struct quota_account *
get_account(struct fair_quota *quota, const char *user)
{
    struct quota_account *account = find_account(quota, user);
    if (account)
        return account;

    size_t n = strlen(user);
    account = calloc(1, sizeof *account + n + 1);
    if (!account)
        return NULL;
    memcpy(account->user, user, n);

    HASH_ADD_KEYPTR(hh, quota->accounts, account->user, n, account);
    if (hash_added(&account->hh))
        return account;
    free(account);
    return NULL;
}

/** Returns the amount that a known user may have in total, if it has `used`. */
static int64_t
allowance_of(const struct fair_quota *quota, int64_t used, int64_t limit)
{
    int64_t available = limit - (quota->total - used);
    /* The last unit cannot be divided. */
    return available == 1 ? 1 : available * 3 / 4;
}

/** Returns the account that uses the most, or NULL if the unknown users together use more. */
static const struct quota_account *
find_largest(const struct fair_quota *quota)
{
    const struct quota_account *largest = quota->accounts;
    int64_t unknown = quota->total;
    for (const struct quota_account *a = quota->accounts; a; a = a->hh.next) {
        unknown -= a->used;
        if (a->used > largest->used)
            largest = a;
    }
    return largest && largest->used >= unknown ? largest : NULL;
}

const char *
fair_quota_largest_user(const struct fair_quota *quota)
{
    const struct quota_account *largest = find_largest(quota);
    return largest ? largest->user : NULL;
}

/** Returns true if all users, or one, have stored clearly more than `limit` would have allowed. */
static bool
is_overcommitted(const struct fair_quota *quota, int64_t limit)
{
    int64_t user_max = limit - limit / 8;
    if (!quota->is_stored || quota->total <= user_max)
        return false;
    const struct quota_account *largest = find_largest(quota);
    return quota->total > limit || (largest && largest->used > user_max);
}

/**
 * Returns the total that a user with `used` may have of an overcommitted resource. There are
 * reserves of a quarter of the limit, a sixteenth, and so on. Each is divided among the users that
 * have no more than its size, so those with more cannot exhaust it. The user gets its best
 * allowance of any reserve.
 */
static int64_t
allowance_of_reserves(const struct fair_quota *quota, int64_t used, int64_t limit)
{
    int64_t best = 0;
    for (int64_t reserve = limit / 4; reserve > max_i64(used, best); reserve /= 4) {
        int64_t available = reserve + used;
        for (const struct quota_account *a = quota->accounts; a; a = a->hh.next)
            available -= a->used <= reserve ? a->used : 0;
        best = max_i64(best, available * 3 / 4);
    }
    return best;
}

int64_t
fair_quota_remaining(const struct fair_quota *quota, const char *user, int64_t limit)
{
    int64_t remaining = limit - quota->total;
    if (is_known(user)) {
        const struct quota_account *account = find_account(quota, user);
        int64_t used = account ? account->used : 0;
        remaining = allowance_of(quota, used, limit) - used;
        if (is_overcommitted(quota, limit))
            remaining = max_i64(remaining, allowance_of_reserves(quota, used, limit) - used);
    }
    return remaining > 0 ? remaining : 0;
}

bool
fair_quota_allows(const struct fair_quota *quota, const char *user, int64_t amount, int64_t limit)
{
    return amount <= fair_quota_remaining(quota, user, limit);
}

void
fair_quota_charge(
    struct fair_quota *quota, struct quota_charge *charge, const char *user, int64_t amount)
{
    /* Take the new account first, because `user` may point into the old one. */
    struct quota_account *account = is_known(user) ? get_account(quota, user) : NULL;
    if (account)
        account->charge_count++;

    fair_quota_release(quota, charge);
    charge->account = account;
    fair_quota_adjust(quota, charge, amount);
}

void
fair_quota_adjust(struct fair_quota *quota, struct quota_charge *charge, int64_t delta)
{
    MUST(charge->amount + delta >= 0);
    charge->amount += delta;
    quota->total += delta;
    if (charge->account)
        charge->account->used += delta;
}

void
fair_quota_release(struct fair_quota *quota, struct quota_charge *charge)
{
    struct quota_account *account = charge->account;
    fair_quota_adjust(quota, charge, -charge->amount);
    charge->account = NULL;
    if (!account || --account->charge_count > 0)
        return;

    HASH_DEL(quota->accounts, account);
    free(account);
}

const char *
fair_quota_user(const struct quota_charge *charge)
{
    return charge->account ? charge->account->user : NULL;
}

void
fair_quota_report(const struct fair_quota *quota, int64_t limit, unsigned setting, const char *unit,
    const struct limit_visitor *visitor)
{
    /* In an overcommitted resource, no ordinary allowance is left for any user. Report only the
     * largest one, because the others are not the cause. */
    if (is_overcommitted(quota, limit)) {
        const struct quota_account *a = find_largest(quota);
        struct limit_usage usage = {setting, unit, NULL, quota->total, limit};
        if (a)
            usage = (struct limit_usage){
                setting, unit, a->user, a->used, allowance_of(quota, a->used, limit)};
        visitor->visit(visitor->context, &usage);
        return;
    }

    visitor->visit(
        visitor->context, &(struct limit_usage){setting, unit, NULL, quota->total, limit});
    for (const struct quota_account *a = quota->accounts; a; a = a->hh.next)
        visitor->visit(visitor->context, &(struct limit_usage){setting, unit, a->user, a->used,
                                             allowance_of(quota, a->used, limit)});
}
