/* SPDX-License-Identifier: Apache-2.0
 * Stores the default settings of a queue during a worker's heartbeat; see docs/design/queues.md.
 *
 * Item 0 of the proposals changes the group. Each further item adds the group to retention.queues
 * of one of the member's topics.
 */
#include "api/group/queue_defaults.h"

#include "api/group/group_authorize.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/dead_letter_rights.h"
#include "api/request/proposal_iter.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/trace.h"
#include "metadata/group_settings.h"
#include "metadata/image.h"
#include "protocol/arena.h"
#include "share/share.h"
#include "text/dead_letter_topic.h"

#include <string.h>

static const struct share_member *
find_member(const struct api_request *r)
{
    const struct share_group_heartbeat_request *request = r->message;
    const struct share_group *group = coordinator_find_share(r, request->group_id);
    return group ? share_group_find_member(group, request->member_id) : NULL;
}

struct defaults {
    struct settings group;
    struct setting_change items[GROUP_SETTINGS];
    size_t count;
    char dead_letter_topic[DEAD_LETTER_TOPIC_BYTES];
};

/** Returns false if the group or the broker has a value for the setting. */
static bool
add_default(struct defaults *d, enum group_setting id, const char *value)
{
    if (settings_source(&d->group, id) != SETTING_FROM_DEFAULT)
        return false;
    d->items[d->count++] =
        (struct setting_change){setting_table_group.defs[id].name, value, SETTING_OP_SET_IMPLICIT};
    return true;
}

static int
add_queue_defaults(struct api_request *r, const char *group, struct defaults *d)
{
    /* The 19 delays add up to 107 minutes. */
    add_default(d, GROUP_SHARE_RETRY_BACKOFF_MS, "1000");
    add_default(d, GROUP_SHARE_RETRY_BACKOFF_MAX_MS, "600000");
    add_default(d, GROUP_SHARE_DELIVERY_COUNT_LIMIT, "20");

    dead_letter_topic_name(group, d->dead_letter_topic);
    if (!add_default(d, GROUP_DEAD_LETTER_TOPIC_NAME, d->dead_letter_topic))
        return 0;
    add_default(d, GROUP_DEAD_LETTER_COPY_RECORD_ENABLE, "true");

    /* busd will write the letters with this client's rights; see
     * api/request/dead_letter_rights.h. */
    if (request_is_admin(r))
        return 0;
    const char *user = dead_letter_format_user(r);
    d->items[d->count++] = (struct setting_change){
        setting_table_group.defs[GROUP_DEAD_LETTER_USER].name, user, SETTING_OP_SET};
    return user ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
prepare_group(struct api_request *r, struct metadata_record *record)
{
    const struct share_group_heartbeat_request *request = r->message;
    if (request->member_epoch != SHARE_EPOCH_OPEN)
        return PROPOSAL_NONE;

    struct defaults *d = arena_alloc(&r->arena, sizeof *d);
    if (!d)
        return -BUS_ERR_NO_MEMORY;

    d->group = image_group_layer(request_cluster(r), request->group_id);
    add_default(d, GROUP_SHARE_ISOLATION_LEVEL, "read_committed");
    int rc =
        request->purpose == SHARE_PURPOSE_QUEUE ? add_queue_defaults(r, request->group_id, d) : 0;
    if (rc < 0 || d->count == 0)
        return rc < 0 ? rc : PROPOSAL_NONE;

    *record = (struct metadata_record){.type = METADATA_GROUP_ALTER,
        .name = request->group_id,
        .settings = d->items,
        .setting_count = d->count};
    return group_settings_check_id(request->group_id);
}

/**
 * Adds the group to the topic's retention.queues, which keeps unfinished jobs beyond the retention.
 * That can fill the disk, so it is done only for a writer or an administrator, which could do so
 * anyway.
 */
static int
prepare_topic(
    struct api_request *r, const struct topic_image *topic, struct metadata_record *record)
{
    const struct share_group_heartbeat_request *request = r->message;
    bool can_be_listed = !strpbrk(request->group_id, ", \t\r\n");
    if (!topic || !can_be_listed || topic_name_is_internal(topic->name) ||
        settings_list_has(&topic->settings, TOPIC_RETENTION_QUEUES, request->group_id))
        return PROPOSAL_NONE;
    if (!request_is_admin(r) && !request_access(r, topic).via_broker)
        return PROPOSAL_NONE;

    struct setting_change *change = arena_alloc(&r->arena, sizeof *change);
    if (!change)
        return -BUS_ERR_NO_MEMORY;
    *change = (struct setting_change){setting_table_topic.defs[TOPIC_RETENTION_QUEUES].name,
        request->group_id, SETTING_OP_APPEND};
    *record = (struct metadata_record){
        .type = METADATA_TOPIC_ALTER, .id = topic->id, .settings = change, .setting_count = 1};
    return 0;
}

static int
prepare_item(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct share_member *member = find_member(r);
    if (index == 0)
        return prepare_group(r, record);
    return member && index <= member->topics.count
               ? prepare_topic(r, request_find_topic(r, member->topics.items[index - 1]), record)
               : PROPOSAL_NONE;
}

static int
finish_item(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct share_group_heartbeat_response *out = r->response;
    (void)delta;
    /* A deleted topic needs no setting. Of several errors, the response has the first. */
    bool is_topic_deleted =
        rc == -BUS_ERR_UNKNOWN_TOPIC_ID || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    if (rc == 0 || is_topic_deleted || out->error_code != 0)
        return 0;

    err_prefix(rc, "cannot store %s", index == 0 ? "the group's settings" : "retention.queues");
    if (index > 0 && rc == -BUS_ERR_INVALID_CONFIG)
        err_hint(rc, "delete the unused queues that this setting of the topic lists");
    out->error_message = request_error_text(r);
    out->error_code = request_error_code(r, rc);
    return 0;
}

static int
end_heartbeat(struct api_request *r)
{
    const struct share_group_heartbeat_request *request = r->message;
    struct share_group_heartbeat_response *out = r->response;
    struct settings group = image_group_layer(request_cluster(r), request->group_id);
    char name[DEAD_LETTER_TOPIC_BYTES];
    dead_letter_topic_name(request->group_id, name);
    out->lacks_dead_letter_topic =
        strcmp(settings_text(&group, GROUP_DEAD_LETTER_TOPIC_NAME), name) == 0 &&
        !request_find_topic(r, name);
    return HANDLED_DONE;
}

int
queue_defaults_apply(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_item, .finish = finish_item, .end = end_heartbeat};
    const struct share_group_heartbeat_request *request = r->message;
    const struct share_member *member = find_member(r);
    bool is_queue = request->purpose == SHARE_PURPOSE_QUEUE;
    if (!member || r->session->listener_kind != API_LISTENER_UNIX ||
        (!is_queue && request->purpose != SHARE_PURPOSE_SERVICE))
        return HANDLED_DONE;

    const struct proposal_iter iter = {
        .ops = &ops, .count = 1 + (is_queue ? member->topics.count : 0), .are_independent = true};

    /* The iteration waits for the controller, which an ordinary heartbeat must not. So start it
     * only if a trial finds something to change. */
    for (int32_t i = 0; i < iter.count; i++)
        if (prepare_item(r, i, &(struct metadata_record){0}) != PROPOSAL_NONE)
            return proposal_iter_run(r, &iter);
    return end_heartbeat(r);
}

int
queue_find_or_create(
    struct api_request *r, const char *kind, const char *id, struct share_group **group)
{
    struct share_groups *groups = &r->api->deps.shares->groups;
    bool is_new = !share_groups_find(groups, id);

    int rc = share_groups_create(groups, id, r->session->account, group);
    if (rc == 0 && is_new)
        trace(TRACE_INFO, "%s %.200s: created by %s (%s)", kind, id, r->session->name,
            authorize_principal(r->api, r->session));
    return rc;
}
