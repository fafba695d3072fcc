/* SPDX-License-Identifier: Apache-2.0
 * Authorizes dead letters with the rights of a stored client; see docs/design/security.md.
 *
 * A stored client has the form NODE;LISTENER;ADDRESS;GROUPS;PRINCIPAL, as in
 * "1;unix;;staff,;User:anna". Other brokers than NODE treat it like a client that comes through a
 * tunnel.
 */
#include "api/request/dead_letter_rights.h"

#include "api/request/authorize.h"
#include "api/request/denial.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/group_settings.h"
#include "metadata/origin.h"
#include "protocol/apis.h"
#include "protocol/arena.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    STORED_GROUPS_MAX = 256,
    STORED_GROUPS_BYTES = SETTING_TEXT_BYTES_MAX - 512, /* leaves room for the other fields */
};

/** The session of a client that may have disconnected, and what that session borrows. */
struct stored_client {
    struct session session;
    struct listener_info listener;
    struct remote_client remote;
    const char *names[STORED_GROUPS_MAX];
    gid_t gids[STORED_GROUPS_MAX];
    char text[SETTING_TEXT_BYTES_MAX];
};

const char *
dead_letter_format_user(struct api_request *r)
{
    const struct session *session = r->session;
    const struct listener_info *listener = session->listener;
    /* A client in a tunnel was described by its own broker, and its list of groups is borrowed. For
     * a local client, the list is allocated here, and must be freed. */
    struct remote_client client;
    if (session->remote) {
        client = *session->remote;
    } else {
        if (authorize_describe(r->api, session, &client) < 0)
            return NULL;
        client.node = request_cluster(r)->local_node;
    }

    char groups[STORED_GROUPS_BYTES] = "";
    size_t used = 0;
    /* Omit a group that does not fit or contains a separator. That is safe, because groups only add
     * rights, and those that access lists name come first. */
    for (int i = 0; i < client.group_count && i < STORED_GROUPS_MAX; i++)
        if (!strpbrk(client.groups[i], ",;") && used + strlen(client.groups[i]) + 1 < sizeof groups)
            used += (size_t)snprintf(groups + used, sizeof groups - used, "%s,", client.groups[i]);
    if (!session->remote)
        free(client.groups);

    /* A session on the Unix socket has no `listener`. */
    const char *kind = session->listener_kind == API_LISTENER_UNIX ? "unix" : "tcp";
    const char *loopback = listener && listener->loopback ? "+loopback" : "";
    const char *tls = listener && listener->tls ? "+tls" : "";
    const char *sasl = listener && listener->sasl ? "+sasl" : "";
    return arena_format(&r->arena, "%d;%s%s%s%s;%s;%s;%s", client.node, kind, loopback, tls, sasl,
        session->address ? session->address : "", groups, authorize_principal(r->api, r->session));
}

/** Restores the ids of a user of this host, because access lists may name it by number. */
static void
resolve_ids(const struct user_resolver *names, struct stored_client *client)
{
    struct session *session = &client->session;
    uint32_t id;
    if (!names->uid_of(names->context, session->principal + strlen("User:"), 0, &id))
        return;

    session->uid = id;
    session->remote = NULL;
    session->groups = client->gids;
    for (int i = 0; i < client->remote.group_count; i++)
        if (names->gid_of(names->context, client->remote.groups[i], 0, &id))
            session->groups[session->group_count++] = id;
    gids_sort(session->groups, (size_t)session->group_count);
}

/** Returns false if the text is malformed. */
static bool
parse_user(const struct api *api, const char *text, struct stored_client *client)
{
    enum { NODE, LISTENER, ADDRESS, GROUPS, FIELDS };
    char *fields[FIELDS], *principal = client->text;
    snprintf(client->text, sizeof client->text, "%s", text);
    for (int i = 0; i < FIELDS; i++)
        fields[i] = strsep(&principal, ";");
    if (!principal || strncmp(principal, "User:", strlen("User:")) != 0)
        return false;

    bool is_unix = strstr(fields[LISTENER], "unix") != NULL;
    struct remote_client *remote = &client->remote;
    *remote = (struct remote_client){
        .node = (int32_t)strtol(fields[NODE], NULL, 10), .groups = client->names};
    for (char *name;
         remote->group_count < STORED_GROUPS_MAX && (name = strsep(&fields[GROUPS], ",")) && *name;)
        remote->groups[remote->group_count++] = name;

    client->listener =
        (struct listener_info){.loopback = strstr(fields[LISTENER], "+loopback") != NULL,
            .tls = strstr(fields[LISTENER], "+tls") != NULL,
            .sasl = strstr(fields[LISTENER], "+sasl") != NULL};
    client->session =
        (struct session){.listener_kind = is_unix ? API_LISTENER_UNIX : API_LISTENER_TCP,
            .uid = (uid_t)-1,
            .name = principal,
            .address = fields[ADDRESS],
            .listener = is_unix ? NULL : &client->listener,
            .remote = remote,
            .authenticated = true};
    snprintf(client->session.principal, sizeof client->session.principal, "%s", principal);

    if (is_unix && remote->node == api->deps.controller->image.local_node)
        resolve_ids(api->deps.names, client);
    return true;
}

/** Returns the parent of `target` if that is the group's own topic GROUP.dead, or else NULL. */
static const struct topic_image *
find_queue_topic(const struct api *api, const char *group, const struct topic_image *target)
{
    struct origin_iter iter = origins_of(&api->deps.controller->image, target);
    struct origin origin;
    bool is_own = origin_is_queue_of(target->name, group);
    return is_own && origin_next(&iter, &origin) && origin.kind == ORIGIN_PARENT ? origin.topic
                                                                                 : NULL;
}

/**
 * Like find_queue_topic(), but only by access.parent. The name alone must grant nothing, since any
 * client might create the topic T for an existing T.dead.
 */
static const struct topic_image *
find_declared_topic(const struct api *api, const char *group, const struct topic_image *target)
{
    return *settings_text(&target->settings, TOPIC_ACCESS_PARENT)
               ? find_queue_topic(api, group, target)
               : NULL;
}

int
dead_letter_check_target(
    const struct api_request *r, const char *group, const struct topic_image *target)
{
    /* Any worker of a queue may choose the queue's own dead-letter topic. Every other target
     * requires the right to write to it. */
    const struct topic_image *jobs = find_declared_topic(r->api, group, target);
    if (jobs ? authorize_topic(r->api, r->session, jobs).read
             : authorize_letters_in(r->api, r->session, target))
        return 0;
    return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "%s (%s) is not authorized to send dead letters to topic %s: choose a topic that it may "
        "write to",
        r->session->name, authorize_principal(r->api, r->session), target->name);
}

int
dead_letter_check_write(const struct api *api, const char *group, const struct topic_image *source,
    const struct topic_image *target)
{
    struct settings settings = image_group_layer(&api->deps.controller->image, group);
    const char *user = settings_text(&settings, GROUP_DEAD_LETTER_USER);
    struct stored_client client;

    /* A queue's own dead-letter topic needs no user's rights: its letters stay with their topic. */
    if (!*user || find_declared_topic(api, group, target) == source)
        return 0;

    bool is_valid = parse_user(api, user, &client);
    bool may_read = is_valid && authorize_topic(api, &client.session, source).read;
    if (may_read && authorize_letters_in(api, &client.session, target))
        return 0;

    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s has set errors.deadletterqueue.topic.name, but may not %s topic %s: set it again as a "
        "user that may",
        is_valid ? client.session.principal : "an unknown user", may_read ? "write to" : "read",
        may_read ? target->name : source->name);
}

int
dead_letter_check_worker(
    const struct api_request *r, const char *group, const struct topic_image *topic)
{
    if (strcmp(topic->name, group) == 0)
        return 0;

    struct settings settings = image_group_layer(request_cluster(r), group);
    const struct topic_image *target = image_find_topic(
        request_cluster(r), settings_text(&settings, GROUP_DEAD_LETTER_TOPIC_NAME));
    const struct topic_image *jobs = target ? find_queue_topic(r->api, group, target) : NULL;

    /* The worker gains nothing if the target belongs to no queue or to this topic, if it cannot put
     * records of its own into this topic, or if it may write to the target anyway. */
    if (!jobs || jobs == topic || !authorize_topic(r->api, r->session, topic).via_broker ||
        authorize_letters_in(r->api, r->session, target))
        return 0;
    return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "%s is not authorized to read topic %s in share group %.100s: it may write to that topic, "
        "but not to the group's dead-letter topic; use another group",
        authorize_principal(r->api, r->session), topic->name, group);
}
