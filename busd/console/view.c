/* SPDX-License-Identifier: Apache-2.0
 * Finds the builder of a view, and runs it.
 */
#include "console/view.h"

#include "base/err.h"
#include "base/list.h"
#include "runtime/async_job.h"

#include <string.h>

view_builder *
view_find(const char *name)
{
    static const struct {
        const char *name;
        view_builder *build;
    } views[] = {{"broker", view_broker}, {"clients", view_clients}, {"cluster", view_cluster},
        {"group-settings", view_group_settings}, {"groups", view_groups}, {"jobs", view_jobs},
        {"offsets", view_offsets}, {"progress", view_progress}, {"records", view_records},
        {"topic-settings", view_topic_settings}, {"topics", view_topics},
        {"transactions", view_transactions}};
    for (size_t i = 0; i < sizeof views / sizeof views[0]; i++)
        if (strcmp(name, views[i].name) == 0)
            return views[i].build;
    return NULL;
}

int
view_run(struct view_run *run, struct api *api, struct session *session,
    const struct peer_console_request *query, struct worker *worker, struct task *task,
    struct buf *out)
{
    /* A finished job has either built the page, or done one step of the lookup of a timestamp. In
     * the second case, the builder runs again and takes the lookup over. */
    if (run->job && !async_job_is_done(run->job))
        return VIEW_PENDING;
    int rc = run->job ? view_records_end(run->job, out) : VIEW_PENDING;
    if (rc != VIEW_PENDING) {
        view_cancel(run);
        return rc;
    }

    view_builder *build = view_find(query->view);
    if (!build)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "this busd has no view %.40s", query->view);

    struct view view = {.request = {.api = api, .session = session},
        .query = query,
        .page = json_object(),
        .previous_job = run->job,
        .jobs_query = &run->jobs_query,
        .progress_page = &run->progress_page,
        .task = task,
        .entry = -1};
    arena_init(&view.request.arena, REQUEST_ARENA_BYTES_MAX);
    rc = build(&view);
    if (rc != VIEW_PENDING)
        view_cancel(run);
    if (rc >= 0 && view.has_failed)
        rc = err_no_memory();

    /* A builder that is done has either completed the page, or left a job that builds it on the
     * worker. */
    run->job = view.job;
    if (rc == 0)
        rc = run->job ? async_job_start(run->job, task, worker) : view_dump(view.page, out);

    json_decref(view.page);
    arena_fini(&view.request.arena);
    if (rc < 0)
        view_cancel(run);
    return run->job ? VIEW_PENDING : rc;
}

void
view_cancel(struct view_run *run)
{
    if (run->list)
        DL_DELETE(*run->list, run);
    run->list = NULL;
    async_job_release(run->job);
    run->job = NULL;
    view_jobs_free(&run->jobs_query);
    view_progress_free(&run->progress_page);
}
