/* SPDX-License-Identifier: Apache-2.0
 * Queries a leader with ResolveAppends until the records that were read are committed.
 */
#include "reader/read_records.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "client/router.h"
#include "reader/reader_source.h"

enum {
    PAUSE_US_MIN = 50, /* between requests to a leader whose flush has not ended */
    PAUSE_US_MAX = 10000,
};

/* Returns true if only the leader knows whether the records before the offset are committed. */
static bool
needs_leader(struct read_records records)
{
    const struct partition_reader *reader = records.reader;
    const struct shm_partition *mapping = &reader->attachment.mapping;
    if (records.leader_epoch < 0 || reader_is_deleted(reader))
        return false;

    /* Only the current control page of a whole log, with the history that was read, can show it. */
    if (!reader_maps_whole_log(reader) || reader_is_fenced(reader) || reader->truncated_at >= 0)
        return true;

    /* Relaxed: the flags publish no other data. */
    uint32_t flags = atomic_load_explicit(&mapping->control->flags, memory_order_relaxed);
    return (flags & SHM_FLAG_FLUSH_ON_ACK) &&
           cursor_isolation_end(mapping, CURSOR_DURABLE) < records.end_offset;
}

/* Builds the request. The reader has verified the batches, so the leader need not read any. */
static struct resolve_appends_request
resolve_request(struct read_records records)
{
    return (struct resolve_appends_request){.topic_id = records.topic_id,
        .partition = records.reader->partition,
        .leader_epoch = records.leader_epoch,
        .end_offset = records.end_offset,
        .base_offset = INT64_MAX};
}

void
read_records_request_flush(struct bus *bus, struct read_records records)
{
    if (!needs_leader(records))
        return;

    struct resolve_appends_request request = resolve_request(records);
    struct conn *conn = bus->conn;
    int32_t leader = records.reader->route.leader;
    if (records.reader->source == SOURCE_LOCAL ||
        (leader >= 0 && router_conn(bus, leader, &conn) == 0))
        (void)conn_start(conn, API_RESOLVE_APPENDS, &request, NULL, NULL, NULL);
}

/*
 * Returns the error that the router acts on. OFFSET_NOT_AVAILABLE means that the flush has not
 * ended. The router's pause is longer than a flush, so read_records_await() retries that itself.
 */
static int16_t
resolve_error(const void *response)
{
    const struct resolve_appends_response *body = response;
    return body->error_code == BUS_ERR_OFFSET_NOT_AVAILABLE ? 0 : body->error_code;
}

static int
query_leader(struct bus *bus, struct read_records records)
{
    const struct partition_reader *reader = records.reader;
    struct resolve_appends_request request = resolve_request(records);
    const struct routed_call call = {API_RESOLVE_APPENDS, &request, 0, resolve_error};
    struct conn_response *response;
    int rc = router_call_leader(
        bus, reader->topic, reader->partition, &call, reader_deadline_ns(bus), &response);
    if (rc < 0)
        return rc;

    const struct resolve_appends_response *body = response->message;
    rc = conn_server_error(body->error_code, body->error_message);

    /* If the leader's log lacks the epoch in which the records were read, it has lost them. That
     * does not follow for an unreplicated log, where the reader has the epoch of the control page,
     * which need not have any records. */
    bool lacks_epoch = reader->source != SOURCE_LOCAL && body->last_epoch >= 0 &&
                       body->last_epoch < request.leader_epoch;
    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE ||
        (rc == 0 && (body->end_offset < request.end_offset || lacks_epoch)))
        rc = err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the log has lost some of them");
    conn_response_free(&response);
    return rc;
}

int
read_records_await(struct bus *bus, struct read_records records, int64_t deadline_ns)
{
    for (struct backoff backoff = {0}; needs_leader(records);) {
        int rc = err_prefix(query_leader(bus, records), "the records that were read from %s-%d",
            records.reader->topic, records.reader->partition);
        if (err_is_in(rc, ERRS_UNKNOWN_TOPIC))
            return 0; /* no consumer can read them again */
        if (!err_is_retriable(rc))
            return rc;
        if (!backoff_wait(&backoff, PAUSE_US_MIN * 1000, PAUSE_US_MAX * 1000, deadline_ns))
            return -BUS_ERR_TIMED_OUT;
    }
    return 0;
}
