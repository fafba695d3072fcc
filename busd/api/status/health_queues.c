/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the share-partitions that this broker leads or coordinates.
 */
#include "api/status/health_survey.h"
#include "base/clock.h"
#include "metadata/group_settings.h"
#include "metadata/origin.h"
#include "mover/movers.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "partition/topic_stats.h"
#include "share/share.h"
#include "storage/log/retention_lease.h"

struct findings {
    struct survey *survey;
    struct subjects subjects[SHARE_PROBLEMS];
};

static void
add_problem(void *context, const struct share_key *key, enum share_problem problem, const char *why)
{
    struct findings *found = context;
    struct survey *s = found->survey;
    const struct topic_image *topic = image_find_topic_by_id(s->image, &key->topic_id);
    if (!topic || !viewer_sees_topic(&s->viewer, topic))
        return;

    /* The caller of a request that no server has taken gets an error, so that is no silent loss. */
    if (problem == SHARE_PROBLEM_EXPIRED && origin_is_service(s->image, topic))
        return;

    bool is_named = viewer_sees_group(&s->viewer, key->group, false);
    bool shows_why = is_named && why;
    subjects_add(&found->subjects[problem], "%.50s in %.80s-%d%s%.160s",
        is_named ? key->group : "a hidden group", topic->name, key->partition,
        shows_why ? ": " : "", shows_why ? why : "");
}

/**
 * Returns true if records of a queue were deleted unfinished, and that loss is still to be
 * reported. The loss is identified by the offset at which it began. That stays the same while
 * retention continues, so an abandoned queue is reported once.
 */
static bool
has_recent_expiry(const struct survey *s, const struct share_monitor *m)
{
    const struct loss_key key = {LOSS_MARK_QUEUE, &m->key.topic_id, m->key.partition, m->key.group};
    const struct loss_key acknowledged = {LOSS_MARK_ACKNOWLEDGED, key.topic_id, key.partition, ""};
    int64_t mark = m->stats.start_offset - m->stats.expired;
    return m->stats.expired > 0 && mark >= loss_marks_get(s->api->deps.cache, acknowledged) &&
           loss_marks_observe(s->api->deps.cache, key, mark);
}

void
health_record_queue_starts(struct api *api)
{
    struct log_cache *cache = api->deps.cache;
    for (size_t i = 0; i < cache->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(cache->image, i);
        if (!*settings_text(&topic->settings, TOPIC_RETENTION_QUEUES))
            continue;

        for (int32_t p = 0; p < topic->partition_count; p++) {
            const struct loss_key key = {LOSS_MARK_ACKNOWLEDGED, &topic->id, p, ""};
            const struct cached_log *log = log_cache_find(cache, topic->id.b, p);
            struct partition_stats stats;
            bool is_local = log || topic->partitions[p].leader == cache->image->local_node;

            /* The offsets of a memory topic can be used again after a power loss, so a recorded
             * start could hide a later loss. */
            bool in_memory =
                settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
            if (is_local && !in_memory && log_cache_stats(cache, topic, p, &stats) == 0)
                loss_marks_record(cache, key, stats.start_offset);
        }
    }
}

/** Adds the problems of a share-partition that its coordinator knows of, even if no worker runs. */
static void
check_monitor(
    struct findings *found, const struct share_group *group, const struct share_monitor *m)
{
    int64_t blocked = m->stats.delayed + m->stats.dead;
    if (m->stats.is_unusable)
        add_problem(found, &m->key, SHARE_PROBLEM_UNUSABLE, NULL);
    if (has_recent_expiry(found->survey, m))
        add_problem(found, &m->key, SHARE_PROBLEM_EXPIRED, "no worker reads it");
    if (m->unloaded_count > 1) /* the first call only starts the load */
        add_problem(found, &m->key, SHARE_PROBLEM_DEAD_LETTERS, "its leader does not load it");

    /* Delayed and dead records count as unfinished. Once they fill the limit, no waiting job is
     * delivered. */
    const struct metadata_image *image = found->survey->image;
    const struct settings settings = image_group_layer(image, group->id);
    if (m->stats.waiting > 0 &&
        blocked >= settings_int(&settings, GROUP_SHARE_PARTITION_MAX_UNFINISHED))
        add_problem(found, &m->key, SHARE_PROBLEM_FULL, NULL);

    /* A queue that keeps its unfinished jobs suspends retention, so without workers its topic only
     * grows. That takes both the topic's setting and the group's. It is reported once a job
     * is older than retention.ms, which is -1 if the topic is meant to keep everything. */
    const struct topic_image *topic = image_find_topic_by_id(image, &m->key.topic_id);
    bool retains = topic &&
                   settings_list_has(&topic->settings, TOPIC_RETENTION_QUEUES, group->id) &&
                   settings_bool(&settings, GROUP_SHARE_RETAIN_UNFINISHED);
    int64_t retention_ms = retains ? settings_int(&topic->settings, TOPIC_RETENTION_MS) : -1;
    if (!group->members && retention_ms >= 0 && share_monitor_age_ms(m) > retention_ms)
        add_problem(found, &m->key, SHARE_PROBLEM_OVERDUE, NULL);
}

static void
check_dead_letters(struct survey *s)
{
    struct subjects subjects = {0};
    for (size_t i = 0; i < s->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(s->image, i);
        /* Only a topic's own setting marks it as a dead-letter topic. A default for all topics says
         * nothing about their records. */
        if (!settings_is_set(&topic->settings, TOPIC_DEAD_LETTER_ENABLE) ||
            !settings_bool(&topic->settings, TOPIC_DEAD_LETTER_ENABLE) ||
            !viewer_sees_topic(&s->viewer, topic))
            continue;

        long long count = 0;
        struct partition_stats log;
        for (int32_t p = 0; p < topic->partition_count; p++)
            if (topic->partitions[p].leader == s->image->local_node &&
                log_cache_stats(s->api->deps.cache, topic, p, &log) == 0)
                count += log.high_watermark - log.start_offset;
        if (count > 0)
            subjects_add(&subjects, "%lld in %s", count, topic->name);
    }

    survey_add_subjects(s, &subjects,
        "jobs that have failed for good, and are kept as dead letters",
        health_warning(CHECK_DEAD_LETTERS));
}

static void
check_compaction(struct survey *s)
{
    struct subjects subjects = {0};
    for (size_t i = 0; i < s->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(s->image, i);
        if (*settings_text(&topic->settings, TOPIC_RETENTION_QUEUES) &&
            settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "compact") &&
            viewer_sees_topic(&s->viewer, topic))
            subjects_add(&subjects, "%s", topic->name);
    }
    survey_add_subjects(s, &subjects, "topics of queues in which compaction deletes waiting jobs",
        health_warning(CHECK_QUEUE_COMPACTED));
}

static void
check_scheduled_jobs(struct survey *s)
{
    struct subjects subjects = {0};
    for (size_t i = 0; i < s->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(s->image, i);
        const char *problem = movers_find_problem(s->api->deps.movers, topic);
        if (problem && viewer_sees_topic(&s->viewer, topic))
            subjects_add(&subjects, "%.80s: %.220s", topic->name, problem);
    }
    survey_add_subjects(s, &subjects, "topics whose scheduled jobs are overdue",
        health_warning(CHECK_SCHEDULED_JOBS));
}

/** The context of add_blocking_user(). */
struct lease_survey {
    struct subjects subjects;
    const char *topic;
    int32_t partition;
};

static void
add_blocking_user(void *context, const char *user)
{
    struct lease_survey *found = context;
    subjects_add(&found->subjects, "%.100s in %.200s-%d", user, found->topic, found->partition);
}

static void
check_leases(struct survey *s)
{
    struct lease_survey found = {0};
    for (size_t i = 0; i < s->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(s->image, i);
        if (!origin_belongs_to_service(s->image, topic) || !viewer_sees_topic(&s->viewer, topic))
            continue;

        found.topic = topic->name;
        for (found.partition = 0; found.partition < topic->partition_count; found.partition++) {
            struct cached_log *log =
                log_cache_find(s->api->deps.cache, topic->id.b, found.partition);
            if (log)
                log_each_blocking_user(log->log, clock_mono_ms(), add_blocking_user, &found);
        }
    }
    survey_add_subjects(s, &found.subjects,
        "callers that have held up a service for 10 s, by keeping one of its topics full",
        health_warning(CHECK_SERVICE_HELD_UP));
}

void
health_check_queues(struct survey *s)
{
    struct findings found = {.survey = s};
    share_leaders_each_problem(&s->api->deps.shares->leaders, add_problem, &found);
    for (const struct share_group *g = s->api->deps.shares->groups.by_id; g; g = g->hh.next)
        for (const struct share_topic *t = g->topics; t; t = t->hh.next)
            for (const struct share_entry *e = t->entries; e; e = e->hh.next)
                check_monitor(&found, g, &e->monitor);

    /* Never critical, since a single user's group can cause each. */
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_UNSTORED],
        "queues whose state cannot be loaded or stored, so that workers wait",
        health_warning(CHECK_COORDINATOR_STALLED));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_UNUSABLE],
        "queues whose stored state is invalid, so that they deliver no jobs",
        health_warning(CHECK_UNUSABLE_STATE));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_DEAD_LETTERS],
        "queues that cannot write their dead letters, and stop once those fill "
        "share.partition.max.unfinished.records",
        health_warning(CHECK_DEAD_LETTERS_UNWRITABLE));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_FULL],
        "queues that deliver no waiting jobs, because too many are delayed or dead",
        health_warning(CHECK_QUEUE_FULL));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_EXPIRED],
        "queues in which records were deleted unfinished",
        health_warning(CHECK_UNREAD_RECORDS_DELETED));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_DROPPED],
        "share groups that have dropped failed records, because they have no dead-letter topic",
        health_warning(CHECK_QUEUE_RECORDS_DROPPED));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_OVERDUE],
        "queues without workers, whose jobs are kept beyond retention.ms",
        health_warning(CHECK_QUEUE_WORKERS));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_STALLED],
        "queues whose workers take no waiting jobs", health_warning(CHECK_QUEUE_WORKERS));

    check_dead_letters(s);
    check_compaction(s);
    check_scheduled_jobs(s);
    check_leases(s);
}
