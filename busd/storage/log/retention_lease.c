/* SPDX-License-Identifier: Apache-2.0
 * The retention leases of a log; see retention_lease.h.
 */
#include "storage/log/retention_lease.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "protocol/retain.h"
#include "storage/log/log_internal.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"

#include <stdlib.h>

enum { LEASES_MAX = 4096 };

/** Guarded by log->mutex. */
struct lease_table {
    struct retention_lease *entries; /* owned; some may have ended */
    size_t count, capacity;
};

struct lease_table *
lease_table_new(void)
{
    return calloc(1, sizeof(struct lease_table));
}

void
lease_table_free(struct lease_table *leases)
{
    if (leases)
        free(leases->entries);
    free(leases);
}

bool
log_follows_leases(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->options.role == LOG_ROLE_FOLLOWER && log->options.cleanup.expects_leases &&
           log_is_recycling(log);
}

/*
 * Leases are neither stored nor replicated. After a restart or a change of the leader, they are
 * unknown until they are renewed, or would have ended.
 */
static bool
may_lack_leases(const struct log *log, int64_t now_ms)
{
    bool has_restarted =
        !log->recovery.is_new && now_ms - log->manager->opened_ms < RETAIN_LEASE_MS;
    bool is_new_leader = log->promoted_ms > 0 && now_ms - log->promoted_ms < RETAIN_LEASE_MS;

    return log->options.cleanup.expects_leases && (has_restarted || is_new_leader);
}

int64_t
log_leased_offset(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    int64_t offset = INT64_MAX, now_ms = clock_mono_ms();

    if (log_follows_leases(log))
        return log->leader_start_offset;
    if (may_lack_leases(log, now_ms))
        return 0;

    for (size_t i = 0; i < log->leases->count; i++)
        if (log->leases->entries[i].end_ms > now_ms)
            offset = min_i64(offset, log->leases->entries[i].offset);
    return offset;
}

bool
log_get_leased_offset(struct log *log, int64_t *offset)
{
    pthread_mutex_lock(&log->mutex);
    bool is_known = !may_lack_leases(log, clock_mono_ms());
    *offset = log_leased_offset(log);
    pthread_mutex_unlock(&log->mutex);
    return is_known;
}

/* Returns true if a lease covers a segment that the log must delete to stay within its bound. */
static bool
is_blocked(const struct log *log)
{
    size_t surplus = log->count > 0 ? segments_over_bound(log) : 0;
    return surplus > 0 && log->segments[surplus]->base_offset > log_leased_offset(log);
}

bool
log_is_blocked_by_lease(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool result = !log->spare && is_blocked(log);
    pthread_mutex_unlock(&log->mutex);
    return result;
}

static int
replace_lease(struct log *log, const struct retention_lease *lease)
{
    /* Drop the previous version of this lease, and all leases that have ended. */
    int64_t now_ms = clock_mono_ms();
    size_t kept = 0;
    for (size_t i = 0; i < log->leases->count; i++)
        if (log->leases->entries[i].id != lease->id && log->leases->entries[i].end_ms > now_ms)
            log->leases->entries[kept++] = log->leases->entries[i];
    log->leases->count = kept;

    if (lease->end_ms <= now_ms || !log_is_recycling(log))
        return 0;
    if (kept == LEASES_MAX)
        return err_set(BUS_ERR_LIMIT_REACHED, "%s has %d active requesters", log->name, LEASES_MAX);
    if (!ARRAY_RESERVE(log->leases->entries, log->leases->capacity, kept + 1))
        return err_no_memory();
    log->leases->entries[log->leases->count++] = *lease;
    return 0;
}

int
log_set_retention_lease(struct log *log, const struct retention_lease *lease)
{
    pthread_mutex_lock(&log->mutex);
    bool was_blocked = is_blocked(log);
    int rc = replace_lease(log, lease);
    if (was_blocked && !is_blocked(log))
        log_request_size_check(log);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}
