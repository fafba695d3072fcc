/* SPDX-License-Identifier: Apache-2.0
 * The view of one group's progress. It is apart from the view of all groups, which every page
 * polls, because an age takes a read of the log, or a query to the partition's leader.
 */
#include "api/group/progress.h"

#include "api/group/committed_offset.h"
#include "api/group/group_authorize.h"
#include "api/group/oldest_record.h"
#include "api/request/checks.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "console/view.h"
#include "coordinator/group/coordinator.h"

#include <stdlib.h>

/** A page whose rows are complete, except for the ages that other brokers have yet to supply. */
struct progress_page {
    json_t *page; /* owned */
    struct api *api;
    struct task *task;
    struct row_query *queries; /* owned; list */
};

struct row_query {
    struct oldest_query query; /* must be first */
    struct row_query *prev, *next;
    struct progress_page *owner;
    json_t *row; /* borrowed from the page */
};

/** An age that is unknown is left out, as it is if memory runs out. */
static void
set_age(const struct api *api, json_t *row, const struct oldest_record *record)
{
    int64_t age_ms = clock_source_wall_ms(api->deps.clock) - record->timestamp_ms;
    if (record->timestamp_ms >= 0)
        json_object_set_new(row, "oldest_ms", json_integer(max_i64(age_ms, 0)));
}

static void
free_query(struct row_query *q)
{
    oldest_query_cancel(&q->query);
    DL_DELETE(q->owner->queries, q);
    free(q);
}

static void
end_query(struct oldest_query *query, const struct oldest_record *record)
{
    struct row_query *q = (struct row_query *)query;
    set_age(q->owner->api, q->row, record);
    task_wake(q->owner->task);
    free_query(q);
}

[[nodiscard]] static int
add_age(struct progress_page *page, json_t *row, const struct topic_image *topic, int32_t partition,
    int64_t offset)
{
    struct oldest_record record;
    if (oldest_record_read(page->api, topic, partition, offset, &record)) {
        set_age(page->api, row, &record);
        return 0;
    }

    struct row_query *q = malloc(sizeof *q);
    if (!q)
        return err_no_memory();
    *q = (struct row_query){
        .query = {.offset = offset, .done = end_query}, .owner = page, .row = row};
    DL_APPEND(page->queries, q);
    return oldest_query_start(page->api, topic, partition, &q->query);
}

static int
add_row(void *context, const char *name, int32_t partition, const struct offsets_position *position)
{
    struct view *view = context;
    const struct api_request *r = &view->request;
    const struct topic_image *topic = request_find_topic(r, name);
    struct offsets_position committed = *position;
    if (view->is_full || !topic || !coordinator_may_read(r, name) || !view_next_item(view))
        return 0;
    if (committed_offset_resolve(&r->api->deps, name, partition, &committed) != 0 ||
        committed.offset < 0)
        return 0;

    json_t *row = view_append(view, json_object_get(view->page, "offsets"),
        json_pack("{ss si}", "topic", name, "partition", partition));
    if (!row)
        return err_no_memory();

    const struct group *group = coordinator_find(r, view->query->topic);
    int64_t offset = group ? progress_position(r->api, group, topic, partition) : -1;
    if (offset >= 0)
        view_set(view, row, "position", json_integer(offset));
    return add_age(*view->progress_page, row, topic, partition, committed.offset);
}

[[nodiscard]] static int
start_page(struct view *view)
{
    struct api *api = view->request.api;
    struct progress_page *page = *view->progress_page = malloc(sizeof *page);
    if (!page)
        return err_no_memory();
    *page = (struct progress_page){.page = json_incref(view->page), .api = api, .task = view->task};

    /* As in the view of all groups, one that is hidden or has another coordinator is left out. */
    const char *id = view->query->topic;
    view_set(view, view->page, "offsets", json_array());
    if (coordinator_ready(api->deps.coordinator, id) != BUS_ERR_NONE ||
        !coordinator_allows(&view->request, id, ACL_DESCRIBE) || !view_next_entry(view))
        return 0;

    int rc = offsets_each(api->deps.offsets, id, add_row, view);
    return rc == 0 && view->has_failed ? err_no_memory() : rc;
}

int
view_progress(struct view *view)
{
    int rc = *view->progress_page ? 0 : start_page(view);
    if (rc < 0)
        return rc;

    const struct progress_page *page = *view->progress_page;
    if (page->queries)
        return VIEW_PENDING;
    json_decref(view->page);
    view->page = json_incref(page->page);
    return 0;
}

void
view_progress_free(struct progress_page **page)
{
    if (!*page)
        return;

    struct row_query *q, *next;
    DL_FOREACH_SAFE((*page)->queries, q, next)
    {
        free_query(q);
    }
    json_decref((*page)->page);
    free(*page);
    *page = nullptr;
}
