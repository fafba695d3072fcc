/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the share-partitions that this broker leads.
 */
#include "api/status/health_survey.h"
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

void
health_check_queues(struct survey *s)
{
    struct findings found = {.survey = s};
    share_leaders_each_problem(&s->api->deps.shares->leaders, add_problem, &found);
    /* Never critical, since a single user's group can cause each. */
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_UNSTORED],
        "queues whose state could not be loaded or stored for 10 s or more, so that workers wait",
        health_warning("queue_stalled", "check the partitions of " OFFSETS_TOPIC
                                        ", and that this broker reaches their leaders"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_DEAD_LETTERS],
        "queues that cannot write their dead letters, and stop once those fill "
        "share.partition.max.record.locks",
        health_warning("dead_letters_unwritable",
            "check the topic in the group's errors.deadletterqueue.topic.name"));
    survey_add_subjects(s, &found.subjects[SHARE_PROBLEM_EXPIRED],
        "queues in which records were deleted unfinished within the last hour",
        health_warning(
            "queue_records_expired", "add workers, or raise the retention of the topic"));
}
