/* SPDX-License-Identifier: Apache-2.0
 * ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments. Elections and
 * reassignments on request are not supported, so these only report whether any is needed.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "metadata/image.h"
#include "protocol/wire.h"

#include <string.h>

/** Returns a partition, or NULL with the error in *rc. */
static const struct partition_info *
find_partition(const struct api_request *r, const char *name, int32_t index, int *rc)
{
    const struct topic_image *topic = request_find_topic(r, name);
    if (!topic) {
        *rc = request_missing_topic(r, name);
        return NULL;
    }
    const struct partition_info *partition = image_find_partition(topic, index);
    *rc = partition ? 0
                    : err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
                          "topic %s has no partition %d: it has %d, numbered from 0", name, index,
                          topic->partition_count);
    return partition;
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
elect(const struct api_request *r, const char *name, int32_t index)
{
    const struct elect_leaders_request *request = r->message;
    int rc;
    const struct partition_info *partition = find_partition(r, name, index, &rc);
    if (!partition)
        return rc;
    if (!needs_election(r, partition))
        return err_set(BUS_ERR_ELECTION_NOT_NEEDED,
            "topic %s partition %d already has a leader: broker %d", name, index,
            partition->leader);
    if (request->election_type == ELECTION_UNCLEAN)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "an unclean election on request is not supported: set unclean.leader.election.enable "
            "for topic %s",
            name);
    int32_t preferred = partition->replicas[0];
    if (image_leader(request_cluster(r), partition) < 0 ||
        !nodes_contain(partition->isr, partition->isr_count, preferred))
        return err_set(BUS_ERR_PREFERRED_LEADER_NOT_AVAILABLE,
            "broker %d, the preferred leader of topic %s partition %d, is down or not in sync",
            preferred, name, index);
    return err_set(BUS_ERR_INVALID_REQUEST,
        "an election on request is not supported: broker %d becomes the leader of topic %s "
        "partition %d after leader.imbalance.check.interval.ms",
        preferred, name, index);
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
    if (rc == 0 && request->election_type != ELECTION_PREFERRED &&
        request->election_type != ELECTION_UNCLEAN)
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "invalid election type %d: expected 0 (preferred) or 1 (unclean)",
            request->election_type);
    return rc == 0 ? check_partition_count(r, partitions) : rc;
}

/** Answers a request for all partitions. As in Kafka, only those that need an election appear. */
static int
elect_everywhere(struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    struct elect_leaders_response *out = r->response;
    int32_t *indexes = arena_array(&r->arena, CLUSTER_PARTITIONS_MAX, sizeof *indexes);
    int rc = indexes ? 0 : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < image->topic_count && rc == 0; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        struct elect_leaders_request_topic needed = {.topic = topic->name, .partitions = indexes};
        for (int32_t j = 0; j < topic->partition_count; j++)
            if (needs_election(r, &topic->partitions[j]))
                indexes[needed.partitions_count++] = j;
        if (needed.partitions_count > 0)
            rc = elect_in_topic(
                r, &needed, &out->replica_election_results[out->replica_election_results_count++]);
    }
    return rc;
}

int
handle_elect_leaders(struct api_request *r)
{
    const struct elect_leaders_request *request = r->message;
    struct elect_leaders_response *out = r->response;
    int rc = check_elect(r);
    out->error_code = request_error_code(r, rc);
    if (rc < 0)
        return HANDLED_DONE;
    bool all = request->topic_partitions_count < 0;
    out->replica_election_results = wire_array(&elect_leaders_response_topic_schema, &r->arena,
        all ? request_cluster(r)->topic_count : (size_t)request->topic_partitions_count);
    if (!out->replica_election_results)
        return -BUS_ERR_NO_MEMORY;
    if (all)
        rc = elect_everywhere(r);
    for (int32_t i = 0; i < request->topic_partitions_count && rc == 0; i++)
        rc = elect_in_topic(r, &request->topic_partitions[i],
            &out->replica_election_results[out->replica_election_results_count++]);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- AlterPartitionReassignments ------------------------------------------------------------- */

/** Validates a reassignment. It succeeds only if it changes nothing. */
static int
reassign(const struct api_request *r, const char *name,
    const struct alter_partition_reassignments_request_topic_partition *requested)
{
    int rc;
    int32_t index = requested->partition_index;
    const struct partition_info *partition = find_partition(r, name, index, &rc);
    if (!partition)
        return rc;
    if (requested->replicas_count < 0 && partition->adding_count == 0)
        return err_set(BUS_ERR_NO_REASSIGNMENT_IN_PROGRESS,
            "no reassignment is in progress for topic %s partition %d", name, index);
    struct replica_assignment target = {0};
    if (requested->replicas_count >= 0)
        rc = placement_assign(r, requested->replicas, requested->replicas_count, &target);
    if (rc < 0)
        return rc;
    if (target.count == partition->replica_count &&
        memcmp(target.nodes, partition->replicas, (size_t)target.count * sizeof(int32_t)) == 0)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "cannot change the replicas of topic %s partition %d: reassignment is not supported", name,
        index);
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

/** Adds the partitions among `indexes` (NULL: the first `count`) that are getting new replicas. */
static int
list_topic(
    struct api_request *r, const struct topic_image *topic, const int32_t *indexes, int32_t count)
{
    struct list_partition_reassignments_response *response = r->response;
    struct list_partition_reassignments_response_topic *out = NULL;
    for (int32_t i = 0; i < count; i++) {
        int32_t index = indexes ? indexes[i] : i;
        const struct partition_info *partition = image_find_partition(topic, index);
        if (!partition || partition->adding_count == 0)
            continue;
        if (!out) {
            if (!request_may_describe(r, topic))
                return 0;
            out = &response->topics[response->topics_count++];
            out->name = topic->name;
            out->partitions =
                wire_array(&list_partition_reassignments_response_topic_partition_schema, &r->arena,
                    (size_t)count);
            if (!out->partitions)
                return -BUS_ERR_NO_MEMORY;
        }
        out->partitions[out->partitions_count++] =
            (struct list_partition_reassignments_response_topic_partition){.partition_index = index,
                .replicas = (int32_t *)partition->replicas,
                .replicas_count = partition->replica_count,
                .adding_replicas = (int32_t *)partition->adding,
                .adding_replicas_count = partition->adding_count};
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
