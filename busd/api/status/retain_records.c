/* SPDX-License-Identifier: Apache-2.0
 * RetainRecords, with which a requester keeps its requests and replies from being overwritten.
 * Requesters and servers also learn from it what the leader knows about a caller.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/status/activity.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "protocol/retain.h"
#include "replication/replica.h"
#include "security/topic_access.h"
#include "share/share.h"
#include "storage/log/retention_lease.h"
#include "text/service_topic.h"

/* An overtaken request needs no lease, but its server gets this long to read it. */
enum { OVERTAKEN_DELAY_MS = 1000 };

/* ---- the caller ------------------------------------------------------------------------------ */

/** Returns the client's private reply topic (borrowed), or NULL if it is to use the shared one. */
static const struct topic_image *
find_private_topic(const struct api_request *r, const struct topic_image *service)
{
    /* Only a listed user has one. Otherwise a client that may create topics could divert the
     * replies of another user. */
    struct access_client client = authorize_credentials(r->api, r->session);
    char user[ACCESS_GROUP_BYTES], name[REPLY_TOPIC_BYTES_MAX];
    if (!topic_access_find_writer(&service->settings, &client, r->api->deps.names, user) ||
        service_get_private_topic(service->name, user, name) < 0)
        return NULL;

    const struct topic_image *topic = request_find_topic(r, name);
    if (!topic || !request_access(r, topic).read)
        return NULL;

    /* The shared topic is faster, so a private one is left unused once it hides nothing. The lists
     * do not show whether a server is also a caller, whose replies the other one would see. */
    struct topic_access access = request_access(r, service);
    bool has_other_callers = access.read || topic_access_has_several_senders(&service->settings);
    return has_other_callers && (client.is_self || !access.direct) ? topic : NULL;
}

static void
describe_caller(const struct api_request *r, const struct topic_image *service)
{
    struct retain_records_response *out = r->response;
    const struct topic_image *replies = find_private_topic(r, service);
    out->user = authorize_user_name(r->api, r->session);
    out->reply_topic = replies ? replies->name : NULL;
}

/* ---- leases ---------------------------------------------------------------------------------- */

static const char *
user_of(const struct api_request *r)
{
    return authorize_principal(r->api, r->session);
}

/** A lease can stop the writers of a topic, so only the requesters of a service get one. */
static int
check_requester(const struct api_request *r, const struct topic_image *topic)
{
    /* A requester reads the reply topic of a service, and writes to the service's own topic. */
    const struct topic_image *service = origin_find_service(request_cluster(r), topic);
    if (service) {
        int rc = check_topic_read(r, topic);
        return rc < 0 ? rc : check_topic_write(r, service);
    }

    int rc = check_topic_write(r, topic);
    if (rc == 0 && !origin_is_service(request_cluster(r), topic))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION, "%s is not a service", topic->name);
    return rc;
}

/**
 * Returns the offset below which the servers need no request any more, or -1 if that is unknown.
 * `delay_ms` is for how long leases have kept the log full.
 */
static int64_t
find_served_offset(const struct api_request *r, const struct topic_image *topic,
    const struct log_bounds *bounds, int64_t delay_ms)
{
    const struct retain_records_request *request = r->message;
    struct served_offsets served;
    if (share_leaders_find_served(&r->api->deps.shares->leaders, &topic->id, request->partition,
            bounds->start_offset, &served))
        return delay_ms < OVERTAKEN_DELAY_MS ? served.finished : served.overtaken;

    /* Any other server reports its position only to the broker on its own host. */
    if (request_cluster(r)->node_count > 1)
        return -1;
    int64_t position = activity_lowest_position(r->api, &topic->id, request->partition);
    return delay_ms < OVERTAKEN_DELAY_MS ? min_i64(position, 0) : position;
}

/**
 * Requests may wait for slow servers for any time, so their leases have no time limit. Instead, no
 * lease keeps a request that the servers are done with.
 */
static int
lease_requests(const struct api_request *r, const struct topic_image *topic, struct log *log,
    const struct log_bounds *bounds, const struct retention_lease *lease)
{
    int64_t now_ms = clock_mono_ms();
    int64_t delay_ms = log_get_lease_delay_ms(log);
    bool is_unknown = delay_ms >= 0 && find_served_offset(r, topic, bounds, delay_ms) < 0;
    log_charge_leases(log, is_unknown ? LEASE_LIMIT_REPORT : LEASE_LIMIT_NONE, now_ms);

    int rc = log_set_retention_lease(log, lease, user_of(r), now_ms);
    delay_ms = log_get_lease_delay_ms(log);
    if (delay_ms >= 0)
        log_advance_leases(log, find_served_offset(r, topic, bounds, delay_ms));
    return rc;
}

/**
 * Only its own user can make a lease on replies advance, so it has a time limit. A caller on a slow
 * link may take as long as it likes while it advances, unless other users are waiting for it.
 */
static int
lease_replies(const struct api_request *r, const struct topic_image *service, struct log *log,
    const struct retention_lease *lease)
{
    int64_t now_ms = clock_mono_ms();
    bool is_shared = topic_access_has_several_senders(&service->settings);
    log_charge_leases(log, is_shared ? LEASE_LIMIT_TOTAL : LEASE_LIMIT_STALL, now_ms);
    return log_set_retention_lease(log, lease, user_of(r), now_ms);
}

static int
retain_records(struct api_request *r)
{
    const struct retain_records_request *request = r->message;
    struct retain_records_response *out = r->response;
    const struct topic_image *topic = request_find_topic(r, request->topic);
    if (!topic)
        return request_missing_topic(r, request->topic);

    /* Ending a lease holds up no writer and returns no offsets. So it needs neither the rights of a
     * requester nor a current high watermark. */
    bool ends_lease = request->offset <= RETAIN_NOTHING;
    struct cached_log *log;
    struct log_bounds bounds;
    int rc = ends_lease ? check_topic_visible(r, topic) : check_requester(r, topic);
    if (rc < 0 || (rc = request_get_log(r, topic, request->partition, &log)) < 0 ||
        (rc = log_bounds(log->log, &bounds)) < 0)
        return rc;

    out->timestamp = clock_wall_ms();
    if (request->describes_caller)
        describe_caller(r, topic);

    struct retention_lease lease = {.id = request->lease_id};
    if (!ends_lease) {
        out->start_offset = bounds.start_offset;
        out->end_offset = bounds.visible_offset;
        lease.offset = request->offset == RETAIN_FROM_END ? out->end_offset : request->offset;
        lease.end_ms = clock_mono_ms() + RETAIN_LEASE_MS;
    }

    /* Set the lease even if the offsets are withheld below. A new leader keeps all records only for
     * RETAIN_LEASE_MS, and its followers may take longer to catch up. */
    const struct topic_image *service = origin_find_service(request_cluster(r), topic);
    rc = service ? lease_replies(r, service, log->log, &lease)
                 : lease_requests(r, topic, log->log, &bounds, &lease);

    /* A new leader's high watermark may be below its predecessor's. The requester would take that
     * for a truncation, and give up requests that are still running. */
    if (rc == 0 && !ends_lease && !replica_is_hw_current(log))
        return err_set(BUS_ERR_OFFSET_NOT_AVAILABLE, "the followers have not caught up yet");
    return rc;
}

int
handle_retain_records(struct api_request *r)
{
    struct retain_records_response *out = r->response;
    out->error_code = request_error_code(r, retain_records(r));
    return HANDLED_DONE;
}
