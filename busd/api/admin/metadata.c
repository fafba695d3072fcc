/* SPDX-License-Identifier: Apache-2.0
 * Metadata: nodes, topics, partitions and who leads them.
 */
#include "api/admin/create_topics.h"
#include "api/admin/partition_info.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metastore/metastore.h"

#include <inttypes.h>
#include <string.h>

enum {
    IDS_FROM_VERSION = 12, /* topics may be named by id */
    NAMED_FREELY = 10000,  /* topics of a request, whether they exist or not */
};

/** What became of topics that were to be made, by their place in the request: 0 or a failure. */
struct making {
    int *outcomes;
    int32_t count;
};

static int
add_brokers(struct api_request *r, struct metadata_response *out)
{
    const struct cluster *cluster = request_cluster(r);
    out->brokers = wire_array(&metadata_response_broker_schema, &r->arena, cluster->node_count);
    if (!out->brokers)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < cluster->node_count; i++) {
        struct metadata_response_broker *broker = &out->brokers[out->brokers_count++];
        broker->node_id = cluster->nodes[i].id;
        struct placement_address at = placement_reach(r, &cluster->nodes[i]);
        broker->host = at.host;
        broker->port = at.port;
    }
    return 0;
}

static int
fill_topic(
    struct api_request *r, struct metadata_response_topic *out, const struct cluster_topic *topic)
{
    const struct metadata_request *request = r->message;
    out->name = topic->name;
    out->topic_id = topic->id;
    out->is_internal = cluster_name_internal(topic->name);
    out->partitions = wire_array(
        &metadata_response_topic_partition_schema, &r->arena, (size_t)topic->partition_count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;
    out->partitions_count = topic->partition_count;
    for (int32_t i = 0; i < topic->partition_count; i++)
        FILL_PARTITION_INFO(&out->partitions[i], request_cluster(r), topic, i);
    if (request->include_topic_authorized_operations)
        out->topic_authorized_operations = peer_topic_operations(r, topic);
    return 0;
}

/** The topic that a request names; NULL: *rc tells why. */
static const struct cluster_topic *
named_topic(const struct api_request *r, int32_t index, int *rc)
{
    const struct metadata_request *request = r->message;
    const struct metadata_request_topic *wanted = &request->topics[index];
    const struct cluster *cluster = request_cluster(r);
    const struct making *making = r->state;
    const struct cluster_topic *topic = wanted->name ? cluster_topic(cluster, wanted->name)
                                                     : peer_topic_of_id(r, &wanted->topic_id);
    if (topic)
        return topic;
    if (making && making->outcomes[index] < 0)
        *rc = making->outcomes[index];
    else if (!wanted->name)
        *rc = -BUS_ERR_UNKNOWN_TOPIC_ID;
    else if (cluster_check_name(wanted->name) < 0)
        *rc = -BUS_ERR_INVALID_TOPIC_EXCEPTION;
    else
        *rc = peer_missing(r, wanted->name);
    return NULL;
}

/** Ids came to requests in a version of their own; Kafka refuses the whole request before it. */
static bool
has_early_ids(const struct api_request *r)
{
    static const struct uuid none;
    const struct metadata_request *request = r->message;
    for (int32_t i = 0; i < request->topics_count; i++) {
        const struct metadata_request_topic *topic = &request->topics[i];
        if (!topic->name || memcmp(&topic->topic_id, &none, sizeof none) != 0)
            return r->header.api_version < IDS_FROM_VERSION;
    }
    return false;
}

/** Who may not see a name is not told either whether there is such a topic. */
static bool
may_ask_for(const struct api_request *r, const struct metadata_request_topic *wanted)
{
    return !wanted->name || authorize(r, ACL_DESCRIBE, ACL_TOPIC, wanted->name, true);
}

static int
add_named(struct api_request *r, struct metadata_response_topic *out, int32_t index, bool refused)
{
    const struct metadata_request *request = r->message;
    const struct metadata_request_topic *wanted = &request->topics[index];
    int rc = 0;
    if (!may_ask_for(r, wanted)) {
        out->error_code = BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
        out->name = wanted->name;
        return 0;
    }
    const struct cluster_topic *topic = refused ? NULL : named_topic(r, index, &rc);
    if (refused)
        rc = -BUS_ERR_INVALID_REQUEST;
    if (topic && peer_may_see(r, topic))
        return fill_topic(r, out, topic);
    out->error_code = topic ? (int16_t)BUS_ERR_TOPIC_AUTHORIZATION_FAILED : peer_error(r, rc);
    out->name = wanted->name;
    out->topic_id = wanted->topic_id;
    return 0;
}

static int
add_all_topics(struct api_request *r, struct metadata_response *out)
{
    const struct cluster *cluster = request_cluster(r);
    out->topics = wire_array(&metadata_response_topic_schema, &r->arena, cluster->topic_count);
    if (!out->topics)
        return -BUS_ERR_NO_MEMORY;
    int rc = 0;
    for (size_t i = 0; i < cluster->topic_count && rc == 0; i++) {
        const struct cluster_topic *topic = cluster_topic_at(cluster, i);
        if (peer_may_see(r, topic))
            rc = fill_topic(r, &out->topics[out->topics_count++], topic);
    }
    return rc;
}

/** A request has room for a million names, and the loop looks for all of them at once. */
static int
check_names(const struct api_request *r, int32_t count)
{
    size_t known = request_cluster(r)->topic_count;
    if ((size_t)count <= NAMED_FREELY + 2 * known)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "the request names %" PRId32 " topics, and there are %zu: name each of them once", count,
        known);
}

static int
add_named_topics(struct api_request *r, struct metadata_response *out)
{
    const struct metadata_request *request = r->message;
    int rc = check_names(r, request->topics_count);
    if (rc < 0)
        return rc;
    out->topics =
        wire_array(&metadata_response_topic_schema, &r->arena, (size_t)request->topics_count);
    if (!out->topics)
        return -BUS_ERR_NO_MEMORY;
    bool refused = has_early_ids(r);
    size_t partitions = 0;
    for (int32_t i = 0; i < request->topics_count && rc == 0; i++) {
        rc = add_named(r, &out->topics[out->topics_count], i, refused);
        partitions += (size_t)out->topics[out->topics_count++].partitions_count;
        if (rc == 0)
            rc = peer_check_count(r, partitions);
    }
    return rc;
}

static int
answer(struct api_request *r)
{
    const struct metadata_request *request = r->message;
    struct metadata_response *out = r->response;
    /* Version 0 knows no null: there the empty list asks for everything. */
    bool all =
        request->topics_count < 0 || (r->header.api_version == 0 && request->topics_count == 0);
    int rc = add_brokers(r, out);
    if (rc == 0)
        rc = all ? add_all_topics(r, out) : add_named_topics(r, out);
    out->cluster_id = meta_identity(r->api->wiring.controller->meta)->cluster_id;
    out->controller_id = controller_node(r->api->wiring.controller);
    if (request->include_cluster_authorized_operations)
        out->cluster_authorized_operations = peer_cluster_operations(r);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- topics that are made because somebody asks for them ------------------------------------- */

static bool
makes_topics(const struct api_request *r)
{
    const struct metadata_request *request = r->message;
    return request->allow_auto_topic_creation && request->topics_count > 0 &&
           settings_bool(&request_cluster(r)->settings, BROKER_AUTO_CREATE_TOPICS_ENABLE) &&
           !has_early_ids(r);
}

static int
make_if_missing(struct api_request *r, const struct metadata_request_topic *wanted)
{
    if (!wanted->name || !may_ask_for(r, wanted) || cluster_topic(request_cluster(r), wanted->name))
        return 0;
    int rc = cluster_check_name(wanted->name);
    if (rc == 0)
        rc = topics_create_plain(r, wanted->name);
    /* The files of a deleted one may be on their way out: clients come again after this answer. */
    return rc == -BUS_ERR_REQUEST_TIMED_OUT ? -BUS_ERR_LEADER_NOT_AVAILABLE : rc;
}

/** Each topic waits for the disk: many of them are made in several turns. */
static int
make_on(struct api_request *r)
{
    const struct metadata_request *request = r->message;
    struct making *making = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = make_on;
    while (making->count < request->topics_count) {
        int rc = make_if_missing(r, &request->topics[making->count]);
        making->outcomes[making->count++] = rc;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return answer(r);
}

int
handle_metadata(struct api_request *r)
{
    const struct metadata_request *request = r->message;
    if (!makes_topics(r))
        return answer(r);
    struct making *making = arena_alloc(&r->arena, sizeof *making);
    if (making)
        making->outcomes = arena_array(&r->arena, (size_t)request->topics_count, sizeof(int));
    if (!making || !making->outcomes)
        return -BUS_ERR_NO_MEMORY;
    r->state = making;
    return make_on(r);
}
