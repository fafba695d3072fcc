/* SPDX-License-Identifier: Apache-2.0
 * RecoverCluster: describes what it would cost to go on without the brokers that are down, after
 * the loss of a majority of the voters, and does so if the request names exactly those brokers.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/comparison.h"
#include "protocol/wire.h"

#include <string.h>

enum { RECOVERY_TIMEOUT_MS = 10000 };

/**
 * Checks that another broker does not forbid a recovery here. The recovery must run on the survivor
 * with the newest log, so that it overwrites no entry that a survivor has applied.
 */
static int
check_member(const struct quorum_member *member)
{
    if (member->has_newer_log)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %d has newer metadata than this one: run the command there", member->node);
    if (!member->is_connected && !member->has_expired)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %d has not been silent for broker.session.timeout.ms yet: try again shortly",
            member->node);
    return 0;
}

/** Lists the brokers that are down, and fails unless the quorum is lost with them. */
static int
find_lost(struct api_request *r, struct recover_cluster_response *out)
{
    struct quorum_status status;
    controller_status(r->api->deps.controller, &status);
    int32_t voters = 0, lost_voters = 0;
    out->lost = arena_array(&r->arena, CLUSTER_NODES_MAX, sizeof *out->lost);
    if (!out->lost)
        return err_no_memory();

    for (size_t i = 0; i < status.member_count; i++) {
        const struct quorum_member *member = &status.members[i];
        voters += member->is_voter;
        lost_voters += member->is_voter && !member->is_connected;
        if (!member->is_connected)
            out->lost[out->lost_count++] = member->node;
    }

    if (status.member_count == 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "this broker has not received the metadata yet: run the command on another");
    if (status.controller >= 0 || out->lost_count == 0 || status.has_quorum)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "the cluster has its quorum: give up a broker that is down with `" BUSCTL
            " cluster drain` and `remove`, or with `" BUSCTL " cluster invite --replace`");
    if (status.may_be_removed)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "this broker is being removed from the cluster, so it cannot become the only voter: "
            "stop it, and run the command on another");

    /* Committed metadata can be lost only if the lost voters are a majority. Otherwise each
     * majority includes a survivor, so a survivor has each committed entry. */
    out->may_lose_metadata = 2 * lost_voters > voters;

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < status.member_count; i++)
        rc = check_member(&status.members[i]);
    return rc;
}

static bool
has_survivor(
    const struct recover_cluster_response *out, const struct partition_info *p, bool is_complete)
{
    for (int32_t i = 0; i < p->replica_count; i++)
        if (!nodes_contain(out->lost, out->lost_count, p->replicas[i]) &&
            (!is_complete || comparison_is_complete(p, p->replicas[i])))
            return true;
    return false;
}

/** Lists the partitions of which no survivor is known to have all committed records. */
static int
find_partitions(struct api_request *r, struct recover_cluster_response *out)
{
    const struct metadata_image *image = request_cluster(r);
    out->partitions = wire_array(
        &recover_cluster_response_partition_schema, &r->arena, (size_t)image->partition_total);
    if (!out->partitions)
        return err_no_memory();

    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(image, t);
        const char *name = arena_string(&r->arena, topic->name, strlen(topic->name));
        if (!name)
            return err_no_memory();
        for (int32_t i = 0; i < topic->partition_count; i++) {
            const struct partition_info *p = &topic->partitions[i];
            if (!has_survivor(out, p, true))
                out->partitions[out->partitions_count++] =
                    (struct recover_cluster_response_partition){
                        name, i, has_survivor(out, p, false)};
        }
    }
    return 0;
}

static int
fail(struct api_request *r, int rc)
{
    struct recover_cluster_response *out = r->response;
    out->error_code = request_error_code(r, rc);
    out->error_message = request_error_text(r);
    return HANDLED_DONE;
}

static int
await_recovery(struct api_request *r)
{
    struct controller *controller = r->api->deps.controller;
    const struct recover_cluster_response *out = r->response;
    bool is_done = true;
    for (int32_t i = 0; i < out->lost_count; i++) {
        const struct node_info *node = image_find_node(&controller->image, out->lost[i]);
        is_done = is_done && (!node || node->is_lost);
    }

    if (is_done)
        return HANDLED_DONE;
    if (request_now_ms(r) >= *(const int64_t *)r->state)
        return fail(r, err_set(BUS_ERR_REQUEST_TIMED_OUT,
                           "the recovery has not taken effect, because a broker has returned or "
                           "the disk fails: see `" BUSCTL " cluster status` and the log of busd"));

    r->deadline_ms = *(const int64_t *)r->state;
    request_wait(r, &controller->apply_waiters);
    return HANDLED_PARKED;
}

int
handle_recover_cluster(struct api_request *r)
{
    const struct recover_cluster_request *request = r->message;
    struct recover_cluster_response *out = r->response;
    if (!authorize_is_super(r->api, r->session))
        return fail(r, deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
                           "%s is not authorized to recover the cluster: only root, busd's user, "
                           "the group " ADMIN_GROUP " and super.users are",
                           r->session->name));

    int rc = find_lost(r, out);
    if (rc == 0)
        rc = find_partitions(r, out);
    if (rc < 0)
        return fail(r, rc);

    /* A request without brokers only queries the cost. To recover, the client repeats the list, so
     * that no broker is given up of which the operator has not been warned. */
    if (request->lost_count == 0)
        return HANDLED_DONE;
    if (request->lost_count != out->lost_count ||
        memcmp(request->lost, out->lost, (size_t)out->lost_count * sizeof *out->lost) != 0)
        return fail(r, err_set(BUS_ERR_INVALID_REQUEST,
                           "other brokers are down than a moment ago: run the command again"));

    int64_t *deadline_ms = r->state = arena_alloc(&r->arena, sizeof *deadline_ms);
    if (!deadline_ms)
        return -BUS_ERR_NO_MEMORY;
    *deadline_ms = request_now_ms(r) + RECOVERY_TIMEOUT_MS;
    r->wake = await_recovery;
    controller_recover(r->api->deps.controller, out->lost, (size_t)out->lost_count);
    return await_recovery(r);
}
