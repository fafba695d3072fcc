/* SPDX-License-Identifier: Apache-2.0
 * The links of shmbus-forward, and their health checks; see links.h.
 */
#include "api/status/links.h"

#include "api/status/health_survey.h"
#include "base/clock.h"
#include "base/math.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/summary.h"
#include "coordinator/offsets/link_lookup.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"

#include <stdio.h>

static bool
has_members(const struct api *api, const char *id)
{
    const struct group *group = groups_find(coordinator_groups(api->deps.coordinator), id);
    return group && group_member_count(group) > 0;
}

bool
links_observe_loss(const struct api *api, const char *group, const struct link_status *status)
{
    const struct topic_image *topic = image_find_topic(api->deps.cache->image, group);
    if (!topic || !*status->problems[LINK_SKIPPED])
        return false;

    const struct loss_key key = {LOSS_MARK_LINK, &topic->id, 0, ""};
    return loss_marks_observe(api->deps.cache, key, status->loss_ms);
}

bool
links_find(const struct viewer *viewer, const char *group, struct link_view *link)
{
    const struct api *api = viewer->request.api;
    struct link_status *status = &link->status;
    if (!offsets_find_link(api->deps.offsets, group, status))
        return false;

    if (!links_observe_loss(api, group, status))
        *status->problems[LINK_SKIPPED] = '\0';

    /* The text of a problem names topics and hosts, so it needs the right to describe the group. */
    for (int i = 0; i < LINK_PROBLEMS; i++)
        if (*status->problems[i] && !viewer_sees_group(viewer, group, false))
            snprintf(status->problems[i], LINK_PROBLEM_BYTES, "see the log of its program");

    /* The status is the link's last report, which still says "connected" if its program was
     * killed. */
    link->is_running = has_members(api, group);
    status->is_connected &= link->is_running;

    if (status->is_connected) {
        link->state = "connected";
        link->silence_ms = 0;
    } else {
        link->state = link->is_running ? "disconnected" : "stopped";
        link->silence_ms =
            status->contact_ms > 0 ? max_i64(clock_wall_ms() - status->contact_ms, 0) : -1;
    }
    return true;
}

struct findings {
    struct survey *survey;
    struct subjects stopped, problems[LINK_PROBLEMS];
};

static int
check_link(void *context, const char *id, const struct group *group)
{
    (void)group;
    struct findings *found = context;
    const struct survey *s = found->survey;
    struct link_view link;
    if (!link_is_name(id))
        return 0;

    /* A user who may describe the cluster learns that a hidden link has a problem, but not its
     * name. Any other user, whose report is partial, learns nothing of it. */
    bool is_named = viewer_sees_group(&s->viewer, id, false);
    const char *name = is_named ? id : "a hidden link";
    if (!is_named && s->report->is_partial)
        return 0;

    /* A link has no status while its topic is missing. If its program runs, it is stuck. */
    if (!links_find(&s->viewer, id, &link)) {
        if (has_members(s->api, id) && !image_find_topic(s->image, id))
            subjects_add(&found->problems[LINK_STUCK],
                "%.100s: it has no topic for its positions and status: see its log", name);
        return 0;
    }

    /* The status of a stopped link is left from its last run, so its problems are out of date. */
    if (!link.is_running)
        subjects_add(&found->stopped, "%s", name);
    for (int i = 0; i < LINK_PROBLEMS; i++)
        if (*link.status.problems[i] && link.is_running)
            subjects_add(&found->problems[i], "%.100s: %s", name, link.status.problems[i]);
    return 0;
}

void
health_check_links(struct survey *s)
{
    struct findings found = {.survey = s};
    if (coordinator_each_group(s->api->deps.coordinator, check_link, &found) < 0)
        s->is_out_of_memory = true;

    /* Never critical, since a client causes each. */
    survey_add_subjects(s, &found.stopped, "links whose program is not running",
        health_warning(CHECK_LINK_STOPPED));
    survey_add_subjects(s, &found.problems[LINK_DOWN], "links that cannot connect",
        health_warning(CHECK_LINK_DOWN));
    survey_add_subjects(s, &found.problems[LINK_STUCK],
        "links on which records wait after a failure", health_warning(CHECK_LINK_STUCK));
    survey_add_subjects(s, &found.problems[LINK_SKIPPED],
        "links that may have lost or repeated records within the last day",
        health_warning(CHECK_LINK_RECORDS_SKIPPED));
}
