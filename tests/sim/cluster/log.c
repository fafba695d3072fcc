/* SPDX-License-Identifier: Apache-2.0
 * The logs of the cluster model: records, of which a prefix is flushed, and a control page.
 */
#include "base/array.h"
#include "base/check.h"
#include "sim/cluster/cluster.h"

void
sim_records_add(struct sim_records *records, struct sim_record record)
{
    MUST(ARRAY_RESERVE(records->at, records->capacity, (size_t)records->end + 1));
    records->at[records->end++] = record;
}

int32_t
sim_records_id_before(const struct sim_records *records, int64_t offset)
{
    return offset == 0 ? 0 : offset <= records->end ? records->at[offset - 1].id : -1;
}

void
sim_records_copy_prefix(struct sim_records *records, const struct sim_cluster *c, int32_t id)
{
    for (int64_t i = records->end; i-- > 0; id = c->appended.at[id].previous)
        records->at[i] = c->appended.at[id];
}

int32_t
sim_log_epoch_before(const struct sim_log *log, int64_t offset)
{
    return offset > log->restart ? log->records.at[offset - 1].epoch : -1;
}

struct epoch_end
sim_log_epoch_end(const struct sim_log *log, int32_t epoch)
{
    int64_t end = log->records.end;
    while (end > log->restart && sim_log_epoch_before(log, end) > epoch)
        end--;
    bool is_own = log->role != SIM_LOG_FOLLOWER && epoch == log->epoch;
    return (struct epoch_end){
        is_own || end == log->restart ? epoch : sim_log_epoch_before(log, end), end};
}

void
sim_log_set_role(struct sim_log *log, enum sim_log_role role, int32_t epoch)
{
    if (role == SIM_LOG_UNREPLICATED)
        log->high_watermark = log->records.end;
    log->role = role;
    log->epoch = epoch;
    log->generation++;
    log->flush_wanted = 0;
}

static void
raise_to(int64_t *offset, int64_t target, int64_t limit)
{
    if (target > *offset)
        *offset = target < limit ? target : limit;
}

void
sim_log_set_watermarks(struct sim_log *log, int64_t high_watermark, int64_t replicated)
{
    raise_to(&log->high_watermark, high_watermark, log->records.end);
    raise_to(&log->replicated, replicated, log->high_watermark);
}

void
sim_log_truncate(struct sim_log *log, int64_t offset)
{
    int64_t *offsets[] = {&log->records.end, &log->durable, &log->flush_target,
        &log->high_watermark, &log->saved_high_watermark, &log->replicated};
    for (size_t i = 0; i < sizeof offsets / sizeof offsets[0]; i++)
        if (*offsets[i] > offset)
            *offsets[i] = offset;
    log->leader_start = 0;
    sim_log_set_role(log, log->role, log->epoch);
}

void
sim_log_restart(struct sim_log *log, int64_t offset)
{
    sim_log_truncate(log, offset);
    while (log->records.end < offset)
        sim_records_add(&log->records, (struct sim_record){0});
    log->start = log->restart = log->durable = offset;
    log->high_watermark = log->saved_high_watermark = log->replicated = offset;
}

void
sim_log_remove(struct sim_log *log)
{
    *log = (struct sim_log){
        .records = {log->records.at, log->records.capacity, 0}, .generation = log->generation + 1};
}

void
sim_log_flush(struct sim_broker *broker, struct sim_log *log, int64_t offset)
{
    struct sim_cluster *c = broker->cluster;
    if (log->durable >= offset || log->flush_target > log->durable)
        return;
    bool is_slow = !c->is_calm && c->sim->now_ms < broker->slow_until_ms;
    log->flush_target = log->records.end;
    log->flush_ms = c->sim->now_ms + sim_between(c->sim, 0, is_slow ? 3 * c->session_ms : 20);
}

/* busd deletes up to the high watermark, but promises nothing about a record that it has deleted
 * before it was committed. The checks are simpler without such records. */
static void
apply_retention(struct sim *sim, struct sim_log *log)
{
    int64_t start = log->high_watermark - sim_pick(sim, 10);
    if (sim_chance(sim, 90))
        start = log->leader_start;
    int64_t limit = log->role == SIM_LOG_UNREPLICATED ? log->high_watermark : log->replicated;
    raise_to(&log->start, start, log->durable < limit ? log->durable : limit);
    raise_to(&log->saved_high_watermark, log->start, log->start);
}

void
sim_logs_step(struct sim_broker *broker)
{
    struct sim *sim = broker->cluster->sim;
    for (struct sim_log *log = broker->logs; log < broker->logs + TOPICS; log++) {
        if (log->flush_target > log->durable && sim->now_ms >= log->flush_ms)
            log->durable = log->flush_target;
        if (broker->process.quorum && sim_pick(sim, 300) == 0) {
            sim_log_flush(broker, log, log->records.end);
            log->saved_high_watermark = log->high_watermark;
        }
        if (broker->process.quorum && broker->cluster->has_retention && sim_chance(sim, 10))
            apply_retention(sim, log);
    }
}

void
sim_logs_lose_power(struct sim_broker *broker)
{
    struct sim_cluster *c = broker->cluster;
    for (int t = 0; t < TOPICS; t++) {
        struct sim_log *log = &broker->logs[t];
        int64_t end = sim_chance(c->sim, 70) ? log->durable
                                             : sim_between(c->sim, log->durable, log->records.end);
        c->topics[t].may_lose_consumed |= end < log->records.end;
        if (log->role != SIM_LOG_UNREPLICATED)
            log->high_watermark = log->saved_high_watermark;
        log->saved_high_watermark = log->high_watermark;
        log->replicated = log->start;
        sim_log_truncate(log, end);
        log->durable = log->flush_target = end;
    }
}
