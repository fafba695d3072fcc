/* SPDX-License-Identifier: Apache-2.0
 * A client may change the settings of a group only if it may read the group's topics. An ACL on the
 * group replaces that right, except for the settings of dead letters.
 *
 * Only the coordinator knows those topics, but Kafka clients send the change to any broker. That
 * broker therefore gets the list from the coordinator.
 */
#include "api/admin/group_config.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/dead_letter_rights.h"
#include "api/request/denial.h"
#include "api/request/proposal_iter.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/subscription.h"
#include "coordinator/state_log/state_log.h"
#include "coordinator/state_log/unusable.h"
#include "metadata/group_settings.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "protocol/arena.h"
#include "share/share.h"

#include <stdio.h>
#include <string.h>

/* ---- at the coordinator ---------------------------------------------------------------------- */

struct topic_list {
    const struct metadata_image *image;
    const struct topic_image *last; /* the offsets name a topic once for each partition */
    struct buf *ids;
};

static void
add_topic(struct topic_list *list, const char *name)
{
    const struct topic_image *topic = image_find_topic(list->image, name);
    if (topic && topic != list->last)
        buf_put(list->ids, &topic->id, sizeof topic->id);
    list->last = topic;
}

static bool
add_subscribed_topic(void *list, const char *bytes, size_t length)
{
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    snprintf(name, sizeof name, "%.*s", (int)length, bytes);
    add_topic(list, name);
    return false;
}

static int
add_committed_topic(
    void *list, const char *topic, int32_t partition, const struct offsets_position *position)
{
    (void)partition;
    (void)position;
    add_topic(list, topic);
    return 0;
}

/** Appends the ids of a group's topics to `ids`. Fails unless this broker can serve the group. */
static int
list_topics(const struct api_deps *deps, const char *id, struct buf *ids)
{
    struct topic_list list = {.image = &deps->controller->image, .ids = ids};

    enum bus_err error = coordinator_ready(deps->coordinator, id);
    if (error)
        return err_set(error, "this broker cannot serve group %.100s", id);
    if (state_log_check_usable(deps->state_log, STATE_LOG_GROUP_ID, id) < 0)
        return -BUS_ERR_GROUP_AUTHORIZATION_FAILED;

    const struct share_group *share_group = share_groups_find(&deps->shares->groups, id);
    for (const struct share_topic *t = share_group ? share_group->topics : NULL; t; t = t->hh.next)
        buf_put(ids, &t->id, sizeof t->id);
    for (const struct share_member *m = share_group ? share_group->members : NULL; m;
         m = m->hh.next)
        for (int32_t i = 0; i < m->topics.count; i++)
            add_topic(&list, m->topics.items[i]);

    const struct group *group = groups_find(coordinator_groups(deps->coordinator), id);
    if (group)
        subscription_each_topic(group, add_subscribed_topic, &list);

    int rc = offsets_each(deps->offsets, id, add_committed_topic, &list);
    return buf_failed(ids) ? err_no_memory() : rc;
}

static struct group_topics_result
as_result(const struct buf *ids)
{
    return (struct group_topics_result){.topic_ids = (struct uuid *)ids->data,
        .topic_ids_count = (int32_t)(ids->length / sizeof(struct uuid))};
}

void
group_config_serve_topics(
    struct api *api, struct peer_caller caller, const struct group_topics_call *request)
{
    struct buf ids = {0};
    const char *awaited = request->awaited_topic;
    int rc = awaited ? 0 : list_topics(&api->deps, request->group_id, &ids);

    struct group_topics_result response = as_result(&ids);
    response.is_awaited = awaited && share_groups_subscribe(&api->deps.shares->groups, awaited);
    peer_call_respond(api->deps.calls, caller, rc, &response);
    buf_fini(&ids);
}

/* ---- at the broker that has the request ------------------------------------------------------ */

static bool
is_unreadable(const struct api_request *r, const struct topic_image *topic)
{
    return topic && !request_access(r, topic).read;
}

/** Checks the topics that every broker can derive from the metadata of a queue. */
static bool
may_read_queue(const struct api_request *r, const char *id)
{
    struct settings settings = image_group_layer(request_cluster(r), id);
    const struct topic_image *target =
        request_find_topic(r, settings_text(&settings, GROUP_DEAD_LETTER_TOPIC_NAME));
    return !is_unreadable(r, request_find_topic(r, id)) &&
           (!target || !origin_is_queue_of(target->name, id) ||
               dead_letter_check_target(r, id, target) == 0);
}

static int
check_topic_ids(const struct api_request *r, struct group_topics_result topics)
{
    for (int32_t i = 0; i < topics.topic_ids_count; i++)
        if (is_unreadable(r, image_find_topic_by_id(request_cluster(r), &topics.topic_ids[i])))
            return -BUS_ERR_GROUP_AUTHORIZATION_FAILED;
    return 0;
}

static int
check_local_group(const struct api_request *r, const char *id)
{
    struct buf ids = {0};
    int rc = list_topics(&r->api->deps, id, &ids);
    if (rc == 0)
        rc = check_topic_ids(r, as_result(&ids));

    buf_fini(&ids);
    return rc;
}

/** Returns PEER_CALL_PENDING until the coordinator, broker `node`, has responded. */
static int
check_remote_group(struct api_request *r, const char *id, int32_t node)
{
    struct peer_call *call = proposal_iter_call(r);
    const struct call_request request = {
        .type = GROUP_CALL_TOPICS, .as.group_topics = {.group_id = id}};

    int rc = call->calls ? 0 : peer_call_start(r->api->deps.calls, call, node, &request, &r->task);
    if (rc == 0)
        rc = peer_call_check(call, node);
    if (rc == 0)
        rc = check_topic_ids(r, call->response.group_topics);

    if (rc != PEER_CALL_PENDING)
        peer_call_end(call);
    return rc;
}

static bool
may_read_all(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (!topic_name_is_internal(topic->name) && is_unreadable(r, topic))
            return false;
    }
    return true;
}

/**
 * Checks that the client may read the group's topics. Returns 0, PROPOSAL_WAIT, REQUEST_TIMED_OUT,
 * or GROUP_AUTHORIZATION_FAILED without a message.
 */
static int
check_group(struct api_request *r, const char *id)
{
    if (!may_read_queue(r, id))
        return -BUS_ERR_GROUP_AUTHORIZATION_FAILED;
    if (!request_find_topic(r, OFFSETS_TOPIC)) /* no group exists yet */
        return 0;

    int32_t node = state_log_find_coordinator(r->api->deps.state_log, id);
    bool is_remote = node >= 0 && node != request_cluster(r)->local_node;
    int rc = is_remote ? check_remote_group(r, id, node) : check_local_group(r, id);
    if (rc == 0 || rc == -BUS_ERR_GROUP_AUTHORIZATION_FAILED)
        return rc;

    /* The coordinator is down or loading. A client that may read every topic need not wait for it,
     * because no list of topics could exclude that client. */
    if (rc < 0 && may_read_all(r))
        return 0;

    if (!proposal_iter_may_wait(r))
        return err_set(BUS_ERR_REQUEST_TIMED_OUT,
            "the settings of group %.100s were not changed, because its coordinator did not "
            "respond: try again, or see '" BUSCTL " cluster status'",
            id);
    r->deadline_ms = request_now_ms(r) + PEER_CALL_POLL_MS;
    return PROPOSAL_WAIT;
}

static const struct setting_change *
find_change(const struct metadata_record *record, enum group_setting id)
{
    for (size_t i = 0; i < record->setting_count; i++)
        if (strcmp(record->settings[i].name, setting_table_group.defs[id].name) == 0)
            return &record->settings[i];
    return NULL;
}

static int
check_topics(struct api_request *r, const struct metadata_record *record)
{
    const char *id = record->name;
    bool has_acl =
        authorize_query(r->api, r->session, ACL_ALTER_CONFIGS, ACL_GROUP, id) == ACL_ALLOWED;
    bool changes_letters = find_change(record, GROUP_DEAD_LETTER_TOPIC_NAME) ||
                           find_change(record, GROUP_DEAD_LETTER_COPY_RECORD_ENABLE);
    if (has_acl && !changes_letters)
        return 0;

    int rc = check_group(r, id);
    if (rc != -BUS_ERR_GROUP_AUTHORIZATION_FAILED)
        return rc;

    const char *principal = authorize_principal(r->api, r->session);
    if (changes_letters)
        return deny_request(r, BUS_ERR_GROUP_AUTHORIZATION_FAILED,
            "%s (%s) is not authorized to change the dead-letter settings of group %.100s without "
            "the right to read its topics",
            r->session->name, principal, id);
    return deny_operation(r, ACL_ALTER_CONFIGS, ACL_GROUP, id,
        "%s (%s) is not authorized to change the settings of group %.100s: requires the right to "
        "read its topics, or an ACL for AlterConfigs on the group",
        r->session->name, principal, id);
}

/**
 * Makes errors.deadletterqueue.user change together with `target`, and never without it. `target`
 * is the record's change of the dead-letter topic, or NULL. A change without a value is a deletion.
 */
static int
record_user(
    struct api_request *r, struct metadata_record *record, const struct setting_change *target)
{
    const char *name = setting_table_group.defs[GROUP_DEAD_LETTER_USER].name;
    const struct setting_change *given = find_change(record, GROUP_DEAD_LETTER_USER);

    /* Letters are written with the rights of the stored user, so a client must not choose one. Its
     * value is harmless together with a target, because busd then replaces it. A deletion of the
     * user alone is dropped below without an error. */
    if (given && given->value && !target)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "only busd sets %s: set errors.deadletterqueue.topic.name instead", name);

    /* The choice of a super user needs no stored user; its letters are always authorized. */
    struct setting_change *changes =
        arena_array(&r->arena, record->setting_count + 1, sizeof *changes);
    bool has_user = target && target->value && !request_is_admin(r);
    const char *user = has_user ? dead_letter_format_user(r) : NULL;
    if (!changes || (has_user && !user))
        return -BUS_ERR_NO_MEMORY;

    /* Drop any value that the client has given for the user, and add busd's own. */
    size_t count = 0;
    for (size_t i = 0; i < record->setting_count; i++)
        if (&record->settings[i] != given)
            changes[count++] = record->settings[i];
    if (target)
        changes[count++] =
            (struct setting_change){name, user, user ? SETTING_OP_SET : SETTING_OP_DELETE};
    record->settings = changes;
    record->setting_count = count;
    return 0;
}

int
group_config_authorize(struct api_request *r, struct metadata_record *record)
{
    const struct setting_change *change = find_change(record, GROUP_DEAD_LETTER_TOPIC_NAME);
    const struct topic_image *target = change ? request_find_topic(r, change->value) : NULL;
    int rc = 0;
    if (!request_is_admin(r) && (rc = check_topics(r, record)) == 0 && target)
        rc = dead_letter_check_target(r, record->name, target);
    return rc != 0 ? rc : record_user(r, record, change);
}
