/* SPDX-License-Identifier: Apache-2.0
 * RetainRecords, with which a requester keeps its requests and replies from being overwritten.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/clock.h"
#include "base/err.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "protocol/retain.h"
#include "replication/replica.h"
#include "storage/log/retention_lease.h"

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
    struct retention_lease lease = {.id = request->lease_id};
    if (!ends_lease) {
        out->start_offset = bounds.start_offset;
        out->end_offset = bounds.visible_offset;
        lease.offset = request->offset == RETAIN_FROM_END ? out->end_offset : request->offset;
        lease.end_ms = clock_mono_ms() + RETAIN_LEASE_MS;
    }

    /* Set the lease even if the offsets are withheld below. A new leader keeps all records only for
     * RETAIN_LEASE_MS, and its followers may take longer to catch up. */
    rc = log_set_retention_lease(log->log, &lease);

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
