/* SPDX-License-Identifier: Apache-2.0
 * ClusterStatus: what this broker knows about the brokers, the controller and the partitions. It
 * asks no other broker, so it also works without a quorum. UpgradeCluster acts on the same
 * knowledge.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "controller/controller.h"
#include "controller/version.h"
#include "metastore/metastore.h"
#include "protocol/wire.h"

static struct cluster_status_response_broker *
find_broker(const struct cluster_status_response *out, int32_t node)
{
    for (int32_t i = 0; i < out->brokers_count; i++)
        if (out->brokers[i].node_id == node)
            return &out->brokers[i];
    return NULL;
}

static void
add_brokers(const struct api_request *r, struct cluster_status_response *out)
{
    const struct metadata_image *image = request_cluster(r);
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_info *node = &image->nodes[i];
        out->brokers[out->brokers_count++] = (struct cluster_status_response_broker){
            .node_id = node->id,
            .host = node->addresses.host,
            .port = node->addresses.port,
            .is_fenced = node->is_fenced,
            .is_reachable = node->id == out->node_id,
            .silent_ms = node->id == out->node_id ? 0 : -1,
            .omitted_roles = (int8_t)node->addresses.omitted_roles,
            .is_draining = node->is_draining,
            .is_removing = node->is_removing,
            .is_lost = node->is_lost,
        };
    }

    /* Add what only the heartbeats show. */
    struct quorum_status quorum;
    controller_status(r->api->deps.controller, &quorum);
    out->controller_id = quorum.controller;
    int64_t timeout_ms = settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    for (size_t i = 0; i < quorum.member_count; i++) {
        const struct quorum_member *member = &quorum.members[i];
        struct cluster_status_response_broker *broker = find_broker(out, member->node);
        if (!broker)
            continue;
        broker->is_voter = member->is_voter;
        broker->is_reachable |=
            member->is_connected && member->silent_ms < timeout_ms &&
            !placement_is_absent_without_roles(r->api, image_find_node(image, member->node));
        broker->silent_ms = member->silent_ms;
        broker->max_metadata_version = broker->is_reachable ? member->max_metadata_version : -1;
    }
}

static void
count_partition(const struct metadata_image *image, const struct topic_image *topic,
    const struct partition_info *partition, struct cluster_status_response *out)
{
    int32_t leader = image_leader(image, partition);
    out->partitions++;
    out->offline_partitions += leader < 0;
    out->under_replicated_partitions +=
        partition->isr_count < partition->replica_count - partition->adding_count;
    out->under_min_isr_partitions += leader >= 0 && !image_has_min_isr(topic, partition);

    for (int32_t i = 0; i < partition->replica_count; i++) {
        struct cluster_status_response_broker *broker = find_broker(out, partition->replicas[i]);
        if (!broker)
            continue;
        broker->replicas++;
        broker->leaders += broker->node_id == leader;
    }
}

int
handle_cluster_status(struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    const struct controller *controller = r->api->deps.controller;
    struct cluster_status_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "describe the cluster", true);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    out->cluster_id = metastore_identity(controller->metastore)->cluster_id;
    out->node_id = controller_node_id(controller);
    out->metadata_version = (int16_t)image->version;
    out->brokers = wire_array(&cluster_status_response_broker_schema, &r->arena, image->node_count);
    if (!out->brokers)
        return -BUS_ERR_NO_MEMORY;

    add_brokers(r, out);
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        for (int32_t j = 0; j < topic->partition_count; j++)
            count_partition(image, topic, &topic->partitions[j], out);
    }
    return HANDLED_DONE;
}

/* ---- UpgradeCluster -------------------------------------------------------------------------- */

/**
 * Checks that the other brokers support `version`, since a broker stops at a record that it does
 * not know. Only a running broker reports what it supports.
 */
static int
check_upgradable(const struct api_request *r, int32_t version)
{
    const struct upgrade_cluster_request *request = r->message;
    struct quorum_status quorum;
    controller_status(r->api->deps.controller, &quorum);
    for (size_t i = 0; i < quorum.member_count; i++) {
        const struct quorum_member *member = &quorum.members[i];
        if (member->node == controller_node_id(r->api->deps.controller))
            continue;

        if (!member->is_connected && !request->is_forced)
            return err_set(BUS_ERR_INVALID_UPDATE_VERSION,
                "broker %d is down, so its version is unknown: start it, or add --force, after "
                "which it can start only with support for metadata.version %d",
                member->node, version);
        if (member->is_connected && member->max_metadata_version < version)
            return err_set(BUS_ERR_INVALID_UPDATE_VERSION,
                "broker %d does not support metadata.version %d: restart it with a newer busd, and "
                "without metadata.version.max",
                member->node, version);
    }
    return 0;
}

static int
prepare_upgrade(struct api_request *r, int32_t index, struct metadata_record *record)
{
    (void)index;
    record->type = METADATA_UPGRADE;
    record->upgrade.version = version_max(request_cluster(r));

    int rc = check_cluster_admin(r, "upgrade the cluster");
    if (rc < 0)
        return rc;
    if (record->upgrade.version <= request_cluster(r)->version)
        return PROPOSAL_NONE;
    return check_upgradable(r, record->upgrade.version);
}

static int
finish_upgrade(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct upgrade_cluster_response *out = r->response;
    (void)index;
    (void)delta;
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    out->metadata_version = (int16_t)request_cluster(r)->version;
    return 0;
}

int
handle_upgrade_cluster(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_upgrade, .finish = finish_upgrade};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = 1});
}
