/* SPDX-License-Identifier: Apache-2.0
 * Proposes the metadata records of a request, one after another.
 *
 * In a cluster, the request first proposes a barrier. Each item is then prepared by the handler,
 * validated against this broker's image, proposed, and finished when its record has been applied or
 * has failed. Each pending proposal has a slot in iter->pending. See docs/design/metadata.md.
 */
#include "api/request/proposal_iter.h"

#include "api/request/authorize.h"
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/programs.h"
#include "config/protection.h"
#include "config/setting_value.h"
#include "controller/controller.h"
#include "metadata/group_settings.h"
#include "metadata/offsets_topic.h"
#include "replication/call.h"
#include "replication/moves/space_survey.h"

#include <string.h>

enum { PENDING_MAX = 128 };           /* of independent items */
enum { TIMEOUT_LIMIT_MS_MIN = 5000 }; /* or a short request.timeout.ms could not be undone */
enum { CONTROLLER_POLL_MS = 100 };
enum { REPLICA_LIST_BYTES = 1024, REPLICA_ITEM_BYTES = 16 };

struct pending_item {
    struct api_request *request;
    int32_t index;
    struct proposal *proposal; /* NULL: the slot is free */
    struct setting_reservation reservation;
};

void *
proposal_iter_context(const struct api_request *r)
{
    const struct proposal_iter *iter = r->state;
    return iter->context;
}

struct peer_call *
proposal_iter_call(const struct api_request *r)
{
    const struct proposal_iter *iter = r->state;
    return iter->call;
}

static int
fail_without_controller(const struct proposal_iter *iter)
{
    return err_set(BUS_ERR_REQUEST_TIMED_OUT,
        "nothing was changed, because no controller responded within %d ms: a majority of the "
        "voters must be running; see '" BUSCTL " cluster status'",
        iter->timeout_ms);
}

int
proposal_iter_get_space(struct api_request *r, struct space_budget **space)
{
    struct proposal_iter *iter = r->state;
    if (iter->has_timed_out)
        return fail_without_controller(iter);

    int rc = space_survey_run(&iter->survey, r->api->deps.calls, &r->task);
    if (rc == PEER_CALL_PENDING) {
        r->deadline_ms = request_now_ms(r) + PEER_CALL_POLL_MS;
        return PROPOSAL_WAIT;
    }

    if (rc == 0)
        *space = space_survey_budget(iter->survey);
    return rc;
}

bool
proposal_iter_may_wait(const struct api_request *r)
{
    const struct proposal_iter *iter = r->state;
    return request_now_ms(r) < iter->started_ms + iter->timeout_ms;
}

static void
finish_item(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct proposal_iter *iter = r->state;
    rc = iter->ops->finish(r, index, rc, delta);
    if (rc < 0)
        iter->error = rc;
    if (rc == PROPOSAL_AGAIN)
        iter->index = index;
}

/**
 * Frees the slot of a proposal that has ended, including the barrier, and resumes the request. The
 * result matters here only if it is a timeout.
 */
static void
on_settled(void *context, int rc, const struct metadata_delta *delta)
{
    struct pending_item *item = context;
    struct proposal_iter *iter = item->request->state;
    (void)delta;
    item->proposal = NULL;
    setting_limits_end(item->request, &item->reservation);
    iter->pending_count--;
    iter->awaits_barrier = false;
    iter->has_timed_out = iter->has_timed_out || rc == -BUS_ERR_REQUEST_TIMED_OUT;
    task_wake(&item->request->task);
}

static void
on_outcome(void *context, int rc, const struct metadata_delta *delta)
{
    const struct pending_item *item = context;
    partition_limits_on_result(item->request, rc, delta);
    finish_item(item->request, item->index, rc, delta);
    on_settled(context, rc, delta);
}

/**
 * Proposes a record in a free slot, which must exist. Takes over the reservation, even on failure.
 */
static int
propose(struct api_request *r, int32_t index, const struct metadata_record *record,
    struct setting_reservation reservation, proposal_callback *done)
{
    struct proposal_iter *iter = r->state;
    struct pending_item *item = iter->pending;
    while (item->proposal)
        item++;

    *item = (struct pending_item){r, index, NULL, reservation};
    int rc = controller_propose(r->api->deps.controller, record,
        request_now_ms(r) + iter->timeout_ms, done, item, &item->proposal);
    iter->pending_count += rc == 0;
    if (rc < 0)
        setting_limits_end(r, &item->reservation);
    return rc;
}

/** Checks the values that a record gives to a layer. Older values do not prevent a change. */
static int
check_values(const struct metadata_record *record, const struct settings *next)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < record->setting_count; i++) {
        int id = settings_find(next->table, record->settings[i].name);
        rc = id < 0 ? id : settings_check_value(next, (unsigned)id);
    }
    return rc;
}

/**
 * Only a list of replicas can be long without an administrator. Its limit follows the partitions,
 * so that partitions.max bounds the metadata, and a client cannot fill metadata.map.bytes.
 */
static int
check_topic_values(const struct metadata_record *record, const struct topic_image *topic)
{
    size_t max = REPLICA_LIST_BYTES +
                 (size_t)topic->partition_count * CLUSTER_REPLICAS_MAX * REPLICA_ITEM_BYTES;
    for (size_t i = 0; i < record->setting_count; i++) {
        int id = settings_find(&setting_table_topic, record->settings[i].name);
        bool lists_replicas = id >= 0 && strcmp(setting_table_topic.defs[id].unit, "replica") == 0;
        if (lists_replicas && record->settings[i].op != SETTING_OP_DELETE &&
            strlen(settings_text(&topic->settings, (unsigned)id)) > max)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "%s lists more replicas than topic %s can have: list each once, or write *",
                record->settings[i].name, topic->name);
    }
    return check_values(record, &topic->settings);
}

/**
 * Makes the checks that applying a record must not: those that depend on static settings, and those
 * that a record in the log of an older busd may fail.
 */
static int
check_settings(const struct metadata_record *record, const struct metadata_delta *delta)
{
    const struct metadata_image *image = delta->image;
    /* The delta has the result of the record: `next` for a topic, `named` for the layer of one
     * group or one broker, and `settings` for the layer of the cluster. */
    if (delta->next)
        return check_topic_values(record, delta->next);

    int rc = delta->named ? check_values(record, &delta->named->settings) : 0;
    if (rc == 0 && record->type == METADATA_GROUP_ALTER) {
        struct settings group = image_group_layer(image, record->name);
        return settings_check_change(&group, &delta->named->settings);
    }

    if (rc < 0 || record->type != METADATA_BROKER_ALTER)
        return rc;
    rc = check_values(record, &delta->settings);
    if (rc == 0)
        rc = settings_check_change(&image->cluster_settings, &delta->settings);

    if (rc < 0 || record->node == -1)
        return rc;
    struct settings node = image_node_layer(image, record->node);
    return settings_check_change(&node, &delta->named->settings);
}

/** Replaces the value of a change by its number, if it has a suffix. */
static int
remove_suffix(
    struct api_request *r, const struct setting_table *table, struct setting_change *change)
{
    int id = settings_find(table, change->name);
    if (id < 0 || change->op == SETTING_OP_DELETE)
        return 0;

    const struct setting_def *def = &table->defs[id];
    if (def->type != SETTING_INT && def->type != SETTING_LONG)
        return 0;

    char buffer[SETTING_FORMAT_BYTES];
    struct setting_value value;
    int rc = setting_value_parse(def, change->value, &value);
    const char *number = setting_value_format(def, &value, buffer);
    if (rc == 0 && !setting_spelling_is_portable(def, change->value, number))
        change->value = arena_format(&r->arena, "%s", number);
    return change->value ? rc : err_no_memory();
}

/**
 * Each broker parses the values of a record itself, and one of another version may know other
 * suffixes. Their images would then differ, so a record gets plain numbers. This also rejects the
 * forms that are applied only for the sake of old records.
 */
static int
remove_suffixes(
    struct api_request *r, struct metadata_record *record, const struct metadata_delta *delta)
{
    const struct setting_table *table = &setting_table_topic;
    if (record->type == METADATA_GROUP_ALTER)
        table = &setting_table_group;
    else if (record->type == METADATA_BROKER_ALTER)
        table = &setting_table_broker;
    else if (!delta->next)
        return 0;

    struct setting_change *changes = arena_array(&r->arena, record->setting_count, sizeof *changes);
    int rc = changes ? 0 : err_no_memory();
    for (size_t i = 0; rc == 0 && i < record->setting_count; i++) {
        changes[i] = record->settings[i];
        rc = remove_suffix(r, table, &changes[i]);
    }

    if (rc == 0)
        record->settings = changes;
    return rc;
}

/** Validates a record, to keep it out of the metadata log if it is invalid, and proposes it. */
static int
submit(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct proposal_iter *iter = r->state;
    struct metadata_image *image = &r->api->deps.controller->image;
    struct metadata_delta delta;
    struct setting_reservation reservation = {0};

    record->limit = metadata_record_limit(record->type, &image->settings);
    partition_limits_restrict(r, record);
    int rc = record->type == METADATA_TOPIC_CREATE ? placement_add_storage_type(r, record) : 0;
    if (rc == 0)
        rc = image_prepare(image, record, &delta);
    if (rc < 0) {
        partition_limits_on_result(r, rc, NULL);
        return rc;
    }

    rc = check_settings(record, &delta);
    if (rc == 0)
        rc = offsets_topic_check_record(image, record);
    if (rc == 0)
        rc = remove_suffixes(r, record, &delta);
    if (rc == 0 && !iter->is_uncharged)
        rc = setting_limits_reserve(r, &delta, &reservation);
    if (rc == 0 && iter->validate_only)
        finish_item(r, index, 0, &delta);
    metadata_delta_fini(&delta);

    if (rc == 0 && !iter->validate_only)
        return propose(r, index, record, reservation, on_outcome);
    setting_limits_end(r, &reservation);
    return rc;
}

/** Ends the request once no proposal is pending. Returns like a handler. */
static int
end_iteration(struct api_request *r, const struct proposal_iter *iter)
{
    if (iter->error < 0)
        return err_prefix(iter->error, "cannot complete %s request", r->info->name);

    /* After the response, no client of this broker should have access that the change revokes. So
     * wait while a revocation that was postponed during this request is incomplete. */
    if (r->api->postponed_ms >= iter->started_ms && proposal_iter_may_wait(r)) {
        r->deadline_ms = request_now_ms(r) + LOG_RETRY_MS;
        return HANDLED_PARKED;
    }
    return iter->ops->end ? iter->ops->end(r) : HANDLED_DONE;
}

/**
 * Returns true if this broker has had no controller for longer than an election takes, or than it
 * takes to connect after a start.
 */
static bool
is_controller_absent(const struct api_request *r)
{
    const struct controller *controller = r->api->deps.controller;
    int64_t session_ms =
        settings_int(&controller->image.settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    int64_t lease_ms = controller_lease_ms(controller);
    if (request_now_ms(r) < (lease_ms > 0 ? lease_ms : r->api->started_ms + session_ms))
        return false;

    struct quorum_status status;
    controller_status(controller, &status);
    return status.controller < 0;
}

/**
 * Programs declare their topics at each start, also on a host that is cut off. The barrier could
 * only show that one was deleted meanwhile, so give it up when the controller is absent.
 */
static void
limit_barrier_of_declaration(struct api_request *r)
{
    struct proposal_iter *iter = r->state;
    if (!is_controller_absent(r)) {
        r->deadline_ms = request_now_ms(r) + CONTROLLER_POLL_MS;
        return;
    }

    for (int32_t i = 0; i < iter->count; i++)
        if (!iter->ops->is_declared(r, i))
            return;

    controller_cancel(&iter->pending[0].proposal);
    iter->pending_count--;
    iter->awaits_barrier = false;
}

static bool
can_begin_item(const struct proposal_iter *iter)
{
    bool has_free_slot = iter->pending_count < iter->capacity;
    return !iter->awaits_barrier && has_free_slot && iter->error == 0 && iter->index < iter->count;
}

static int
resume_iteration(struct api_request *r)
{
    struct proposal_iter *iter = r->state;
    int64_t since_ms = request_now_ms(r);
    r->deadline_ms = -1; /* the controller ends a proposal at its deadline */
    if (iter->awaits_barrier && iter->ops->is_declared)
        limit_barrier_of_declaration(r);

    while (can_begin_item(iter)) {
        struct metadata_record record = {0};
        int rc = iter->ops->prepare(r, iter->index, &record);
        if (rc == PROPOSAL_WAIT) {
            /* No proposal exists yet whose timeout would wake the request. Unless the handler has
             * set a deadline itself, wake when its time for waiting ends. */
            if (r->deadline_ms < 0)
                r->deadline_ms = iter->started_ms + iter->timeout_ms;
            return HANDLED_PARKED;
        }
        peer_call_end(iter->call);

        int32_t index = iter->index++;
        /* After one timeout, fail the remaining items without proposing them. Each would wait as
         * long again, and its record could still take effect later. */
        if (rc >= 0 && iter->has_timed_out)
            rc = fail_without_controller(iter);
        /* With 0, the item has a record, and finishes when that has a result. Any other item has
         * failed or needs no record, and finishes now. */
        if (rc == 0)
            rc = submit(r, index, &record);
        if (rc != 0)
            finish_item(r, index, rc == PROPOSAL_NONE ? 0 : rc, NULL);

        /* Without a free slot, the request is about to be parked anyway. */
        if (iter->pending_count < iter->capacity && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }

    if (iter->pending_count > 0)
        return HANDLED_PARKED;
    return end_iteration(r, iter);
}

static void
cancel_iteration(struct api_request *r)
{
    struct proposal_iter *iter = r->state;
    peer_call_end(iter->call);
    space_survey_end(&iter->survey);
    for (int32_t i = 0; i < iter->capacity; i++) {
        controller_cancel(&iter->pending[i].proposal);
        setting_limits_end(r, &iter->pending[i].reservation);
    }
}

/** Returns false if, by this broker's ACLs, the client may change no metadata at all. */
static bool
may_change_anything(const struct api_request *r)
{
    static const enum acl_operation changes[] = {
        ACL_CREATE, ACL_DELETE, ACL_ALTER, ACL_ALTER_CONFIGS};
    bool is_tcp = r->session->listener_kind != API_LISTENER_UNIX;
    for (size_t i = 0; i < sizeof changes / sizeof changes[0]; i++) {
        if ((changes[i] != ACL_DELETE &&
                authorize(r, changes[i], ACL_CLUSTER, ACL_CLUSTER_NAME, false)) ||
            authorize_any(r, changes[i], ACL_TOPIC, is_tcp))
            return true;
    }
    return authorize_any(r, ACL_ALTER_CONFIGS, ACL_GROUP, is_tcp);
}

int
proposal_iter_run(struct api_request *r, const struct proposal_iter *from)
{
    const struct metadata_image *image = request_cluster(r);
    struct proposal_iter *iter = arena_alloc(&r->arena, sizeof *iter);
    if (!iter)
        return -BUS_ERR_NO_MEMORY;
    *iter = *from;
    iter->capacity = iter->are_independent && iter->count > 1 ? PENDING_MAX : 1;
    iter->pending = arena_array(&r->arena, (size_t)iter->capacity, sizeof *iter->pending);
    iter->call = arena_alloc(&r->arena, sizeof *iter->call);
    if (!iter->pending || !iter->call)
        return -BUS_ERR_NO_MEMORY;

    iter->started_ms = request_now_ms(r);
    /* Clients give up after a request.timeout.ms of their own, which has the same default as the
     * broker's. Time out after half of it, so that the client still receives the reason. */
    int32_t limit_ms = (int32_t)settings_int(&image->settings, BROKER_REQUEST_TIMEOUT_MS) / 2;
    if (limit_ms < TIMEOUT_LIMIT_MS_MIN)
        limit_ms = TIMEOUT_LIMIT_MS_MIN;
    if (iter->timeout_ms <= 0 || iter->timeout_ms > limit_ms)
        iter->timeout_ms = limit_ms;

    r->state = iter;
    r->wake = resume_iteration;
    r->end = cancel_iteration;

    /* A record that changes nothing, but is applied after all that were committed before it. */
    const struct metadata_record barrier = {
        .type = METADATA_PARTITION_CHANGE, .node = controller_node_id(r->api->deps.controller)};

    /* Membership decides, and not the number of brokers in the image, because a broker that has
     * just joined does not know the others yet. A client without any right gets no barrier, or it
     * could make every broker flush at will. */
    iter->awaits_barrier =
        controller_is_member(r->api->deps.controller) && iter->count > 0 && may_change_anything(r);
    int rc = iter->awaits_barrier
                 ? propose(r, -1, &barrier, (struct setting_reservation){0}, on_settled)
                 : 0;
    return rc < 0 ? rc : resume_iteration(r);
}
