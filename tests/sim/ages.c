/* SPDX-License-Identifier: Apache-2.0
 * The "ages" model: partitions whose segments grow, roll, and are deleted or compacted, while the
 * wall clock jumps in both directions by up to several days and busd is running, suspended or
 * stopped. The simulator knows the true time; the policies under test do not.
 *
 * Invariants: nothing is deleted or compacted too early in true time, nothing beyond the limit
 * offset is touched, and once the clock is stable everything that is due is removed.
 */
#include "sim/sim.h"
#include "storage/cleaner/clock_jump.h"
#include "storage/cleaner/compaction_policy.h"
#include "storage/cleaner/policy.h"
#include "storage/cleaner/retention_policy.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    LOGS = 4,
    SEGMENTS = 64, /* closed segments per log */
};

#define MINUTE_MS INT64_C(60000)
#define HOUR_MS (60 * MINUTE_MS)
#define DAY_MS (24 * HOUR_MS)

/** A closed segment. True times count from the start of the simulation. */
struct segment {
    int64_t base_offset, next_offset, bytes;
    int64_t first_timestamp, max_timestamp, closed_ms; /* wall clock */
    int64_t first_true_ms, newest_true_ms;
    bool custom_timestamps; /* the producer set its own timestamps */
};

struct log_sim {
    struct segment segments[SEGMENTS];
    size_t count;
    int64_t end_offset, limit_offset, start_offset, clean_offset;
    int64_t retention_ms, retention_bytes, min_lag_ms, max_lag_ms, delete_retention_ms;
    double dirty_ratio;
    bool remove, compact;
    int64_t horizon_ms, marked_true_ms; /* of a marked tombstone; -1 if none */
};

struct ages {
    struct sim *sim;
    bool faulty;
    int64_t boot_ms; /* never jumps; defines the true time */
    int64_t wall_ms;
    int64_t jumped_ms; /* sum of the magnitudes of all jumps */
    int64_t drift_ms;  /* sum of corrections too small to be detected */
    struct clock_history time;
    struct log_sim logs[LOGS];
};

/* ---- clocks --------------------------------------------------------------------------------- */

static void
check_clock(struct ages *a)
{
    int64_t jump_ms;
    clock_history_update(&a->time, a->wall_ms, a->boot_ms, &jump_ms);
}

static void
advance(struct ages *a, int64_t ms)
{
    a->boot_ms += ms;
    a->wall_ms += ms;
    a->sim->now_ms = a->boot_ms;
}

/**
 * Checks for a clock jump before computing a cutoff, as busd/storage/manager/clock_monitor.c does.
 */
static int64_t
cutoff_ms(struct ages *a, int64_t span_ms)
{
    check_clock(a);
    return clock_history_cutoff(&a->time, a->wall_ms, span_ms);
}

/** Returns the error in ages that undetected clock corrections can cause. */
static int64_t
slack_ms(const struct ages *a)
{
    return a->drift_ms;
}

static void
set_clock(struct ages *a)
{
    int64_t ms;
    check_clock(a);
    if (sim_chance(a->sim, 20)) {
        ms = sim_between(a->sim, -30000, 30000);
        a->drift_ms += ms < 0 ? -ms : ms;
    } else {
        ms = sim_between(a->sim, 2 * MINUTE_MS, 3 * DAY_MS);
        a->jumped_ms += ms;
        if (sim_chance(a->sim, 50) && a->wall_ms > 30 * DAY_MS)
            ms = -ms;
    }
    a->wall_ms += ms;
    sim_trace(a->sim, "the clock jumps by %" PRId64 " ms", ms);
}

/* ---- logs ----------------------------------------------------------------------------------- */

static void
close_segment(struct ages *a, struct log_sim *log)
{
    struct sim *sim = a->sim;
    if (log->count == SEGMENTS)
        return;
    struct segment *s = &log->segments[log->count++];
    *s = (struct segment){.base_offset = log->end_offset,
        .next_offset = log->end_offset + sim_between(sim, 1, 100),
        .bytes = sim_between(sim, 1, 1000),
        .first_timestamp = a->wall_ms,
        .first_true_ms = a->boot_ms};
    if (a->faulty && sim_chance(sim, 5))
        set_clock(a);
    advance(a, sim_between(sim, 0, 2 * HOUR_MS));
    s->max_timestamp = s->first_timestamp > a->wall_ms ? s->first_timestamp : a->wall_ms;
    s->closed_ms = a->wall_ms;
    s->newest_true_ms = a->boot_ms;
    if (sim_chance(sim, 5)) /* in the future: the file's age is used */
        s->max_timestamp += sim_between(sim, 2, 100000) * HOUR_MS;
    else if (sim_chance(sim, 3))
        s->max_timestamp = -1;
    else if (sim_chance(sim, 5)) {
        s->custom_timestamps = true;
        s->first_timestamp = s->max_timestamp = a->wall_ms - sim_between(sim, 0, 10 * DAY_MS);
    }
    log->end_offset = s->next_offset;
    /* Data that is not durable must not be touched. */
    if (!a->faulty || sim_chance(sim, 80))
        log->limit_offset = log->end_offset;
}

static int64_t
closed_bytes(const struct log_sim *log)
{
    int64_t bytes = 0;
    for (size_t i = 0; i < log->count; i++)
        bytes += log->segments[i].bytes;
    return bytes;
}

/* ---- retention ------------------------------------------------------------------------------ */

/** Returns true if the first segment may be deleted at the current true time. */
static bool
may_delete(const struct ages *a, const struct log_sim *log, int64_t total_bytes)
{
    const struct segment *s = &log->segments[0];
    if (s->next_offset > log->limit_offset)
        return false;
    if (s->next_offset <= log->start_offset)
        return true;
    if (!log->remove)
        return false;
    if (log->retention_bytes >= 0 && total_bytes - s->bytes >= log->retention_bytes)
        return true;
    return log->retention_ms >= 0 &&
           (s->custom_timestamps ||
               a->boot_ms - s->newest_true_ms + slack_ms(a) >= log->retention_ms);
}

static void
drop_first(struct log_sim *log)
{
    log->count--;
    memmove(&log->segments[0], &log->segments[1], log->count * sizeof log->segments[0]);
}

static void
retain(struct ages *a, struct log_sim *log)
{
    struct segment_stats segments[SEGMENTS];
    struct retention_policy config = {.delete_enabled = log->remove,
        .cutoff_ms = cutoff_ms(a, log->retention_ms),
        .retention_bytes = log->retention_bytes,
        .log_start_offset = log->start_offset,
        .limit_offset = log->limit_offset};
    for (size_t i = 0; i < log->count; i++)
        segments[i] = (struct segment_stats){.next_offset = log->segments[i].next_offset,
            .bytes = log->segments[i].bytes,
            .max_timestamp = log->segments[i].max_timestamp,
            .closed_ms = log->segments[i].closed_ms};
    size_t deleted =
        retention_count_deletable(&config, segments, log->count, closed_bytes(log) + 1);
    sim_must(a->sim, deleted <= log->count, "%zu of %zu segments are deleted", deleted, log->count);
    for (size_t i = 0; i < deleted && log->count > 0; i++) {
        const struct segment *s = &log->segments[0];
        sim_must(a->sim, may_delete(a, log, closed_bytes(log) + 1),
            "offsets %" PRId64 "-%" PRId64 " are deleted at an age of %" PRId64
            " h, but the retention is %" PRId64 " h",
            s->base_offset, s->next_offset, (a->boot_ms - s->newest_true_ms) / HOUR_MS,
            log->retention_ms / HOUR_MS);
        drop_first(log);
    }
}

/* ---- compaction ----------------------------------------------------------------------------- */

static struct cleanable_range
assess(struct ages *a, struct log_sim *log, bool requested)
{
    struct segment_stats segments[SEGMENTS];
    struct cleanable_range result;
    struct compaction_policy config = {.compact = log->compact,
        .requested = requested,
        .dirty_ratio = log->dirty_ratio,
        .min_lag_cutoff_ms = log->min_lag_ms > 0 ? cutoff_ms(a, log->min_lag_ms) : INT64_MAX,
        .max_lag_cutoff_ms = cutoff_ms(a, log->max_lag_ms),
        .clean_offset = log->clean_offset,
        .limit_offset = log->limit_offset};
    for (size_t i = 0; i < log->count; i++) {
        const struct segment *s = &log->segments[i];
        segments[i] = (struct segment_stats){.base_offset = s->base_offset,
            .next_offset = s->next_offset,
            .bytes = s->bytes,
            .first_timestamp = s->first_timestamp,
            .max_timestamp = s->max_timestamp,
            .closed_ms = s->closed_ms};
    }
    compaction_evaluate(&config, segments, log->count, &result);
    return result;
}

/** Returns true if the dirty ratio of the log up to `end_offset` exceeds the threshold. */
static bool
is_too_dirty(const struct log_sim *log, int64_t end_offset)
{
    int64_t all = 0, dirty = 0;
    for (size_t i = 0; i < log->count && log->segments[i].next_offset <= end_offset; i++) {
        all += log->segments[i].bytes;
        dirty += log->segments[i].next_offset > log->clean_offset ? log->segments[i].bytes : 0;
    }
    return (double)dirty > log->dirty_ratio * (double)all;
}

static void
check_result(const struct ages *a, const struct log_sim *log, const struct cleanable_range *result)
{
    sim_must(a->sim, !result->due || log->compact, "a log without compaction is compacted");
    sim_must(a->sim,
        result->end_offset <= log->limit_offset || result->end_offset == log->clean_offset,
        "compaction up to %" PRId64 ", beyond %" PRId64, result->end_offset, log->limit_offset);
    for (size_t i = 0; i < log->count; i++) {
        const struct segment *s = &log->segments[i];
        bool taken = s->next_offset > log->clean_offset && s->next_offset <= result->end_offset;
        sim_must(a->sim,
            !taken || s->custom_timestamps || log->min_lag_ms <= 0 ||
                a->boot_ms - s->newest_true_ms + slack_ms(a) >= log->min_lag_ms,
            "offsets %" PRId64 "-%" PRId64 " are compacted at an age of %" PRId64 " ms",
            s->base_offset, s->next_offset, a->boot_ms - s->newest_true_ms);
    }
}

/** Gives a new tombstone a delete horizon, or removes one whose horizon has passed. */
static void
process_tombstone(struct ages *a, struct log_sim *log)
{
    int64_t cutoff = cutoff_ms(a, log->delete_retention_ms);
    int64_t passed_ms = cutoff == INT64_MIN
                            ? INT64_MIN
                            : compaction_delete_horizon_ms(cutoff, log->delete_retention_ms);
    if (log->horizon_ms < 0) {
        log->horizon_ms = compaction_delete_horizon_ms(a->wall_ms, log->delete_retention_ms);
        log->marked_true_ms = a->boot_ms;
    } else if (log->horizon_ms <= passed_ms) {
        sim_must(a->sim, a->boot_ms - log->marked_true_ms + slack_ms(a) >= log->delete_retention_ms,
            "a tombstone is removed %" PRId64
            " ms after it was marked, but the retention is %" PRId64 " ms",
            a->boot_ms - log->marked_true_ms, log->delete_retention_ms);
        log->horizon_ms = -1;
    }
}

static void
compact(struct ages *a, struct log_sim *log, const struct cleanable_range *result)
{
    for (size_t i = 0; i < log->count; i++)
        if (log->segments[i].next_offset <= result->end_offset)
            log->segments[i].bytes = 1 + log->segments[i].bytes / 2;
    log->clean_offset = result->end_offset;
    process_tombstone(a, log);
}

/** Compacts the most urgent log. Returns true if one was due. */
static bool
clean(struct ages *a)
{
    struct log_sim *worst = NULL;
    struct cleanable_range best = {0};
    for (int i = 0; i < LOGS; i++) {
        struct log_sim *log = &a->logs[i];
        bool requested = a->faulty && sim_chance(a->sim, 2);
        struct cleanable_range result = assess(a, log, requested);
        check_result(a, log, &result);
        sim_must(a->sim,
            !result.due || requested || log->max_lag_ms < INT64_MAX ||
                is_too_dirty(log, result.end_offset),
            "log %d is compacted below its ratio", i);
        if (result.due && (!worst || result.priority > best.priority)) {
            worst = log;
            best = result;
        }
    }
    if (worst)
        compact(a, worst, &best);
    return worst != NULL;
}

/* ---- steps ----------------------------------------------------------------------------------- */

static void
step(struct ages *a)
{
    struct sim *sim = a->sim;
    struct log_sim *log = &a->logs[sim_pick(sim, LOGS)];
    switch (sim_pick(sim, 12)) {
    case 0:
        set_clock(a);
        return;
    case 1: /* busd is stopped, or the machine is suspended */
        advance(a, sim_between(sim, 0, 5 * DAY_MS));
        return;
    case 2:
        log->start_offset = sim_between(sim, log->start_offset, log->end_offset);
        return;
    case 3:
    case 4:
    case 5:
    case 6:
        close_segment(a, log);
        return;
    case 7:
    case 8:
        clean(a);
        return;
    case 9:
    case 10:
        retain(a, log);
        return;
    default:
        advance(a, sim_between(sim, 0, 3 * HOUR_MS));
        check_clock(a);
        return;
    }
}

static bool
may_stay_dirty(const struct log_sim *log)
{
    return log->clean_offset == log->end_offset || log->count == 0 ||
           (log->max_lag_ms == INT64_MAX && !is_too_dirty(log, log->end_offset));
}

/** With a stable clock, all expired data must be deleted and compaction must terminate. */
static void
run_to_completion(struct ages *a)
{
    int64_t longest_ms = 46 * DAY_MS + a->jumped_ms + a->drift_ms;
    a->faulty = false;
    for (int i = 0; i < LOGS; i++)
        a->logs[i].limit_offset = a->logs[i].end_offset;
    for (int64_t ms = 0; ms <= longest_ms; ms += DAY_MS) {
        advance(a, DAY_MS);
        check_clock(a);
    }
    int rounds = 0;
    while (!a->sim->failed && clean(a))
        sim_must(a->sim, ++rounds <= LOGS * SEGMENTS, "compaction never terminates");
    for (int i = 0; i < LOGS; i++) {
        struct log_sim *log = &a->logs[i];
        sim_must(a->sim, !log->compact || may_stay_dirty(log),
            "log %d stays dirty from %" PRId64 " to %" PRId64 " forever", i, log->clean_offset,
            log->end_offset);
        retain(a, log);
        sim_must(a->sim, !log->remove || log->retention_ms < 0 || log->count == 0,
            "log %d keeps %zu segments forever", i, log->count);
        for (int64_t ms = 0; log->horizon_ms >= 0 && ms <= 2 * longest_ms; ms += DAY_MS) {
            advance(a, DAY_MS);
            process_tombstone(a, log);
        }
        sim_must(a->sim, log->horizon_ms < 0, "a tombstone of log %d is never removed", i);
    }
}

static void
populate(struct ages *a)
{
    struct sim *sim = a->sim;
    for (int i = 0; i < LOGS; i++) {
        struct log_sim *log = &a->logs[i];
        log->remove = sim_chance(sim, 60);
        log->compact = !log->remove || sim_chance(sim, 30);
        log->retention_ms = sim_chance(sim, 80) ? sim_between(sim, HOUR_MS, 45 * DAY_MS) : -1;
        log->retention_bytes = sim_chance(sim, 30) ? sim_between(sim, 0, 10000) : -1;
        log->min_lag_ms = sim_chance(sim, 50) ? sim_between(sim, 0, 5 * DAY_MS) : 0;
        log->max_lag_ms = sim_chance(sim, 50) ? sim_between(sim, 0, 10 * DAY_MS) : INT64_MAX;
        log->delete_retention_ms = sim_between(sim, 0, 5 * DAY_MS);
        log->dirty_ratio = sim_chance(sim, 50) ? 0 : 0.5;
        log->horizon_ms = -1;
    }
}

static void
run(struct sim *sim)
{
    struct ages *a = calloc(1, sizeof *a);
    if (!a) {
        sim_must(sim, false, "out of memory");
        return;
    }
    a->sim = sim;
    a->faulty = true;
    a->boot_ms = 1000;
    a->wall_ms = INT64_C(1700000000000);
    clock_history_init(&a->time);
    check_clock(a);
    populate(a);
    for (; !sim->failed && sim->step < sim->steps; sim->step++)
        step(a);
    run_to_completion(a);
    free(a);
}

const struct sim_model sim_ages = {
    .name = "ages",
    .invariant = "despite clock jumps, nothing is removed early and all expired data is removed",
    .steps = 1000,
    .seeds = 300,
    .run = run,
};
