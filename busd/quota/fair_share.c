/* SPDX-License-Identifier: Apache-2.0
 * Accounts of the users that share a resource.
 * docs/design/security.md explains the shares and the reserves.
 */
#include "quota/fair_share.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/math.h"

#include <stdlib.h>
#include <string.h>

struct share_account {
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

static struct share_account *
find_account(const struct fair_share *share, const char *user)
{
    struct share_account *account;
    HASH_FIND_STR(share->accounts, user, account);
    return account;
}

/** Finds or creates the account of a user. Returns NULL if out of memory. */
static struct share_account *
get_account(struct fair_share *share, const char *user)
{
    struct share_account *account = find_account(share, user);
    if (account)
        return account;

    size_t n = strlen(user);
    account = calloc(1, sizeof *account + n + 1);
    if (!account)
        return NULL;
    memcpy(account->user, user, n);

    HASH_ADD_KEYPTR(hh, share->accounts, account->user, n, account);
    if (hash_added(&account->hh))
        return account;
    free(account);
    return NULL;
}

/** Returns the amount that a known user may have in total, if it has `used`. */
static int64_t
share_of(const struct fair_share *share, int64_t used, int64_t limit)
{
    int64_t available = limit - (share->total - used);
    /* The last unit cannot be divided. */
    return available == 1 ? 1 : available * 3 / 4;
}

/** Returns the account that uses the most, or NULL if the unknown users together use more. */
static const struct share_account *
find_largest(const struct fair_share *share)
{
    const struct share_account *largest = share->accounts;
    int64_t unknown = share->total;
    for (const struct share_account *a = share->accounts; a; a = a->hh.next) {
        unknown -= a->used;
        if (a->used > largest->used)
            largest = a;
    }
    return largest && largest->used >= unknown ? largest : NULL;
}

const char *
fair_share_largest_user(const struct fair_share *share)
{
    const struct share_account *largest = find_largest(share);
    return largest ? largest->user : NULL;
}

/** Returns true if all users, or one, have stored clearly more than `limit` would have allowed. */
static bool
is_overcommitted(const struct fair_share *share, int64_t limit)
{
    int64_t user_max = limit - limit / 8;
    if (!share->is_stored || share->total <= user_max)
        return false;
    const struct share_account *largest = find_largest(share);
    return share->total > limit || (largest && largest->used > user_max);
}

/**
 * Returns the total that a user with `used` may have of an overcommitted resource. There are
 * reserves of a quarter of the limit, a sixteenth, and so on. Each is divided among the users that
 * have no more than its size, so those with more cannot exhaust it. The user gets its best share of
 * any reserve.
 */
static int64_t
share_of_reserves(const struct fair_share *share, int64_t used, int64_t limit)
{
    int64_t best = 0;
    for (int64_t reserve = limit / 4; reserve > max_i64(used, best); reserve /= 4) {
        int64_t available = reserve + used;
        for (const struct share_account *a = share->accounts; a; a = a->hh.next)
            available -= a->used <= reserve ? a->used : 0;
        best = max_i64(best, available * 3 / 4);
    }
    return best;
}

int64_t
fair_share_remaining(const struct fair_share *share, const char *user, int64_t limit)
{
    int64_t remaining = limit - share->total;
    if (is_known(user)) {
        const struct share_account *account = find_account(share, user);
        int64_t used = account ? account->used : 0;
        remaining = share_of(share, used, limit) - used;
        if (is_overcommitted(share, limit))
            remaining = max_i64(remaining, share_of_reserves(share, used, limit) - used);
    }
    return remaining > 0 ? remaining : 0;
}

bool
fair_share_allows(const struct fair_share *share, const char *user, int64_t amount, int64_t limit)
{
    return amount <= fair_share_remaining(share, user, limit);
}

void
fair_share_charge(
    struct fair_share *share, struct share_charge *charge, const char *user, int64_t amount)
{
    /* Take the new account first, because `user` may point into the old one. */
    struct share_account *account = is_known(user) ? get_account(share, user) : NULL;
    if (account)
        account->charge_count++;

    fair_share_release(share, charge);
    charge->account = account;
    fair_share_adjust(share, charge, amount);
}

void
fair_share_adjust(struct fair_share *share, struct share_charge *charge, int64_t delta)
{
    MUST(charge->amount + delta >= 0);
    charge->amount += delta;
    share->total += delta;
    if (charge->account)
        charge->account->used += delta;
}

void
fair_share_release(struct fair_share *share, struct share_charge *charge)
{
    struct share_account *account = charge->account;
    fair_share_adjust(share, charge, -charge->amount);
    charge->account = NULL;
    if (!account || --account->charge_count > 0)
        return;

    HASH_DEL(share->accounts, account);
    free(account);
}

const char *
fair_share_user(const struct share_charge *charge)
{
    return charge->account ? charge->account->user : NULL;
}

void
fair_share_report(const struct fair_share *share, int64_t limit, unsigned setting, const char *unit,
    const struct limit_visitor *visitor)
{
    /* In an overcommitted resource, no ordinary share is left for any user. Report only the largest
     * one, because the others are not the cause. */
    if (is_overcommitted(share, limit)) {
        const struct share_account *a = find_largest(share);
        struct limit_usage usage = {setting, unit, NULL, share->total, limit};
        if (a)
            usage = (struct limit_usage){
                setting, unit, a->user, a->used, share_of(share, a->used, limit)};
        visitor->visit(visitor->context, &usage);
        return;
    }

    visitor->visit(
        visitor->context, &(struct limit_usage){setting, unit, NULL, share->total, limit});
    for (const struct share_account *a = share->accounts; a; a = a->hh.next)
        visitor->visit(visitor->context, &(struct limit_usage){setting, unit, a->user, a->used,
                                             share_of(share, a->used, limit)});
}
