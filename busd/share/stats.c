/* SPDX-License-Identifier: Apache-2.0
 * Counts the unfinished records of share-partitions at their coordinator.
 */
#include "share/stats.h"

#include "base/err.h"
#include "base/math.h"
#include "controller/controller.h"
#include "coordinator/state_log/object.h"
#include "metadata/group_settings.h"
#include "metadata/later_topic.h"
#include "runtime/clock_source.h"
#include "share/leader.h"
#include "share/partition.h"

enum { INTERVAL_MS_MIN = 2000 };

static const struct share_stats unknown = {.start_offset = -1, .lag = -1, .oldest_timestamp = -1};

const struct topic_image *
share_find_dead_letter_topic(const struct metadata_image *image, const char *group)
{
    struct settings settings = image_group_layer(image, group);
    return image_find_topic(image, settings_text(&settings, GROUP_DEAD_LETTER_TOPIC_NAME));
}

/* Counts with the stored state `p`, unless the leader has reported that it is further. */
static void
count_unfinished(const struct share_partition *p, const struct share_describe_result *leader,
    struct share_stats *stats)
{
    int64_t next = p->next, unfinished = share_partition_unfinished(p);
    stats->start_offset = share_partition_start(p);
    stats->delayed = p->counts[SHARE_DELAYED];
    if (leader->has_progress) {
        next = leader->next_offset;
        unfinished = leader->unfinished;
        stats->start_offset = leader->first_unfinished;
        stats->delayed = leader->delayed;
    }

    stats->lag = unfinished + max_i64(leader->end_offset - next, 0);
    stats->acquired = leader->acquired;
    stats->waiting = max_i64(stats->lag - stats->acquired - stats->delayed - stats->dead, 0);
    stats->oldest_timestamp = stats->lag > 0 ? leader->timestamp : -1;
}

int
share_stats_count(const struct share_monitor *m, const struct share_describe_result *leader,
    struct share_stats *stats)
{
    struct share_partition p = {0};
    *stats = unknown;
    int32_t epoch;
    int rc = m->layers->count > 0
                 ? share_layers_decode(&p, share_now(m->all->deps), m->layers, &epoch)
                 : 0;
    stats->is_unusable = rc == -BUS_ERR_CORRUPT_MESSAGE;
    if (rc < 0 || m->layers->count == 0)
        return rc;

    stats->dead = p.counts[SHARE_REJECTED] + p.counts[SHARE_EXHAUSTED];
    if (leader) {
        /* The jobs that an operator has deleted do not count as expired. */
        share_partition_trim(&p, min_i64(leader->deleted_offset, leader->start_offset));
        p.expired = 0;
        share_partition_trim(&p, leader->start_offset);

        count_unfinished(&p, leader, stats);
        /* A loaded leader may have finished them since its last Store, and reports the others. */
        bool may_be_finished =
            leader->is_loaded || share_may_be_outdated(m->all->deps, &m->key, &p);
        stats->expired = may_be_finished ? 0 : p.expired;
    } else {
        stats->start_offset = share_partition_start(&p);
    }

    share_partition_fini(&p);
    return 0;
}

static int32_t
interval_ms(const struct share_monitor *m)
{
    return (int32_t)max_i64(INTERVAL_MS_MIN, m->all->count);
}

/** Passes a timestamp that is known, so that the leader need not open the log of an idle queue. */
void
share_stats_start_call(const struct share_monitor *m, struct peer_call *call, struct task *task)
{
    struct share_stats stored;
    if (share_stats_count(m, NULL, &stored) < 0 || stored.start_offset < 0)
        return;

    const char *user = stored.dead > 0 ? state_log_user(m->object) : NULL;
    const struct call_request request = {.type = SHARE_CALL_DESCRIBE,
        .as.share_describe = {.group_id = m->key.group,
            .topic_id = m->key.topic_id,
            .partition = m->key.partition,
            .token = *m->token,
            .interval_ms = interval_ms(m),
            .offset = stored.start_offset,
            .timestamp =
                stored.start_offset == m->stats.start_offset ? m->stats.oldest_timestamp : -1,
            .has_dead = stored.dead > 0,
            .user = user ? user : ""}};
    (void)peer_call_start(
        m->all->calls, call, share_find_leader(m->all->deps, &m->key), &request, task);
}

/** Returns the later topic whose jobs the monitor counts, or NULL. */
static const struct topic_image *
find_later_topic(const struct share_monitor *m)
{
    const struct metadata_image *image = &m->all->deps->controller->image;
    const struct topic_image *topic = image_find_topic_by_id(image, &m->key.topic_id);
    return topic && m->key.partition == 0 ? later_topic_find(image, topic) : NULL;
}

void
share_stats_request_scheduled(
    const struct share_monitor *m, struct peer_call *call, struct task *task)
{
    const struct topic_image *later = find_later_topic(m);
    if (!later)
        return;

    const struct call_request request = {.type = MOVER_CALL_COUNT, .as.mover_count = {later->id}};
    int32_t leader = image_leader(&m->all->deps->controller->image, later->partitions);
    (void)peer_call_start(m->all->calls, call, leader, &request, task);
}

struct mover_count_result
share_stats_read_scheduled(const struct share_monitor *m, const struct peer_call *call)
{
    if (call->calls && peer_call_check(call, call->node) == 0)
        return call->response.mover_count;
    return (struct mover_count_result){.count = find_later_topic(m) ? -1 : 0};
}

static void
complete_scheduled_call(struct share_monitor *m)
{
    m->scheduled = share_stats_read_scheduled(m, &m->scheduled_call);
    peer_call_end(&m->scheduled_call);
}

static void
complete_call(struct share_monitor *m)
{
    bool has_succeeded = m->call.calls && peer_call_check(&m->call, m->call.node) == 0;
    (void)share_stats_count(m, has_succeeded ? &m->call.response.share_describe : NULL, &m->stats);
    bool is_unloaded =
        has_succeeded && m->stats.dead > 0 && !m->call.response.share_describe.is_loaded;
    m->unloaded_count = is_unloaded ? m->unloaded_count + 1 : 0;
    peer_call_end(&m->call);
}

static void
run_monitor(void *context)
{
    struct share_monitor *m = context;
    int64_t now_ms = clock_source_mono_ms(m->all->deps->clock);
    bool is_due = now_ms >= m->due_ms;
    /* A call that is still unanswered when the next is due counts as failed. */
    if (m->call.has_response || (m->call.calls && is_due))
        complete_call(m);
    if (m->scheduled_call.has_response || (m->scheduled_call.calls && is_due))
        complete_scheduled_call(m);

    if (is_due) {
        m->due_ms = now_ms + interval_ms(m);
        share_stats_start_call(m, &m->call, &m->task);
        if (!m->call.calls)
            complete_call(m);

        share_stats_request_scheduled(m, &m->scheduled_call, &m->task);
        if (!m->scheduled_call.calls)
            complete_scheduled_call(m);
    }
    task_set_deadline(&m->task, m->due_ms);
}

int
share_monitor_start(struct share_monitor *m)
{
    m->stats = unknown;
    int rc = task_init(&m->task, m->all->deps->tasks, TASK_REQUEST, run_monitor, m);
    if (rc < 0)
        return rc;
    m->all->count++;
    task_wake(&m->task);
    return 0;
}

void
share_monitor_stop(struct share_monitor *m)
{
    if (m->task.queue)
        m->all->count--;
    peer_call_end(&m->call);
    peer_call_end(&m->scheduled_call);
    task_fini(&m->task);
}

int64_t
share_monitor_age_ms(const struct share_monitor *m)
{
    int64_t timestamp = m->stats.oldest_timestamp;
    return timestamp < 0 ? -1 : max_i64(clock_source_wall_ms(m->all->deps->clock) - timestamp, 0);
}
