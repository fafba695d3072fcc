/* SPDX-License-Identifier: Apache-2.0
 * DescribeQuorum and UpdateFeatures.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "protocol/wire.h"

#include <string.h>

/* ---- DescribeQuorum ------------------------------------------------------------------------- */

enum { TEXT_FROM_VERSION = 2 }; /* first version that lists the nodes */
enum { PARTITIONS_MAX = 100 };  /* in a request; only one has a quorum */

/** Kafka's name for the metadata log. */
static const char *const quorum_topic = "__cluster_metadata";

/* Voters and observers have different struct types with the same fields. */
#define FILL_REPLICA(out, member, heard_ms, is_caught_up)                                          \
    do {                                                                                           \
        (out)->replica_id = (member)->node;                                                        \
        (out)->log_end_offset = (member)->last_index + 1;                                          \
        (out)->last_fetch_timestamp = (heard_ms);                                                  \
        (out)->last_caught_up_timestamp = (is_caught_up) ? (heard_ms) : -1;                        \
    } while (0)

/** Describes the metadata log as this broker knows it from heartbeats. */
static int
fill_log(struct api_request *r, struct describe_quorum_response_topic_partition *out)
{
    struct quorum_status status;
    controller_status(r->api->deps.controller, &status);
    out->current_voters = wire_array(&describe_quorum_response_topic_partition_current_voter_schema,
        &r->arena, status.member_count);
    out->observers = wire_array(
        &describe_quorum_response_topic_partition_observer_schema, &r->arena, status.member_count);
    if (!out->current_voters || !out->observers)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < status.member_count; i++) {
        const struct quorum_member *member = &status.members[i];
        int64_t heard_ms = member->silent_ms < 0 ? -1 : request_wall_ms(r) - member->silent_ms;
        bool is_caught_up = member->last_index >= status.commit_index;
        if (member->is_voter) {
            FILL_REPLICA(
                out->current_voters + out->current_voters_count, member, heard_ms, is_caught_up);
            out->current_voters_count++;
        } else {
            FILL_REPLICA(out->observers + out->observers_count, member, heard_ms, is_caught_up);
            out->observers_count++;
        }
    }

    out->leader_id = status.controller;
    out->leader_epoch = (int32_t)status.term;
    out->high_watermark = status.commit_index + 1;
    return 0;
}

static int
describe_partition(struct api_request *r, const char *topic, int32_t partition,
    struct describe_quorum_response_topic_partition *out)
{
    out->partition_index = partition;
    int rc = strcmp(topic, quorum_topic) == 0 && partition == 0
                 ? fill_log(r, out)
                 : err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
                       "topic %s partition %d has no quorum: only %s partition 0 has one", topic,
                       partition, quorum_topic);
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return rc == -BUS_ERR_NO_MEMORY ? rc : 0;
}

static int
describe_topic(struct api_request *r, const struct describe_quorum_request_topic *requested,
    struct describe_quorum_response_topic *out)
{
    int rc = 0;
    out->topic_name = requested->topic_name;
    out->partitions = wire_array(&describe_quorum_response_topic_partition_schema, &r->arena,
        (size_t)requested->partitions_count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < requested->partitions_count && rc == 0; i++)
        rc = describe_partition(r, requested->topic_name, requested->partitions[i].partition_index,
            &out->partitions[out->partitions_count++]);
    return rc;
}

static int
add_nodes(struct api_request *r, struct describe_quorum_response *out)
{
    const struct metadata_image *image = request_cluster(r);
    out->nodes = wire_array(&describe_quorum_response_node_schema, &r->arena, image->node_count);
    if (!out->nodes)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < image->node_count; i++) {
        struct describe_quorum_response_node *node = &out->nodes[out->nodes_count++];
        struct placement_address at = placement_node_address(r, &image->nodes[i]);
        node->node_id = image->nodes[i].id;
        if (at.port <= 0)
            continue;

        node->listeners = wire_array(&describe_quorum_response_node_listener_schema, &r->arena, 1);
        if (!node->listeners)
            return -BUS_ERR_NO_MEMORY;
        node->listeners_count = 1;
        node->listeners[0].name = "CONTROLLER";
        node->listeners[0].host = at.host;
        node->listeners[0].port = (uint16_t)at.port;
    }
    return 0;
}

int
handle_describe_quorum(struct api_request *r)
{
    const struct describe_quorum_request *request = r->message;
    struct describe_quorum_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "describe the quorum", true);
    int64_t partitions = 0;
    for (int32_t i = 0; i < request->topics_count; i++)
        partitions += request->topics[i].partitions_count;
    if (rc == 0 && partitions > PARTITIONS_MAX)
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "the request lists %lld partitions, but the maximum is %d: only %s partition 0 has a "
            "quorum",
            (long long)partitions, PARTITIONS_MAX, quorum_topic);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    out->topics = wire_array(
        &describe_quorum_response_topic_schema, &r->arena, (size_t)request->topics_count);
    if (!out->topics)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < request->topics_count && rc == 0; i++)
        rc = describe_topic(r, &request->topics[i], &out->topics[out->topics_count++]);
    if (rc == 0 && r->header.api_version >= TEXT_FROM_VERSION)
        rc = add_nodes(r, out);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- UpdateFeatures ------------------------------------------------------------------------- */

enum { RESULTS_UNTIL_VERSION = 1 };

/** Rejects a feature update; the levels of busd's metadata.version are not Kafka's. */
static int
reject_feature(const char *name)
{
    return err_set(BUS_ERR_INVALID_UPDATE_VERSION,
        "cannot update feature \"%s\": features follow from busd's own metadata.version; use "
        "`" BUSCTL " cluster upgrade`",
        name);
}

static int
reject_each(struct api_request *r)
{
    const struct update_features_request *request = r->message;
    struct update_features_response *out = r->response;
    out->results = wire_array(
        &update_features_response_result_schema, &r->arena, (size_t)request->feature_updates_count);
    if (!out->results)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < request->feature_updates_count; i++) {
        const char *name = request->feature_updates[i].feature;
        int rc = reject_feature(name);
        out->results[out->results_count++] = (struct update_features_response_result){
            name, request_error_code(r, rc), request_error_text(r)};
    }
    return 0;
}

int
handle_update_features(struct api_request *r)
{
    const struct update_features_request *request = r->message;
    struct update_features_response *out = r->response;
    int rc = check_cluster_admin(r, "update features");
    if (rc == 0 && r->header.api_version <= RESULTS_UNTIL_VERSION && reject_each(r) < 0)
        return -BUS_ERR_NO_MEMORY;
    if (rc == 0 && request->feature_updates_count > 0)
        rc = reject_feature(request->feature_updates[0].feature);

    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return HANDLED_DONE;
}
