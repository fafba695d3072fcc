/* SPDX-License-Identifier: Apache-2.0
 * The JSON endpoints: parsing the parameters, and choosing the broker that answers.
 */
#include "console/console.h"
#include "console/internal.h"
#include "http/request.h"
#include "metadata/image.h"

#include <stdlib.h>
#include <string.h>

enum { DEFAULT_LIMIT = 50 };

struct view_request {
    struct peer_console_request query;
    bool is_local;
    struct view_run run;
    struct peer_query call;
};

static int
parse_i32(const struct http_request *r, const char *name, int32_t min, int32_t max, int32_t *value)
{
    int64_t wide = *value;
    int rc = http_parameter_int(r, name, min, max, &wide);
    *value = (int32_t)wide;
    return rc;
}

/** Rejects a client that may only describe. The ACLs are checked by the broker that answers. */
static int
check_may_read(const struct http_request *r)
{
    if (!r->only_describes)
        return 0;
    return deny_request(&(struct api_request){.api = r->api, .session = r->session},
        BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "reading records requires a login, or http.anonymous.access=read");
}

/** Parses a query for records, and sets `*node` to the leader of its partition. */
static int
parse_records(struct http_request *r, struct peer_console_request *query, int32_t *node)
{
    int rc;
    query->topic = http_parameter(r, "topic");
    if (!query->topic || topic_check_name(query->topic) < 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the parameter topic must be the name of a topic");

    if ((rc = parse_i32(r, "partition", 0, INT32_MAX, &query->partition)) < 0 ||
        (rc = parse_i32(r, "limit", 1, VIEW_RECORDS_MAX, &query->limit)) < 0 ||
        (rc = http_parameter_int(r, "offset", 0, INT64_MAX, &query->offset)) < 0 ||
        (rc = http_parameter_int(r, "timestamp", 0, INT64_MAX, &query->timestamp)) < 0)
        return rc;
    if ((rc = parse_i32(r, "value_start", 0, INT32_MAX, &query->value_start)) < 0)
        return rc;

    /* Records have no items, so `item` can carry this. */
    if ((rc = parse_i32(r, "newest_of", 1, INT32_MAX, &query->item)) < 0)
        return rc;
    if (query->offset >= 0 && query->timestamp >= 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "give either offset or timestamp, not both");
    query->search = http_parameter(r, "search");

    if ((rc = check_may_read(r)) < 0)
        return rc;

    /* If the partition is missing or the client may not read it, the query stays on this broker.
     * view_records() then fails without revealing whether a hidden topic exists. */
    const struct topic_image *topic = image_find_topic(http_cluster(r), query->topic);
    const struct partition_info *partition =
        topic ? image_find_partition(topic, query->partition) : NULL;
    if (!partition || !http_may_read(r, topic))
        return 0;

    *node = image_leader(http_cluster(r), partition);
    if (*node < 0)
        return err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "topic %s partition %d has no leader",
            topic->name, query->partition);
    return 0;
}

/** Parses the name of a topic or a group. */
static int
parse_name(const struct http_request *r, struct peer_console_request *query)
{
    query->topic = http_parameter(r, "name");
    return query->topic ? 0 : err_set(BUS_ERR_INVALID_ARGUMENT, "the parameter name is missing");
}

/** Parses a query about one group, and sets `*node` to the coordinator that it names. */
static int
parse_group(const struct http_request *r, struct peer_console_request *query, int32_t *node)
{
    int rc = parse_name(r, query);
    return rc < 0 ? rc : parse_i32(r, "broker", 0, INT32_MAX, node);
}

static int
parse_jobs(const struct http_request *r, struct peer_console_request *query, int32_t *node)
{
    int rc = parse_group(r, query, node);
    return rc < 0 ? rc : check_may_read(r);
}

/** Parses the request, and starts its view on this broker or on the one that has the data. */
static int
start(struct http_request *r, struct view_request *v)
{
    const struct metadata_image *image = http_cluster(r);
    struct peer_console_request *query = &v->query;
    int32_t node = image->local_node;
    *query = (struct peer_console_request){.view = r->path + strlen("/api/"),
        .offset = -1,
        .timestamp = -1,
        .limit = DEFAULT_LIMIT,
        .value_start = -1};

    view_builder *build = view_find(query->view);
    if (!build)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "no such endpoint");

    if (build == view_clients)
        query->topic = http_parameter(r, "writers_of");

    int rc;
    if (build == view_records)
        rc = parse_records(r, query, &node);
    else if (build == view_jobs)
        rc = parse_jobs(r, query, &node);
    else if (build == view_progress)
        rc = parse_group(r, query, &node);
    else if (build == view_topic_settings || build == view_group_settings)
        rc = parse_name(r, query); /* every broker has the settings, so this one answers */
    else
        rc = parse_i32(r, "broker", 0, INT32_MAX, &node);

    if (rc < 0 || (rc = parse_i32(r, "entry", 0, INT32_MAX, &query->entry)) < 0 ||
        (rc = parse_i32(r, "item", 0, INT32_MAX, &query->item)) < 0)
        return rc;

    v->is_local = node == image->local_node;
    if (v->is_local)
        return console_run_view(r->context, &v->run, r->session, query, &r->task, &r->body);
    if (!image_find_node(image, node))
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "the cluster has no broker %d", node);
    return peer_query_start(&v->call, r->context, node, r->session, query, &r->task, &r->body);
}

static void
end(struct http_request *r)
{
    struct view_request *v = r->state;
    view_cancel(&v->run);
    peer_query_cancel(&v->call);
    free(v);
}

static enum http_status
status_of(int rc)
{
    switch (-rc) {
    case BUS_ERR_INVALID_ARGUMENT:
    case BUS_ERR_INVALID_GROUP_ID:
        return HTTP_BAD_REQUEST;
    case BUS_ERR_GROUP_AUTHORIZATION_FAILED:
    case BUS_ERR_TOPIC_AUTHORIZATION_FAILED:
        return HTTP_FORBIDDEN;
    case BUS_ERR_GROUP_ID_NOT_FOUND:
    case BUS_ERR_RESOURCE_NOT_FOUND:
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
        return HTTP_NOT_FOUND;
    case BUS_ERR_CORRUPT_MESSAGE:
    case BUS_ERR_UNSUPPORTED_CODEC:
        return HTTP_INTERNAL_ERROR;
    default:
        return HTTP_UNAVAILABLE;
    }
}

int
console_serve_view(struct http_request *r)
{
    struct view_request *v = r->state;
    int rc;

    /* The first call starts the view. Later calls continue it, or poll for the other broker's
     * response. */
    if (v && v->is_local) {
        rc = console_run_view(r->context, &v->run, r->session, &v->query, &r->task, &r->body);
    } else if (v) {
        rc = peer_query_poll(&v->call);
    } else if ((r->state = calloc(1, sizeof *v))) {
        r->end = end;
        rc = start(r, r->state);
    } else {
        rc = err_no_memory();
    }

    if (rc == VIEW_PENDING)
        return HTTP_PENDING;
    if (rc < 0)
        return http_fail(r, status_of(rc), "%s", err_text());
    r->content_type = HTTP_JSON;
    return HTTP_OK;
}
