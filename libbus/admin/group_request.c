/* SPDX-License-Identifier: Apache-2.0
 * Retries and error messages for the admin calls on consumer groups.
 */
#include "admin/group_request.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/hints.h"

#include <stdlib.h>

int
response_list_add(struct response_list *responses, struct conn_response *response)
{
    if (!ARRAY_RESERVE(responses->items, responses->capacity, responses->count + 1)) {
        conn_response_free(&response);
        return err_no_memory();
    }
    responses->items[responses->count++] = response;
    return 0;
}

void
response_list_fini(struct response_list *responses)
{
    for (size_t i = 0; i < responses->count; i++)
        conn_response_free(&responses->items[i]);
    free(responses->items);
    *responses = (struct response_list){0};
}

int
response_list_call(struct response_list *responses, struct bus *bus, int32_t node, int16_t api_key,
    const void *request, int64_t deadline_ns, void **message)
{
    const struct routed_call call = {
        .api_key = api_key, .request = request, .flags = CONN_WAIT_RESTART | CONN_RETRY};
    struct conn_response *response;
    int rc = router_call_node(bus, node, &call, deadline_ns, &response);
    if (rc < 0)
        return rc;
    *message = response->message;
    return response_list_add(responses, response);
}

int
groups_call(struct bus *bus, const char *group, int16_t api_key, const void *request,
    unsigned flags, int16_t (*error_of)(const void *body), int64_t deadline_ns,
    struct conn_response **response)
{
    const struct routed_call call = {api_key, request, flags, error_of};

    /* A coordinator can take long to load its groups. Wait only for half of the remaining time,
     * since the caller may have more requests to send before the same deadline. */
    int64_t retry_until_ns = (clock_mono_ns() + deadline_ns) / 2;
    for (;;) {
        int rc = router_call_coordinator(bus, group, &call, deadline_ns, response);
        if (rc < 0 || error_of((*response)->message) != BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS ||
            !router_pause(retry_until_ns))
            return rc;
        conn_response_free(response);
    }
}

int
group_error(const char *group, int16_t wire)
{
    switch (wire) {
    case BUS_ERR_GROUP_ID_NOT_FOUND:
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "group %s does not exist: see " BUSCTL " group list", group);
    case BUS_ERR_NON_EMPTY_GROUP:
        return err_set(
            BUS_ERR_NON_EMPTY_GROUP, "group %s has members: stop them, then try again", group);
    case BUS_ERR_GROUP_AUTHORIZATION_FAILED:
        return hint_at_roles(err_set(BUS_ERR_GROUP_AUTHORIZATION_FAILED,
            "not authorized for group %s: denied by an ACL, or by the access.read setting of a "
            "topic that the group consumes",
            group));
    case BUS_ERR_INVALID_GROUP_ID:
        return err_set(BUS_ERR_INVALID_GROUP_ID, "invalid group name '%s'", group);
    default:
        return err_prefix(conn_server_error(wire, NULL), "group %.200s", group);
    }
}

int
group_partition_error(const char *group, const char *topic, int32_t partition, int16_t wire)
{
    switch (wire) {
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "group %.100s: topic %s does not exist or has no partition %d: see " BUSCTL
            " topic list",
            group, topic, partition);
    case BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC:
        return err_set(BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC,
            "group %s has members subscribed to topic %s: stop them, then try again", group, topic);
    case BUS_ERR_UNSTABLE_OFFSET_COMMIT:
        return err_set(BUS_ERR_UNSTABLE_OFFSET_COMMIT,
            "group %.100s: an open transaction has an offset of %.200s-%d: try again when it has "
            "ended; see " BUSCTL " transaction list",
            group, topic, partition);
    default:
        return err_prefix(
            conn_server_error(wire, NULL), "group %.100s, %.200s-%d", group, topic, partition);
    }
}

int
group_missing_result(const char *group)
{
    return err_set(BUS_ERR_UNKNOWN_SERVER_ERROR,
        "group %s: the response from busd has no result for the group", group);
}
