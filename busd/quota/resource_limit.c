/* SPDX-License-Identifier: Apache-2.0
 * Accounting of resources against a chain of limits.
 */
#include "quota/resource_limit.h"

#include "base/check.h"
#include "base/err.h"

#include <inttypes.h>

static const char *const kind_names[RESOURCE_KINDS] = {
    [RESOURCE_BYTES] = "bytes in flight",
    [RESOURCE_FDS] = "file descriptors in flight",
    [RESOURCE_ATTACHMENTS] = "attached partitions",
    [RESOURCE_CONNECTIONS] = "connections",
    [RESOURCE_VALIDATIONS] = "batches awaiting validation",
};

void
resource_limit_init(struct resource_limit *limits, const char *owner, struct resource_limit *parent)
{
    *limits = (struct resource_limit){.owner = owner, .parent = parent};
    for (int i = 0; i < RESOURCE_KINDS; i++)
        limits->limit[i] = INT64_MAX;
}

void
resource_limit_set(struct resource_limit *limits, enum resource_kind kind, int64_t limit,
    enum broker_setting setting)
{
    limits->limit[kind] = limit;
    limits->setting[kind] = setting;
}

/**
 * Returns true if `amount` more does not fit. It avoids a sum, which could overflow. `used` may be
 * above a limit that was lowered.
 */
static bool
exceeds(const struct resource_limit *limits, enum resource_kind kind, int64_t amount)
{
    return limits->used[kind] > limits->limit[kind] ||
           amount > limits->limit[kind] - limits->used[kind];
}

bool
resource_limit_allows(const struct resource_limit *limits, enum resource_kind kind, int64_t amount)
{
    MUST(amount >= 0);
    for (const struct resource_limit *at = limits; at; at = at->parent)
        if (exceeds(at, kind, amount))
            return false;
    return true;
}

int
resource_limit_charge(struct resource_limit *limits, enum resource_kind kind, int64_t amount)
{
    MUST(amount >= 0);
    for (const struct resource_limit *at = limits; at; at = at->parent)
        if (exceeds(at, kind, amount))
            return err_set(BUS_ERR_LIMIT_REACHED,
                "%s: using %" PRId64 " of %" PRId64 " %s, cannot add %" PRId64
                " more: the limit is set by %s",
                at->owner, at->used[kind], at->limit[kind], kind_names[kind], amount,
                setting_table_broker.defs[at->setting[kind]].name);

    for (struct resource_limit *at = limits; at; at = at->parent)
        at->used[kind] += amount;
    return 0;
}

void
resource_limit_release(struct resource_limit *limits, enum resource_kind kind, int64_t amount)
{
    MUST(amount >= 0);
    for (struct resource_limit *at = limits; at; at = at->parent) {
        MUST(at->used[kind] >= amount);
        at->used[kind] -= amount;
    }
}

void
resource_limit_release_all(struct resource_limit *limits)
{
    for (int i = 0; i < RESOURCE_KINDS; i++)
        resource_limit_release(limits, (enum resource_kind)i, limits->used[i]);
}

void
resource_limit_report(
    const struct resource_limit *limits, const char *owner, const struct limit_visitor *visitor)
{
    for (int i = 0; i < RESOURCE_KINDS; i++)
        if (limits->limit[i] < INT64_MAX && i != RESOURCE_VALIDATIONS)
            visitor->visit(
                visitor->context, &(struct limit_usage){limits->setting[i], kind_names[i], owner,
                                      limits->used[i], limits->limit[i]});
}
