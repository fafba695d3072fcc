/* SPDX-License-Identifier: Apache-2.0
 * ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments. With a single node, no
 * partition ever moves and each already has its leader.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "protocol/wire.h"

/** Returns the topic if the partition exists, or NULL with the error in *rc. */
static const struct topic_image *
find_partition(const struct api_request *r, const char *name, int32_t partition, int *rc)
{
    const struct topic_image *topic = request_find_topic(r, name);
    if (!topic) {
        *rc = request_missing_topic(r, name);
        return NULL;
    }
    if (!image_find_partition(topic, partition)) {
        *rc = err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s has no partition %d: it has %d, numbered from 0", name, partition,
            topic->partition_count);
        return NULL;
    }
    *rc = 0;
    return topic;
}

/* ---- ElectLeaders --------------------------------------------------------------------------- */

enum { ELECTION_TYPE_MAX = 1 }; /* 0: preferred, 1: unclean */

static int
elect(const struct api_request *r, const char *name, int32_t partition)
{
    int rc;
    if (!find_partition(r, name, partition, &rc))
        return rc;
    return err_set(BUS_ERR_ELECTION_NOT_NEEDED,
        "topic %s partition %d already has a leader: node %d", name, partition,
        controller_node_id(r->api->deps.controller));
}

static int
elect_in_topic(struct api_request *r, const struct elect_leaders_request_topic *requested,
    struct elect_leaders_response_topic *out)
{
    out->topic = requested->topic;
    out->partition_result = wire_array(&elect_leaders_response_topic_partition_schema, &r->arena,
        (size_t)requested->partitions_count);
    if (!out->partition_result)
        return -BUS_ERR_NO_MEMORY;
    out->partition_result_count = requested->partitions_count;
    for (int32_t i = 0; i < requested->partitions_count; i++) {
        int rc = elect(r, requested->topic, requested->partitions[i]);
        out->partition_result[i] = (struct elect_leaders_response_topic_partition){
            requested->partitions[i], request_error_code(r, rc), request_error_text(r)};
    }
    return 0;
}

static int
check_elect(const struct api_request *r)
{
    const struct elect_leaders_request *request = r->message;
    size_t partitions = 0;
    for (int32_t i = 0; i < request->topic_partitions_count; i++)
        partitions += (size_t)request->topic_partitions[i].partitions_count;
    int rc = check_cluster_admin(r, "elect leaders");
    if (rc == 0 && (request->election_type < 0 || request->election_type > ELECTION_TYPE_MAX))
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "invalid election type %d: expected 0 (preferred) or 1 (unclean)",
            request->election_type);
    return rc == 0 ? check_partition_count(r, partitions) : rc;
}

int
handle_elect_leaders(struct api_request *r)
{
    const struct elect_leaders_request *request = r->message;
    struct elect_leaders_response *out = r->response;
    int rc = check_elect(r);
    out->error_code = request_error_code(r, rc);
    /* For a request for all partitions, Kafka reports only those that needed an election: none
     * here. */
    if (rc < 0 || request->topic_partitions_count <= 0)
        return HANDLED_DONE;
    out->replica_election_results = wire_array(
        &elect_leaders_response_topic_schema, &r->arena, (size_t)request->topic_partitions_count);
    if (!out->replica_election_results)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->topic_partitions_count && rc == 0; i++)
        rc = elect_in_topic(r, &request->topic_partitions[i],
            &out->replica_election_results[out->replica_election_results_count++]);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- AlterPartitionReassignments ------------------------------------------------------------- */

/** Validates a reassignment. The only valid target is the current node. */
static int
reassign(const struct api_request *r, const char *name,
    const struct alter_partition_reassignments_request_topic_partition *requested)
{
    int rc;
    if (!find_partition(r, name, requested->partition_index, &rc))
        return rc;
    if (requested->replicas_count < 0)
        return err_set(BUS_ERR_NO_REASSIGNMENT_IN_PROGRESS,
            "no reassignment is in progress for topic %s partition %d", name,
            requested->partition_index);
    struct replica_assignment target;
    return placement_assign(r, requested->replicas, requested->replicas_count, &target);
}

static int
reassign_topic(struct api_request *r,
    const struct alter_partition_reassignments_request_topic *requested,
    struct alter_partition_reassignments_response_topic *out)
{
    out->name = requested->name;
    out->partitions = wire_array(&alter_partition_reassignments_response_topic_partition_schema,
        &r->arena, (size_t)requested->partitions_count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;
    out->partitions_count = requested->partitions_count;
    for (int32_t i = 0; i < requested->partitions_count; i++) {
        int rc = reassign(r, requested->name, &requested->partitions[i]);
        out->partitions[i] = (struct alter_partition_reassignments_response_topic_partition){
            requested->partitions[i].partition_index, request_error_code(r, rc),
            rc < 0 ? request_error_text(r) : NULL};
    }
    return 0;
}

static int
check_reassign(const struct api_request *r)
{
    const struct alter_partition_reassignments_request *request = r->message;
    size_t partitions = 0;
    for (int32_t i = 0; i < request->topics_count; i++)
        partitions += (size_t)request->topics[i].partitions_count;
    int rc = check_cluster_admin(r, "reassign partitions");
    return rc == 0 ? check_partition_count(r, partitions) : rc;
}

int
handle_alter_partition_reassignments(struct api_request *r)
{
    const struct alter_partition_reassignments_request *request = r->message;
    struct alter_partition_reassignments_response *out = r->response;
    int rc = check_reassign(r);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }
    out->responses = wire_array(&alter_partition_reassignments_response_topic_schema, &r->arena,
        (size_t)request->topics_count);
    if (!out->responses)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->topics_count && rc == 0; i++)
        rc = reassign_topic(r, &request->topics[i], &out->responses[out->responses_count++]);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- ListPartitionReassignments -------------------------------------------------------------- */

int
handle_list_partition_reassignments(struct api_request *r)
{
    struct list_partition_reassignments_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "list partition reassignments", true);
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return HANDLED_DONE; /* the list is always empty */
}
