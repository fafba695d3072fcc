/* SPDX-License-Identifier: Apache-2.0
 * ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/reassignment.h"
#include "metadata/space_budget.h"
#include "protocol/wire.h"

#include <string.h>

enum { HANDOVER_WAIT_MS = 5000 }; /* for the preferred leaders, unless the request allows less */

/** One partition of a request. Each becomes a record of its own, so that it fails by itself. */
struct item {
    const char *topic;
    int32_t index;
    const void *request; /* its entry in the request, if that has one */
    int16_t *error_code; /* in the response */
    const char **error_message;
    struct partition_change change;
};

struct items {
    struct item *all;
    int32_t count;
    int64_t deadline_ms;
};

static struct items *
new_items(struct api_request *r, size_t capacity)
{
    struct items *items = arena_alloc(&r->arena, sizeof *items);
    struct item *all = arena_array(&r->arena, capacity, sizeof *all);
    if (items && all)
        *items = (struct items){.all = all};
    return all ? items : NULL;
}

static struct item *
item_at(const struct api_request *r, int32_t index)
{
    const struct items *items = proposal_iter_context(r);
    return &items->all[index];
}

/**
 * Returns an item's partition and names it in `record`, or returns NULL with the error in *rc. The
 * client is authorized again, because the handler did so before this broker had caught up with the
 * metadata.
 */
static const struct partition_info *
find_partition(
    const struct api_request *r, struct item *item, struct metadata_record *record, int *rc)
{
    if ((*rc = check_cluster_admin(r, "change the replicas or leaders of partitions")) < 0)
        return NULL;

    const struct topic_image *topic = request_find_topic(r, item->topic);
    if (!topic) {
        *rc = request_unknown_topic(r, item->topic);
        return NULL;
    }
    const struct partition_info *partition = image_find_partition(topic, item->index);
    *rc = partition ? 0
                    : err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
                          "topic %s has no partition %d: it has %d, numbered from 0", item->topic,
                          item->index, topic->partition_count);

    item->change = (struct partition_change){.partition = item->index, .partition_epoch = -1};
    *record = (struct metadata_record){.type = METADATA_PARTITION_REASSIGN,
        .id = topic->id,
        .partitions = &item->change,
        .partition_count = 1};
    return partition;
}

static int
finish_item(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct item *item = item_at(r, index);
    (void)delta;
    *item->error_code = request_error_code(r, rc);
    *item->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

static int
run_items(struct api_request *r, const struct proposal_iter_ops *ops, struct items *items,
    int32_t timeout_ms)
{
    return proposal_iter_run(r, &(struct proposal_iter){.ops = ops,
                                    .count = items->count,
                                    .timeout_ms = timeout_ms,
                                    .are_independent = true,
                                    .context = items});
}

/* ---- ElectLeaders --------------------------------------------------------------------------- */

enum { ELECTION_PREFERRED = 0, ELECTION_UNCLEAN = 1 };

static bool
needs_election(const struct api_request *r, const struct partition_info *partition)
{
    const struct elect_leaders_request *request = r->message;
    int32_t leader = image_leader(request_cluster(r), partition);
    return request->election_type == ELECTION_PREFERRED ? leader != partition->replicas[0]
                                                        : leader < 0;
}

static int
election_failed(const struct api_request *r, const struct item *item, const char *reason)
{
    const struct elect_leaders_request *request = r->message;
    if (request->election_type == ELECTION_UNCLEAN)
        return err_set(BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "topic %s partition %d has no replica on a running broker: start one", item->topic,
            item->index);
    return err_set(BUS_ERR_PREFERRED_LEADER_NOT_AVAILABLE,
        "the preferred leader of topic %s partition %d %s: see `" BUSCTL " cluster status`",
        item->topic, item->index, reason);
}

/** A preferred election is a reassignment to the same replicas, which ends with a handover. */
static int
prepare_election(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct elect_leaders_request *request = r->message;
    struct item *item = item_at(r, index);
    int rc;
    const struct partition_info *p = find_partition(r, item, record, &rc);
    if (!p)
        return rc;

    if (!needs_election(r, p))
        return err_set(BUS_ERR_ELECTION_NOT_NEEDED,
            "topic %s partition %d already has a leader: broker %d", item->topic, item->index,
            p->leader);

    if (request->election_type == ELECTION_UNCLEAN) {
        record->type = METADATA_PARTITION_ELECT;
        return 0;
    }

    /* The field `isr` carries the target. The partition epoch voids the record if the partition
     * changes first, and the election must not replace a move that is in progress. */
    item->change.partition_epoch = p->partition_epoch;
    item->change.isr = reassignment_origin(p);
    if (p->target.count > 0 && !assignments_equal(&p->target, &item->change.isr))
        return election_failed(r, item, "takes over when its reassignment ends");
    if (image_leader(request_cluster(r), p) < 0 ||
        !nodes_contain(p->isr, p->isr_count, p->replicas[0]))
        return election_failed(r, item, "is down or not in sync");
    return 0;
}

/** Responds once the handovers have ended, so that the client finds the new leaders. */
static int
await_leaders(struct api_request *r)
{
    const struct elect_leaders_request *request = r->message;
    struct items *items = proposal_iter_context(r);
    if (items->deadline_ms == 0)
        items->deadline_ms =
            request_now_ms(r) + (request->timeout_ms > 0 && request->timeout_ms < HANDOVER_WAIT_MS
                                        ? request->timeout_ms
                                        : HANDOVER_WAIT_MS);

    for (int32_t i = 0; i < items->count; i++) {
        struct item *item = &items->all[i];
        struct metadata_record record;
        int rc = 0;
        const struct partition_info *p =
            *item->error_code == 0 ? find_partition(r, item, &record, &rc) : NULL;
        if (!p || !needs_election(r, p))
            continue;

        /* A handover is in progress while the partition has both a leader and a target. */
        if (p->leader >= 0 && p->target.count > 0 && request_now_ms(r) < items->deadline_ms) {
            request_wait(r, &r->api->deps.controller->apply_waiters);
            r->deadline_ms = items->deadline_ms;
            return HANDLED_PARKED;
        }
        finish_item(r, i, election_failed(r, item, "has not taken over"), NULL);
    }
    return HANDLED_DONE;
}

static int
add_elections(
    struct api_request *r, const struct elect_leaders_request_topic *requested, struct items *items)
{
    struct elect_leaders_response *response = r->response;
    struct elect_leaders_response_topic *out =
        &response->replica_election_results[response->replica_election_results_count++];
    out->topic = arena_string(&r->arena, requested->topic, strlen(requested->topic));
    out->partition_result = wire_array(&elect_leaders_response_topic_partition_schema, &r->arena,
        (size_t)requested->partitions_count);
    if (!out->topic || !out->partition_result)
        return -BUS_ERR_NO_MEMORY;

    out->partition_result_count = requested->partitions_count;
    for (int32_t i = 0; i < requested->partitions_count; i++) {
        struct elect_leaders_response_topic_partition *result = &out->partition_result[i];
        result->partition_id = requested->partitions[i];
        items->all[items->count++] = (struct item){.topic = out->topic,
            .index = result->partition_id,
            .error_code = &result->error_code,
            .error_message = &result->error_message};
    }
    return 0;
}

/** Handles a request for all partitions. As in Kafka, only those that need an election appear. */
static int
add_needed_elections(struct api_request *r, struct items *items)
{
    const struct metadata_image *image = request_cluster(r);
    struct elect_leaders_response *response = r->response;
    int32_t *indexes = arena_array(&r->arena, CLUSTER_PARTITIONS_MAX, sizeof *indexes);
    int rc = indexes ? 0 : -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < image->topic_count && rc == 0; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        struct elect_leaders_request_topic needed = {.topic = topic->name, .partitions = indexes};
        for (int32_t j = 0; j < topic->partition_count; j++)
            if (needs_election(r, &topic->partitions[j]))
                indexes[needed.partitions_count++] = j;
        if (needed.partitions_count == 0)
            continue;

        rc = add_elections(r, &needed, items);
        /* The elections take place, but the response omits a hidden topic. */
        if (!request_may_list(r, ACL_ALTER, topic))
            response->replica_election_results_count--;
    }
    return rc;
}

static int
check_elect(const struct api_request *r, size_t partitions)
{
    const struct elect_leaders_request *request = r->message;
    int rc = check_cluster_admin(r, "elect leaders");
    if (rc == 0 && request->election_type != ELECTION_PREFERRED &&
        request->election_type != ELECTION_UNCLEAN)
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "invalid election type %d: expected 0 (preferred) or 1 (unclean)",
            request->election_type);
    return rc == 0 ? check_partition_count(r, partitions) : rc;
}

int
handle_elect_leaders(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_election, .finish = finish_item, .end = await_leaders};
    const struct elect_leaders_request *request = r->message;
    struct elect_leaders_response *out = r->response;
    bool all = request->topic_partitions_count < 0;
    size_t partitions = all ? (size_t)request_cluster(r)->partition_total : 0;
    for (int32_t i = 0; i < request->topic_partitions_count; i++)
        partitions += (size_t)request->topic_partitions[i].partitions_count;

    int rc = check_elect(r, partitions);
    out->error_code = request_error_code(r, rc);
    if (rc < 0)
        return HANDLED_DONE;

    struct items *items = new_items(r, partitions);
    out->replica_election_results = wire_array(&elect_leaders_response_topic_schema, &r->arena,
        all ? request_cluster(r)->topic_count : (size_t)request->topic_partitions_count);
    if (!items || !out->replica_election_results)
        return -BUS_ERR_NO_MEMORY;

    if (all)
        rc = add_needed_elections(r, items);
    for (int32_t i = 0; i < request->topic_partitions_count && rc == 0; i++)
        rc = add_elections(r, &request->topic_partitions[i], items);
    return rc < 0 ? rc : run_items(r, &ops, items, request->timeout_ms);
}

/* ---- AlterPartitionReassignments ------------------------------------------------------------- */

/** Claims the space for the new replicas of an item. Returns like proposal_iter_get_space(). */
static int
claim_space(struct api_request *r, const struct item *item, const struct partition_info *partition)
{
    const struct replica_assignment *target = &item->change.isr;
    bool adds_replica = false;
    for (int32_t i = 0; i < target->count; i++)
        adds_replica |=
            !nodes_contain(partition->replicas, partition->replica_count, target->nodes[i]);
    if (!adds_replica)
        return 0;

    struct space_budget *space = NULL;
    int rc = proposal_iter_get_space(r, &space);
    if (rc != 0)
        return rc;

    /* Kafka clients would get DISK_FULL as a storage error, which they retry. */
    if (space_budget_claim_move(space, request_find_topic(r, item->topic), item->index, target) < 0)
        return err_prefix(
            -BUS_ERR_INVALID_REPLICA_ASSIGNMENT, "topic %s partition %d", item->topic, item->index);
    return 0;
}

static int
prepare_reassignment(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct alter_partition_reassignments_request *request = r->message;
    struct item *item = item_at(r, index);
    const struct alter_partition_reassignments_request_topic_partition *requested = item->request;
    int rc;
    const struct partition_info *partition = find_partition(r, item, record, &rc);

    if (partition && requested->replicas_count < 0 && partition->target.count == 0)
        return err_set(BUS_ERR_NO_REASSIGNMENT_IN_PROGRESS,
            "no reassignment is in progress for topic %s partition %d", item->topic, item->index);
    if (!partition || requested->replicas_count < 0) /* a null list cancels */
        return rc;

    struct replica_assignment result = reassignment_result(partition);
    rc = placement_assign(r, requested->replicas, requested->replicas_count, &item->change.isr);
    if (rc == 0 && !request->allow_replication_factor_change &&
        requested->replicas_count != result.count)
        return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
            "the replication factor of topic %s partition %d would change from %d to %d, which the "
            "request does not allow",
            item->topic, item->index, result.count, requested->replicas_count);

    /* The partition may have these replicas already, or be moving to them. */
    if (rc == 0 && assignments_equal(&item->change.isr, &result))
        return PROPOSAL_NONE;
    return rc < 0 ? rc : claim_space(r, item, partition);
}

static int
add_reassignments(struct api_request *r,
    const struct alter_partition_reassignments_request_topic *requested, struct items *items)
{
    struct alter_partition_reassignments_response *response = r->response;
    struct alter_partition_reassignments_response_topic *out =
        &response->responses[response->responses_count++];
    out->name = requested->name;
    out->partitions = wire_array(&alter_partition_reassignments_response_topic_partition_schema,
        &r->arena, (size_t)requested->partitions_count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;

    out->partitions_count = requested->partitions_count;
    for (int32_t i = 0; i < requested->partitions_count; i++) {
        out->partitions[i].partition_index = requested->partitions[i].partition_index;
        items->all[items->count++] = (struct item){.topic = requested->name,
            .index = requested->partitions[i].partition_index,
            .request = &requested->partitions[i],
            .error_code = &out->partitions[i].error_code,
            .error_message = &out->partitions[i].error_message};
    }
    return 0;
}

int
handle_alter_partition_reassignments(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_reassignment, .finish = finish_item};
    const struct alter_partition_reassignments_request *request = r->message;
    struct alter_partition_reassignments_response *out = r->response;
    size_t partitions = 0;
    for (int32_t i = 0; i < request->topics_count; i++)
        partitions += (size_t)request->topics[i].partitions_count;

    out->allow_replication_factor_change = request->allow_replication_factor_change;
    int rc = check_cluster_admin(r, "reassign partitions");
    if (rc == 0)
        rc = check_partition_count(r, partitions);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    struct items *items = new_items(r, partitions);
    out->responses = wire_array(&alter_partition_reassignments_response_topic_schema, &r->arena,
        (size_t)request->topics_count);
    if (!items || !out->responses)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < request->topics_count && rc == 0; i++)
        rc = add_reassignments(r, &request->topics[i], items);
    return rc < 0 ? rc : run_items(r, &ops, items, request->timeout_ms);
}

/* ---- ListPartitionReassignments -------------------------------------------------------------- */

static int
describe_reassignment(struct api_request *r, const struct partition_info *p,
    struct list_partition_reassignments_response_topic_partition *out)
{
    struct replica_assignment result = reassignment_result(p), origin = reassignment_origin(p);
    out->replicas = (int32_t *)p->replicas;
    out->replicas_count = p->replica_count;
    out->adding_replicas = arena_array(&r->arena, (size_t)p->replica_count, sizeof(int32_t));
    out->removing_replicas = arena_array(&r->arena, (size_t)p->replica_count, sizeof(int32_t));
    if (!out->adding_replicas || !out->removing_replicas)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < p->replica_count; i++) {
        if (!nodes_contain(result.nodes, result.count, p->replicas[i]))
            out->removing_replicas[out->removing_replicas_count++] = p->replicas[i];
        else if (i >= origin.count || nodes_contain(p->adding, p->adding_count, p->replicas[i]))
            out->adding_replicas[out->adding_replicas_count++] = p->replicas[i];
    }
    return 0;
}

/** Adds the partitions among `indexes` (NULL: the first `count`) that are being reassigned. */
static int
list_topic(
    struct api_request *r, const struct topic_image *topic, const int32_t *indexes, int32_t count)
{
    struct list_partition_reassignments_response *response = r->response;
    struct list_partition_reassignments_response_topic *out = NULL;
    for (int32_t i = 0; i < count; i++) {
        int32_t index = indexes ? indexes[i] : i;
        const struct partition_info *partition = image_find_partition(topic, index);
        if (!partition || (partition->target.count == 0 && partition->adding_count == 0))
            continue;

        if (!out) {
            if (!request_may_list(r, ACL_DESCRIBE, topic))
                return 0;
            out = &response->topics[response->topics_count++];
            out->name = topic->name;
            out->partitions =
                wire_array(&list_partition_reassignments_response_topic_partition_schema, &r->arena,
                    (size_t)count);
            if (!out->partitions)
                return -BUS_ERR_NO_MEMORY;
        }

        auto entry = &out->partitions[out->partitions_count++];
        entry->partition_index = index;
        int rc = describe_reassignment(r, partition, entry);
        if (rc < 0)
            return rc;
    }
    return 0;
}

int
handle_list_partition_reassignments(struct api_request *r)
{
    const struct list_partition_reassignments_request *request = r->message;
    struct list_partition_reassignments_response *out = r->response;
    const struct metadata_image *image = request_cluster(r);
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "list partition reassignments", true);
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    if (rc < 0)
        return HANDLED_DONE;

    bool all = request->topics_count < 0;
    size_t count = all ? image->topic_count : (size_t)request->topics_count;
    out->topics = wire_array(&list_partition_reassignments_response_topic_schema, &r->arena, count);
    if (!out->topics)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < count && rc == 0; i++) {
        const struct topic_image *topic =
            all ? image_topic_at(image, i) : request_find_topic(r, request->topics[i].name);
        if (all)
            rc = list_topic(r, topic, NULL, topic->partition_count);
        else if (topic)
            rc = list_topic(r, topic, request->topics[i].partition_indexes,
                request->topics[i].partition_indexes_count);
    }
    return rc < 0 ? rc : HANDLED_DONE;
}
