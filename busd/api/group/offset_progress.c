/* SPDX-License-Identifier: Apache-2.0
 * Adds the positions and ages to the response of an OffsetFetch; see offset_progress.h.
 */
#include "api/group/offset_progress.h"

#include "api/group/group_authorize.h"
#include "api/group/oldest_record.h"
#include "api/group/progress.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/math.h"

struct entry_query {
    struct oldest_query query; /* must be first */
    struct entry_query *next;
    struct api_request *r;
    struct offset_progress *progress;
    struct offset_fetch_response_group_topic_partition *entry;
};

static void
end_query(struct oldest_query *query, const struct oldest_record *record)
{
    struct entry_query *q = (struct entry_query *)query;
    q->entry->oldest_timestamp = max_i64(record->timestamp_ms, 0);
    if (--q->progress->pending_count == 0)
        task_wake(&q->r->task);
}

/** Neither value is a reason to fail the request: without memory, it stays unknown. */
static void
fill_entry(struct api_request *r, struct offset_progress *progress, const char *id,
    const char *name, struct offset_fetch_response_group_topic_partition *entry)
{
    const struct topic_image *topic = request_find_topic(r, name);
    int32_t partition = entry->partition_index;
    if (!topic || entry->committed_offset < 0)
        return;

    const struct group *group = coordinator_find(r, id);
    int64_t position = group ? progress_position(r->api, group, topic, partition) : -1;
    entry->position_plus_one = position < INT64_MAX ? position + 1 : 0;

    struct oldest_record record;
    if (oldest_record_read(r->api, topic, partition, entry->committed_offset, &record)) {
        entry->oldest_timestamp = max_i64(record.timestamp_ms, 0);
        return;
    }

    struct entry_query *q = arena_alloc(&r->arena, sizeof *q);
    if (!q)
        return;
    *q = (struct entry_query){.query = {.offset = entry->committed_offset, .done = end_query},
        .next = progress->queries,
        .r = r,
        .progress = progress,
        .entry = entry};
    progress->queries = q;
    if (oldest_query_start(r->api, topic, partition, &q->query) == 0)
        progress->pending_count++;
}

int
offset_progress_fill(struct api_request *r, struct offset_progress *p,
    struct offset_fetch_response_group *groups, int32_t count, int64_t since_ms)
{
    r->deadline_ms = -1; /* each query ends by itself */
    for (; p->group < count; p->group++, p->topic = 0) {
        const struct offset_fetch_response_group *group = &groups[p->group];
        for (; p->topic < group->topics_count; p->topic++, p->partition = 0) {
            const struct offset_fetch_response_group_topic *topic = &group->topics[p->topic];
            while (p->partition < topic->partitions_count) {
                fill_entry(r, p, group->group_id, topic->name, &topic->partitions[p->partition++]);
                if (request_yields(r, since_ms))
                    return HANDLED_PARKED;
            }
        }
    }
    return p->pending_count > 0 ? HANDLED_PARKED : HANDLED_DONE;
}

void
offset_progress_end(struct offset_progress *progress)
{
    for (struct entry_query *q = progress->queries; q; q = q->next)
        oldest_query_cancel(&q->query);
}
