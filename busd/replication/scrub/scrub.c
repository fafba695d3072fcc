/* SPDX-License-Identifier: Apache-2.0
 * The scrubber: decides which replica is verified next, and has a thread of its own read it. It
 * does one step or one repair at a time.
 *
 *   idle        `replica` is NULL; choose_step() starts a step of the most urgent scan
 *   reading     `job` runs on the thread; if it finds corruption, a repair follows
 *   repairing   repair.c queries the other replicas, until it calls scrub_end_repair()
 *
 * Each scan keeps its cursor in its replica, so scrub_abort() can make the scrubber idle at any
 * time. A replica with corruption that is not repaired always has an active SCAN_RETRY. Nothing is
 * stored: after a restart, the corruption is found again. See docs/design/replication.md.
 */
#include "replication/scrub/scrub.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/err.h"
#include "replication/component.h"
#include "replication/replica_state.h"
#include "replication/roles.h"
#include "replication/scrub/repair.h"
#include "runtime/async_job.h"
#include "runtime/worker.h"

#include <stdlib.h>

enum {
    FIRST_PASS_MS = 300000, /* after a start, when the broker has probably caught up */
    RETRY_MIN_MS = 500,
    RETRY_MAX_MS = 60000,
    INTACT_MS = 2 * RETRY_MAX_MS, /* so that the requester's next attempt sees the result */
    JOBS_MAX = 1024,              /* cancelled steps stay queued behind a slow one */
};

struct scrub_job {
    struct async_job job;
    struct scrub_step step;
    int result;
};

static void
start_scan(struct scan *scan, struct scrub_cursor cursor, int64_t end_offset, int64_t due_ms)
{
    *scan = (struct scan){
        .is_active = true, .cursor = cursor, .end_offset = end_offset, .due_ms = due_ms};
}

void
scrub_abort(struct replica *replica)
{
    struct scrubber *s = &replica->owner->scrubber;
    if (s->replica != replica)
        return;
    if (s->job)
        async_job_release(&s->job->job);
    s->job = NULL;
    s->replica = NULL;
    s->repair = (struct repair){0};
}

void
scrub_reset(struct replica *replica)
{
    scrub_abort(replica);
    replica->health = (struct replica_health){.since_ms = replication_now_ms(replica->owner)};
}

bool
scrub_has_failed_at(const struct replica *replica, int64_t offset)
{
    return offset >= replica->health.failed_at.offset && offset < replica->health.failed_end_offset;
}

void
scrub_request_check(struct replica *replica, int64_t offset)
{
    struct replica_health *health = &replica->health;
    if (health->scans[SCAN_CHECK].is_active)
        return;

    /* A blocked stream reports the same offset again and again. Start at the known position of that
     * corruption, or each check would read the segment from its start. */
    bool is_known = health->failed_end_offset > 0 && offset >= health->failure.start.offset &&
                    offset < health->failure.end_offset;
    start_scan(&health->scans[SCAN_CHECK],
        is_known ? health->failure.start : (struct scrub_cursor){.offset = offset}, offset + 1, 0);
    task_wake(&replica->owner->scrubber.task);
}

/* ---- passes that other replicas request ------------------------------------------------------ */

bool
scrub_is_intact(const struct replica *replica)
{
    return replication_now_ms(replica->owner) < replica->health.intact_until_ms;
}

static void
start_pass(struct replica *replica, int64_t due_ms)
{
    struct replica_health *health = &replica->health;
    start_scan(&health->scans[SCAN_PASS], (struct scrub_cursor){0}, -1, due_ms);
    health->since_ms = replication_now_ms(replica->owner);
    health->pass = PASS_STARTED;
}

void
scrub_request_pass(struct replica *replica)
{
    struct scrubber *s = &replica->owner->scrubber;
    if (replica->health.pass == PASS_REQUESTED || scrub_is_intact(replica))
        return;

    /* A periodic pass may have read the first segments long ago, so start from the beginning. */
    if (s->kind == SCAN_PASS)
        scrub_abort(replica);
    start_pass(replica, 0);
    replica->health.pass = PASS_REQUESTED;
    task_wake(&s->task);
}

/* ---- results --------------------------------------------------------------------------------- */

static void
schedule_retry(struct replica *replica)
{
    struct replica_health *health = &replica->health;
    health->backoff_ms = backoff_next(health->backoff_ms, RETRY_MIN_MS, RETRY_MAX_MS);
    start_scan(&health->scans[SCAN_RETRY], health->failed_at, health->failed_end_offset,
        replication_now_ms(replica->owner) + health->backoff_ms);
}

void
scrub_retry_repairs(struct replication *r)
{
    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next)
        replica->health.backoff_ms = replica->health.scans[SCAN_RETRY].due_ms = 0;
}

static void
finish_scan(struct replica *replica, enum scan_kind kind)
{
    struct replica_health *health = &replica->health;
    struct scan *scan = &health->scans[kind];
    scan->is_active = false;

    if (kind == SCAN_RETRY && scan->has_failed) {
        schedule_retry(replica);
    } else if (kind == SCAN_RETRY) {
        health->failed_end_offset = health->backoff_ms = 0;
        health->has_mismatch = false;
    }

    if (kind == SCAN_PASS && health->pass == PASS_REQUESTED && !scan->has_failed)
        health->intact_until_ms = replication_now_ms(replica->owner) + INTACT_MS;
    if (kind == SCAN_PASS)
        health->pass = PASS_STARTED;
}

/* Extends the range that is retried. A retry that is under way may have passed the new part. */
static void
add_failure(struct replica *replica, const struct log_corruption *corruption)
{
    struct replica_health *health = &replica->health;
    health->failure = *corruption;
    if (health->failed_end_offset == 0 || corruption->start.offset < health->failed_at.offset)
        health->failed_at = corruption->start;
    if (corruption->end_offset > health->failed_end_offset)
        health->failed_end_offset = corruption->end_offset;
    health->intact_until_ms = 0;

    if (health->scans[SCAN_RETRY].is_active)
        health->scans[SCAN_RETRY].has_failed = true;
    else
        schedule_retry(replica);
}

void
scrub_end_repair(struct replication *r, bool has_failed)
{
    struct scrubber *s = &r->scrubber;
    const struct log_corruption *corruption = &s->repair.corruption;
    struct replica_health *health = &s->replica->health;
    struct scan *scan = &health->scans[s->kind];

    /* Another scan has met known corruption, and has either repaired it or found a different
     * source. Only a retry clears the recorded failure, so it should not wait for its backoff. */
    bool restarts_retry = s->kind != SCAN_RETRY &&
                          scrub_has_failed_at(s->replica, s->repair.first_offset) &&
                          (!has_failed || health->source_node != s->repair.source_node);

    /* A successful repair has advanced corruption->start. After a failure, skip the range. */
    scan->cursor = corruption->start;
    if (has_failed) {
        scan->has_failed = true;
        scan->cursor.offset = corruption->end_offset;
        scan->cursor.position = corruption->end_position;
        health->source_node = s->repair.source_node;
        add_failure(s->replica, corruption);
    }

    if (restarts_retry) {
        health->backoff_ms = 0;
        schedule_retry(s->replica);
    }

    scrub_abort(s->replica);
    task_wake(&s->task);
}

/* Takes the result of the finished job, and starts a repair if it has found corruption. */
static void
finish_step(struct replication *r)
{
    struct scrubber *s = &r->scrubber;
    struct replica *replica = s->replica;
    struct scan *scan = &replica->health.scans[s->kind];
    const struct scrub_step step = s->job->step;
    int64_t now_ms = replication_now_ms(r);
    int64_t rate = settings_int(&r->image->settings, BROKER_LOG_SCRUB_BYTES_PER_SECOND);

    if (s->job->result < 0)
        scan->due_ms = now_ms + REPLICATION_ERROR_RETRY_MS;
    /* A reader is waiting for a check, so only the other scans are throttled. */
    if (s->kind != SCAN_CHECK)
        s->resume_ms = now_ms + 1 + step.bytes * 1000 / rate;

    scan->cursor = step.cursor;
    scrub_abort(replica);
    if (step.has_corruption) {
        s->replica = replica;
        repair_start(r, &step.corruption);
    }
}

/* ---- steps ----------------------------------------------------------------------------------- */

static void
run_job(struct async_job *job)
{
    struct scrub_job *scrub = (struct scrub_job *)job;
    scrub->result = scrub_step_run(&scrub->step);
}

static void
free_job(struct async_job *job)
{
    scrub_step_fini(&((struct scrub_job *)job)->step);
    free(job);
}

/* Takes over the step. Returns 0 or an error. */
static int
start_job(struct replication *r, struct scrub_step *step)
{
    static const struct worker_options options = {.name = "busd-scrubber", .jobs_max = JOBS_MAX};
    struct scrubber *s = &r->scrubber;
    struct scrub_job *job = malloc(sizeof *job);
    if (!job) {
        scrub_step_fini(step);
        return err_no_memory();
    }
    *job = (struct scrub_job){.job = {.run = run_job, .free = free_job}, .step = *step};

    bool is_inline = r->options.cache->flusher == worker_inline();
    int rc = is_inline || s->worker ? 0 : worker_start(&options, &s->worker);
    if (rc == 0)
        rc = async_job_start(&job->job, &s->task, is_inline ? worker_inline() : s->worker);
    if (rc < 0)
        free_job(&job->job);
    else
        s->job = job;
    return rc;
}

static void
start_step(struct replica *replica, enum scan_kind kind)
{
    struct replication *r = replica->owner;
    struct scan *scan = &replica->health.scans[kind];
    struct scrub_step step;
    struct log_bounds bounds;
    MUST(!r->scrubber.replica && scan->is_active);

    int rc = log_bounds(replica->log->log, &bounds);
    if (rc == 0 && scan->end_offset < 0)
        scan->end_offset = bounds.visible_offset;
    if (rc == 0)
        rc = log_scrub_begin(replica->log->log, &scan->cursor, scan->end_offset, &step);
    if (rc == 0 && (rc = start_job(r, &step)) == 0) {
        r->scrubber.replica = replica;
        r->scrubber.kind = kind;
        return;
    }

    if (rc == SCRUB_FINISHED) {
        finish_scan(replica, kind);
    } else {
        if (rc != -BUS_ERR_PARTITION_OFFLINE)
            role_trace_error(replica, "scrub the replica");
        scan->due_ms = replication_now_ms(r) + REPLICATION_ERROR_RETRY_MS;
    }
    task_wake(&r->scrubber.task);
}

/* Starts the scans of a replica that have become necessary. */
static void
plan_scans(struct replica *replica, int64_t interval_ms, int64_t now_ms)
{
    struct replica_health *health = &replica->health;
    struct scan *check = &health->scans[SCAN_CHECK];
    int64_t offset;

    /* Corruption that a repair has already failed on is left to the retry and its backoff. */
    while (!check->is_active && (offset = log_take_suspect_offset(replica->log->log)) >= 0)
        if (!scrub_has_failed_at(replica, offset))
            scrub_request_check(replica, offset);

    /* The time of the last pass is not stored, so the first one starts early. */
    if (health->pass == PASS_NONE && interval_ms > FIRST_PASS_MS)
        interval_ms = FIRST_PASS_MS;
    if (!health->scans[SCAN_PASS].is_active && interval_ms > 0 &&
        now_ms - health->since_ms >= interval_ms)
        start_pass(replica, now_ms);
}

/* Continues the scan of the most urgent kind that has waited longest. */
static void
choose_step(struct replication *r)
{
    struct scrubber *s = &r->scrubber;
    struct replica *best = NULL;
    int64_t now_ms = replication_now_ms(r);
    int64_t interval_ms = settings_int(&r->image->settings, BROKER_LOG_SCRUB_INTERVAL_MS);

    /* best_kind is the least urgent kind that can still be chosen. During the pause of the
     * throttle, only checks run. */
    int best_kind = now_ms >= s->resume_ms ? SCAN_PASS : SCAN_CHECK;

    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        if (!repair_is_possible(replica))
            continue;
        plan_scans(replica, interval_ms, now_ms);
        for (int kind = 0; kind <= best_kind; kind++) {
            const struct scan *scan = &replica->health.scans[kind];
            if (scan->is_active && scan->due_ms <= now_ms &&
                (!best || kind < best_kind || scan->due_ms < best->health.scans[kind].due_ms)) {
                best = replica;
                best_kind = kind;
            }
        }
    }

    if (best)
        start_step(best, (enum scan_kind)best_kind);
    else if (now_ms < s->resume_ms)
        task_set_deadline(&s->task, s->resume_ms);
}

void
scrub_run(void *context)
{
    struct replication *r = context;
    struct scrubber *s = &r->scrubber;
    MUST(!s->job || s->replica);
    MUST(s->repair.request_id == 0 || (s->replica && !s->job));

    /* With a job, the scrubber is reading; with only a replica, it is repairing; with neither, it
     * is idle. Each step may lead to the next state, so several can run in one call. */
    if (s->replica && !repair_is_possible(s->replica))
        scrub_abort(s->replica);
    if (s->job && async_job_is_done(&s->job->job))
        finish_step(r);
    if (s->replica && !s->job)
        repair_run(r);
    if (!s->replica)
        choose_step(r);
}
