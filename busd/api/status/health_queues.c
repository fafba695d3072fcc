/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the share-partitions that this broker leads or coordinates.
 */
#include "api/status/health_survey.h"
#include "base/programs.h"
#include "metadata/group_settings.h"
#include "share/share.h"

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
    bool is_named = viewer_sees_group(&s->viewer, key->group, false);
    subjects_add(&found->subjects[problem], "%.50s in %.80s-%d%s%.160s",
        is_named ? key->group : "a hidden group", topic->name, key->partition,
        is_named && why ? ": " : "", is_named && why ? why : "");
}

/** Adds what the coordinator knows, which needs no worker. */
static void
check_monitor(struct findings *found, const struct share_monitor *m)
{
    int64_t blocked = m->stats.delayed + m->stats.dead;
    if (m->stats.is_unusable)
        add_problem(found, &m->key, SHARE_PROBLEM_UNUSABLE, NULL);
    if (m->stats.expired > 0)
        add_problem(found, &m->key, SHARE_PROBLEM_EXPIRED, "no worker reads it");
    if (blocked > 0 && m->stats.waiting > 0 &&
        blocked >= image_group_setting(
                       found->survey->image, m->key.group, GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS))
        add_problem(found, &m->key, SHARE_PROBLEM_FULL, NULL);
}

void
health_check_queues(struct survey *s)
{
    struct findings found = {.survey = s};
    share_leaders_each_problem(&s->api->deps.shares->leaders, add_problem, &found);
    for (const struct share_group *g = s->api->deps.shares->groups.by_id; g; g = g->hh.next)
        for (const struct share_topic *t = g->topics; t; t = t->hh.next)
            for (const struct share_entry *e = t->entries; e; e = e->hh.next)
                check_monitor(&found, &e->monitor);
    /* Never critical, since a single user's group can cause each. */
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_UNSTORED],
        "queues whose state cannot be loaded or stored, so that workers wait",
        health_warning("queue_stalled", "check the partitions of " OFFSETS_TOPIC
                                        ", and that this broker reaches their leaders"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_UNUSABLE],
        "queues whose stored state is invalid, so that they deliver no jobs",
        health_warning("unusable_queues",
            "stop the workers, and choose where they continue with '" BUSCTL " queue reset'"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_DEAD_LETTERS],
        "queues that cannot write their dead letters, and stop once those fill "
        "share.partition.max.record.locks",
        health_warning("dead_letters_unwritable",
            "check the topic in the group's errors.deadletterqueue.topic.name"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_FULL],
        "queues that deliver no waiting jobs, because too many are delayed or dead",
        health_warning("queue_full",
            "fix what makes the jobs fail, or raise the group's share.partition.max.record.locks"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_EXPIRED],
        "queues in which records were deleted unfinished",
        health_warning(
            "queue_records_expired", "add workers, or raise the retention of the topic"));
}
