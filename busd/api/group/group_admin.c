/* SPDX-License-Identifier: Apache-2.0
 * ListGroups, DescribeGroups, ConsumerGroupDescribe and DeleteGroups.
 */
#include "api/group/group_authorize.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/request.h"
#include "api/request/request_job.h"
#include "coordinator/group/absence.h"
#include "coordinator/group/consumer.h"
#include "coordinator/group/consumer_view.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/summary.h"
#include "coordinator/state_log/unusable.h"
#include "metadata/image.h"
#include "protocol/wire.h"
#include "share/share.h"

#include <bus/errors.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { NOT_FOUND_FROM_VERSION = 6 }; /* since then DescribeGroups fails for an unknown group */

static enum bus_err
check_describe(const struct api_request *r, const char *id)
{
    enum bus_err error = coordinator_check_any_group(r, id);
    return error ? error : coordinator_check_access(r, id, ACL_DESCRIBE);
}

/* ---- ListGroups ----------------------------------------------------------------------------- */

struct listing {
    struct api_request *r;
    int32_t capacity;      /* entries allocated */
    int32_t checked, kept; /* leading entries that were authorized, and those that passed */
    bool sees_all;         /* may Describe the cluster, and so all groups */
};

static int
compare_words(const void *a, const void *b)
{
    return strcasecmp(*(const char *const *)a, *(const char *const *)b);
}

/** Sorts a filter, because both its words and the groups may be numerous. */
static void
sort_filter(const char **words, int32_t count)
{
    if (count > 1)
        qsort(words, (size_t)count, sizeof *words, compare_words);
}

static bool
matches_filter(const char *const *words, int32_t count, const char *word)
{
    return count == 0 || bsearch(&word, words, (size_t)count, sizeof *words, compare_words);
}

/** Doubles the result array. The old one stays in the arena until the response is sent. */
static int
grow_list(struct listing *l)
{
    struct list_groups_response *out = l->r->response;
    int32_t capacity = l->capacity ? l->capacity * 2 : 16;
    struct list_groups_response_group *entries =
        wire_array(&list_groups_response_group_schema, &l->r->arena, (size_t)capacity);
    if (!entries)
        return -BUS_ERR_NO_MEMORY;

    if (out->groups_count > 0)
        memcpy(entries, out->groups, (size_t)out->groups_count * sizeof *entries);
    out->groups = entries;
    l->capacity = capacity;
    return 0;
}

static int
list_summary(struct listing *l, const char *id, struct group_summary summary)
{
    const struct list_groups_request *request = l->r->message;
    struct list_groups_response *out = l->r->response;
    if (!matches_filter(request->states_filter, request->states_filter_count, summary.state) ||
        !matches_filter(request->types_filter, request->types_filter_count, summary.type))
        return 0;

    if (out->groups_count == l->capacity && grow_list(l) < 0)
        return -BUS_ERR_NO_MEMORY;
    char *type = arena_string(&l->r->arena, summary.protocol_type, strlen(summary.protocol_type));
    char *copy = arena_string(&l->r->arena, id, strlen(id));
    if (!type || !copy)
        return -BUS_ERR_NO_MEMORY;

    out->groups[out->groups_count++] = (struct list_groups_response_group){.group_id = copy,
        .protocol_type = type,
        .group_state = summary.state,
        .group_type = summary.type};
    return 0;
}

static int
list_group(void *context, const char *id, const struct group *group)
{
    return list_summary(context, id, group_summarize(group));
}

static int
list_share_group(struct listing *l, const struct share_group *group)
{
    return group->is_deleted ? 0 : list_summary(l, group->id, share_group_summarize(group));
}

/**
 * Removes the groups that the client may not see. This takes time slices, because the check of each
 * group covers all its subscriptions.
 */
static int
continue_list(struct api_request *r)
{
    struct list_groups_response *out = r->response;
    struct listing *l = r->state;
    int64_t since_ms = request_now_ms(r);
    while (l->checked < out->groups_count) {
        const struct list_groups_response_group *entry = &out->groups[l->checked++];
        /* A group may have moved to another broker while the request yielded. Its subscriptions,
         * which might hide it, are then unknown here, so it is omitted. */
        if (l->sees_all || (coordinator_check_any_group(r, entry->group_id) == BUS_ERR_NONE &&
                               coordinator_allows(r, entry->group_id, ACL_DESCRIBE)))
            out->groups[l->kept++] = *entry;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }

    out->groups_count = l->kept;
    return request_job_respond(r);
}

int
handle_list_groups(struct api_request *r)
{
    const struct list_groups_request *request = r->message;
    struct list_groups_response *out = r->response;
    struct listing *l = r->state = arena_alloc(&r->arena, sizeof *l);
    if (!l)
        return -BUS_ERR_NO_MEMORY;

    l->r = r;
    sort_filter(request->states_filter, request->states_filter_count);
    sort_filter(request->types_filter, request->types_filter_count);
    l->sees_all = request_has_cluster_acl(r, ACL_DESCRIBE);

    if (coordinator_is_loading(r->api->deps.coordinator))
        out->error_code = coordinator_error_code(r, BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS);
    int rc = coordinator_each_group(r->api->deps.coordinator, list_group, l);
    for (const struct share_group *g = r->api->deps.shares->groups.by_id; g && rc == 0;
         g = g->hh.next)
        rc = list_share_group(l, g);

    r->wake = continue_list;
    return rc < 0 ? rc : continue_list(r);
}

/* ---- DescribeGroups ------------------------------------------------------------------------- */

/** Copies group data into the arena, because a group may change while the request yields. */
struct copier {
    struct arena *arena;
    bool failed;
};

static const char *
copy_text(struct copier *c, const char *text)
{
    char *copy = text ? arena_string(c->arena, text, strlen(text)) : NULL;
    c->failed |= text && !copy;
    return copy;
}

static struct bytes
copy_bytes(struct copier *c, struct bytes bytes)
{
    if (bytes.len <= 0)
        return (struct bytes){NULL, 0};
    uint8_t *copy = arena_alloc(c->arena, (size_t)bytes.len);
    if (copy)
        memcpy(copy, bytes.data, (size_t)bytes.len);
    c->failed |= !copy;
    return (struct bytes){copy, bytes.len};
}

/**
 * Describes a group's members. Metadata and assignments are final, and shown, only if it is stable.
 */
static int
describe_members(
    struct api_request *r, const struct group *group, struct describe_groups_response_group *out)
{
    struct copier copier = {.arena = &r->arena}, *c = &copier;
    const struct bytes none = {NULL, 0};
    bool is_stable = group->state == GROUP_STABLE;
    bool shows_topics = is_stable && coordinator_shows_classic_topics(r, group);

    out->group_state = group_state_name(group->state);
    out->protocol_type = copy_text(c, group->protocol_type);
    out->protocol_data = is_stable ? copy_text(c, group->protocol) : "";

    out->members = wire_array(
        &describe_groups_response_group_member_schema, &r->arena, (size_t)group->member_count);
    if (!out->members)
        return -BUS_ERR_NO_MEMORY;

    for (const struct group_member *m = group->first; m; m = m->next)
        out->members[out->members_count++] = (struct describe_groups_response_group_member){
            .member_id = copy_text(c, m->id),
            .group_instance_id = copy_text(c, m->instance_id),
            .client_id = copy_text(c, m->client_id),
            .client_host = copy_text(c, m->client_host),
            .member_metadata = copy_bytes(c, shows_topics ? group_member_metadata(m) : none),
            .member_assignment = copy_bytes(c, shows_topics ? m->assignment : none),
        };
    return copier.failed ? -BUS_ERR_NO_MEMORY : 0;
}

/**
 * Describes a consumer group as a classic one, for tools that predate ConsumerGroupDescribe. Kafka
 * would report the group as dead.
 */
static int
describe_as_classic(
    struct api_request *r, const struct group *group, struct describe_groups_response_group *out)
{
    struct copier copier = {.arena = &r->arena}, *c = &copier;
    const struct consumer_group *consumer = group->consumer;
    bool shows_topics = coordinator_allows_topics(r, group, ACL_DESCRIBE);

    /* These tools know only the classic states, so any rebalance is shown as one of those. */
    out->group_state = group_summarize(group).state;
    if (consumer->first && strcmp(out->group_state, group_state_name(GROUP_STABLE)) != 0)
        out->group_state = group_state_name(GROUP_COMPLETING);
    out->protocol_type = SUBSCRIPTION_CONSUMER;
    out->protocol_data = consumer->first ? consumer_assignor_name(consumer->assignor) : "";

    out->members = wire_array(
        &describe_groups_response_group_member_schema, &r->arena, (size_t)consumer->member_count);
    if (!out->members)
        return -BUS_ERR_NO_MEMORY;

    for (const struct consumer_member *m = consumer->first; m && !copier.failed; m = m->next) {
        struct describe_groups_response_group_member *item = &out->members[out->members_count++];
        item->member_id = copy_text(c, m->identity.id);
        item->group_instance_id = copy_text(c, m->identity.instance_id);
        item->client_id = copy_text(c, m->identity.client_id);
        item->client_host = copy_text(c, m->identity.client_host);

        if (!shows_topics)
            continue;
        /* A subscription can be long, so neighbours that share one also share its encoding. */
        if (m != consumer->first && m->subscription == m->prev->subscription)
            item->member_metadata = item[-1].member_metadata;
        else
            copier.failed |=
                consumer_classic_subscription(m, &r->arena, &item->member_metadata) < 0;
        copier.failed |=
            consumer_classic_assignment(m, CONSUMER_OWNED, &r->arena, &item->member_assignment) < 0;
    }
    return copier.failed ? -BUS_ERR_NO_MEMORY : 0;
}

/**
 * Describes a group that has only offsets or does not exist; newer clients get an error for the
 * latter.
 */
static void
describe_simple(struct api_request *r, const char *id, struct describe_groups_response_group *out)
{
    bool is_known = offsets_has_group(r->api->deps.offsets, id);
    out->group_state = is_known ? "Empty" : "Dead";
    if (is_known)
        return;

    enum bus_err error = coordinator_missing(r, id);
    if (r->header.api_version < NOT_FOUND_FROM_VERSION)
        return;
    out->error_code = coordinator_error_code(r, error);
    out->error_message = request_error_text(r);
}

static int
describe_group(struct api_request *r, int32_t index)
{
    const struct describe_groups_request *request = r->message;
    struct describe_groups_response *response = r->response;
    struct describe_groups_response_group *out = &response->groups[response->groups_count++];
    const char *id = request->groups[index];
    enum bus_err error = check_describe(r, id);
    out->group_id = id;
    out->group_state = "";
    out->error_code = coordinator_error_code(r, error);
    if (error)
        return 0;

    if (request->include_authorized_operations)
        out->authorized_operations = authorized_group_operations(r, id);

    const struct group *group = coordinator_find(r, id);
    if (!group) {
        describe_simple(r, id, out);
        return 0;
    }

    if (!group->consumer)
        return describe_members(r, group, out);
    if (r->header.api_version < NOT_FOUND_FROM_VERSION)
        return describe_as_classic(r, group, out);

    /* A client of this version knows ConsumerGroupDescribe, and gets the same error as from
     * Kafka. */
    out->group_state = "Dead";
    out->error_code = coordinator_error_code(r, coordinator_not_found(r, id));
    out->error_message = request_error_text(r);
    return 0;
}

int
handle_describe_groups(struct api_request *r)
{
    const struct describe_groups_request *request = r->message;
    struct describe_groups_response *out = r->response;
    out->groups = wire_array(
        &describe_groups_response_group_schema, &r->arena, (size_t)request->groups_count);
    return out->groups ? request_job_respond_each(r, request->groups_count, describe_group)
                       : -BUS_ERR_NO_MEMORY;
}

/* ---- ConsumerGroupDescribe ------------------------------------------------------------------- */

static void
describe_partitions(struct copier *c, const struct consumer_member *member,
    struct consumer_group_describe_response_group_member *out)
{
    struct consumer_topic_view *assigned, *target;
    int32_t assigned_count = consumer_list_topics(member, CONSUMER_OWNED, c->arena, &assigned);
    int32_t target_count = consumer_list_topics(member, CONSUMER_TARGET, c->arena, &target);
    struct consumer_group_describe_response_group_member_assignment *a =
        arena_alloc(c->arena, sizeof *a);
    struct consumer_group_describe_response_group_member_target *t =
        arena_alloc(c->arena, sizeof *t);
    c->failed |= assigned_count < 0 || target_count < 0 || !a || !t;
    if (c->failed)
        return;

    a->topic_partitions =
        arena_array(c->arena, (size_t)assigned_count, sizeof *a->topic_partitions);
    t->topic_partitions = arena_array(c->arena, (size_t)target_count, sizeof *t->topic_partitions);
    c->failed |= !a->topic_partitions || !t->topic_partitions;

    for (; !c->failed && a->topic_partitions_count < assigned_count; assigned++)
        a->topic_partitions[a->topic_partitions_count++] =
            (struct consumer_group_describe_response_group_member_assignment_topic){
                assigned->id, assigned->name, assigned->partitions, assigned->partition_count};
    for (; !c->failed && t->topic_partitions_count < target_count; target++)
        t->topic_partitions[t->topic_partitions_count++] =
            (struct consumer_group_describe_response_group_member_target_topic){
                target->id, target->name, target->partitions, target->partition_count};

    out->assignment = a;
    out->target_assignment = t;
}

static void
describe_subscription(struct copier *c, const struct consumer_interest *interest,
    struct consumer_group_describe_response_group_member *out)
{
    const char **names = arena_array(c->arena, (size_t)interest->named.count, sizeof *names);
    c->failed |= !names;
    for (int32_t i = 0; names && i < interest->named.count; i++)
        names[out->subscribed_topic_names_count++] = copy_text(c, interest->named.items[i]);
    out->subscribed_topic_names = names;
    out->subscribed_topic_regex = copy_text(c, interest->pattern);
}

/** Shows the subscriptions and assignments only if the client may describe their topics. */
static int
describe_consumers(struct api_request *r, const struct consumer_group *group,
    struct consumer_group_describe_response_group *out)
{
    struct copier copier = {.arena = &r->arena}, *c = &copier;
    bool shows_topics = coordinator_allows_topics(r, group->base, ACL_DESCRIBE);
    out->group_state = group_summarize(group->base).state;
    out->group_epoch = out->assignment_epoch = group->epoch;
    out->assignor_name = consumer_assignor_name(group->assignor);

    out->members = arena_array(&r->arena, (size_t)group->member_count, sizeof *out->members);
    if (!out->members)
        return -BUS_ERR_NO_MEMORY;

    for (const struct consumer_member *m = group->first; m && !copier.failed; m = m->next) {
        struct consumer_group_describe_response_group_member *item =
            &out->members[out->members_count++];
        *item = (struct consumer_group_describe_response_group_member){
            .member_id = copy_text(c, m->identity.id),
            .instance_id = copy_text(c, m->identity.instance_id),
            .rack_id = copy_text(c, m->identity.rack_id),
            .member_epoch = m->has_left ? CONSUMER_EPOCH_STATIC_LEAVE : m->epoch,
            .client_id = copy_text(c, m->identity.client_id),
            .client_host = copy_text(c, m->identity.client_host),
            .member_type = !m->identity.classic_protocol,
        };
        if (shows_topics) {
            describe_subscription(c, &m->subscription->interest, item);
            describe_partitions(c, m, item);
        }
    }
    return copier.failed ? -BUS_ERR_NO_MEMORY : 0;
}

static int
describe_consumer_group(struct api_request *r, int32_t index)
{
    const struct consumer_group_describe_request *request = r->message;
    struct consumer_group_describe_response *response = r->response;
    struct consumer_group_describe_response_group *out =
        &response->groups[response->groups_count++];
    const char *id = request->group_ids[index];
    enum bus_err error = id[0] ? check_describe(r, id) : BUS_ERR_INVALID_GROUP_ID;
    const struct group *group = error ? NULL : coordinator_find(r, id);
    out->group_id = id;
    if (!error && (!group || !group->consumer)) {
        /* Clients try DescribeGroups next, which logs a group that is missing. */
        error = coordinator_not_found(r, id);
        out->error_message = request_error_text(r);
    }

    out->error_code = coordinator_error_code(r, error);
    if (error)
        return 0;

    if (request->include_authorized_operations)
        out->authorized_operations = authorized_group_operations(r, id);
    return describe_consumers(r, group->consumer, out);
}

int
handle_consumer_group_describe(struct api_request *r)
{
    const struct consumer_group_describe_request *request = r->message;
    struct consumer_group_describe_response *out = r->response;
    out->groups = wire_array(&consumer_group_describe_response_group_schema, &r->arena,
        (size_t)request->group_ids_count);
    return out->groups
               ? request_job_respond_each(r, request->group_ids_count, describe_consumer_group)
               : -BUS_ERR_NO_MEMORY;
}

/* ---- DeleteGroups --------------------------------------------------------------------------- */

/** The deletion of one group. */
struct group_delete_item {
    struct group_delete_state *all;
    struct delete_groups_response_result *result;
    struct state_log_job *job; /* NULL once completed or rejected */
    struct share_wait wait;    /* instead, for a share group */
};

struct group_delete_state {
    struct api_request *r;
    struct group_delete_item *entries;
    int32_t count, left;
    int64_t expires_ms; /* of the waits for share groups */
};

static enum bus_err
check_delete(const struct api_request *r, const char *id)
{
    /* A group whose stored state is unusable is rejected by other requests, but can be deleted. */
    enum bus_err error = coordinator_check_any_group(r, id);
    bool is_unusable = error == BUS_ERR_UNUSABLE_STATE;
    if (!error || is_unusable)
        error = coordinator_check_offsets(r, id, ACL_DELETE);
    if (error)
        return error;

    const struct share_group *share_group = coordinator_find_share(r, id);
    if (share_group)
        return share_group->members ? BUS_ERR_NON_EMPTY_GROUP : BUS_ERR_NONE;

    /* A group that is not loaded still exists if anything of it is stored, usable or not. `state`
     * describes only the classic protocol, so the members of a consumer group must be counted. */
    const struct group *group = coordinator_find(r, id);
    if (!group && !is_unusable && !offsets_has_group(r->api->deps.offsets, id))
        return coordinator_missing(r, id);
    if (group && (group->state != GROUP_EMPTY || group_member_count(group) > 0))
        return BUS_ERR_NON_EMPTY_GROUP;

    /* The last member may have left without that being stored yet. If the group were deleted now,
     * the pending write would follow the deletion and recreate the group. Let the client retry. */
    bool is_storing = group && group->consumer && !consumer_is_stored_empty(group->consumer);
    return is_storing ? BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS : BUS_ERR_NONE;
}

static void
end_deletions(struct api_request *r)
{
    const struct group_delete_state *all = r->state;
    for (int32_t i = 0; i < all->count; i++) {
        share_wait_cancel(&all->entries[i].wait);
        if (all->entries[i].job)
            state_log_job_cancel_callback(all->entries[i].job);
    }
}

/** Completes the deletion of a group. If a member has joined meanwhile, the group starts afresh. */
static void
on_group_deleted(void *context, int rc)
{
    struct group_delete_item *entry = context;
    struct api_request *r = entry->all->r;
    entry->job = NULL;
    entry->result->error_code = coordinator_error_code(r, coordinator_error(rc));
    if (rc == 0)
        coordinator_on_group_removed(r->api->deps.coordinator, entry->result->group_id);
    if (--entry->all->left == 0 && r->parked)
        request_wake(r);
}

static void
start_deletion(struct group_delete_state *all, struct group_delete_item *entry, const char *id)
{
    struct api_request *r = all->r;
    const struct state_log_callback waiter = {on_group_deleted, entry};
    enum bus_err error = check_delete(r, id);
    int rc = 0;
    entry->result->group_id = id;

    struct share_group *share_group = error ? NULL : coordinator_find_share(r, id);
    if (share_group) {
        for (struct share_topic *t = share_group->topics; t; t = t->hh.next)
            share_entries_delete(&r->api->deps.shares->entries, t);
        share_group_delete(share_group);
        share_retention_remove_group(&r->api->deps.shares->deps, id);
        share_wait_begin(&entry->wait, share_group, &r->task);

        /* If the id also has unusable records, go on to delete those. */
        if (state_log_check_usable(r->api->deps.state_log, STATE_LOG_GROUP_ID, id) == 0)
            return;
    }

    if (!error)
        rc = offsets_delete_group(r->api->deps.offsets, id, &waiter, &entry->job);
    if (rc != 0)
        error = coordinator_error(rc);
    entry->result->error_code = coordinator_error_code(r, error);
    if (error)
        return;
    all->left++;

    /* The group stays in memory until the deletion is stored, and no late commit may follow it. */
    struct group *group = coordinator_find(r, id);
    if (group)
        absences_end_all(group);
}

/** Returns true, with their results set, once the deletions of share groups have ended. */
static bool
complete_share_deletions(struct group_delete_state *all)
{
    for (struct group_delete_item *entry = all->entries; entry < all->entries + all->count;
         entry++) {
        if (entry->wait.group && request_now_ms(all->r) < all->expires_ms)
            return false;
        if (entry->wait.group || entry->wait.result < 0)
            entry->result->error_code =
                entry->wait.group ? BUS_ERR_COORDINATOR_NOT_AVAILABLE : BUS_ERR_NOT_COORDINATOR;
    }
    return true;
}

static int
continue_delete(struct api_request *r)
{
    const struct delete_groups_request *request = r->message;
    struct delete_groups_response *out = r->response;
    struct group_delete_state *all = r->state;
    int64_t since_ms = request_now_ms(r);
    while (all->count < request->groups_names_count) {
        struct group_delete_item *entry = &all->entries[all->count];
        entry->all = all;
        entry->result = &out->results[out->results_count++];
        start_deletion(all, entry, request->groups_names[all->count++]);
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }

    /* The callback of the last job wakes the request. Only the waits for share groups time out. */
    r->deadline_ms = all->left > 0 ? -1 : all->expires_ms;
    return all->left == 0 && complete_share_deletions(all) ? HANDLED_DONE : HANDLED_PARKED;
}

int
handle_delete_groups(struct api_request *r)
{
    const struct delete_groups_request *request = r->message;
    struct delete_groups_response *out = r->response;
    size_t count = (size_t)request->groups_names_count;
    struct group_delete_state *all = arena_alloc(&r->arena, sizeof *all);
    out->results = wire_array(&delete_groups_response_result_schema, &r->arena, count);
    if (!all || !out->results)
        return -BUS_ERR_NO_MEMORY;

    all->r = r;
    all->expires_ms =
        request_now_ms(r) + settings_int(&request_cluster(r)->settings, BROKER_REQUEST_TIMEOUT_MS);
    all->entries = arena_array(&r->arena, count, sizeof *all->entries);
    if (!all->entries)
        return -BUS_ERR_NO_MEMORY;

    r->state = all;
    r->wake = continue_delete;
    r->end = end_deletions;
    return continue_delete(r);
}
