/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the stored state that this broker coordinates, but cannot load.
 */
#include "api/status/health_survey.h"
#include "coordinator/state_log/unusable.h"

struct findings {
    const struct viewer *viewer;
    struct subjects groups, ids;
};

static void
add_group(void *context, const char *id)
{
    struct findings *found = context;
    subjects_add(
        &found->groups, "%s", viewer_sees_group(found->viewer, id, false) ? id : "a hidden group");
}

static void
add_transactional_id(void *context, const char *id)
{
    struct findings *found = context;
    const struct api_request *r = &found->viewer->request;
    /* The owner of the id is unknown, so only an ACL reveals it. */
    bool is_named = !r->session || authorize_query(r->api, r->session, ACL_DESCRIBE,
                                       ACL_TRANSACTIONAL_ID, id) == ACL_ALLOWED;
    subjects_add(&found->ids, "%s", is_named ? id : "a hidden id");
}

void
health_check_unusable(struct survey *s)
{
    const struct state_log *log = s->api->deps.state_log;
    struct findings found = {.viewer = &s->viewer};
    state_log_each_unusable(log, STATE_LOG_GROUP_ID, add_group, &found);
    state_log_each_unusable(log, STATE_LOG_TRANSACTIONAL_ID, add_transactional_id, &found);

    survey_add_subjects(s, &found.groups,
        "groups whose stored state cannot be loaded, so that their clients are rejected",
        health_warning(CHECK_UNUSABLE_STATE));
    survey_add_subjects(s, &found.ids,
        "transactional ids whose stored state cannot be loaded, so that their producers are "
        "rejected and their transactions stay open",
        health_warning(CHECK_UNUSABLE_STATE));
}
