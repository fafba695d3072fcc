/* SPDX-License-Identifier: Apache-2.0
 * A client may change the settings of a group only if it may read the group's topics. An ACL on the
 * group replaces that right, except for the settings of dead letters.
 */
#include "api/admin/group_config.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/dead_letter_rights.h"
#include "api/request/denial.h"
#include "api/request/request.h"
#include "base/err.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/subscription.h"
#include "coordinator/state_log/unusable.h"
#include "metadata/group_settings.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "protocol/arena.h"
#include "share/share.h"

#include <stdio.h>
#include <string.h>

static bool
is_unreadable(const struct api_request *r, const struct topic_image *topic)
{
    return topic && !request_access(r, topic).read;
}

static bool
names_unreadable(void *r, const char *bytes, size_t length)
{
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    snprintf(name, sizeof name, "%.*s", (int)length, bytes);
    return is_unreadable(r, request_find_topic(r, name));
}

static int
check_position(
    void *r, const char *topic, int32_t partition, const struct offsets_position *position)
{
    (void)partition;
    (void)position;
    return is_unreadable(r, request_find_topic(r, topic)) ? -BUS_ERR_GROUP_AUTHORIZATION_FAILED : 0;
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

/** Checks the topics of a group that this broker coordinates. */
static bool
may_read_group(struct api_request *r, const char *id)
{
    if (state_log_check_usable(r->api->deps.state_log, STATE_LOG_GROUP_ID, id) < 0)
        return request_is_admin(r); /* its topics are unknown */
    const struct share_group *shared = share_groups_find(&r->api->deps.shares->groups, id);
    for (const struct share_topic *t = shared ? shared->topics : NULL; t; t = t->hh.next)
        if (is_unreadable(r, image_find_topic_by_id(request_cluster(r), &t->id)))
            return false;
    for (const struct share_member *m = shared ? shared->members : NULL; m; m = m->hh.next)
        for (int32_t i = 0; i < m->topics.count; i++)
            if (is_unreadable(r, request_find_topic(r, m->topics.items[i])))
                return false;
    const struct group *group = groups_find(coordinator_groups(r->api->deps.coordinator), id);
    return (!group || subscription_each_topic(group, names_unreadable, r) != SUBSCRIPTION_FOUND) &&
           offsets_each(r->api->deps.offsets, id, check_position, r) == 0;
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
    if (has_acl && !find_change(record, GROUP_DEAD_LETTER_TOPIC_NAME) &&
        !find_change(record, GROUP_DEAD_LETTER_COPY_RECORD_ENABLE))
        return 0;
    bool groups_exist = request_find_topic(r, OFFSETS_TOPIC) != NULL;
    bool is_coordinator =
        groups_exist && coordinator_ready(r->api->deps.coordinator, id) == BUS_ERR_NONE;
    const char *needed = NULL;
    if (!may_read_queue(r, id) || (is_coordinator && !may_read_group(r, id)))
        needed = "the right to read its topics";
    else if (groups_exist && !is_coordinator && !has_acl && !may_read_all(r))
        needed = "an ACL for AlterConfigs on the group, or sending the request to its coordinator";
    if (!needed)
        return 0;
    return deny_request(r, BUS_ERR_GROUP_AUTHORIZATION_FAILED,
        "%s (%s) is not authorized to change the settings of group %.100s: requires %s",
        r->session->name, authorize_principal(r->api, r->session), id, needed);
}

/** Makes errors.deadletterqueue.user change together with `target`, and never without it. */
static int
record_user(
    struct api_request *r, struct metadata_record *record, const struct setting_change *target)
{
    const char *name = setting_table_group.defs[GROUP_DEAD_LETTER_USER].name;
    const struct setting_change *given = find_change(record, GROUP_DEAD_LETTER_USER);
    if (given && given->value && !target)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "only busd sets %s: set errors.deadletterqueue.topic.name instead", name);
    struct setting_change *changes =
        arena_array(&r->arena, record->setting_count + 1, sizeof *changes);
    bool has_user = target && target->value && !request_is_admin(r);
    const char *user = has_user ? dead_letter_format_user(r) : NULL;
    if (!changes || (has_user && !user))
        return -BUS_ERR_NO_MEMORY;
    size_t count = 0;
    for (size_t i = 0; i < record->setting_count; i++)
        if (&record->settings[i] != given)
            changes[count++] = record->settings[i];
    if (target && request_cluster(r)->version >= METADATA_VERSION_LAYERS)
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
    return rc < 0 ? rc : record_user(r, record, change);
}
