/* SPDX-License-Identifier: Apache-2.0
 * Identifies __cluster_metadata in requests, and decides which clients may read it.
 */
#include "api/request/metadata_topic.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"

#include <string.h>

const struct uuid metadata_topic_id = {{'m', 'e', 't', 'a', 'd', 'a', 't', 'a', [15] = 1}};

bool
metadata_topic_matches(const char *name, const struct uuid *id)
{
    if (name)
        return strcmp(name, METADATA_TOPIC) == 0;
    return id && memcmp(id, &metadata_topic_id, sizeof *id) == 0;
}

int
metadata_topic_open(const struct api_request *r, int32_t partition, struct history **history)
{
    *history = &r->api->deps.controller->history;
    int rc = check_topic_acl(r, ACL_READ, METADATA_TOPIC, "read", false);
    if (rc < 0)
        return rc;

    /* The topic shows ACLs and users, so it must not be a way around the ACLs of the cluster. */
    if (check_cluster_acl(r, ACL_DESCRIBE, "read topic " METADATA_TOPIC, false) < 0)
        return -BUS_ERR_TOPIC_AUTHORIZATION_FAILED;

    /* No ACL overrides the access.* settings, and the topic has the names of all others. */
    if (request_has_closed_topic(r))
        return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "%s is not authorized to read topic " METADATA_TOPIC
            ": it names topics whose access.* settings exclude this user; read it as a super user",
            r->session->name);

    if (partition != 0)
        return err_set(
            BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic " METADATA_TOPIC " has only partition 0");
    return history_load(*history);
}
