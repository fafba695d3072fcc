/* SPDX-License-Identifier: Apache-2.0 */
#include "api/request/missing_log.h"

#include "api/request/request.h"
#include "base/programs.h"
#include "base/topic_id.h"
#include "base/trace.h"
#include "config/settings.h"
#include "metadata/image.h"
#include "record/murmur2.h"

#include <stdbool.h>
#include <string.h>

enum { LINES_PER_SECOND = 10 };

/** Whether a line about this name is due; then it counts as told. */
static bool
is_due(const struct api_request *r, uint32_t hash)
{
    struct api_peer *peer = r->peer;
    if (peer->door == API_DOOR_UNIX)
        return false;
    for (unsigned i = 0; i < peer->unknown_count && i < API_UNKNOWN_TOLD; i++)
        if (peer->unknown_told[i] == hash)
            return false;
    if (!log_limit_allow(&r->api->missing_limit, request_now_ms(r), LINES_PER_SECOND))
        return false;
    peer->unknown_told[peer->unknown_count++ % API_UNKNOWN_TOLD] = hash;
    return true;
}

void
unknown_topic(const struct api_request *r, const char *name)
{
    bool makes = settings_bool(&request_cluster(r)->settings, BROKER_AUTO_CREATE_TOPICS_ENABLE);
    if (cluster_check_name(name) == 0 && is_due(r, murmur2(name, strlen(name))))
        trace(TRACE_NOTICE,
            "%s of %s: topic %s does not exist: create it with '" BUSCTL " topic create %s'%s",
            r->info->name, r->peer->name, name, name,
            makes ? "" : ", or set auto.create.topics.enable=true");
}

void
unknown_topic_id(const struct api_request *r, const struct uuid *id)
{
    char text[TOPIC_ID_BYTES];
    if (is_due(r, murmur2(id->b, sizeof id->b)))
        trace(TRACE_NOTICE,
            "%s of %s: no topic has the id %s: it was deleted, and perhaps created again, since "
            "the client asked for it; '" BUSCTL " topic list' shows the ids of those that exist",
            r->info->name, r->peer->name, topic_id_text(id->b, text));
}

void
unknown_group(const struct api_request *r, const char *name)
{
    if (is_due(r, ~murmur2(name, strlen(name)))) /* a topic may have the same name */
        trace(TRACE_NOTICE,
            "%s of %s: group %s does not exist: a consumer makes it by joining it; '" BUSCTL
            " group list' shows those that exist",
            r->info->name, r->peer->name, name);
}
