/* SPDX-License-Identifier: Apache-2.0
 * The topics of a service; see service_topics.h.
 */
#include "worker/service_topics.h"

#include "client/metadata.h"
#include "service/envelope.h"

#include <bus/admin.h>

/* A quiet service returns its memory. Replies outlast their requests, as the proof of an answer. */
#define REQUEST_RETENTION "5m"
#define REPLY_RETENTION "20m"

enum { SERVICE_REPLICAS = 3 };

static int
create_topic(struct bus *bus, const char *topic, const char *retention)
{
    const struct bus_setting settings[] = {{BUS_SETTING_MEMORY, "4m"},
        {"segment.preallocate.bytes", "256k"}, {"segment.ms", REQUEST_RETENTION},
        {"retention.ms", retention}};
    struct bus_topic_options options = {.partitions = 1,
        .replication_factor = SERVICE_REPLICAS,
        .settings = settings,
        .setting_count = sizeof settings / sizeof *settings};

    int rc = bus_topic_create(bus, topic, &options);
    if (rc != -BUS_ERR_INVALID_REPLICATION_FACTOR)
        return rc;

    /* Too few brokers hold replicas. The default of a memory topic is one, on the local broker. */
    options.replication_factor = 0;
    return bus_topic_create(bus, topic, &options);
}

static int
create_if_missing(struct bus *bus, const char *topic, const char *retention)
{
    struct metadata_topic found;
    /* The user may lack the right to create a topic that exists. */
    int rc = metadata_find(bus, topic, false, bus_request_deadline_ns(bus), &found);
    /* An existing reply topic has the ACLs of its service only once that exists too. */
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION || rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        rc = create_topic(bus, topic, retention);
    return rc >= 0 || rc == -BUS_ERR_TOPIC_ALREADY_EXISTS ? 0 : rc;
}

int
service_create_topics(struct bus *bus, const char *service)
{
    char replies[REPLY_TOPIC_BYTES_MAX];
    int rc = service_get_reply_topic(service, replies);

    /* In this order, a requester that finds the service also finds its reply topic. */
    if (rc == 0)
        rc = create_if_missing(bus, replies, REPLY_RETENTION);
    if (rc == 0)
        rc = create_if_missing(bus, service, REQUEST_RETENTION);
    return rc;
}
