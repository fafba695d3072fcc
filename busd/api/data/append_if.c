/* SPDX-License-Identifier: Apache-2.0
 * AppendIf: appends a record, unless its key has been written since the client read the log.
 *
 *   VALIDATE -> SEARCH   the topic accepts the record
 *   SEARCH   -> COMMIT   the record was appended, or the log has a record of its key
 *   SEARCH   -> DONE     the log lacks records, so the request is undecided
 *   COMMIT   -> DONE     the record that decides the request is committed
 *
 * A conflict waits for the commit too. Otherwise a fail-over could remove the conflicting record,
 * and a delayed earlier attempt could then succeed. See "compare-and-set" in docs/design/libbus.md.
 */
#include "protocol/conditional_append.h"

#include "api/data/key_scan.h"
#include "api/data/produce_validate.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metastore/metastore.h"
#include "mover/movers.h"
#include "partition/log_cache.h"
#include "record/builder.h"
#include "replication/commit_wait.h"
#include "shm/append.h"
#include "storage/log/log.h"

#include <string.h>

enum {
    LOCK_TIMEOUT_MS = 2,  /* how long the first attempt may block on the append lock */
    COMMIT_POLL_MS = 100, /* fallback in case a notification is missed */
};

struct append_if {
    enum { STEP_VALIDATE, STEP_SEARCH, STEP_COMMIT, STEP_DONE } step;
    struct bytes key;                  /* a copy in the arena */
    struct batch_builder builder;      /* owned */
    struct bytes batch;                /* borrowed from the builder */
    struct validation_job *validation; /* owned; usually NULL */

    struct key_scan scan;
    int32_t scan_epoch; /* the leader epoch in which the scan began; -1 before that */
    bool is_contended;  /* the append lock was busy, so do not block on it again */
    struct commit_wait commit;
    int64_t expires_ms;
};

/* Runs before each step, since the metadata can change while the request is parked. */
static int
find_log(struct api_request *r, const struct topic_image **topic, struct cached_log **log)
{
    const struct append_if_request *request = r->message;
    *topic = request_find_topic_by_id(r, &request->topic_id);
    if (!*topic)
        return -BUS_ERR_UNKNOWN_TOPIC_ID;

    /* The response reveals which keys were written, so the client needs both rights. */
    int rc = check_topic_id(r, *topic);
    if (rc == 0)
        rc = check_topic_write(r, *topic);
    if (rc == 0)
        rc = check_topic_read(r, *topic);
    if (rc == 0 && topic_name_is_internal((*topic)->name))
        rc = err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "cannot write to topic %s: it is internal to busd", (*topic)->name);

    if (rc == 0)
        rc = request_get_log(r, *topic, request->partition, log);
    return rc != 0 ? rc : replica_check_append(*log, true);
}

static int
validate_batch(struct api_request *r, const struct topic_image *topic)
{
    struct append_if *state = r->state;
    struct produce_response_topic_partition details = {0};
    struct batch_header header;
    bool deletes = false;

    int rc =
        produce_validate(r, topic, &state->batch, &header, &deletes, &details, &state->validation);
    if (rc != 0)
        return rc < 0 ? rc : 0;

    state->commit.space_use = deletes ? SPACE_TOMBSTONES : SPACE_RECORDS;
    state->step = STEP_SEARCH;
    return 0;
}

/* Returns 1 if the client has read this log, 0 if it has read other records, or an error. */
static int
has_same_history(const struct api_request *r, struct log *log)
{
    const struct append_if_request *request = r->message;

    /* A bus that was restored from a backup has the same topic ids, and reuses offsets. */
    const char *own_id = metastore_identity(r->api->deps.controller->metastore)->cluster_id;
    if (request->cluster_id && strcmp(request->cluster_id, own_id) != 0)
        return 0;
    if (request->leader_epoch < 0)
        return 1;

    struct log_epoch_end end;
    int rc = log_find_epoch_end(log, request->leader_epoch, &end);
    if (rc < 0)
        return rc;
    return end.leader_epoch == request->leader_epoch && end.end_offset >= request->offset;
}

static int
decide(struct api_request *r, enum append_if_status status, int64_t offset)
{
    struct append_if *state = r->state;
    struct append_if_response *out = r->response;
    out->status = (int8_t)status;
    out->offset = offset;
    state->step = status == APPEND_IF_UNDECIDED ? STEP_DONE : STEP_COMMIT;
    return 0;
}

/* Tries to append after a scan that has reached the end. The step shows whether it has. */
static int
append_record(struct api_request *r, const struct topic_image *topic, struct cached_log *log)
{
    struct append_if *state = r->state;
    struct append_if_response *out = r->response;
    const struct append_condition condition = {key_scan_check_tail, &state->scan};
    const struct append_batch batch = {.bytes = state->batch.data,
        .size_bytes = (size_t)state->batch.len,
        .offset_count = 1,
        .flush = true,
        .condition = &condition};
    struct append_result result;

    int rc = commit_wait_append(
        &state->commit, log, &batch, state->is_contended ? 0 : LOCK_TIMEOUT_MS, &result);
    state->is_contended = rc == LOG_APPEND_BUSY;
    if (rc == LOG_APPEND_BUSY || rc == -BUS_ERR_WOULD_BLOCK)
        return 0;

    /* After a fault of the storage, the log's recovery may still find the batch. */
    out->is_in_doubt = rc != -BUS_ERR_DISK_FULL;
    if (rc < 0)
        return rc;

    struct log_bounds bounds = {0};
    (void)log_bounds(log->log, &bounds);
    state->commit.must_flush = state->commit.end_offset - bounds.durable_offset >=
                               settings_int(&topic->settings, TOPIC_FLUSH_MESSAGES);
    movers_on_append(r->api->deps.movers, &topic->id);
    return decide(r, APPEND_IF_APPENDED, result.base_offset);
}

static int
search_log(struct api_request *r, const struct topic_image *topic, struct cached_log *log)
{
    const struct append_if_request *request = r->message;
    struct append_if *state = r->state;
    struct key_scan *scan = &state->scan;

    /* In another epoch, the offsets that were searched may have other records. */
    int32_t epoch = log_options(log->log)->leader_epoch;
    if (state->scan_epoch != epoch) {
        int is_same = has_same_history(r, log->log);
        if (is_same <= 0)
            return is_same < 0 ? is_same : decide(r, APPEND_IF_UNDECIDED, -1);

        state->scan_epoch = epoch;
        *scan = (struct key_scan){
            .key = state->key, .write_id = request->write_id, .offset = request->offset};
    }

    int rc = key_scan_step(scan, log->log);
    if (rc < 0 || rc == KEY_SCAN_MORE)
        return rc;

    /* A gap may hide a conflict or an earlier attempt, unless that attempt has turned up. */
    if (scan->has_gap && rc != KEY_SCAN_OWN)
        return decide(r, APPEND_IF_UNDECIDED, -1);
    if (rc == KEY_SCAN_AT_END)
        return append_record(r, topic, log);

    commit_wait_begin(&state->commit, log, scan->offset);
    return decide(
        r, rc == KEY_SCAN_OWN ? APPEND_IF_APPENDED : APPEND_IF_CONFLICT, scan->found_offset);
}

/* Takes as many steps as need no wait. Returns 0 or an error. */
static int
advance_request(struct api_request *r)
{
    struct append_if *state = r->state;
    int rc = 0;
    if (state->step < STEP_COMMIT) {
        const struct topic_image *topic;
        struct cached_log *log;
        rc = find_log(r, &topic, &log);
        if (rc == 0 && state->step == STEP_VALIDATE)
            rc = validate_batch(r, topic);
        if (rc == 0 && state->step == STEP_SEARCH)
            rc = search_log(r, topic, log);
    }

    if (rc == 0 && state->step == STEP_COMMIT && (rc = commit_wait_check(&state->commit)) == 0)
        state->step = STEP_DONE;
    return rc < 0 ? rc : 0;
}

static int
respond_with_error(struct api_request *r, int rc)
{
    struct append_if_response *out = r->response;
    out->error_code = request_error_code(r, rc);
    out->error_message = request_error_text(r);
    out->status = APPEND_IF_UNDECIDED;
    out->offset = -1;
    return HANDLED_DONE;
}

static int
continue_append_if(struct api_request *r)
{
    struct append_if *state = r->state;
    int rc = advance_request(r);
    if (rc < 0)
        return respond_with_error(r, rc);
    if (state->step == STEP_DONE)
        return HANDLED_DONE;
    if (request_now_ms(r) >= state->expires_ms)
        return respond_with_error(
            r, err_set(BUS_ERR_REQUEST_TIMED_OUT,
                   "timed out waiting for the append lock, a flush or the followers"));

    /* A search continues as soon as the other clients have had their turn. */
    r->wake = continue_append_if;
    r->deadline_ms = request_now_ms(r);
    if (state->step != STEP_SEARCH)
        r->deadline_ms += COMMIT_POLL_MS;
    else if (state->is_contended)
        r->deadline_ms += LOG_RETRY_MS;
    return HANDLED_PARKED;
}

static void
end_append_if(struct api_request *r)
{
    struct append_if *state = r->state;
    commit_wait_end(&state->commit);
    produce_validate_end(&state->validation);
    builder_fini(&state->builder);
}

/* Copies the key and builds the batch, since the frame is valid only during dispatch. */
static int
copy_record(struct api_request *r)
{
    const struct append_if_request *request = r->message;
    struct append_if *state = r->state;
    if (request->key.len <= 0 || request->offset < 0 || request->timestamp_ms < 0)
        return err_set(
            BUS_ERR_INVALID_REQUEST, "the key is empty, or the offset or timestamp is negative");

    uint8_t *key = arena_alloc(&r->arena, (size_t)request->key.len);
    if (!key)
        return err_no_memory();
    memcpy(key, request->key.data, (size_t)request->key.len);
    state->key = (struct bytes){key, request->key.len};

    const struct builder_header header = {.key = APPEND_IF_HEADER,
        .key_bytes = sizeof APPEND_IF_HEADER - 1,
        .value = request->write_id.b,
        .value_bytes = sizeof request->write_id.b};
    const struct builder_record record = {.ts = request->timestamp_ms,
        .key = key,
        .key_bytes = request->key.len,
        .value = request->value.data,
        .value_bytes = request->value.len,
        .headers = &header,
        .header_count = 1};
    const void *batch = NULL;
    size_t size = 0;

    int rc = builder_init(&state->builder, BATCH_HEADER_BYTES + r->bytes, INT32_MAX);
    if (rc == 0)
        rc = builder_append(&state->builder, &record);
    if (rc == 0)
        rc = builder_finish(&state->builder, &batch, &size);
    state->batch = (struct bytes){batch, (int32_t)size};
    return rc;
}

int
handle_append_if(struct api_request *r)
{
    struct append_if *state = arena_alloc(&r->arena, sizeof *state);
    if (!state)
        return -BUS_ERR_NO_MEMORY;

    int64_t timeout_ms = settings_int(&request_cluster(r)->settings, BROKER_REQUEST_TIMEOUT_MS);
    *state = (struct append_if){
        .scan_epoch = -1, .commit.task = &r->task, .expires_ms = request_now_ms(r) + timeout_ms};
    r->state = state;
    r->end = end_append_if;

    int rc = copy_record(r);
    return rc < 0 ? respond_with_error(r, rc) : continue_append_if(r);
}
