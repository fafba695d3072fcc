/* SPDX-License-Identifier: Apache-2.0
 * Tells a reader's loss from an operator's deletion; see overtaken.h.
 */
#include "api/status/overtaken.h"

#include "api/group/oldest_record.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "api/status/activity.h"
#include "metadata/image.h"

#include <stdlib.h>

constexpr size_t LOSS_QUERIES_MAX = SESSION_USAGES_MAX; /* of all sessions; 4 MiB */

/** A loss whose cause is not known yet. */
struct loss {
    struct oldest_query query; /* must be first */
    struct api *api;
    struct activity *activity; /* has a reference while the query is pending */
    struct uuid topic_id;
    int64_t reported_ms;
};

static void
judge(const struct loss *loss, const struct oldest_record *record)
{
    if (record->follows_deletion)
        return;
    loss->activity->lossy_topic = loss->topic_id;
    loss->activity->lost_ms = loss->reported_ms;
}

static void
end_query(struct oldest_query *query, const struct oldest_record *record)
{
    struct loss *loss = (struct loss *)query;
    judge(loss, record);
    activity_unref(loss->activity);
    loss->api->loss_query_count--;
    free(loss);
}

/** Returns true if the leader's response will decide about the loss. */
static bool
start_query(const struct loss *loss, const struct topic_image *topic, int32_t partition)
{
    struct api *api = loss->api;
    struct loss *copy = api->loss_query_count < LOSS_QUERIES_MAX ? malloc(sizeof *copy) : nullptr;
    if (!copy)
        return false;

    *copy = *loss;
    if (oldest_query_start(api, topic, partition, &copy->query) < 0) {
        free(copy);
        return false;
    }
    copy->activity->references++;
    api->loss_query_count++;
    return true;
}

void
overtaken_mark(const struct api_request *r, const struct usage_key *key)
{
    const struct topic_image *topic = image_find_topic_by_id(request_cluster(r), &key->topic_id);
    if (!topic)
        return;

    /* No record follows this offset, so nothing is read from the disk. */
    const struct loss loss = {.query = {.offset = INT64_MAX, .done = end_query},
        .api = r->api,
        .activity = r->session->activity,
        .topic_id = topic->id,
        .reported_ms = request_now_ms(r)};
    struct oldest_record record;
    if (oldest_record_read(r->api, topic, key->partition, loss.query.offset, &record) ||
        !start_query(&loss, topic, key->partition))
        judge(&loss, &record);
}
