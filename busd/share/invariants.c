/* SPDX-License-Identifier: Apache-2.0
 * Asserts what leader.c, leader_state.h and partition.c claim about the state in memory.
 */
#include "share/invariants.h"

#include "base/check.h"
#include "share/leader_state.h"

static void
check_ranges(const struct share_partition *p)
{
    int64_t counts[SHARE_STATES] = {0}, end = 0;
    MUST(p->range_count <= p->range_capacity);

    for (size_t i = 0; i < p->range_count; i++) {
        const struct share_range *range = &p->ranges[i];
        MUST(end <= range->first && range->first < range->end);
        end = range->end;

        MUST(range->state < SHARE_STATES);
        MUST((range->holder != 0) == (range->state == SHARE_ACQUIRED));
        if (range->state == SHARE_AVAILABLE && counts[SHARE_AVAILABLE] == 0)
            MUST(p->first_available == i);
        counts[range->state] += range->end - range->first;
    }

    MUST(end <= p->next);
    for (int state = 0; state < SHARE_STATES; state++)
        MUST(p->counts[state] == counts[state]);
}

/** Checks that nothing of an earlier load is left, which the next load would take for its own. */
static void
check_not_loaded(const struct share_leader *l)
{
    MUST(l->state.next == 0 && l->memory.amount == 0 && !l->page);
    MUST(l->store_ms == INT64_MAX && !l->is_leaving);
    MUST(!dead_letters_are_selected(&l->dead_letters) && !l->retry_reasons.by_offset);
    for (const struct share_handle *h = l->handles; h; h = h->next)
        MUST(h->first_serial == 0 && h->ack_serial == 0);

    if (l->phase == UNLOADED)
        MUST(!l->call.calls && !l->is_for_letters);
}

/**
 * Returns true if the Store `serial` has succeeded, is in flight, or will be covered by a Store
 * that is scheduled. A wait for any other Store would last until an unrelated change causes one.
 */
static bool
is_stored_or_coming(const struct share_leader *l, int64_t serial)
{
    if (serial <= l->stored_serial)
        return true;
    if (serial <= l->sent_serial && l->call.calls)
        return true;

    bool is_scheduled = l->store_ms != INT64_MAX || l->state.has_changed;
    return is_scheduled && serial <= l->sent_serial + 1;
}

static void
check_stores(const struct share_leader *l)
{
    MUST(l->stored_serial <= l->sent_serial && l->refused_serial <= l->sent_serial);
    MUST(l->base_serial == 0 || l->base_serial == l->stored_serial);
    MUST(l->done_offset <= l->state.next);

    /* Only a state that is ahead lacks a token, and a Store is coming to end that. */
    MUST(l->phase != LOADED || l->token != 0 || l->lone.is_ahead);
    MUST(!l->lone.is_ahead || is_stored_or_coming(l, l->stored_serial + 1));

    /* A record is stored as dead before its dead letter is written. */
    if (dead_letters_are_selected(&l->dead_letters))
        MUST(is_stored_or_coming(l, l->dead_serial));
    if (l->dead_letters.job)
        MUST(l->dead_serial <= l->stored_serial);
}

static void
check_handle(const struct share_leader *l, const struct share_handle *h)
{
    MUST(h->leader == l && h->holder != 0);
    MUST(h->reported_losses <= h->losses);
    MUST(h->take_row == 0 || (l->page && !l->is_leaving && l->grace_end_ms == 0));

    /* In each load, a session waits for one Store before it acquires records. A server may have
     * acquired its records without a quorum. */
    MUST(is_stored_or_coming(l, h->first_serial));
    if (share_partition_is_held(&l->state, h->holder))
        MUST(h->first_serial != 0 && (h->is_server || h->first_serial <= l->stored_serial));

    /* An acknowledgement is confirmed only after a Store that includes it. */
    MUST(is_stored_or_coming(l, h->ack_serial));
    MUST(h->confirmed_serial <= h->ack_serial && h->confirmed_serial <= l->stored_serial);
}

void
share_leaders_check_invariants(const struct share_leaders *leaders)
{
    int64_t charged_bytes = 0;
    for (const struct share_leader *l = leaders->by_key; l; l = l->hh.next) {
        check_ranges(&l->state);
        check_stores(l);
        if (l->phase != LOADED)
            check_not_loaded(l);
        for (const struct share_handle *h = l->handles; h; h = h->next)
            check_handle(l, h);
        charged_bytes += l->memory.amount;
    }

    MUST(leaders->memory.total == charged_bytes);
}
