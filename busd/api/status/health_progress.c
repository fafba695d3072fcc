/* SPDX-License-Identifier: Apache-2.0
 * The health checks of results: whether the partitions that look sound in the metadata can commit,
 * and whether this host can reach their leaders. They also find the causes that have no check.
 */
#include "api/status/health_survey.h"
#include "base/clock.h"
#include "coordinator/state_log/object.h"
#include "partition/log_cache.h"
#include "replication/replication.h"
#include "replication/stall.h"
#include "storage/manager/manager.h"

#include <assert.h>
#include <string.h>

static_assert(COMMIT_STALL_MS == 10000, "the message names this time");

struct findings {
    bool lacks_quorum;        /* which is reported, and stops every replicated partition */
    int64_t flush_started_ms; /* see log_manager_flush_started_ms() */
    struct subjects stalled, unreachable, unreadable, unwritable;
};

/**
 * Adds "TOPIC-PARTITION RELATION broker ID (HOST)". The host is omitted for a viewer that may not
 * describe the cluster.
 */
static void
add_with_broker(const struct survey *s, struct subjects *subjects, const struct topic_image *topic,
    int32_t index, const char *relation, int32_t id)
{
    const struct node_info *node = s->report->is_partial ? NULL : image_find_node(s->image, id);
    if (node && node->addresses.host[0])
        subjects_add(subjects, "%.200s-%d %s broker %d (%s)", topic->name, index, relation, id,
            node->addresses.host);
    else
        subjects_add(subjects, "%s-%d %s broker %d", topic->name, index, relation, id);
}

/**
 * Returns true if the programs on this host can use a leader on `node`. Producers need a tunnel to
 * it, and consumers the replication connection that feeds a mirror or a replica.
 */
static bool
is_reachable(const struct survey *s, int32_t node)
{
    const struct api_deps *deps = &s->api->deps;
    return node == s->image->local_node ||
           (replication_connection(deps->replication, node) &&
               (!deps->ops->can_tunnel || deps->ops->can_tunnel(deps->context, node)));
}

/**
 * Returns true if an unreplicated log has records to flush, and a flush in busd is stuck. busd
 * cannot see whether direct writers wait, but their flushes go to the same disk.
 */
static bool
waits_for_disk(const struct survey *s, const struct findings *found,
    const struct topic_image *topic, int32_t index)
{
    const struct cached_log *log = log_cache_find(s->api->deps.cache, topic->id.b, index);
    if (!log || topic->partitions[index].replica_count > 1 || !log_cache_flushes_on_ack(log))
        return false;

    int64_t started_ms = found->flush_started_ms;
    if (log->flush.running && (started_ms == 0 || log->flush.started_ms < started_ms))
        started_ms = log->flush.started_ms;
    struct log_bounds bounds;
    return started_ms != 0 && clock_mono_ms() - started_ms >= COMMIT_STALL_MS &&
           log_bounds(log->log, &bounds) == 0 && bounds.durable_offset < bounds.end_offset;
}

static void
survey_topic(const struct survey *s, struct findings *found, const struct topic_image *topic)
{
    bool has_offsets = strcmp(topic->name, OFFSETS_TOPIC) == 0;
    for (int32_t i = 0; i < topic->partition_count; i++) {
        int32_t leader = image_leader(s->image, &topic->partitions[i]);

        /* Only the leader serves the groups of a partition, so only its failure to load them is
         * reported. A failed write needs no such test, because a follower writes nothing. */
        if (has_offsets && leader == s->image->local_node &&
            state_log_is_unreadable(s->api->deps.state_log, i))
            subjects_add(&found->unreadable, "%s-%d", topic->name, i);
        if (has_offsets && state_log_is_unwritable(s->api->deps.state_log, i))
            subjects_add(&found->unwritable, "%s-%d", topic->name, i);

        if (waits_for_disk(s, found, topic, i))
            add_with_broker(
                s, &found->stalled, topic, i, "waits for the disk of", s->image->local_node);

        /* A missing leader or quorum has been reported already, and explains the symptoms below. */
        if (leader < 0 || found->lacks_quorum)
            continue;
        int32_t blocker = stall_find_blocker(s->api->deps.replication, &topic->id, i);
        if (blocker >= 0)
            add_with_broker(s, &found->stalled, topic, i,
                blocker == leader ? "waits for its leader" : "waits for its follower", blocker);
        if (!is_reachable(s, leader))
            add_with_broker(s, &found->unreachable, topic, i, "is led by", leader);
    }
}

void
health_check_progress(struct survey *s)
{
    struct findings found = {.lacks_quorum = health_find_problem(s->report, "quorum") != NULL,
        .flush_started_ms = log_manager_flush_started_ms(s->api->deps.manager)};
    for (size_t i = 0; i < s->image->topic_count; i++)
        if (viewer_sees_topic(&s->viewer, image_topic_at(s->image, i)))
            survey_topic(s, &found, image_topic_at(s->image, i));

    survey_add_subjects(s, &found.stalled, "partitions that could not commit for 10 s or more",
        health_critical(CHECK_STALLED_PARTITIONS));
    survey_add_subjects(s, &found.unreachable,
        "partitions whose leader the programs on this host cannot reach",
        health_critical(CHECK_LEADER_UNREACHABLE));
    survey_add_subjects(s, &found.unreadable,
        "partitions that cannot be read, so that their groups cannot commit offsets",
        health_critical(CHECK_STORAGE_ERROR));
    survey_add_subjects(s, &found.unwritable,
        "partitions that cannot store a change of a group, so that its members wait",
        health_critical(CHECK_COORDINATOR_STALLED));
}
