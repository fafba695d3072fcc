/* SPDX-License-Identifier: Apache-2.0
 * The cycle of a mover. The log of the later topic is its only durable state.
 *
 *   READ    Apply the committed records to the window, up to the last stable offset. Continue a
 *           refill. If no job is due, sleep.
 *   CHECK   Read the remaining records, which are not replicated or not decided yet. Each may
 *           cancel or replace a job, so the job with its key is held until READ gets there.
 *   FETCH   Select the due jobs that are not held, and build the batch of their copies.
 *   COPY    Have the leader of the parent append that batch, and wait until it is committed.
 *   DELETE  Check again, to the very end of the log, and append the tombstones of the jobs that
 *           are still not held.
 *   COMMIT  Wait until the tombstones are committed, so that a crash repeats only one move.
 *
 * An error ends the move, and READ follows after a backoff. A job thus leaves the log only after
 * its copy is committed. If the move ends in COPY or DELETE, its jobs are copied again, so a stop
 * and a handover wait for those two phases. See docs/design/queues.md.
 */
#include "mover/mover.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/later_topic.h"
#include "mover/move.h"
#include "mover/scan.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "replication/replication.h"
#include "runtime/clock_source.h"
#include "shm/append.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum {
    WINDOW_JOBS_MIN = 256,       /* even beyond groups.max.bytes */
    MOVING_BYTES_MAX = 64 << 20, /* of all moves, except the last */
    LOCK_TIMEOUT_MS = 2,
    RETRY_MS_MIN = 10,
    RETRY_MS_MAX = 1000,
    FAILURE_AFTER_MS = 3000, /* longer than an election */
    COPY_WAIT_MS = 2000,     /* see mover_has_copies() */
};

/** What a step returns, unless it fails. After STEP_WAIT, an event or a deadline runs the task. */
enum step_status { STEP_AGAIN, STEP_WAIT };

static const struct metadata_image *
image_of(const struct mover *m)
{
    return &m->all->deps.controller->image;
}

static int64_t
now_ms(const struct mover *m)
{
    return clock_source_mono_ms(m->all->deps.clock);
}

/** Returns the earliest time that it can be, or -1 while the time of the cluster is unknown. */
static int64_t
earliest_wall_ms(const struct mover *m)
{
    const struct mover_deps *deps = &m->all->deps;
    struct wall_range wall;
    return controller_wall_time(deps->controller, deps->clock, &wall) ? wall.earliest_ms : -1;
}

static void
enter_phase(struct mover *m, enum mover_phase phase)
{
    m->phase = phase;
    m->goal_offset = -1;
}

/* ---- failures -------------------------------------------------------------------------------- */

static void
end_move(struct mover *m)
{
    job_scan_free(&m->scan);
    job_move_free(&m->move);
    peer_call_end(&m->call);
    commit_wait_end(&m->commit);
    m->all->moving_bytes -= m->moving_bytes;
    m->moving_bytes = 0;
    enter_phase(m, MOVER_READ);
}

/** Records that the mover makes no progress, for the reason in err_text(). */
static void
record_failure(struct mover *m, const struct topic_image *later)
{
    if (m->failing_since_ms < 0)
        m->failing_since_ms = now_ms(m);
    if (now_ms(m) - m->failing_since_ms < FAILURE_AFTER_MS)
        return;

    if (!m->failure)
        trace(
            TRACE_WARNING, "%s: cannot move scheduled jobs; retrying: %s", later->name, err_text());
    free(m->failure);
    m->failure = strdup(err_text());
}

static void
record_success(struct mover *m)
{
    free(m->failure);
    m->failure = NULL;
    m->failing_since_ms = -1;
    m->backoff_ms = 0;
}

/** Waits for a commit, which has no time-out: another attempt would append the batch again. */
static int
await_commit(struct mover *m, const struct topic_image *later, const char *topic)
{
    (void)err_set(BUS_ERR_REQUEST_TIMED_OUT, "topic %s does not commit its records", topic);
    record_failure(m, later);
    task_set_deadline(&m->task, now_ms(m) + PEER_CALL_POLL_MS);
    return STEP_WAIT;
}

/* ---- the window ------------------------------------------------------------------------------ */

static void
update_entry_count(struct mover *m)
{
    m->all->entry_count = m->all->entry_count - m->entry_count + m->window.count;
    m->entry_count = m->window.count;
}

void
mover_restart(struct mover *m)
{
    end_move(m);
    job_window_reset(&m->window);
    update_entry_count(m);
    m->read_offset = m->checked_offset = 0;
    m->has_loaded = false;
    m->dropped_ms = -1;
    mover_wake(m);
}

/**
 * Returns how many jobs the window may have: half of what the other windows leave of
 * groups.max.bytes. A smaller window only takes more refills.
 */
static size_t
window_limit(const struct mover *m)
{
    /* An array may have twice the capacity that it needs. */
    size_t total = (size_t)settings_int(&image_of(m)->settings, BROKER_GROUPS_MAX_BYTES) /
                   (2 * sizeof(struct job_entry));
    size_t others = m->all->entry_count - m->entry_count;
    size_t share = others < total ? (total - others) / 2 : 0;
    return min_size(share > WINDOW_JOBS_MIN ? share : WINDOW_JOBS_MIN, m->all->window_jobs);
}

static bool
is_movable(const struct job_entry *entry)
{
    return !entry->is_held && !entry->is_too_large;
}

/** Returns the time of the first job that can be moved, or INT64_MAX. */
static int64_t
find_next_due_ms(const struct job_window *w)
{
    for (size_t i = 0, count = job_window_exact_count(w); i < count; i++)
        if (is_movable(&w->entries[i]))
            return w->entries[i].key.due_ms;
    return INT64_MAX;
}

/**
 * Begins a refill once three quarters of a partial window are free, so that it ends before the
 * remaining jobs are used up. Jobs that are too large must not keep the others out. If they fill
 * half of the window, it drops them, and only the log keeps them until a restart.
 */
static void
begin_refill_if_low(struct mover *m)
{
    struct job_window *w = &m->window;
    if (!job_window_is_partial(w) || job_window_is_refilling(w))
        return;

    size_t too_large = 0, limit = window_limit(m);
    for (size_t i = 0; i < w->count; i++)
        too_large += w->entries[i].is_too_large;
    if (w->count - too_large > limit / 4)
        return;

    if (too_large >= limit / 2) {
        for (size_t i = 0; i < w->count; i++)
            if (w->entries[i].is_too_large)
                job_entry_discard(&w->entries[i]);
        job_window_sweep(w);
        m->dropped_ms = now_ms(m);
        m->dropped_offset = m->read_offset;
    }

    job_window_begin_refill(w);
    m->refill_offset = 0;
}

/** Gives the jobs that were too large another chance if the parent's limit has changed. */
static void
update_max_bytes(struct mover *m, const struct topic_image *parent)
{
    size_t max_bytes = (size_t)min_i64(settings_int(&parent->settings, TOPIC_MAX_MESSAGE_BYTES),
        settings_int(&parent->settings, TOPIC_SEGMENT_BYTES));
    if (max_bytes == m->max_bytes)
        return;

    m->max_bytes = max_bytes;
    for (size_t i = 0; i < m->window.count; i++)
        m->window.entries[i].is_too_large = false;
    if (m->dropped_ms >= 0)
        mover_restart(m);
}

/* ---- READ ------------------------------------------------------------------------------------ */

static int
start_scan(struct mover *m, struct job_scan_request request)
{
    memcpy(request.secret, m->secret, sizeof request.secret);
    return job_scan_start(&m->source, &request, &m->task, m->all->deps.worker, &m->scan);
}

static int
scan_error(const struct job_scan *scan)
{
    return err_restore(scan->rc, scan->error);
}

static int
apply_scan(struct mover *m)
{
    struct job_window *w = &m->window;
    int rc = scan_error(m->scan);
    if (rc == 0)
        rc = job_window_apply(w, m->scan->entries, m->scan->count, window_limit(m));
    if (rc < 0)
        return rc;

    if (m->is_refill_scan)
        m->refill_offset = m->scan->next_offset;
    else
        m->read_offset = m->scan->next_offset;
    if (m->is_refill_scan && m->refill_offset == m->read_offset)
        job_window_end_refill(w);
    job_scan_free(&m->scan);

    /* The records for which jobs were held may be applied or aborted now, and the new entries were
     * never checked. */
    if (m->checked_offset > 0)
        for (size_t i = 0; i < w->count; i++)
            w->entries[i].is_held = false;
    m->checked_offset = 0;
    return STEP_AGAIN;
}

/** Reads new records, or with `is_refill`, the old ones again for the keys of the refill. */
static int
start_reading(struct mover *m, bool is_refill)
{
    struct job_scan_request request = {.offset = m->read_offset,
        .end_offset = m->source.bounds.stable_offset,
        .isolation = LOG_READ_STABLE,
        .first_key = JOB_KEY_FIRST,
        .end_key = m->window.exact_end};
    if (is_refill) {
        request.offset = m->refill_offset;
        request.end_offset = m->read_offset;
        request.first_key = m->window.exact_end;
        request.end_key = m->window.horizon;
    }

    m->is_refill_scan = is_refill;
    int rc = start_scan(m, request);
    return rc < 0 ? rc : STEP_WAIT;
}

void
mover_set_timer(struct mover *m, int64_t wall_ms)
{
    MUST(m->is_idle);
    if (m->next_due_ms != INT64_MAX && wall_ms >= 0)
        task_set_deadline(&m->task, now_ms(m) + max_i64(m->next_due_ms - wall_ms, 0));
}

static int
become_idle(struct mover *m, int64_t wall_ms)
{
    record_success(m);
    m->is_idle = m->has_loaded = true;
    mover_respond(m);
    mover_set_timer(m, wall_ms);
    return STEP_WAIT;
}

static int
step_read(struct mover *m)
{
    if (m->scan)
        return async_job_is_done(&m->scan->job) ? apply_scan(m) : STEP_WAIT;

    /* The goal stays fixed, so that busy producers do not keep the due jobs waiting. */
    if (m->goal_offset < 0)
        m->goal_offset = m->source.bounds.stable_offset;
    if (m->read_offset < m->goal_offset)
        return start_reading(m, false);
    m->goal_offset = -1;

    /* Jobs that were moved already may have filled the window, and have then left it empty. The
     * count would be useless before a refill has found the others. */
    begin_refill_if_low(m);
    bool is_refilling = job_window_is_refilling(&m->window);
    m->has_loaded = m->has_loaded || !is_refilling || job_window_exact_count(&m->window) > 0;
    if (m->has_loaded)
        mover_respond(m);

    m->wall_ms = earliest_wall_ms(m);
    m->next_due_ms = find_next_due_ms(&m->window);
    bool is_due = m->next_due_ms <= m->wall_ms;
    if (is_refilling && (m->is_refills_turn || !is_due)) {
        m->is_refills_turn = false;
        return start_reading(m, true);
    }
    if (is_due) {
        m->is_refills_turn = true;
        enter_phase(m, MOVER_CHECK);
        return STEP_AGAIN;
    }

    if (m->read_offset < m->source.bounds.stable_offset)
        return STEP_AGAIN;
    wait_list_add(&m->source.log->append_waiters, &m->append_waiter, &m->task);
    return become_idle(m, m->wall_ms);
}

/* ---- CHECK and FETCH ------------------------------------------------------------------------- */

/** Holds the jobs whose keys a finished scan has found. Returns 0 or the error of the scan. */
static int
hold_jobs(struct mover *m)
{
    int rc = scan_error(m->scan);
    if (rc < 0)
        return rc;

    for (size_t i = 0; i < m->scan->count; i++) {
        struct job_entry *entry = job_window_find(&m->window, &m->scan->entries[i].key);
        if (entry)
            entry->is_held = true;
    }
    m->checked_offset = m->scan->next_offset;
    job_scan_free(&m->scan);
    return 0;
}

/**
 * Checks the records from read_offset to `end_offset`. Returns 0 once that is done, STEP_WAIT, or
 * an error. A few records are checked at once, so that the check can catch up with producers.
 */
static int
check_records(struct mover *m, int64_t end_offset)
{
    for (bool is_first = true;; is_first = false) {
        if (m->scan && !async_job_is_done(&m->scan->job))
            return STEP_WAIT;
        int rc = m->scan ? hold_jobs(m) : 0;
        int64_t offset = max_i64(m->checked_offset, m->read_offset);
        if (rc < 0 || offset >= end_offset)
            return rc;

        rc = start_scan(m, (struct job_scan_request){.offset = offset,
                               .end_offset = end_offset,
                               .isolation = LOG_READ_END,
                               .first_key = JOB_KEY_FIRST,
                               .end_key = m->window.exact_end,
                               .prefers_inline = is_first});
        if (rc < 0 || !is_first)
            return rc < 0 ? rc : STEP_WAIT;
    }
}

/** Adds the due jobs to the move. Returns their number, or an error. */
static int
select_jobs(struct mover *m)
{
    struct job_window *w = &m->window;
    int count = 0;
    size_t end = job_window_exact_count(w);
    for (size_t i = 0; i < end && w->entries[i].key.due_ms <= m->wall_ms; i++) {
        struct job_entry *entry = &w->entries[i];
        if (!entry->is_copied && job_is_too_large(entry, m->max_bytes))
            entry->is_too_large = true;
        if (!is_movable(entry))
            continue;

        int rc = job_move_add(m->move, entry);
        if (rc <= 0)
            return rc < 0 ? rc : count;
        count++;

        /* The reserve of a full disk may still have space for fewer jobs. */
        if (m->rejected_bytes > 0 && job_move_bytes(m->move) > m->rejected_bytes / 4)
            break;
    }
    return count;
}

static int
step_check(struct mover *m)
{
    if (m->goal_offset < 0)
        m->goal_offset = m->source.bounds.end_offset;
    int rc = check_records(m, m->goal_offset);
    if (rc != 0)
        return rc;

    if (m->all->moving_bytes >= MOVING_BYTES_MAX)
        return err_set(BUS_ERR_LIMIT_REACHED, "%d MiB of other topics' jobs are not committed yet",
            MOVING_BYTES_MAX >> 20);
    if (!(m->move = job_move_new(m->max_bytes, m->wall_ms)))
        return err_no_memory();

    int count = select_jobs(m);
    if (count <= 0) {
        end_move(m);
        return count < 0 ? count : STEP_AGAIN;
    }

    m->moving_bytes = job_move_bytes(m->move);
    m->all->moving_bytes += m->moving_bytes;
    enter_phase(m, MOVER_FETCH);
    return STEP_AGAIN;
}

/** Sends the copies to the next partition of the parent that has a leader. */
static int
start_copy(struct mover *m, const struct topic_image *parent, struct bytes copies)
{
    /* A leader that was replaced knows nothing of the latest cancellations. One that cannot write
     * tombstones would only make its successor repeat the jobs. */
    int rc = replica_check_append(m->source.log, true);
    if (rc < 0)
        return rc;

    int32_t leader = -1;
    for (int32_t i = 0; leader < 0 && i < parent->partition_count; i++) {
        m->partition = (m->partition + 1) % parent->partition_count;
        leader = image_leader(image_of(m), &parent->partitions[m->partition]);
    }
    if (leader < 0)
        return err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "topic %s has no leader", parent->name);

    const struct call_request request = {.type = SHARE_CALL_APPEND,
        .as.share_append = {
            .topic_id = parent->id, .partition = m->partition, .has_jobs = true, .batch = copies}};
    return peer_call_start(m->all->deps.calls, &m->call, leader, &request, &m->task);
}

static int
step_fetch(struct mover *m, const struct topic_image *parent)
{
    /* busd may end before it could write the tombstones, so leave the jobs to the next leader. */
    if (m->all->is_stopping)
        return STEP_WAIT;

    int rc = job_move_fetch(m->move, &m->source, &m->task, m->all->deps.worker);
    if (rc != 0)
        return rc < 0 ? rc : STEP_WAIT;

    struct bytes copies = job_move_end_fetch(m->move, &m->window);
    enter_phase(m, copies.len > 0 ? MOVER_COPY : MOVER_DELETE);
    m->copy_ms = now_ms(m);
    rc = copies.len > 0 ? start_copy(m, parent, copies) : 0;
    return rc < 0 ? rc : STEP_AGAIN;
}

/* ---- COPY, DELETE and COMMIT ----------------------------------------------------------------- */

bool
mover_has_copies(const struct mover *m)
{
    /* A commit has no time-out, and a parent that hangs must not prevent a handover. */
    return (m->phase == MOVER_COPY || m->phase == MOVER_DELETE) &&
           now_ms(m) < m->copy_ms + COPY_WAIT_MS;
}

static int
step_copy(struct mover *m, const struct topic_image *later, const struct topic_image *parent)
{
    /* A leader of the parent responds before it hands over, but the metadata with its successor may
     * arrive first. Giving up then would repeat the copies. */
    int32_t leader = m->call.node;
    if (!mover_has_copies(m))
        leader = image_leader(image_of(m), &parent->partitions[m->partition]);

    int rc = peer_call_check(&m->call, leader);
    if (rc == 0 || rc == -BUS_ERR_DISK_FULL)
        m->rejected_bytes = rc == 0 ? 0 : m->moving_bytes;
    if (rc != 0)
        return rc < 0 ? rc : await_commit(m, later, parent->name);

    job_move_mark_copied(m->move, &m->window);
    enter_phase(m, MOVER_DELETE);
    return STEP_AGAIN;
}

/**
 * A producer may have scheduled a job with the same id again since the copy was built, and a
 * tombstone after that record would delete it. Only the event loop appends to a later topic. So no
 * record can come between a check that ends in this call and the tombstones.
 */
static int
step_delete(struct mover *m)
{
    int rc = check_records(m, m->source.bounds.end_offset);
    if (rc != 0)
        return rc;

    struct bytes tombstones;
    int count = job_move_build_tombstones(m->move, &m->window, &tombstones);
    if (count <= 0) {
        end_move(m);
        return count < 0 ? count : STEP_AGAIN;
    }

    const struct append_batch batch = {.bytes = tombstones.data,
        .size_bytes = (size_t)tombstones.len,
        .offset_count = (uint32_t)count,
        .flush = true};
    struct append_result result;
    rc = commit_wait_append(&m->commit, m->source.log, &batch, LOCK_TIMEOUT_MS, &result);
    if (rc == LOG_APPEND_BUSY) {
        task_set_deadline(&m->task, now_ms(m) + LOG_RETRY_MS);
        return STEP_WAIT;
    }
    if (rc < 0)
        return rc;

    /* READ will not get to the tombstones while an earlier transaction is open. */
    job_move_remove_jobs(m->move, &m->window);
    enter_phase(m, MOVER_COMMIT);
    return STEP_AGAIN;
}

static int
step_commit(struct mover *m, const struct topic_image *later)
{
    int rc = commit_wait_check(&m->commit);
    if (rc != 0)
        return rc < 0 ? rc : await_commit(m, later, later->name);

    record_success(m);
    end_move(m);
    return STEP_AGAIN;
}

/* ---- the task -------------------------------------------------------------------------------- */

/**
 * Returns true if the log is closed, and there is no reason to open it. That would evict another
 * log, or create the files of one that was never written.
 */
static bool
may_leave_closed(struct mover *m, const struct topic_image *later, int64_t wall_ms)
{
    struct log_cache *cache = m->all->deps.cache;
    struct partition_stats stats;
    if (m->phase != MOVER_READ || m->scan || log_cache_find(cache, later->id.b, 0))
        return false;

    begin_refill_if_low(m);
    m->next_due_ms = find_next_due_ms(&m->window);
    return m->next_due_ms > wall_ms && !job_window_is_refilling(&m->window) &&
           log_cache_stats(cache, later, 0, &stats) == 0 && stats.end_offset == m->read_offset;
}

static int
open_log(struct mover *m, const struct topic_image *later)
{
    struct job_source *source = &m->source;
    int rc = replication_get_leader_log(m->all->deps.replication, later, 0, &source->log);
    if (rc < 0 || (rc = log_bounds(source->log->log, &source->bounds)) < 0)
        return rc;

    if (source->bounds.leader_epoch != m->leader_epoch)
        mover_restart(m);
    m->leader_epoch = source->bounds.leader_epoch;
    return 0;
}

static int
take_step(struct mover *m, const struct topic_image *later)
{
    const struct topic_image *parent = later_topic_find_parent(image_of(m), later->name);
    if (!parent)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "its parent topic does not exist");
    if (m->phase == MOVER_READ)
        update_max_bytes(m, parent);

    int64_t wall_ms = earliest_wall_ms(m);
    if (may_leave_closed(m, later, wall_ms))
        return become_idle(m, wall_ms);
    int rc = open_log(m, later);
    if (rc < 0)
        return rc;

    switch (m->phase) {
    case MOVER_READ:
        return step_read(m);
    case MOVER_CHECK:
        return step_check(m);
    case MOVER_FETCH:
        return step_fetch(m, parent);
    case MOVER_COPY:
        return step_copy(m, later, parent);
    case MOVER_DELETE:
        return step_delete(m);
    default:
        return step_commit(m, later);
    }
}

static void
run(void *context)
{
    struct mover *m = context;
    const struct topic_image *later = image_find_topic_by_id(image_of(m), &m->topic_id);
    if (!later || later->partitions->leader != image_of(m)->local_node) {
        mover_free(m);
        return;
    }

    m->is_idle = false;
    wait_list_remove(&m->append_waiter);

    /* One reading of the clock decides both whether to take steps and whether to set the deadline.
     * If the backoff ended between two readings, the task would do neither, and never run again. */
    bool is_backing_off = now_ms(m) < m->retry_ms;
    int rc = is_backing_off ? STEP_WAIT : STEP_AGAIN;
    while (rc == STEP_AGAIN)
        rc = take_step(m, later);
    m->source.log = NULL;
    update_entry_count(m);

    if (rc < 0) {
        record_failure(m, later);
        end_move(m);
        m->backoff_ms = backoff_next(m->backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        m->retry_ms = now_ms(m) + m->backoff_ms;
    }
    if (rc < 0 || is_backing_off)
        task_set_deadline(&m->task, m->retry_ms);
    if (m->failure)
        mover_respond(m);
}

void
mover_wake(struct mover *m)
{
    m->is_idle = false;
    task_wake(&m->task);
}

void
mover_respond(struct mover *m)
{
    const struct mover_count_result result = {.count = (int32_t)job_window_exact_count(&m->window),
        .has_more = job_window_is_partial(&m->window) || m->dropped_ms >= 0};
    while (m->caller_count > 0) {
        int rc = m->has_loaded ? 0
                               : err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
                                     "the leader has not read the scheduled jobs");
        peer_call_respond(m->all->deps.calls, m->callers[--m->caller_count], rc, &result);
    }
}

int
mover_new(struct movers *all, const struct uuid *topic_id)
{
    struct mover *m = calloc(1, sizeof *m);
    if (!m)
        return err_no_memory();

    m->all = all;
    m->topic_id = *topic_id;
    m->leader_epoch = m->partition = -1;
    m->failing_since_ms = m->overdue_since_ms = -1;
    m->commit = (struct commit_wait){.task = &m->task, .space_use = SPACE_DERIVED};

    int rc = getrandom(m->secret, sizeof m->secret, 0) == (ssize_t)sizeof m->secret
                 ? task_init(&m->task, all->deps.tasks, TASK_REQUEST, run, m)
                 : err_sys(errno, "getrandom");
    if (rc == 0) {
        HASH_ADD(hh, all->by_id, topic_id, sizeof m->topic_id, m);
        rc = hash_added(&m->hh) ? 0 : err_no_memory();
    }
    if (rc < 0) {
        task_fini(&m->task);
        free(m);
        return rc;
    }

    mover_restart(m);
    return 0;
}

void
mover_free(struct mover *m)
{
    mover_restart(m);
    mover_respond(m);
    HASH_DEL(m->all->by_id, m);
    wait_list_remove(&m->append_waiter);
    task_fini(&m->task);
    free(m->failure);
    free(m);
}
