/* SPDX-License-Identifier: Apache-2.0
 * The views of the cluster, of this broker and of its clients.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/status/clients.h"
#include "api/status/health.h"
#include "base/err.h"
#include "base/math.h"
#include "console/view.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "storage/manager/reclaim.h"

#include <string.h>

static bool
may_describe_cluster(const struct view *view)
{
    return authorize(&view->request, ACL_DESCRIBE, ACL_CLUSTER, ACL_CLUSTER_NAME, true);
}

static int
describe_brokers(struct view *view, json_t *brokers)
{
    struct cluster_status_response status = {0};
    view->request.response = &status;
    if (handle_cluster_status(&view->request) < 0)
        return err_no_memory();

    view_set(view, view->page, "cluster_id", view_text(status.cluster_id));
    view_set(view, view->page, "controller", json_integer(status.controller_id));

    for (int32_t i = 0; i < status.brokers_count; i++) {
        const struct cluster_status_response_broker *broker = &status.brokers[i];
        const struct node_info *node =
            image_find_node(request_cluster(&view->request), broker->node_id);
        view_append(view, brokers,
            json_pack("{si so si so sb sb sb sb sb sb si si}", "id", broker->node_id, "host",
                view_text(broker->host), "port", broker->port, "rack",
                view_text(node->addresses.rack), "fenced", broker->is_fenced, "reachable",
                broker->is_reachable, "voter", broker->is_voter, "draining", broker->is_draining,
                "lost", broker->is_lost, "has_roles", node_has_any_role(node), "leaders",
                broker->leaders, "replicas", broker->replicas));
    }
    return 0;
}

int
view_cluster(struct view *view)
{
    struct api_request *r = &view->request;
    const struct metadata_image *image = request_cluster(r);
    const char *principal = authorize_principal(r->api, r->session);
    view_set(view, view->page, "broker", json_integer(image->local_node));
    view_set(view, view->page, "user", view_text(principal + strlen("User:")));
    view_set(
        view, view->page, "metadata_index", json_integer(r->api->deps.controller->applied_index));

    json_t *brokers = view_set(view, view->page, "brokers", json_array());
    if (may_describe_cluster(view))
        return describe_brokers(view, brokers);

    /* Without that right, list only what any client learns from Metadata. The page needs the ids in
     * order to query the brokers. */
    for (size_t i = 0; i < image->node_count; i++)
        view_append(view, brokers,
            json_pack("{si sb sb}", "id", image->nodes[i].id, "fenced", image->nodes[i].is_fenced,
                "has_roles", node_has_any_role(&image->nodes[i])));
    return 0;
}

static void
describe_resources(struct view *view)
{
    struct daemon_status_response status = {0};
    struct disk_report disk = log_manager_disk_report(view->request.api->deps.manager);
    view->request.response = &status;
    (void)handle_daemon_status(&view->request);

    view_set(view, view->page, "version", view_text(status.version));
    view_set(view, view->page, "uptime_ms", json_integer(status.uptime_ms));
    view_set(view, view->page, "connections", json_integer(status.connections));
    view_set(view, view->page, "memory_bytes", json_integer(status.memory_bytes));
    view_set(view, view->page, "disk_bytes", json_integer(disk.space.capacity));
    view_set(view, view->page, "disk_used_bytes", json_integer(disk.space.used));
    view_set(view, view->page, "disk_free_bytes", json_integer(max_i64(disk.space.available, 0)));
    view_set(view, view->page, "disk_full_in_ms", json_integer(disk.space.full_in_ms));
    view_set(view, view->page, "deleted_early_bytes", json_integer(disk.deleted_early_bytes));
}

int
view_broker(struct view *view)
{
    struct api_request *r = &view->request;
    struct health_report report;
    int rc = health_check(r->api, r->session, &r->arena, &report);
    if (rc < 0)
        return rc;

    if (may_describe_cluster(view))
        describe_resources(view);
    if (report.is_partial)
        view_mark_hidden(view, view->page);

    json_t *problems = view_set(view, view->page, "problems", json_array());
    for (size_t i = 0; i < report.count; i++) {
        const struct health_problem *problem = &report.problems[i];
        view_append(view, problems,
            json_pack("{ss ss ss so so}", "class", health_class_name(problem->problem_class),
                "severity", health_severity_name(problem->severity), "check", problem->check,
                "message", view_text(problem->message), "hint", view_text(problem->hint)));
    }
    return 0;
}

static int
describe_client(struct view *view, json_t *clients, struct client_list *list)
{
    struct client_info info, *client = &info;
    int rc = clients_select(list, view->entry, client);
    if (rc < 0)
        return rc;

    json_t *entry = view_append(view, clients,
        json_pack("{si so so so si so si so si sI}", "index", view->entry, "user",
            view_text(client->user), "client_id", view_text(client->client_id), "command",
            view_text(client->command), "pid", client->pid, "address", view_text(client->address),
            "broker", client->node, "group", view_text(client->group), "connections",
            client->connections, "connected_ms", (json_int_t)client->connected_ms));
    if (client->left_ms >= 0)
        view_set(view, entry, "left_ms", json_integer(client->left_ms));
    if (client->is_one_of_several)
        view_set(view, entry, "is_one_of_several", json_true());

    json_t *topics = view_set(view, entry, "topics", json_array());
    while (!view->is_full && clients_next_topic(list)) {
        struct client_topic topic;
        if (!view_next_item(view))
            continue;
        if ((rc = clients_describe_topic(list, &topic)) < 0)
            return rc;
        view_append(view, topics,
            json_pack("{so sb sb si sI sI sI}", "name", view_text(topic.name), "writes",
                topic.is_writer, "direct", topic.is_direct, "partitions", topic.partitions, "lag",
                (json_int_t)topic.lag, "held_bytes", (json_int_t)topic.held_bytes, "lost",
                (json_int_t)topic.lost));
    }
    return 0;
}

int
view_clients(struct view *view)
{
    struct api_request *r = &view->request;
    struct client_list *list;
    const char *writers_of = view->query->topic && *view->query->topic ? view->query->topic : NULL;
    int count = clients_begin(r->api, r->session, writers_of, &r->arena, &list);
    if (count < 0)
        return count;

    json_t *clients = view_set(view, view->page, "clients", json_array());
    int rc = 0;
    for (int i = 0; i < count && rc == 0 && !view->is_full; i++)
        if (view_next_entry(view))
            rc = describe_client(view, clients, list);

    clients_end(list);
    return rc;
}
