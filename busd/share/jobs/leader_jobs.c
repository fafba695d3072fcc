/* SPDX-License-Identifier: Apache-2.0
 * What an operator's requests do to a share-partition at its leader: they list and cancel jobs.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "share/jobs/cursor.h"
#include "share/leader_state.h"
#include "share/page.h"
#include "share/reader.h"

#include <inttypes.h>
#include <stdlib.h>

/* ---- listing --------------------------------------------------------------------------------- */

/** Returns the member that holds a range (borrowed), or "" if there is no such session. */
static const char *
find_member_id(const struct share_leader *l, const struct share_range *range)
{
    for (const struct share_handle *h = l->handles; h && range->holder != 0; h = h->next)
        if (h->holder == range->holder)
            return h->member_id;
    return "";
}

/** Returns why the last delivery of a job that has ended has failed (borrowed), or "". */
static const char *
find_reason(const struct share_leader *l, const struct share_range *range, int64_t offset)
{
    if (share_range_is_dead(range))
        return job_reasons_find(&l->dead_letters.reasons, offset, range->deliveries);

    int32_t ended = range->deliveries - (range->state == SHARE_ACQUIRED);
    return job_reasons_find(&l->retry_reasons, offset, ended);
}

/** Fills `response->jobs`, which has room for `max_jobs`. Its strings are borrowed. */
static void
list_jobs(const struct share_leader *l, struct job_cursor *cursor, int32_t max_jobs,
    struct share_list_jobs_result *response)
{
    while (response->jobs_count < max_jobs) {
        struct share_list_jobs_result_job *job = response->jobs + response->jobs_count;
        if (!job_cursor_next(cursor, now_ms(l), job))
            return;
        response->jobs_count++;

        const struct share_range *range = share_partition_find(&l->state, job->offset);
        if (range) {
            job->member_id = find_member_id(l, range);
            job->reason = find_reason(l, range, job->offset);
        }
    }
}

void
share_leaders_list_jobs(struct share_leaders *leaders, struct peer_caller caller,
    const struct share_list_jobs_call *request)
{
    const struct share_key key = {request->group_id, request->topic_id, request->partition};
    struct partition_stats log = {0};
    int rc = share_read_offsets(leaders->deps, &key, &log);

    struct share_leader *l = share_leaders_find(leaders, &key);
    if (l)
        share_page_absorb(l);

    /* With another token, the group was reset after the load, and the state here is outdated. */
    struct share_list_jobs_result response = {.start_offset = log.start_offset,
        .is_loaded = l && l->phase == LOADED && l->token == request->token};

    int32_t max_jobs = (int32_t)min_i64(request->max_jobs, SHARE_JOBS_MAX);
    if (rc == 0 && response.is_loaded && max_jobs > 0) {
        struct job_cursor cursor = {
            &l->state, (enum share_job_state)request->state, .next_offset = request->offset};
        /* The state is trimmed only from time to time. Dead jobs outlast their records. */
        if (cursor.state != SHARE_JOB_DEAD)
            cursor.next_offset = max_i64(cursor.next_offset, log.start_offset);

        if ((response.jobs = calloc((size_t)max_jobs, sizeof *response.jobs)))
            list_jobs(l, &cursor, max_jobs, &response);
        else
            rc = err_no_memory();
    }

    peer_call_respond(leaders->calls, caller, rc, &response);
    free(response.jobs);
}

/* ---- cancelling ------------------------------------------------------------------------------ */

int
share_cancel(struct share_handle *handle, struct cached_log *log, int64_t offset)
{
    struct share_leader *l = handle->leader;
    MUST(l->phase == LOADED);

    /* A worker of the previous load may be running the job, and be about to claim it. */
    if (l->grace_end_ms != 0)
        return PEER_CALL_PENDING;

    struct log_bounds bounds;
    int rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;
    share_page_close(l);
    share_leader_trim(l, &bounds);
    task_wake(&l->task);

    /* The state machine knows nothing of the log. It would finish an offset that has no record yet,
     * and the job that is later sent there would never run. */
    int64_t end = share_visible_end(l->table->deps, &l->key, &bounds);
    if (offset >= end && offset < bounds.visible_offset)
        return err_set(BUS_ERR_CONCURRENT_TRANSACTIONS,
            "the job waits for the open transaction at offset %" PRId64
            ", and may still run: try again when that has ended",
            end);
    if (offset < 0 || offset >= end)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "there is no such job: the partition's jobs end before offset %" PRId64, end);

    const struct share_config config = share_leader_config(l);
    if ((rc = share_partition_cancel(&l->state, &config, offset)) < 0)
        return rc;

    handle->ack_serial = l->sent_serial + 1;
    l->done_offset = max_i64(l->done_offset, offset + 1);
    share_leader_charge_state(l);
    return 0;
}
