/* SPDX-License-Identifier: Apache-2.0
 * Rate-limited logging of missing topics and groups.
 */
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

/** Returns true if the name with this hash should be logged now, and if so marks it as logged. */
static bool
should_log(const struct api_request *r, uint32_t hash)
{
    struct session *session = r->session;
    if (session->listener_kind == API_LISTENER_UNIX)
        return false;
    for (unsigned i = 0; i < session->missing_count && i < API_MISSING_NAMES_MAX; i++)
        if (session->missing_logged[i] == hash)
            return false;
    if (!log_limit_allow(&r->api->missing_limit, request_now_ms(r), LINES_PER_SECOND))
        return false;
    session->missing_logged[session->missing_count++ % API_MISSING_NAMES_MAX] = hash;
    return true;
}

void
missing_log_topic(const struct api_request *r, const char *name)
{
    bool auto_creates =
        settings_bool(&request_cluster(r)->settings, BROKER_AUTO_CREATE_TOPICS_ENABLE);
    if (topic_check_name(name) == 0 && should_log(r, murmur2(name, strlen(name))))
        trace(TRACE_NOTICE,
            "%s request from %s: topic %s does not exist: create it with '" BUSCTL
            " topic create %s'%s",
            r->info->name, r->session->name, name, name,
            auto_creates ? "" : ", or set auto.create.topics.enable=true");
}

void
missing_log_topic_id(const struct api_request *r, const struct uuid *id)
{
    char text[TOPIC_ID_BYTES];
    if (should_log(r, murmur2(id->b, sizeof id->b)))
        trace(TRACE_NOTICE,
            "%s request from %s: unknown topic id %s: the topic was deleted, and possibly "
            "recreated, since the client looked it up; '" BUSCTL
            " topic list' shows the current ids",
            r->info->name, r->session->name, topic_id_text(id->b, text));
}

void
missing_log_group(const struct api_request *r, const char *name)
{
    if (should_log(r, ~murmur2(name, strlen(name)))) /* a topic may have the same name */
        trace(TRACE_NOTICE,
            "%s request from %s: group %s does not exist: a group is created when a consumer joins "
            "it; '" BUSCTL " group list' shows the existing groups",
            r->info->name, r->session->name, name);
}
