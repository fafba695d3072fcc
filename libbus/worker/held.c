/* SPDX-License-Identifier: Apache-2.0
 * Holds a server's answers until their replies are delivered; see held.h.
 */
#include "worker/held.h"

#include "base/list.h"
#include "base/lock_check.h"
#include "service/registry.h"
#include "worker/page.h"

#include <string.h>

struct held_answer {
    struct held_answer *prev, *next;
    struct worker_partition *partition; /* lasts as long as the worker */
    uint64_t job_id;                    /* the job disappears if it loses its lock */
    struct job_ack ack;                 /* owns its reason */
    struct queued_reply *reply;         /* watched */
    bool is_in_commit;
};

/*
 * Runs on any thread, without the worker's lock. A busy server sends the answer with its next
 * fetch, so a poll need not be woken for it.
 */
static void
on_reply_complete(void *arg)
{
    struct worker_context *context = arg;

    worker_wake_thread(context);
    /* Relaxed: a commit sets the flag before it reads a status under the outbox's lock. */
    if (atomic_load_explicit(&context->commit_awaits_replies, memory_order_relaxed))
        wait_word_wake(context->poll_word);
}

int
held_add(struct worker_context *context, struct worker_partition *partition, struct job *job,
    struct job_ack ack)
{
    MUST_HOLD(context->lock);

    struct served_service *service = service_find(partition->topic);
    if (!service || ack.type == SHARE_ACK_RENEW)
        return 0;

    struct queued_reply *reply = outbox_watch(&service->outbox, partition->index, job->first,
        (struct reply_watcher){on_reply_complete, context});
    if (!reply)
        return 0;

    struct held_answer *held = malloc(sizeof *held);
    if (!held) {
        outbox_unwatch(reply);
        return err_no_memory();
    }
    if (ack.reason)
        ack.reason = strndup(ack.reason, SHARE_REASON_BYTES_MAX);
    *held =
        (struct held_answer){.partition = partition, .job_id = job->id, .ack = ack, .reply = reply};
    DL_APPEND(context->held, held);

    /* max.job.duration.ms is for the handler, which has returned. The producer's timeouts limit the
     * remaining wait. */
    job->limit_ns = INT64_MAX;
    job->is_held = true;
    return 1;
}

static void
remove_answer(struct worker_context *context, struct held_answer *held)
{
    DL_DELETE(context->held, held);
    outbox_unwatch(held->reply);
    free((char *)held->ack.reason);
    free(held);
}

void
held_release(struct worker_context *context, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    const struct job_ack release = {.type = SHARE_ACK_RELEASE};
    for (struct held_answer *held = context->held, *next; held; held = next) {
        next = held->next;
        enum reply_status status = outbox_get_status(held->reply);
        if (status == REPLY_QUEUED)
            continue;

        struct jobs *jobs = &held->partition->jobs;
        struct job *job = jobs_find(jobs, held->job_id);
        if (job) {
            job->is_held = false;
            job->limit_ns = now_ns + context->readers->settings->max_job_duration_ms * NS_PER_MS;
            struct job_ack ack = status == REPLY_FINAL ? held->ack : release;
            if (!worker_page_accept(context, held->partition, job, ack.type))
                jobs_set_ack(jobs, job, ack, now_ns);
        }
        remove_answer(context, held);
    }
}

bool
held_begin_commit(struct worker_context *context)
{
    MUST_HOLD(context->lock);

    for (struct held_answer *held = context->held; held; held = held->next) {
        held->is_in_commit = true;
        outbox_expedite(held->reply);
    }
    return context->held != NULL;
}

bool
held_delays_commit(const struct worker_context *context)
{
    MUST_HOLD(context->lock);

    /* The marked answers are the oldest, so they come first. */
    return context->held && context->held->is_in_commit;
}

void
held_clear(struct worker_context *context)
{
    MUST_HOLD(context->lock);

    while (context->held)
        remove_answer(context, context->held);
}
