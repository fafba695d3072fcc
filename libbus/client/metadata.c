/* SPDX-License-Identifier: Apache-2.0
 * Topic lookups, including the wait for a topic that is being created.
 */
#include "client/metadata.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/hints.h"
#include "text/later.h"

#include <stdio.h>
#include <time.h>

enum { CREATION_POLL_MS = 10 }; /* while a topic is being created */

int
metadata_unknown_topic_error(const char *name)
{
    char parent[LATER_TOPIC_BYTES];
    if (later_parent_name(name, parent))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s does not exist: busd creates it when a job is scheduled for topic %s", name,
            parent);

    return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
        "topic %s does not exist: create it with " BUSCTL " topic create %s, or see " BUSCTL
        " topic list",
        name, name);
}

int32_t
metadata_partition_count(const struct metadata_response_topic *topic)
{
    int32_t count = 0;
    for (int32_t i = 0; i < topic->partitions_count; i++)
        if (topic->partitions[i].partition_index >= count &&
            topic->partitions[i].partition_index < INT32_MAX)
            count = topic->partitions[i].partition_index + 1;
    return count;
}

static int
request_metadata(struct bus *bus, const char *name, bool create, unsigned flags,
    int64_t deadline_ns, struct metadata_topic *topic)
{
    struct metadata_request_topic request_topic = {.name = name};
    struct metadata_request request = {
        .topics = &request_topic, .topics_count = 1, .allow_auto_topic_creation = create};
    struct conn_response *response;
    int rc = conn_call(bus->conn, API_METADATA, &request, flags, deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "topic %s", name);

    /* busd would have created a later topic if its parent existed. */
    char parent[LATER_TOPIC_BYTES];
    const char *missing = create && later_parent_name(name, parent) ? parent : name;

    const struct metadata_response *body = response->message;
    if (body->topics_count != 1)
        rc = metadata_unknown_topic_error(name);
    else if (body->topics[0].error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = hint_at_definitions(bus, metadata_unknown_topic_error(missing));
    else if (body->topics[0].error_code == BUS_ERR_POLICY_VIOLATION)
        rc = err_set(BUS_ERR_POLICY_VIOLATION,
            "cannot create topic %s: it would exceed busd's partitions.max, or this user's share "
            "of "
            "it; see " BUSCTL " health",
            name);
    else
        rc = err_prefix(conn_server_error(body->topics[0].error_code, NULL), "topic %s", name);

    if (rc == 0) {
        *topic = (struct metadata_topic){.id = body->topics[0].topic_id,
            .partitions = metadata_partition_count(&body->topics[0])};
        snprintf(topic->cluster_id, sizeof topic->cluster_id, "%s",
            body->cluster_id ? body->cluster_id : "");
    }
    conn_response_free(&response);
    return rc;
}

/* `flags` are those of conn_call(). */
static int
find_topic(struct bus *bus, const char *name, bool create, unsigned flags, int64_t deadline_ns,
    struct metadata_topic *topic)
{
    for (;;) {
        int rc = request_metadata(bus, name, create, flags, deadline_ns, topic);
        if (rc == 0 && topic->partitions < 1)
            rc = err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "topic %s has no partitions yet", name);
        if (rc != -BUS_ERR_LEADER_NOT_AVAILABLE ||
            !backoff_sleep(CREATION_POLL_MS * NS_PER_MS, deadline_ns))
            return rc;
    }
}

int
metadata_find(struct bus *bus, const char *name, bool create, int64_t deadline_ns,
    struct metadata_topic *topic)
{
    return find_topic(bus, name, create, CONN_WAIT | CONN_RETRY, deadline_ns, topic);
}

int
metadata_find_in_poll(
    struct bus *bus, const char *name, int64_t deadline_ns, struct metadata_topic *topic)
{
    return find_topic(bus, name, false, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns, topic);
}

static int
check_described_partition(const struct describe_topic_partitions_response *body, const char *topic,
    int32_t partition, enum bus_acl_operation operation)
{
    static const char *const verbs[] = {
        [BUS_ACL_READ] = "read",
        [BUS_ACL_WRITE] = "write",
        [BUS_ACL_DESCRIBE_CONFIGS] = "see the settings of",
    };
    const struct describe_topic_partitions_response_topic *found = body->topics;
    if (body->topics_count != 1 || found->error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return metadata_unknown_topic_error(topic);
    if (found->error_code != 0)
        return err_prefix(conn_server_error(found->error_code, NULL), "topic %s", topic);

    if (found->partitions_count == 0)
        return err_set(
            BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic %s has no partition %d", topic, partition);
    if (!(found->topic_authorized_operations & 1 << operation))
        return hint_at_roles(err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "not authorized to %s topic %s", verbs[operation], topic));
    return 0;
}

int
metadata_check_access(struct bus *bus, const char *topic, int32_t partition,
    enum bus_acl_operation operation, unsigned flags, int64_t deadline_ns)
{
    /* A Metadata response would list all partitions of the topic, for each of them. */
    struct describe_topic_partitions_request_topic requested = {.name = topic};
    struct describe_topic_partitions_request_cursor cursor = {
        .topic_name = topic, .partition_index = partition};
    struct describe_topic_partitions_request request = {
        .topics = &requested, .topics_count = 1, .response_partition_limit = 1, .cursor = &cursor};
    struct conn_response *response;
    int rc = conn_call(
        bus->conn, API_DESCRIBE_TOPIC_PARTITIONS, &request, flags, deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "topic %s", topic);

    rc = check_described_partition(response->message, topic, partition, operation);
    conn_response_free(&response);
    return rc;
}
