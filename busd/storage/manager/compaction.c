/* SPDX-License-Identifier: Apache-2.0
 * The maintenance thread's side of compaction: selects a log, hands the job to the cleaner,
 * installs the new segments and records the result.
 *
 * A broker has at most one job, and its phase says which thread owns it (cleaner/job.h):
 *
 *     SELECTED             -> READING     no other log is a better candidate
 *     READING, REWRITING   -> INSTALLING  the cleaner has written a new segment
 *     INSTALLING           -> REWRITING   maintenance has swapped that segment in
 *     READING, REWRITING   -> FINISHED    nothing is left, or the cleaner has failed
 *
 * Maintenance frees a job that is FINISHED, or whose swap has failed. A job that was detached from
 * its log, as by a close or a truncation, is freed without a result. See docs/design/storage.md.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "storage/cleaner/compaction_policy.h"
#include "storage/cleaner/filter.h"
#include "storage/cleaner/job.h"
#include "storage/log/checkpoint.h"
#include "storage/log/compaction_private.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/preallocate.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions.h"
#include "storage/log/transactions_internal.h"
#include "storage/manager/manager_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* ---- creating a job -------------------------------------------------------------------------- */

static int
copy_sources(struct cleaner_job *job, const struct cleanup_snapshot *snapshot)
{
    const struct segment_stats *segments = snapshot->log.segments;
    size_t count = 0;
    while (count < snapshot->log.count && segments[count].next_offset <= job->dirty_offset)
        count++;

    job->sources = calloc(count > 0 ? count : 1, sizeof *job->sources);
    if (!job->sources)
        return err_no_memory();
    job->source_count = count;

    /* The job reads the dirty segments for the offset map, and then all segments to rewrite
     * them. */
    for (size_t i = 0; i < count; i++) {
        job->sources[i] = (struct cleaner_source){.base_offset = segments[i].base_offset,
            .next_offset = segments[i].next_offset,
            .bytes = segments[i].bytes,
            .is_loss = segments[i].is_loss};
        job->bytes_before += segments[i].bytes;
        if (segments[i].next_offset > job->clean_offset)
            job->bytes_total += segments[i].bytes;
    }
    job->bytes_total += job->bytes_before;
    return 0;
}

static int
open_dir(struct cleaner_job *job, const struct log *log)
{
    job->dir_fd = open(log->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (job->dir_fd < 0)
        return err_sys(errno, "cannot open directory %s", log->dir);
    snprintf(job->path, sizeof job->path, "/proc/self/fd/%d", job->dir_fd);
    snprintf(job->name, sizeof job->name, "%s", log->name);
    return 0;
}

/* Requires log->mutex. */
static void
fill_settings(
    struct cleaner_job *job, const struct log *log, const struct maintenance_config *config)
{
    MUST_HOLD(&log->mutex);

    bool memory = log->in_memory;
    job->sync = !memory;
    memcpy(job->caller, log->solo.caller, sizeof job->caller);
    job->index_interval_bytes = log->options.index_interval_bytes;
    job->segment_bytes = log_roll_bytes(log);
    job->map_bytes = config->dedupe_bytes;
    job->max_rate = config->bytes_per_second_max > 0 ? config->bytes_per_second_max : INT64_MAX;
    job->busy_rate = config->busy_bytes_per_second;
    job->throttler = &log->manager->throttler;
    job->stop = &log->manager->stopping;
    job->signals = &log->manager->cleaner_signals;
}

static void
fill_ages(struct cleaner_filter *filter, const struct age_clock *clock,
    const struct cleanup_snapshot *snapshot, const struct maintenance_config *config)
{
    int64_t retention_ms = snapshot->cleanup.delete_retention_ms;
    filter->now_ms = age_now(clock).now_ms;
    filter->horizon_ms = compaction_delete_horizon_ms(filter->now_ms, retention_ms);
    filter->tombstone_offset =
        arrivals_offset(&snapshot->arrivals, age_cutoff(clock, retention_ms));
    filter->producer_offset =
        arrivals_offset(&snapshot->arrivals, age_cutoff(clock, config->producer_expiration_ms));
}

static int
job_new(struct log *log, const struct cleanup_snapshot *snapshot,
    const struct cleanable_range *cleanable, struct cleaner_job **job)
{
    *job = NULL;
    struct cleaner_job *new_job = calloc(1, sizeof *new_job);
    if (!new_job)
        return err_no_memory();

    new_job->log = log;
    new_job->dir_fd = -1;
    new_job->clean_offset = snapshot->log.clean_offset;
    new_job->requested = snapshot->requested;
    new_job->requested_offset = snapshot->requested_offset;
    new_job->skipped_offset = snapshot->left_offset;
    new_job->dirty_offset = cleanable->end_offset;
    cleaner_filter_init(&new_job->filter);
    new_job->filter.txns.start_offset = snapshot->log.log_start_offset;

    int rc = copy_sources(new_job, snapshot);
    if (rc == 0)
        rc = open_dir(new_job, log);
    if (rc == 0)
        rc = log_each_aborted_txn(log, snapshot->log.log_start_offset, new_job->dirty_offset,
            txn_filter_add, &new_job->filter.txns);

    if (rc < 0)
        cleaner_job_free(&new_job);
    else
        *job = new_job;
    return rc;
}

/* ---- selecting a log ------------------------------------------------------------------------- */

enum { FAILURE_BACKOFF_MS = 60000 }; /* other logs take precedence for this long */

/* Replaces a higher min.cleanable.dirty.ratio while space is short. */
static const double short_dirty_ratio = 1.0 / 16;

struct selection {
    struct log_manager *manager;
    struct maintenance_config config;
    bool in_backoff; /* the best candidate so far failed recently */
    double priority; /* of the best candidate so far */
};

/*
 * Returns the offset up to which segments may be rewritten. They must lie before the checkpoint, so
 * that recovery never scans them. On a replica, only a committed record may replace an older one: a
 * record that is merely below the high watermark can be lost when all replicas lose power.
 */
static int64_t
cleanable_limit(struct log *log)
{
    struct log_checkpoint checkpoint = log_get_checkpoint(log);
    int64_t limit = checkpoint.generation > 0 ? checkpoint.segment_base : 0;

    pthread_mutex_lock(&log->mutex);
    if (log_is_replicated(log) && log->replicated_offset < limit)
        limit = log->replicated_offset;

    /* Compaction also stops at the transaction checkpoint. Counting that here makes a requested
     * compaction wait for the next save. If saves fail, the request would wait for ever, so it then
     * goes ahead as far as txns_cleanable_offset() allows. */
    limit = min_i64(limit, txns_awaiting_save_offset(log));

    pthread_mutex_unlock(&log->mutex);
    return limit;
}

/*
 * Returns true if the log's last compaction has failed recently, and none is requested. Such a log
 * ranks below all others, because the cause may persist, and it would then starve them.
 */
static bool
is_in_backoff(struct log *log, const struct cleanup_snapshot *snapshot)
{
    pthread_mutex_lock(&log->mutex);
    int64_t failed_ms = log->cleaner->failed_ms;
    pthread_mutex_unlock(&log->mutex);
    return !snapshot->requested && failed_ms > 0 &&
           clock_mono_ms() - failed_ms < FAILURE_BACKOFF_MS;
}

/* Replaces the selected job with a job for this log. */
static void
select_log(struct selection *selection, struct log *log, const struct cleanup_snapshot *snapshot,
    const struct cleanable_range *cleanable)
{
    struct log_manager *manager = selection->manager;
    struct cleaner_job *job;
    if (job_new(log, snapshot, cleanable, &job) < 0) {
        trace(TRACE_ERROR, "%s: cannot start compaction: %s", log->name, err_text());
        return;
    }

    fill_ages(&job->filter, &manager->options.clock, snapshot, &selection->config);

    pthread_mutex_lock(&log->mutex);
    fill_settings(job, log, &selection->config);

    /* A follower that is copying this log must still get the tombstones and markers it lacks. */
    job->filter.tombstone_offset = min_i64(job->filter.tombstone_offset, log->cleaner->purge_limit);
    pthread_mutex_unlock(&log->mutex);

    selection->in_backoff = is_in_backoff(log, snapshot);
    selection->priority = cleanable->priority;

    pthread_mutex_lock(&manager->job_lock);
    cleaner_job_free(&manager->job);
    manager->job = job;
    pthread_mutex_unlock(&manager->job_lock);
}

/* Returns true if `offset` covers the requested range, or there is no request. */
static bool
covers_request(const struct cleanup_snapshot *snapshot, int64_t offset)
{
    return !snapshot->requested || snapshot->requested_offset <= snapshot->log.log_start_offset ||
           snapshot->requested_offset <= offset;
}

/* Returns the offset up to which segments are closed and indexed. */
static int64_t
indexed_offset(const struct cleanup_snapshot *snapshot)
{
    size_t count = snapshot->log.count;
    return count > 0 ? snapshot->log.segments[count - 1].next_offset : 0;
}

/*
 * Has the next maintenance pass select again. Once the requested range is `indexed`, only the
 * checkpoint is missing. The flusher is then woken, once for each request, so that the client need
 * not wait for the flush interval.
 */
static void
retry_selection(struct log *log, bool indexed)
{
    const struct log_manager_options *options = &log->manager->options;
    pthread_mutex_lock(&log->mutex);
    bool wake_flusher = indexed && log->cleaner->needs_flush;
    log->cleaner->needs_flush = log->cleaner->needs_flush && !wake_flusher;
    pthread_mutex_unlock(&log->mutex);

    /* Release: pairs with compaction_schedule(). */
    atomic_store_explicit(&log->manager->compaction_requested, true, memory_order_release);
    if (wake_flusher && options->wake_flusher)
        options->wake_flusher(options->context);
}

static void
record_evaluation(struct log *log, const struct cleanup_snapshot *snapshot,
    const struct cleanable_range *cleanable)
{
    int64_t all = cleanable->clean_bytes + cleanable->dirty_bytes;
    pthread_mutex_lock(&log->mutex);
    log->cleaner->dirty_ratio = all > 0 ? (double)cleanable->dirty_bytes / (double)all : 0;

    /* If nothing can be compacted, a request is complete without a job. */
    if (!cleanable->due && snapshot->requested)
        log->cleaner->requested = false;
    if (!cleanable->due)
        log->cleaner->needs_another_pass = false;
    pthread_mutex_unlock(&log->mutex);
}

static bool
is_better(
    const struct selection *selection, const struct cleanable_range *cleanable, bool in_backoff)
{
    return in_backoff == selection->in_backoff ? cleanable->priority > selection->priority
                                               : selection->in_backoff;
}

static struct cleanable_range
find_range(
    const struct age_clock *clock, const struct cleanup_config *rules, const struct log_stats *log)
{
    struct compaction_policy limits = {.compact = rules->compact,
        .requested = log->requested,
        .dirty_ratio = rules->dirty_ratio,
        .min_lag_cutoff_ms =
            rules->min_lag_ms > 0 ? age_cutoff(clock, rules->min_lag_ms) : INT64_MAX,
        .max_lag_cutoff_ms = age_cutoff(clock, rules->max_lag_ms),
        .clean_offset = log->clean_offset,
        .limit_offset = log->limit_offset};
    struct cleanable_range range;
    compaction_evaluate(&limits, log->segments, log->count, &range);
    return range;
}

static void
evaluate_log(struct selection *selection, struct log *log)
{
    struct cleanup_snapshot snapshot;
    struct cleanable_range cleanable = {0};
    if (log_cleanup_snapshot(log, &snapshot) < 0)
        return;

    snapshot.log.limit_offset = cleanable_limit(log);
    if (log_space_is_short(log) && snapshot.cleanup.dirty_ratio > short_dirty_ratio)
        snapshot.cleanup.dirty_ratio = short_dirty_ratio;

    /* A requested compaction must cover all records up to the request, so it waits until those are
     * in closed, indexed segments before the checkpoints. */
    bool indexed = covers_request(&snapshot, indexed_offset(&snapshot));
    if (indexed && covers_request(&snapshot, snapshot.log.limit_offset)) {
        /* An open transaction limits the range too. That limit is applied only here, so that a
         * request does not wait for the transaction to end. */
        pthread_mutex_lock(&log->mutex);
        snapshot.log.limit_offset = min_i64(snapshot.log.limit_offset, txns_cleanable_offset(log));
        pthread_mutex_unlock(&log->mutex);
        cleanable = find_range(&log->manager->options.clock, &snapshot.cleanup, &snapshot.log);
        record_evaluation(log, &snapshot, &cleanable);

        if (cleanable.due && is_better(selection, &cleanable, is_in_backoff(log, &snapshot))) {
            /* Compaction keeps only a producer's last batch, so save the producer state first. */
            int rc = producer_scan_before_compaction(log, cleanable.end_offset);
            if (rc == 0)
                select_log(selection, log, &snapshot, &cleanable);
            else if (rc == PRODUCER_SCAN_MORE)
                retry_selection(log, indexed);
        }
    } else {
        retry_selection(log, indexed);
    }

    free(snapshot.segments);
}

static int
not_compacted_error(const struct log *log)
{
    return err_set(BUS_ERR_POLICY_VIOLATION,
        "cannot compact %s: its cleanup.policy does not include compact", log->name);
}

/* Returns 0, or the error that prevents a requested compaction. Requires log->mutex. */
static int
check_can_compact(struct log *log)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    if (!log->options.cleanup.compact)
        return not_compacted_error(log);

    int rc = segment_swap_check_failure(log);
    if (rc == 0)
        rc = log_tail(log, &tail);
    if (rc < 0)
        return rc;
    if (tail.state == SHM_STATE_OFFLINE)
        return err_set(BUS_ERR_PARTITION_OFFLINE,
            "the partition is offline after a failed flush; see the busd log");

    /* The active segment cannot be rolled without a spare. */
    bool closed = segments_active(log)->base_offset >= log->cleaner->requested_offset;
    if (!closed && prealloc_has_failed(log) && !log->spare)
        return prealloc_full_error(log);
    return 0;
}

/* Fails a request that cannot be served, so that the client stops waiting. Requires log->mutex. */
static void
fail_impossible_request(struct log *log)
{
    MUST_HOLD(&log->mutex);

    struct cleaner_state *state = log->cleaner;
    if (!state->requested || check_can_compact(log) == 0)
        return;

    state->requested = false;
    state->ended_ms = clock_wall_ms();
    err_save(state->failure, sizeof state->failure);
}

static void
set_urgent(struct log_manager *manager, bool urgent)
{
    /* Relaxed: affects only the cleaner's throttling. */
    atomic_store_explicit(&manager->cleaner_signals.urgent, urgent, memory_order_relaxed);
}

/* Makes the log the selection if its compaction is due, and ranks above the best so far. */
static void
visit_log(void *context, struct log *log)
{
    struct selection *selection = context;
    pthread_mutex_lock(&log->maintenance_lock);
    pthread_mutex_lock(&log->mutex);
    fail_impossible_request(log);
    /* A client waits for whichever job runs first, so that job must not be throttled. */
    if (log->cleaner->requested)
        set_urgent(log->manager, true);

    bool candidate = log->options.cleanup.compact && log->cleaner->swap.base_offset < 0 &&
                     log->generation && !log->corrupt;
    pthread_mutex_unlock(&log->mutex);

    if (candidate)
        evaluate_log(selection, log);
    pthread_mutex_unlock(&log->maintenance_lock);
}

/* Hands the selected job to the cleaner. */
static void
start_selected_job(struct log_manager *manager)
{
    const struct log_manager_options *options = &manager->options;
    pthread_mutex_lock(&manager->job_lock);
    struct cleaner_job *job = manager->job;
    /* The log may have been closed since it was selected. */
    if (job && !job->log)
        cleaner_job_free(&manager->job);
    else if (job)
        job->phase = CLEANER_READING;
    pthread_mutex_unlock(&manager->job_lock);

    if (job && options->wake_cleaner)
        options->wake_cleaner(options->context);
}

void
compaction_schedule(struct log_manager *manager)
{
    /* Start with the lowest rank, so that any log that is due is better. */
    struct selection selection = {.manager = manager, .in_backoff = true, .priority = -1};
    int64_t now_ms = clock_mono_ms();

    pthread_mutex_lock(&manager->mutex);
    selection.config = manager->config;
    pthread_mutex_unlock(&manager->mutex);
    pthread_mutex_lock(&manager->job_lock);
    bool busy = manager->job != NULL;
    pthread_mutex_unlock(&manager->job_lock);

    if (busy || !selection.config.cleaner_enabled ||
        atomic_load_explicit(&manager->stopping, memory_order_relaxed))
        return;

    /* Acq_rel: pairs with the release stores to compaction_requested in this file. */
    bool requested =
        atomic_exchange_explicit(&manager->compaction_requested, false, memory_order_acq_rel);
    if (!requested && now_ms < manager->next_selection_ms)
        return;
    if (__builtin_add_overflow(now_ms, selection.config.backoff_ms, &manager->next_selection_ms))
        manager->next_selection_ms = INT64_MAX;

    set_urgent(manager, false);
    log_manager_for_each(manager, visit_log, &selection);
    start_selected_job(manager);
}

void
compaction_record_append(struct log *log, int64_t bytes)
{
    MUST_HOLD(&log->mutex);

    struct cleaner_signals *signals = &log->manager->cleaner_signals;
    atomic_store_explicit(&signals->appended_ms, clock_mono_ms(), memory_order_relaxed);
    if (log->options.cleanup.compact)
        atomic_fetch_add_explicit(&signals->compacted_bytes, bytes, memory_order_relaxed);
}

/* ---- finishing a job ------------------------------------------------------------------------- */

bool
compaction_needs_maintenance(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->job_lock);
    const struct cleaner_job *job = manager->job;
    bool pending = job && job->log == log &&
                   (job->phase == CLEANER_INSTALLING || job->phase == CLEANER_FINISHED);
    pthread_mutex_unlock(&manager->job_lock);
    return pending;
}

void
compaction_cancel(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->job_lock);
    if (manager->job && manager->job->log == log)
        /* Relaxed: the flag guards no other data. */
        atomic_store_explicit(&manager->job->cancelled, true, memory_order_relaxed);
    pthread_mutex_unlock(&manager->job_lock);
}

static void
report_result(const struct cleaner_job *job)
{
    /* A job that retention has overtaken, or that was interrupted, has not failed. */
    bool quiet =
        job->result == -BUS_ERR_RESOURCE_NOT_FOUND || job->result == -BUS_ERR_DAEMON_UNAVAILABLE;
    if (job->result < 0 && !quiet)
        trace(TRACE_ERROR, "%s: compaction failed; the original segments are kept: %s", job->name,
            job->error_text);

    if (job->result == 0)
        trace(TRACE_INFO,
            "%s: compacted up to offset %" PRId64 " in %" PRId64 " ms: %" PRId64 " -> %" PRId64
            " bytes, %" PRId64 " records removed",
            job->name, job->map_end_offset, (clock_mono_ns() - job->start_ns) / NS_PER_MS,
            job->bytes_before, job->bytes_after, job->filter.dropped);
}

/* Returns the size of the closed segments up to `offset`. Requires log->mutex. */
static int64_t
bytes_up_to(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    int64_t bytes = 0, end;
    for (size_t i = 0; i + 1 < log->count && log->segments[i]->next_offset <= offset; i++)
        if (segment_end(log, log->segments[i], &end) == 0)
            bytes += end;
    return bytes;
}

/* A source that retention has deleted cannot return, so no later run has to allow for it. */
static void
unskip_deleted_sources(const struct log *log, struct cleaner_job *job)
{
    for (size_t i = 0; i < job->source_count && log->count > 0; i++)
        if (job->sources[i].base_offset < log->segments[0]->base_offset)
            job->sources[i].skipped = false;
}

/* Has readers and the scrubber verify the segments that the cleaner found corrupt. */
static void
report_skipped_segments(struct log *log, const struct cleaner_job *job)
{
    for (size_t i = 0; i < job->source_count; i++) {
        int64_t base_offset = job->sources[i].base_offset;
        if (!job->sources[i].skipped || log->count == 0)
            continue;

        struct segment *segment = log->segments[segments_find(log, base_offset)];
        segment->verified = (struct range_set){0};
        log_report_corruption(log, segment, INT64_MAX);
    }
}

/*
 * Records the oldest skipped segment, or -1. If a previously skipped segment is readable now, it
 * must be compacted against all later keys, so the log becomes dirty from there. It may have been
 * merged or deleted since; in the latter case the next segment takes its place.
 */
static void
update_skipped_offset(struct cleaner_state *state, const struct cleaner_job *job)
{
    MUST(job->result == 0);
    int64_t previous = state->skipped_offset, skipped = -1;
    const struct cleaner_source *recovered = NULL;
    /* Going backwards, find the oldest source that this run has skipped, and the source that now
     * holds the previously skipped offset. */
    for (size_t i = job->source_count; i > 0; i--) {
        const struct cleaner_source *source = &job->sources[i - 1];
        if (source->skipped)
            skipped = source->base_offset;
        if (previous >= 0 && source->next_offset > previous)
            recovered = source;
    }

    state->skipped_offset = skipped;
    if (!recovered || recovered->skipped)
        return;

    if (previous < recovered->base_offset)
        previous = recovered->base_offset;
    if (previous >= job->map_end_offset) { /* this run did not get that far */
        state->skipped_offset = skipped >= 0 && skipped < previous ? skipped : previous;
        return;
    }

    state->clean_offset = previous;
    state->needs_another_pass = true;
}

/* A pass that continues the previous one adds to its totals. */
static void
update_totals(struct cleaner_state *state, const struct cleaner_job *job)
{
    int64_t freed = state->needs_another_pass ? state->bytes_before - state->bytes_after : 0;
    state->bytes_before = freed + job->bytes_before;
    state->bytes_after = job->bytes_after;
    state->dropped = (state->needs_another_pass ? state->dropped : 0) + job->filter.dropped;
}

static void
record_result(struct log *log, struct cleaner_job *job)
{
    struct cleaner_state *state = log->cleaner;
    pthread_mutex_lock(&log->mutex);

    /* The request stays open if the keys did not fit in the map, or if a later request covers more.
     */
    bool is_done =
        job->result < 0 || (!job->map_full && state->requested_offset <= job->requested_offset);
    state->requested = state->requested && !(job->requested && is_done);

    job->bytes_after = bytes_up_to(log, job->dirty_offset);
    unskip_deleted_sources(log, job);
    report_skipped_segments(log, job);

    if (job->result == 0) {
        state->clean_offset = job->map_end_offset;
        state->runs++;
        state->shortage.freed_bytes += job->bytes_before - job->bytes_after;
        state->shortage.next_horizon_ms = job->filter.next_horizon_ms;
        update_totals(state, job);
        state->needs_another_pass = job->map_full;
        update_skipped_offset(state, job);
        /* A skipped segment still has its aborted records, so their index entries must stay. */
        int64_t skipped_offset = state->skipped_offset >= 0 ? state->skipped_offset : INT64_MAX;
        txns_compacted(log, min_i64(job->map_end_offset, skipped_offset));
    }

    state->failed_ms = job->result < 0 ? clock_mono_ms() : 0;
    state->ended_ms = clock_wall_ms();
    memcpy(state->failure, job->error_text, sizeof state->failure);
    pthread_mutex_unlock(&log->mutex);
}

static int
finish_job(struct log *log, struct cleaner_job *job)
{
    struct log_manager *manager = log->manager;
    record_result(log, job);
    int rc = job->result == 0 ? cleaner_state_save(log) : 0;
    report_result(job);

    /* Check for more work at once. A failed background job is retried only after a backoff. */
    if (job->requested || job->result == 0)
        /* Release: pairs with compaction_schedule(). */
        atomic_store_explicit(&manager->compaction_requested, true, memory_order_release);

    pthread_mutex_lock(&manager->job_lock);
    cleaner_job_free(&manager->job);
    pthread_mutex_unlock(&manager->job_lock);
    log_wake_maintenance(log);
    return rc;
}

/*
 * Retention may have deleted the oldest sources. If so, discards the new segment, resumes the job
 * after them and returns true.
 */
static bool
skip_deleted_sources(struct log *log, struct cleaner_job *job)
{
    const struct cleaner_group *group = &job->group;
    pthread_mutex_lock(&log->mutex);
    int64_t oldest = log->count > 0 ? log->segments[0]->base_offset : 0;
    pthread_mutex_unlock(&log->mutex);

    size_t at = group->first;
    while (at < job->source_count && job->sources[at].base_offset < oldest)
        at++;
    if (at == group->first)
        return false;

    segment_swap_discard(log);
    job->group.end = at;
    return true;
}

static int
install_and_resume(struct log *log, struct cleaner_job *job)
{
    MUST(job->phase == CLEANER_INSTALLING);
    struct log_manager *manager = log->manager;
    int rc = skip_deleted_sources(log, job) ? 0 : segment_swap_install(log, job);
    if (rc < 0) {
        job->result = rc;
        err_save(job->error_text, sizeof job->error_text);
        return finish_job(log, job);
    }

    /* The swap has freed space, and the next one may too, so writers should keep waiting. */
    if (log_space_is_short(log))
        prealloc_expect_space(log);

    pthread_mutex_lock(&manager->job_lock);
    job->next_source = job->group.end;
    job->phase = CLEANER_REWRITING;
    pthread_mutex_unlock(&manager->job_lock);
    if (manager->options.wake_cleaner)
        manager->options.wake_cleaner(manager->options.context);
    return 0;
}

int
compaction_maintain(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    int rc = segment_swap_finish(log);
    if (rc < 0 || !compaction_needs_maintenance(log))
        return rc;

    /* The maintenance thread owns the job in this phase, and the log is pinned. */
    struct cleaner_job *job = log->manager->job;
    return job->phase == CLEANER_INSTALLING ? install_and_resume(log, job) : finish_job(log, job);
}

/* ---- queries --------------------------------------------------------------------------------- */

bool
compaction_is_requested(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->cleaner->requested;
}

bool
compaction_needs_roll(struct log *log)
{
    MUST_HOLD(&log->mutex);

    const struct cleaner_state *state = log->cleaner;
    if (state->requested && segments_active(log)->base_offset < state->requested_offset)
        return true;

    /* Coordinators load snapshots, so hardly any reader starts at the beginning of the state log.
     * Compacting it early would only wear the disk. */
    if (!log->options.cleanup.compact || log->options.is_state_log)
        return false;

    /* By default, a segment stays active for a gigabyte or a week, and a new reader of a few keys
     * would have to read all their updates. So roll once most of the log is in the active segment.
     * If keys never repeat, each such roll doubles the log, so there are only a few of them. */
    return log->end_position > CLEANER_LARGE_SEGMENT_BYTES &&
           log->end_position > bytes_up_to(log, INT64_MAX);
}

bool
compaction_has_failed(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->options.cleanup.compact && log->cleaner->failure[0] != '\0';
}

void
compaction_fill_snapshot(const struct log *log, struct cleanup_snapshot *snapshot)
{
    MUST_HOLD(&log->mutex);

    const struct cleaner_state *state = log->cleaner;
    snapshot->requested = state->requested;
    snapshot->requested_offset = state->requested_offset;
    snapshot->left_offset = state->skipped_offset;
    snapshot->log.clean_offset = state->clean_offset;
    snapshot->log.requested = state->requested || state->needs_another_pass;
}

/* ---- public interface ------------------------------------------------------------------------ */

void
log_manager_configure(struct log_manager *manager, const struct maintenance_config *config)
{
    pthread_mutex_lock(&manager->mutex);
    manager->config = *config;
    pthread_mutex_unlock(&manager->mutex);
    space_set_limit(&manager->space, config->data_max_bytes);
}

bool
log_manager_compact(struct log_manager *manager)
{
    pthread_mutex_lock(&manager->job_lock);
    struct cleaner_job *job = manager->job;
    bool dropped = job && !job->log;
    bool runs =
        job && job->log && (job->phase == CLEANER_READING || job->phase == CLEANER_REWRITING);
    if (dropped)
        cleaner_job_free(&manager->job);
    pthread_mutex_unlock(&manager->job_lock);
    if (!runs)
        return dropped;

    enum cleaner_phase next = cleaner_job_run(job);

    /* The cleaner has held no lock, so the log may have been closed in the meantime. */
    pthread_mutex_lock(&manager->job_lock);
    job->phase = next;
    if (!job->log)
        cleaner_job_free(&manager->job);
    pthread_mutex_unlock(&manager->job_lock);

    if (manager->options.wake_maintenance)
        manager->options.wake_maintenance(manager->options.context);
    return true;
}

void
log_manager_stop_cleanup(struct log_manager *manager)
{
    /* Relaxed: the flag guards no other data. */
    atomic_store_explicit(&manager->stopping, true, memory_order_relaxed);
}

int
log_request_compaction(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    struct shm_tail tail;
    bool compact = log->options.cleanup.compact;
    if (compact)
        (void)log_tail(log, &tail);
    log->cleaner->requested = log->cleaner->needs_flush = compact;
    log->cleaner->requested_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);
    if (!compact)
        return not_compacted_error(log);

    set_urgent(log->manager, true);
    /* Release: pairs with compaction_schedule(). */
    atomic_store_explicit(&log->manager->compaction_requested, true, memory_order_release);
    log_wake_maintenance(log);
    return 0;
}

static void
add_progress(struct log *log, struct log_compaction_status *status)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->job_lock);
    struct cleaner_job *job = manager->job;
    if (job && job->log == log && job->phase != CLEANER_SELECTED) {
        bool reading = job->phase == CLEANER_READING;
        status->state = reading ? LOG_COMPACTION_READING : LOG_COMPACTION_REWRITING;
        /* Relaxed: used only for progress reports. */
        status->bytes_done = atomic_load_explicit(&job->bytes_done, memory_order_relaxed);
        status->bytes_total = atomic_load_explicit(&job->bytes_total, memory_order_relaxed);
    }
    pthread_mutex_unlock(&manager->job_lock);
}

void
log_compaction_status(struct log *log, struct log_compaction_status *status)
{
    pthread_mutex_lock(&log->mutex);
    const struct cleaner_state *state = log->cleaner;
    *status = (struct log_compaction_status){
        .state = state->requested ? LOG_COMPACTION_REQUESTED : LOG_COMPACTION_IDLE,
        .clean_offset = state->clean_offset,
        .dirty_ratio = state->dirty_ratio,
        .runs = state->runs,
        .ended_ms = state->ended_ms,
        .bytes_before = state->bytes_before,
        .bytes_after = state->bytes_after,
        .records_dropped = state->dropped};
    memcpy(status->failure, state->failure, sizeof status->failure);
    pthread_mutex_unlock(&log->mutex);

    add_progress(log, status);
}
