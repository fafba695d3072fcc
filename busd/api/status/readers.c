/* SPDX-License-Identifier: Apache-2.0
 * Handles FindReaders, and decides whether a publisher must wait; see readers.h.
 */
#include "api/status/readers.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "api/status/activity.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "security/topic_access.h"
#include "storage/log/data_dir.h"

#include <string.h>

enum {
    /* Readers go on while busd is down. By default, they reconnect and report within 3 s. */
    READERS_KNOWN_AFTER_MS = 4000,
    /* An idle forwarded reader repeats its AttachBroker after 30 s; see attach_broker.c. */
    FORWARDED_SILENCE_MS = 45000,
};

static bool
is_read_of(const struct partition_usage *usage, const struct topic_image *topic)
{
    bool reads = usage->key.kind == USAGE_FETCH || usage->key.kind == USAGE_REPORTED;
    return reads && uuid_equal(&usage->key.topic_id, &topic->id);
}

/** Returns true if the session reads the topic, or has more usages than are kept. */
static bool
may_read(const struct activity *activity, const struct topic_image *topic)
{
    for (const struct partition_usage *usage = activity->usages; usage; usage = usage->hh.next)
        if (is_read_of(usage, topic))
            return true;
    return HASH_COUNT(activity->usages) >= SESSION_USAGES_MAX;
}

/** Returns true if two sessions belong to the same forwarded process. */
static bool
is_same_forwarded_client(const struct session *a, const struct session *b)
{
    int32_t a_node = a->remote ? a->remote->node : -1, b_node = b->remote ? b->remote->node : -1;
    return a_node == b_node && a->pid == b->pid && a->forwarded_pid == b->forwarded_pid;
}

/**
 * Returns true if a forwarded client has probably left the network, after which sshd may keep its
 * connections open for many minutes. A live client can be silent on some of its connections, so a
 * request on any of them counts.
 */
static bool
has_vanished(const struct api_request *r, const struct activity *client)
{
    int64_t since_ms = request_now_ms(r) - FORWARDED_SILENCE_MS;
    if (!client->session->is_forwarded || client->heard_ms > since_ms)
        return false;

    for (const struct activity *a = r->api->activities; a; a = a->next)
        if (a->heard_ms > since_ms && is_same_forwarded_client(a->session, client->session))
            return false;
    return true;
}

static bool
has_just_started(const struct api_request *r)
{
    return request_now_ms(r) - r->api->started_ms < READERS_KNOWN_AFTER_MS;
}

/** Returns true while the subscribers of an earlier run of busd may have yet to reconnect. */
static bool
awaits_reconnections(const struct api_request *r)
{
    return has_just_started(r) && !log_manager_is_new(r->api->deps.manager);
}

/** Returns true if a client is still there, and has the right to read the topic. */
static bool
is_able_to_read(
    const struct api_request *r, const struct activity *client, const struct topic_image *topic)
{
    const struct api_request as_client = {.api = r->api, .session = client->session};
    return !has_vanished(r, client) && request_access(&as_client, topic).read;
}

/* ---- when.full=wait -------------------------------------------------------------------------- */

/**
 * A member whose process is stopped loses its partitions, but cannot report that, so only its
 * silence shows it. The reports of a running member may be waiting behind an earlier request.
 */
static bool
is_stopped_member(
    const struct api_request *r, const struct activity *client, const struct partition_usage *usage)
{
    return request_now_ms(r) - client->heard_ms > usage->silence_ms &&
           client->session->request_count == 0;
}

/** Returns true if a subscriber of the client needs a record before `end_offset`. */
static bool
needs_records(const struct api_request *r, struct activity *client, const struct topic_image *topic,
    int32_t partition, int64_t end_offset)
{
    const struct usage_key key = {topic->id, partition, USAGE_REPORTED};
    const struct partition_usage *usage = activity_find(client, &key);
    int32_t reading = usage ? usage->subscribers : 0;
    if (reading > 0 && usage->needed < end_offset && !is_stopped_member(r, client, usage))
        return true;

    /* A subscriber that has yet to find the partition will start at its beginning. */
    struct subscriber_count count = selectors_count_subscribers(&client->selectors, topic, true);
    return count.known > reading || count.may_have_more;
}

int
readers_check_deletion(const struct api_request *r, const struct topic_image *topic,
    int32_t partition, int64_t end_offset)
{
    if (end_offset <= 0)
        return 0;
    if (awaits_reconnections(r))
        return err_set(BUS_ERR_THROTTLING_QUOTA_EXCEEDED,
            "the topic is full, and its subscribers may have yet to reconnect to busd");

    for (struct activity *a = r->api->activities; a; a = a->next) {
        if (!needs_records(r, a, topic, partition, end_offset) || !is_able_to_read(r, a, topic))
            continue;

        /* As in the list of clients, the default rights do not show another user's process. */
        bool is_visible = strcmp(a->session->account, r->session->account) == 0 ||
                          authorize_sees_all(r->api, r->session);
        return err_set(BUS_ERR_THROTTLING_QUOTA_EXCEEDED,
            "the topic is full of messages that a subscriber (%s) has not read",
            is_visible ? a->session->name : "of another user");
    }
    return 0;
}

/* ---- FindReaders ----------------------------------------------------------------------------- */

static struct subscriber_count
count_client_readers(struct activity *client, const struct topic_image *topic)
{
    /* A subscriber that has found the topic has both a selector and usages, so these numbers must
     * not be added. Only libbus reports how many readers share a usage. */
    struct subscriber_count count = selectors_count_subscribers(&client->selectors, topic, false);
    for (const struct partition_usage *usage = client->usages; usage; usage = usage->hh.next)
        if (is_read_of(usage, topic))
            count.known = (int32_t)max_i64(count.known, max_i64(usage->readers, 1));
    return count;
}

static struct subscriber_count
count_readers(const struct api_request *r, const struct topic_image *topic)
{
    struct subscriber_count total = {0};
    for (struct activity *a = r->api->activities; a; a = a->next) {
        struct subscriber_count count = count_client_readers(a, topic);
        if ((count.known > 0 || count.may_have_more) && is_able_to_read(r, a, topic)) {
            total.known = (int32_t)min_i64((int64_t)total.known + count.known, INT32_MAX);
            total.may_have_more |= count.may_have_more;
        }
    }
    return total;
}

int
handle_find_readers(struct api_request *r)
{
    const struct find_readers_request *request = r->message;
    struct find_readers_response *out = r->response;
    const struct topic_image *topic = request_find_topic(r, request->topic);
    int rc = topic ? check_topic_write(r, topic) : request_missing_topic(r, request->topic);
    out->error_code = request_error_code(r, rc);
    if (rc < 0)
        return HANDLED_DONE;

    /* A reader may be unknown because busd has only just started, or because the table is full. The
     * answer must then be yes. */
    if (request->counts_readers) {
        struct subscriber_count count = count_readers(r, topic);
        out->readers = count.known;
        out->may_have_readers = count.known > 0 || count.may_have_more || awaits_reconnections(r);
    } else {
        out->may_have_readers = has_just_started(r);
    }
    out->may_have_readers |= r->api->usage_count >= USAGES_MAX;
    for (const struct activity *a = r->api->activities; a && !out->may_have_readers; a = a->next)
        out->may_have_readers = may_read(a, topic) && !has_vanished(r, a);

    /* The client does not query a broker behind a firewall, whose programs may still be reading. */
    const struct metadata_image *image = request_cluster(r);
    for (const struct node_info *at = image->nodes; at < image->nodes + image->node_count; at++)
        out->may_have_readers |= !at->is_fenced && placement_is_absent_without_roles(r->api, at);
    return HANDLED_DONE;
}
