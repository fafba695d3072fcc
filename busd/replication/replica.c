/* SPDX-License-Identifier: Apache-2.0
 * Answers the questions of request handlers and coordinators about a local replica.
 */
#include "replication/replica.h"

#include "base/err.h"
#include "partition/log_cache.h"
#include "storage/log/log.h"

int
replica_check_leader(const struct cached_log *log)
{
    (void)log;
    return 0;
}

int
replica_check_append(const struct cached_log *log, bool acks_all)
{
    (void)acks_all;
    return replica_check_leader(log);
}

bool
replica_is_readable(const struct cached_log *log)
{
    return !log->replica;
}

void
replica_on_append(struct cached_log *log)
{
    /* The append watcher would report this append too, but later, and not for every log. */
    wait_list_wake(&log->append_waiters);
}

int
replica_check_commit(struct cached_log *log, int32_t leader_epoch, int64_t end_offset)
{
    struct log_bounds bounds;
    (void)leader_epoch;
    if (!log_cache_flushes_on_ack(log))
        return 0;
    log_cache_request_flush(log, end_offset);
    int rc = log_bounds(log->log, &bounds);
    if (rc < 0 || bounds.durable_offset >= end_offset)
        return rc;
    if (bounds.state == SHM_STATE_OFFLINE)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "topic %s partition %d is offline after a failed flush: see the busd log",
            log_options(log->log)->topic, log->partition);
    return REPLICA_PENDING;
}

int64_t
replica_committed_offset(const struct cached_log *log)
{
    struct log_bounds bounds;
    if (log_bounds(log->log, &bounds) < 0)
        return 0;
    return log_cache_flushes_on_ack(log) ? bounds.durable_offset : bounds.end_offset;
}

bool
replica_is_hw_current(const struct cached_log *log)
{
    return !log->replica;
}

bool
replica_is_epoch_committed(struct cached_log *log)
{
    return !log->replica;
}
