/* SPDX-License-Identifier: Apache-2.0
 * Finds the handlers that hang; see handlers.h.
 */
#include "worker/handlers.h"

#include "base/array.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "reader/decode.h"
#include "worker/partition.h"
#include "worker/unread.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct handler {
    const struct worker_partition *partition; /* lasts as long as the worker */
    uint64_t job_id;
    int64_t offset;
    int64_t limit_ns;
    int64_t hang_ns; /* the end of the grace period; 0 until that has begun */
    enum bus_hang_action action;
};

static int64_t
limit_from_now(const struct worker_context *context)
{
    return clock_mono_ns() + context->readers->settings->max_job_duration_ms * NS_PER_MS;
}

static struct handler *
find_handler(const struct handlers *handlers, const struct bus_record *record)
{
    for (size_t i = 0; i < handlers->count; i++)
        if (handlers->items[i].job_id == record->reserved[RECORD_JOB_ID])
            return &handlers->items[i];
    return NULL;
}

static void
remove_handler(struct handlers *handlers, struct handler *handler)
{
    *handler = handlers->items[--handlers->count];
}

int
handlers_watch(struct handlers *handlers, const struct worker_context *context,
    const struct bus_record *record, enum bus_hang_action action)
{
    MUST_HOLD(context->lock);

    uint64_t slot = record->reserved[RECORD_PARTITION_SLOT];
    uint32_t deliveries = record->private_bits & ~RECORD_USER_IS_CHECKED;
    if (slot >= context->count || deliveries == 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "cannot watch the handler: the record is not a job of this worker");

    handlers_forget(handlers, record);
    if (action == BUS_HANG_IGNORE)
        return 0;

    if (!ARRAY_RESERVE(handlers->items, handlers->capacity, handlers->count + 1))
        return -BUS_ERR_NO_MEMORY;
    handlers->items[handlers->count++] = (struct handler){.partition = context->partitions[slot],
        .job_id = record->reserved[RECORD_JOB_ID],
        .offset = record->offset,
        .limit_ns = limit_from_now(context),
        .action = action};
    return 0;
}

void
handlers_renew(struct handlers *handlers, const struct worker_context *context,
    const struct bus_record *record)
{
    struct handler *handler = find_handler(handlers, record);
    if (handler)
        handler->limit_ns = limit_from_now(context);
}

void
handlers_forget(struct handlers *handlers, const struct bus_record *record)
{
    struct handler *handler = find_handler(handlers, record);
    if (handler)
        remove_handler(handlers, handler);
}

/* Returns when the handler counts as hung, or when that must be checked again. */
static int64_t
update_due_time(struct handler *handler, int64_t now_ns)
{
    if (now_ns < handler->limit_ns)
        return handler->limit_ns;
    if (jobs_find(&handler->partition->jobs, handler->job_id))
        return INT64_MAX; /* locks_maintain() is due when the lock ends */

    if (handler->hang_ns == 0)
        handler->hang_ns = now_ns + HANDLER_GRACE_MS * NS_PER_MS;
    return handler->hang_ns;
}

static void
report_hang(const struct handler *handler, const struct worker_context *context)
{
    const struct worker_partition *partition = handler->partition;
    client_warn(context->readers->bus,
        "%s-%d: the handler of offset %lld hangs: it has exceeded max.job.duration.ms and lost its "
        "lock; give its calls a timeout or, if it is only slow, raise max.job.duration.ms",
        partition->topic, partition->index, (long long)handler->offset);
    if (handler->action != BUS_HANG_EXIT)
        return;

    /* The log callback may only have queued the message, so the reason also goes to standard error.
     * exit() would run destructors under the handler, and could wait for a lock that it holds. */
    dprintf(STDERR_FILENO,
        "shmbus: ending the process, because a handler of %s hangs (max.job.duration.ms)\n",
        partition->topic);
    _exit(EXIT_FAILURE);
}

int64_t
handlers_check(struct handlers *handlers, const struct worker_context *context, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    int64_t next_ns = INT64_MAX;
    for (size_t i = 0; i < handlers->count;) {
        struct handler *handler = &handlers->items[i];
        int64_t due_ns = update_due_time(handler, now_ns);
        if (now_ns < due_ns) {
            next_ns = min_i64(next_ns, due_ns);
            i++;
        } else {
            report_hang(handler, context);
            remove_handler(handlers, handler);
        }
    }
    return next_ns;
}

void
handlers_fini(struct handlers *handlers)
{
    free(handlers->items);
    *handlers = (struct handlers){0};
}
