/* SPDX-License-Identifier: Apache-2.0
 * The views of the topics and of their offsets. They follow the rules of Metadata and ListOffsets.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "base/err.h"
#include "base/topic_id.h"
#include "console/view.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "replication/replica.h"

static void
describe_topic(struct view *view, json_t *topics, const struct topic_image *topic)
{
    const struct settings *settings = &topic->settings;
    char id[TOPIC_ID_BYTES];
    json_t *entry = view_append(view, topics,
        json_pack("{ss ss sb}", "name", topic->name, "id", topic_id_text(topic->id.b, id),
            "internal", topic_name_is_internal(topic->name)));

    /* A reader needs to know this in order to list the current entries. */
    bool shows_settings =
        authorize(&view->request, ACL_DESCRIBE_CONFIGS, ACL_TOPIC, topic->name, true);
    if (settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact") &&
        (shows_settings || request_may_see_offsets(&view->request, topic)))
        view_set(view, entry, "compacted", json_true());

    if (shows_settings)
        view_set(view, entry, "settings",
            json_pack("{ss ss sI sI sI}", "cleanup.policy",
                settings_text(settings, TOPIC_CLEANUP_POLICY), "storage.type",
                settings_int(settings, TOPIC_STORAGE_TYPE) ? "memory" : "disk", "retention.ms",
                (json_int_t)settings_retention_ms(settings), "retention.bytes",
                (json_int_t)settings_int(settings, TOPIC_RETENTION_BYTES), "segment.bytes",
                (json_int_t)settings_int(settings, TOPIC_SEGMENT_BYTES)));

    json_t *partitions = view_set(view, entry, "partitions", json_array());
    for (int32_t i = 0; i < topic->partition_count && !view->is_full; i++) {
        const struct partition_info *p = &topic->partitions[i];
        if (view_next_item(view))
            view_append(view, partitions,
                json_pack("{si si so so so}", "partition", i, "leader",
                    image_leader(request_cluster(&view->request), p), "replicas",
                    view_integers(p->replicas, p->replica_count), "isr",
                    view_integers(p->isr, p->isr_count), "adding",
                    view_integers(p->adding, p->adding_count)));
    }
}

int
view_topics(struct view *view)
{
    const struct metadata_image *image = request_cluster(&view->request);
    json_t *topics = view_set(view, view->page, "topics", json_array());
    for (size_t i = 0; i < image->topic_count && !view->is_full; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        bool is_visible = request_may_describe(&view->request, topic);
        if (!is_visible && !topic_name_is_internal(topic->name))
            view_mark_hidden(view, view->page);
        if (is_visible && view_next_entry(view))
            describe_topic(view, topics, topic);
    }
    return 0;
}

static json_t *
describe_offsets(struct view *view, const struct topic_image *topic, int32_t partition)
{
    struct log_cache *cache = view->request.api->deps.cache;
    struct partition_stats stats;
    int rc = log_cache_stats(cache, topic, partition, &stats);

    /* The high watermark of a new leader can be below the one that the previous leader reported
     * (KIP-207). Report no offsets until it is current. */
    const struct cached_log *log = log_cache_find(cache, topic->id.b, partition);
    if (rc == 0 && log && !replica_is_hw_current(log))
        rc = err_set(BUS_ERR_OFFSET_NOT_AVAILABLE, "the followers have not caught up yet");
    if (rc < 0)
        return json_pack("{si so}", "partition", partition, "error", view_text(err_text()));

    json_t *offsets = json_pack("{si sI sI sI}", "partition", partition, "start_offset",
        (json_int_t)stats.start_offset, "end_offset", (json_int_t)stats.high_watermark, "bytes",
        (json_int_t)stats.bytes);
    if (stats.stable_offset >= 0)
        view_set(view, offsets, "stable_offset", json_integer(stats.stable_offset));

    int64_t age_ms = log_newest_age_ms(view->request.api->deps.manager, &stats);
    if (age_ms >= 0)
        view_set(view, offsets, "newest_age_ms", json_integer(age_ms));
    return offsets;
}

int
view_offsets(struct view *view)
{
    struct api_request *r = &view->request;
    const struct metadata_image *image = request_cluster(r);
    view_set(view, view->page, "clock_ms", json_integer(request_now_ms(r) - r->api->started_ms));

    json_t *topics = view_set(view, view->page, "topics", json_array());
    for (size_t i = 0; i < image->topic_count && !view->is_full; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (!request_may_see_offsets(r, topic) || !view_next_entry(view))
            continue;

        json_t *entry = view_append(view, topics, json_pack("{ss}", "name", topic->name));
        json_t *partitions = view_set(view, entry, "partitions", json_array());
        for (int32_t j = 0; j < topic->partition_count && !view->is_full; j++)
            if (topic->partitions[j].leader == image->local_node && view_next_item(view))
                view_append(view, partitions, describe_offsets(view, topic, j));
    }
    return 0;
}
