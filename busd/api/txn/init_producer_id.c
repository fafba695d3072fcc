/* SPDX-License-Identifier: Apache-2.0
 * InitProducerId: issues ids to idempotent and transactional producers.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/txn/txn_request.h"
#include "base/clock.h"
#include "base/err.h"
#include "coordinator/state_log/unusable.h"
#include "metadata/image.h"
#include "partition/producer_tracker.h"

#include <sys/random.h>

/** Finds the rights that need no ACL for Write: by a role, or on the replies of a service. */
static bool
may_write_any_topic(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    for (size_t i = 0; i < image->topic_count; i++)
        if (authorize_topic(r->api, r->session, image_topic_at(image, i)).via_broker)
            return true;
    return false;
}

static bool
may_be_idempotent(const struct api_request *r)
{
    return authorize(r, ACL_IDEMPOTENT_WRITE, ACL_CLUSTER, ACL_CLUSTER_NAME, true) ||
           authorize_any(r, ACL_WRITE, ACL_TOPIC, true) || may_write_any_topic(r);
}

static int
check_request(const struct api_request *r)
{
    const struct init_producer_id_request *request = r->message;
    int64_t max_ms = settings_int(&request_cluster(r)->settings, BROKER_TRANSACTION_MAX_TIMEOUT_MS);
    if ((request->producer_id == -1) != (request->producer_epoch == -1))
        return err_set(BUS_ERR_INVALID_REQUEST, "the producer id and epoch must be given together");
    if (!request->transactional_id)
        return may_be_idempotent(r)
                   ? 0
                   : deny_operation(r, ACL_IDEMPOTENT_WRITE, ACL_CLUSTER, ACL_CLUSTER_NAME,
                         "%s may write to no topic", r->session->name);

    int rc = txn_request_authorize(r, ACL_WRITE, request->transactional_id);
    if (rc == 0 &&
        (request->transaction_timeout_ms <= 0 || request->transaction_timeout_ms > max_ms))
        return err_set(BUS_ERR_INVALID_TRANSACTION_TIMEOUT,
            "invalid transaction.timeout.ms=%d: expected 1 to %lld (transaction.max.timeout.ms)",
            request->transaction_timeout_ms, (long long)max_ms);
    return rc;
}

/**
 * Returns the lower bits of a new id, or -1. A counter would repeat itself after the host was
 * rolled back, and leaders would drop the new producer's records as duplicates. A virtual machine
 * that is resumed from a snapshot may repeat its random bytes too, but not at the same nanosecond.
 */
static int64_t
draw_id(void)
{
    uint64_t bits;
    if (getrandom(&bits, sizeof bits, 0) != (ssize_t)sizeof bits)
        return -1;
    return (int64_t)((bits + (uint64_t)clock_mono_ns()) % (UINT64_C(1) << PRODUCER_ID_BITS));
}

static void
respond(struct api_request *r, int rc, struct txn_producer producer)
{
    struct init_producer_id_response *out = r->response;
    out->error_message = request_private_error_text(r, rc);
    out->error_code = txn_request_error_code(r, rc);
    out->producer_id = producer.id;
    out->producer_epoch = producer.epoch;
}

static void
on_removed(void *context, int rc)
{
    struct api_request *r = context;
    r->state = NULL;
    respond(r, rc, (struct txn_producer){-1, -1});
    request_wake(r);
}

static int
poll_removal(struct api_request *r)
{
    return r->state ? HANDLED_PARKED : HANDLED_DONE;
}

static void
end_removal(struct api_request *r)
{
    if (r->state)
        state_log_job_cancel_callback(r->state);
}

/** Deletes the unusable state of an id. Its open transaction then becomes an orphan. */
static int
start_removal(struct api_request *r, const char *id)
{
    struct state_log *log = r->api->deps.state_log;
    if (!request_is_admin(r))
        return deny_request(r, BUS_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            "%s is not authorized to remove transactional id %.100s: only super users may",
            r->session->name, id);

    int32_t partition = state_log_writable_partition(log, id);
    struct state_log_job *job = partition < 0 ? NULL : state_log_job_new(log, partition);
    if (!job)
        return partition < 0 ? partition : -BUS_ERR_NO_MEMORY;
    int rc = state_log_job_remove_unusable(&job, STATE_LOG_TRANSACTIONAL_ID, id);
    if (rc < 0) {
        state_log_job_free(job);
        return rc;
    }

    state_log_job_queue(job, &(struct state_log_callback){on_removed, r});
    r->state = job;
    r->wake = poll_removal;
    r->end = end_removal;
    return 0;
}

/**
 * Drops the state of a producer that has closed, if this session was issued its id. Any reader can
 * learn a producer's id, and must not be able to turn that producer's retries into duplicates.
 */
static int
release_id(struct api_request *r, int64_t id)
{
    for (size_t i = 0; id > 0 && i < SESSION_PRODUCER_IDS; i++) {
        if (r->session->producer_ids[i] != id)
            continue;
        r->session->producer_ids[i] = 0;
        trackers_release_producer(r->api->deps.trackers, id);
    }
    respond(r, 0, (struct txn_producer){-1, -1});
    return HANDLED_DONE;
}

static void
record_issued_id(struct api_request *r, int64_t id)
{
    size_t at = r->session->producer_id_count++ % SESSION_PRODUCER_IDS;
    r->session->producer_ids[at] = id;
}

int
handle_init_producer_id(struct api_request *r)
{
    const struct init_producer_id_request *request = r->message;
    if (request->release)
        return release_id(r, request->producer_id);

    /* The new id is negative if no random bytes were available. `remove_unusable` asks for the
     * deletion of a stored state that cannot be loaded, and has no effect on a usable one. */
    int64_t id = request_producer_id_owner(r) | draw_id();
    int rc = check_request(r);
    if (rc == -BUS_ERR_UNUSABLE_STATE && request->remove_unusable &&
        (rc = start_removal(r, request->transactional_id)) == 0)
        return HANDLED_PARKED;

    /* Clients retry this error, whereas some give up on COORDINATOR_NOT_AVAILABLE. */
    if (rc == 0 && id < 0)
        rc = err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, "cannot get random bytes: retry");

    if (rc == 0 && !request->transactional_id) {
        /* As in Kafka, a producer that has an id but lost its sequence also gets a new id. */
        record_issued_id(r, id);
        respond(r, 0, (struct txn_producer){id, 0});
        return HANDLED_DONE;
    }

    if (rc == 0 && request->abort_on_disconnect)
        rc = txn_request_abort_on_disconnect(r->session, request->transactional_id);
    const struct txn_op op = {.type = TXN_OP_INIT,
        .producer = {request->producer_id, request->producer_epoch},
        .principal = authorize_principal(r->api, r->session),
        .new_id = id,
        .timeout_ms = request->transaction_timeout_ms};
    return txn_request_submit(r, rc, request->transactional_id, &op, respond);
}
