/* SPDX-License-Identifier: Apache-2.0
 * Division of a limited resource among users. A user may take three quarters of what the other
 * users leave, so a single user gets most of the resource but can never exhaust it.
 *
 * A user is identified by any string. NULL and "" mean that the user is unknown; such charges count
 * only towards the total.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef QUOTA_FAIR_QUOTA_H
#define QUOTA_FAIR_QUOTA_H

#include "quota/limit_usage.h"

#include <stdbool.h>
#include <stdint.h>

struct quota_account;

/** The usage of one resource. Starts zeroed, and holds no memory once all charges are released. */
struct fair_quota {
    struct quota_account *accounts; /* hash table by user */
    int64_t total;
    /* The charges are for stored state, which can exceed a new limit for days. Users that have
     * little may then still take some: together at most a third of the limit. */
    bool is_stored;
};

/** The amount that one object uses, and the user that it is charged to. Starts zeroed. */
struct quota_charge {
    struct quota_account *account; /* NULL if the user is unknown */
    int64_t amount;
};

/** Returns how much more (>= 0) `user` may take of a resource whose total limit is `limit`. */
int64_t fair_quota_remaining(const struct fair_quota *quota, const char *user, int64_t limit);

/** Returns true if `user` may take `amount` more of a resource whose total limit is `limit`. */
bool fair_quota_allows(
    const struct fair_quota *quota, const char *user, int64_t amount, int64_t limit);

/**
 * Replaces `*charge` with a charge of `amount` (>= 0) to `user`, without checking any limit. If
 * memory runs out, the user is treated as unknown.
 */
void fair_quota_charge(
    struct fair_quota *quota, struct quota_charge *charge, const char *user, int64_t amount);

/** Adds `delta`, which may be negative, to a charge, without checking any limit. */
void fair_quota_adjust(struct fair_quota *quota, struct quota_charge *charge, int64_t delta);

/** Releases a charge and zeroes it. */
void fair_quota_release(struct fair_quota *quota, struct quota_charge *charge);

/** Returns the user of a charge, or NULL if unknown. Valid until the charge changes its user. */
const char *fair_quota_user(const struct quota_charge *charge);

/** Returns the user that has the most, or NULL if unknown users have more. Borrowed as above. */
const char *fair_quota_largest_user(const struct fair_quota *quota);

/** Reports the total against `limit`, and the usage of each user against its allowance. */
void fair_quota_report(const struct fair_quota *quota, int64_t limit, unsigned setting,
    const char *unit, const struct limit_visitor *visitor);

#endif
