/* SPDX-License-Identifier: Apache-2.0
 * The health check of the groups that cannot advance; see coordinator/group/group_progress.h.
 */
#include "api/group/progress.h"
#include "api/status/health_survey.h"
#include "base/programs.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { NAME_BYTES_MAX = 200 }; /* of a group in a command */

struct stuck_check {
    struct survey *survey;
    struct subjects subjects;
    char hint[HEALTH_MESSAGE_BYTES]; /* for the first group, if its record is known; or "" */
};

static void
describe_cause(const struct progress_verdict *v, const char *process, char *text, size_t size)
{
    if (v->problem == PROGRESS_UNOWNED)
        snprintf(text, size, "no member has the partition");
    else if (v->problem == PROGRESS_REPEATING)
        snprintf(
            text, size, "%" PRId64 " members have started there; the last: %s", v->count, process);
    else if (v->count == 0)
        snprintf(text, size, "%s has stopped polling there or later", process);
    else if (v->count == 1)
        snprintf(text, size, "%s hangs in this record", process);
    else
        snprintf(text, size, "%s hangs in a poll of %" PRId64 " records", process, v->count);
}

/** Clients choose the names of groups, which must not change a command that the operator pastes. */
static bool
is_plain_word(const char *name)
{
    size_t n = strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-");
    return name[n] == '\0' && name[0] != '-' && n <= NAME_BYTES_MAX;
}

static void
add_partition(void *context, const struct group *group, const struct topic_image *topic,
    int32_t partition, const struct progress_verdict *v)
{
    struct stuck_check *check = context;
    const struct viewer *viewer = &check->survey->viewer;
    if (!viewer_sees_topic(viewer, topic) || !viewer_sees_offsets(viewer, topic))
        return;

    char cause[PROGRESS_PROCESS_BYTES + 64];
    bool is_visible = viewer_sees_group(viewer, group->id, false);
    describe_cause(v, is_visible ? v->process : "a client", cause, sizeof cause);
    subjects_add(&check->subjects, "%.70s in %.70s:%" PRId32 " at offset %" PRId64 " (%s)",
        is_visible ? group->id : "a hidden group", topic->name, partition, v->offset, cause);

    /* In any other case the offset may be that of a good record, which must not be skipped. */
    bool is_exact = v->problem == PROGRESS_HUNG && v->count == 1;
    if (check->subjects.count > 1)
        check->hint[0] = '\0';
    else if (is_exact && is_visible && is_plain_word(group->id) && is_plain_word(topic->name))
        snprintf(check->hint, sizeof check->hint,
            "see the record with '" BUSCTL " consume %s -p %" PRId32 " -o %" PRId64
            " -c 1'; repair the program, or skip the record with '" BUSCTL " group reset %s "
            "%s:%" PRId32 " --to offset %" PRId64 " --live --execute'; then restart the process",
            topic->name, partition, v->offset, group->id, topic->name, partition, v->offset + 1);
}

void
health_check_stuck_groups(struct survey *s)
{
    struct api *api = s->viewer.request.api;
    const struct groups *groups = coordinator_groups(api->deps.coordinator);
    struct stuck_check check = {.survey = s};
    for (struct group *g = groups_next(groups, nullptr); g; g = groups_next(groups, g))
        s->report->has_queries |= progress_each_stuck(api, g, add_partition, &check);

    struct health_problem kind = health_warning(CHECK_STUCK_GROUPS);
    if (check.hint[0] && !(kind.hint = arena_string(s->arena, check.hint, strlen(check.hint))))
        s->is_out_of_memory = true;
    else
        survey_add_subjects(s, &check.subjects, "groups that cannot advance", kind);
}
