/* SPDX-License-Identifier: Apache-2.0
 * Work of a request that runs on the validator thread, of which a large host has a pool. The jobs
 * start in order, and a quota entity may have only two there, so one entity cannot keep the others
 * waiting for long.
 *
 * Thread: event loop.
 */
#ifndef API_REQUEST_REQUEST_JOB_H
#define API_REQUEST_REQUEST_JOB_H

#include "runtime/async_job.h"

#include <stdint.h>

struct api_request;

/** The first member of a job's state. The caller sets the callbacks of `job`, and zeroes the rest.
 */
struct request_job {
    struct async_job job;        /* must be first */
    struct api_request *request; /* NULL unless the job is queued, running or uncollected */
};

enum {
    REQUEST_JOB_PENDING = 1,
    REQUEST_JOB_POLL_MS = 100, /* nothing reports that cancelled jobs have left a full queue */
};

/**
 * Runs a job. Returns 0 once it has run, after which another call runs it again, or NO_MEMORY.
 * After REQUEST_JOB_PENDING, the handler parks the request for at most REQUEST_JOB_POLL_MS, and
 * repeats the call.
 */
int request_job_run(struct api_request *r, struct request_job *job);

/** Returns true if the validator is a pool, in which a job of this request would start at once. */
bool request_job_has_spare_thread(const struct api_request *r);

/** Frees a job, which may be NULL, or cancels it if it has been started. */
void request_job_release(struct request_job *job);

/**
 * Completes a request whose response may be too large to be encoded on the event loop. The response
 * must point only to the arena and to constants, and the handler must not use r->end. Returns like
 * a handler.
 */
int request_job_respond(struct api_request *r);

/** Fills in the result for item `index` of a request. Returns 0, or an error that fails it. */
typedef int request_item_handler(struct api_request *r, int32_t index);

/**
 * Calls `handler` for `count` items, in time slices (see request_yields()), and then
 * request_job_respond(). Takes over r->state. Returns like a handler.
 */
int request_job_respond_each(struct api_request *r, int32_t count, request_item_handler *handler);

#endif
