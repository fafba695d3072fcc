/* SPDX-License-Identifier: Apache-2.0
 * Sharing the validator thread between requests, and encoding large responses there.
 */
#include "api/request/request_job.h"

#include "api/request/request.h"
#include "base/check.h"
#include "base/err.h"
#include "quota/resource_limit.h"
#include "runtime/worker.h"

#include <stdlib.h>

enum { INLINE_RESPONSE_BYTES_MAX = 2 << 20 }; /* in the arena; takes a few milliseconds to encode */

static void
release_slot(struct request_job *job)
{
    struct api_request *r = job->request;
    job->request = NULL;
    if (r->session->limits)
        resource_limit_release(r->session->limits, RESOURCE_VALIDATIONS, 1);
    wait_list_wake(&r->api->validator_waiters);
}

static bool
entity_has_slot(const struct api_request *r)
{
    return !r->session->limits ||
           resource_limit_allows(r->session->limits, RESOURCE_VALIDATIONS, 1);
}

bool
request_job_has_spare_thread(const struct api_request *r)
{
    return entity_has_slot(r) && worker_pool_has_room(r->api->deps.validator);
}

/** Returns 0, QUEUE_FULL if the queue or the entity's allowance of it is full, or NO_MEMORY. */
static int
start_job(struct api_request *r, struct request_job *job)
{
    struct resource_limit *limits = r->session->limits;
    if (!entity_has_slot(r))
        return -BUS_ERR_QUEUE_FULL;
    int rc = async_job_start(&job->job, &r->task, r->api->deps.validator);
    if (rc != 0)
        return rc;
    job->request = r;
    return limits ? resource_limit_charge(limits, RESOURCE_VALIDATIONS, 1) : 0;
}

int
request_job_run(struct api_request *r, struct request_job *job)
{
    int rc = job->request ? 0 : start_job(r, job);
    if (rc == -BUS_ERR_QUEUE_FULL) {
        request_wait(r, &r->api->validator_waiters);
        return REQUEST_JOB_PENDING;
    }
    if (rc < 0)
        return rc;

    if (!async_job_is_done(&job->job))
        return REQUEST_JOB_PENDING;
    release_slot(job);
    return 0;
}

void
request_job_release(struct request_job *job)
{
    if (job && job->request) {
        release_slot(job);
        async_job_release(&job->job);
    } else if (job) {
        job->job.free(&job->job);
    }
}

/* ---- large responses ------------------------------------------------------------------------- */

struct encoding_job {
    struct request_job job; /* must be first */
    struct arena arena;     /* taken from the request, if that is cancelled first */
    const struct api_info *info;
    struct request_header header;
    const void *response;
    struct encoded_response encoded;
    int rc;
    char error[ERR_TEXT_BYTES_MAX];
};

static void
run_encoding(struct async_job *base)
{
    struct encoding_job *job = (struct encoding_job *)base;
    job->rc = response_encode(job->info, &job->header, job->response, &job->encoded);
    err_save(job->error, sizeof job->error);
}

static void
free_encoding(struct async_job *base)
{
    struct encoding_job *job = (struct encoding_job *)base;
    encoded_response_fini(&job->encoded);
    arena_fini(&job->arena);
    free(job);
}

static void
end_encoding(struct api_request *r)
{
    struct encoding_job *job = r->state;
    /* The validator thread may still be reading the response, so the job takes over the arena. */
    job->arena = r->arena;
    arena_init(&r->arena, 0);
    request_job_release(&job->job);
}

static int
poll_encoding(struct api_request *r)
{
    struct encoding_job *job = r->state;
    int rc = request_job_run(r, &job->job);
    if (rc == REQUEST_JOB_PENDING) {
        r->deadline_ms = request_now_ms(r) + REQUEST_JOB_POLL_MS;
        return HANDLED_PARKED;
    }
    if (rc < 0 || job->rc < 0)
        return rc < 0 ? rc : err_restore(job->rc, job->error);

    r->encoded.frame = job->encoded.frame;
    buf_init(&job->encoded.frame);
    r->raw = true;
    return HANDLED_DONE;
}

int
request_job_respond(struct api_request *r)
{
    MUST(!r->end);
    if (r->arena.used <= INLINE_RESPONSE_BYTES_MAX)
        return HANDLED_DONE;

    struct encoding_job *job = malloc(sizeof *job);
    if (!job)
        return err_no_memory();
    *job = (struct encoding_job){.job.job = {.run = run_encoding, .free = free_encoding},
        .info = r->info,
        .header = r->header,
        .response = r->response};

    r->state = job;
    r->wake = poll_encoding;
    r->end = end_encoding;
    return poll_encoding(r);
}

struct item_iter {
    request_item_handler *handler;
    int32_t index, count;
};

static int
continue_items(struct api_request *r)
{
    struct item_iter *iter = r->state;
    int64_t since_ms = request_now_ms(r);
    while (iter->index < iter->count) {
        int rc = iter->handler(r, iter->index++);
        if (rc < 0)
            return rc;
        if (iter->index < iter->count && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return request_job_respond(r);
}

int
request_job_respond_each(struct api_request *r, int32_t count, request_item_handler *handler)
{
    struct item_iter *iter = r->state = arena_alloc(&r->arena, sizeof *iter);
    if (!iter)
        return -BUS_ERR_NO_MEMORY;
    *iter = (struct item_iter){.handler = handler, .count = count};
    r->wake = continue_items;
    return continue_items(r);
}
