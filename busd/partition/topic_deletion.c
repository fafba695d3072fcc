/* SPDX-License-Identifier: Apache-2.0
 * Background deletion of topic files, with retries.
 *
 * A deletion passes through these states:
 *
 *   prepared   It is allocated before the metadata changes, since nothing may fail afterwards.
 *   waiting    for the flushes of its logs, for the save of the image, or for a retry
 *   running    The deleter owns its logs. After a failure, it waits again.
 *
 * While it waits or runs, its partitions cannot be opened under the same topic name. The deletion
 * of a topic stays in the metastore until its files are deleted, so a restart resumes it.
 */
#include "partition/topic_deletion.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/pending_deletion.h"
#include "partition/producer_tracker.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS = 1000,
    POLL_MS = 2, /* while a deletion waits for flushes */
};

struct topic_deletion {
    struct topic_deletions *deletions;
    struct pending_deletion pending;
    struct log **logs; /* owned; one for each partition to delete, NULL if not open */
    int32_t moved;     /* the only partition to delete, whose topic remains; otherwise -1 */
    int64_t index;     /* of the metadata log, when the deletion was registered */
    int expected;      /* logs still to be added */
    bool running;      /* a job is pending and owns `logs` */
    bool ended;        /* under the lock: the job finished with `rc` */
    int rc;
    int64_t retry_ms; /* time of the next attempt; -1: none scheduled */
    struct topic_deletion *prev, *next;
};

/* ---- deleter thread -------------------------------------------------------------------------- */

static int
delete_partition(struct topic_deletion *deletion, int32_t index)
{
    const struct pending_deletion *pending = &deletion->pending;
    struct log_manager *manager = deletion->deletions->manager;
    if (deletion->logs[index])
        return log_delete(&deletion->logs[index]);

    struct log_options options = {
        .topic = pending->topic,
        .partition = deletion->moved < 0 ? index : deletion->moved,
        .flags = pending->memory ? SHM_FLAG_MEMORY : 0,
    };
    memcpy(options.topic_id, pending->id.b, sizeof options.topic_id);
    return deletion->moved < 0 ? log_remove(manager, &options)
                               : log_remove_moved(manager, &options);
}

static int
delete_files(struct topic_deletion *deletion)
{
    struct producer_trackers *trackers = deletion->deletions->trackers;
    int rc = 0;
    for (int32_t i = 0; i < deletion->pending.partition_count; i++) {
        int failed = delete_partition(deletion, i);
        if (failed < 0)
            rc = failed; /* continue: deleting the others may free the space we need */
    }

    if (trackers && trackers_delete_snapshots(trackers, deletion->pending.id.b,
                        deletion->moved < 0 ? 0 : deletion->moved,
                        (size_t)deletion->pending.partition_count) < 0)
        trace(TRACE_WARNING,
            "cannot delete the producer state of topic %s from the metadata store: %s",
            deletion->pending.topic, err_text());

    if (rc == 0 && deletion->moved < 0)
        rc = controller_finish_deletion(deletion->deletions->controller, &deletion->pending.id);
    if (rc < 0)
        trace(TRACE_ERROR, "cannot delete the files of topic %s, will retry: %s",
            deletion->pending.topic, err_text());
    return rc;
}

static void
deletion_job(void *context)
{
    struct topic_deletion *deletion = context;
    struct topic_deletions *deletions = deletion->deletions;
    int rc = delete_files(deletion);

    pthread_mutex_lock(&deletions->lock);
    deletion->rc = rc;
    deletion->ended = true;
    pthread_mutex_unlock(&deletions->lock);
    task_wake(&deletions->task);
}

/* ---- event loop ------------------------------------------------------------------------------ */

static struct topic_deletion *
alloc_deletion(struct topic_deletions *deletions, const struct pending_deletion *pending)
{
    struct topic_deletion *deletion = calloc(1, sizeof *deletion);
    struct log **logs = calloc((size_t)pending->partition_count, sizeof(struct log *));
    if (!deletion || !logs) {
        free(deletion);
        free(logs);
        return NULL;
    }

    *deletion = (struct topic_deletion){
        .deletions = deletions,
        .pending = *pending,
        .logs = logs,
        .moved = -1,
        .retry_ms = -1,
    };
    return deletion;
}

static void
topic_deletion_free(struct topic_deletion *deletion)
{
    for (int32_t i = 0; deletion && i < deletion->pending.partition_count; i++)
        log_close(&deletion->logs[i]);
    if (deletion)
        free(deletion->logs);
    free(deletion);
}

static struct topic_deletion *
find_prepared(const struct topic_deletions *deletions, const struct pending_deletion *pending)
{
    struct topic_deletion *deletion = deletions->prepared;
    while (deletion && !uuid_equal(&deletion->pending.id, &pending->id))
        deletion = deletion->next;
    return deletion;
}

int
topic_deletions_prepare(struct topic_deletions *deletions, const struct topic_image *topic)
{
    struct pending_deletion pending = pending_deletion_from_topic(topic);
    if (find_prepared(deletions, &pending))
        return 0;

    struct topic_deletion *deletion = alloc_deletion(deletions, &pending);
    if (!deletion)
        return err_no_memory();
    DL_PREPEND(deletions->prepared, deletion);
    return 0;
}

struct topic_deletion *
topic_deletion_new(struct topic_deletions *deletions, const struct pending_deletion *pending)
{
    struct topic_deletion *deletion = find_prepared(deletions, pending);
    if (deletion)
        DL_DELETE(deletions->prepared, deletion);
    else
        deletion = alloc_deletion(deletions, pending);
    if (!deletion)
        return NULL;

    deletion->index = deletions->controller->applied_index;
    DL_PREPEND(deletions->all, deletion);
    return deletion;
}

struct topic_deletion *
topic_deletion_new_moved(
    struct topic_deletions *deletions, const struct topic_image *topic, int32_t partition)
{
    struct pending_deletion pending = pending_deletion_from_topic(topic);
    pending.partition_count = 1;
    struct topic_deletion *deletion = alloc_deletion(deletions, &pending);
    if (!deletion)
        return NULL;

    deletion->moved = partition;
    deletion->index = deletions->controller->applied_index;
    DL_PREPEND(deletions->all, deletion);
    return deletion;
}

void
topic_deletion_add_log(struct topic_deletion *deletion, int32_t partition, struct log *log)
{
    deletion->logs[deletion->moved < 0 ? partition : 0] = log;
}

void
topic_deletion_expect(struct topic_deletion *deletion, int logs)
{
    deletion->expected += logs;
}

void
topic_deletion_start(struct topic_deletion *deletion)
{
    struct topic_deletions *deletions = deletion->deletions;
    if (deletion->expected > 0 || deletion->running)
        return;

    /* If the files were deleted before the image is saved, a restart could find the topic without
     * them. Nothing announces the end of either wait, so poll. */
    if (!controller_has_saved(deletions->controller, deletion->index) ||
        (deletions->may_start && !deletions->may_start(deletions->context))) {
        deletion->retry_ms = clock_source_mono_ms(deletions->clock) + POLL_MS;
        task_set_deadline(&deletions->task, deletion->retry_ms);
        return;
    }

    deletion->retry_ms = -1;
    deletion->running = true;
    if (worker_post(deletions->deleter, deletion_job, deletion) < 0) {
        deletion->running = false;
        deletion->retry_ms = 0;
        task_set_deadline(&deletions->task, 0);
    }
}

static int
resume_deletion(void *context, const struct pending_deletion *pending)
{
    struct topic_deletions *deletions = context;
    return topic_deletion_new(deletions, pending) ? 0 : err_no_memory();
}

static void
run_task(void *context)
{
    struct topic_deletions *deletions = context;
    topic_deletions_reap(deletions, clock_source_mono_ms(deletions->clock));
}

int
topic_deletions_init(struct topic_deletions *deletions, struct task_queue *tasks)
{
    int rc = task_init(&deletions->task, tasks, TASK_SYSTEM, run_task, deletions);
    if (rc < 0)
        return rc;

    pthread_mutex_init(&deletions->lock, NULL);
    if (controller_each_deletion(deletions->controller, resume_deletion, deletions) < 0)
        trace(TRACE_ERROR, "cannot resume deleting the files of deleted topics: %s", err_text());
    for (struct topic_deletion *deletion = deletions->all; deletion; deletion = deletion->next)
        topic_deletion_start(deletion);
    return 0;
}

void
topic_deletions_fini(struct topic_deletions *deletions)
{
    worker_drain(deletions->deleter);

    DL_CONCAT(deletions->all, deletions->prepared);
    while (deletions->all) {
        struct topic_deletion *deletion = deletions->all;
        DL_DELETE(deletions->all, deletion);
        topic_deletion_free(deletion);
    }

    task_fini(&deletions->task);
    pthread_mutex_destroy(&deletions->lock);
    *deletions = (struct topic_deletions){0};
}

bool
topic_deletions_contain(
    const struct topic_deletions *deletions, const char *topic, int32_t partition)
{
    for (const struct topic_deletion *deletion = deletions->all; deletion;
         deletion = deletion->next)
        if (strcmp(deletion->pending.topic, topic) == 0 &&
            (partition < 0 || deletion->moved < 0 || deletion->moved == partition))
            return true;
    return false;
}

/** Collects the result of a finished job. Returns true if the deletion is complete. */
static bool
collect_result(struct topic_deletion *deletion, int64_t now_ms)
{
    pthread_mutex_lock(&deletion->deletions->lock);
    bool ended = deletion->ended;
    deletion->ended = false;
    int rc = deletion->rc;
    pthread_mutex_unlock(&deletion->deletions->lock);
    if (!ended)
        return false;

    deletion->running = false;
    deletion->retry_ms = now_ms + RETRY_MS;
    return rc == 0;
}

/** Returns the time of the earliest retry, or -1 if there is none. */
static int64_t
topic_deletions_deadline_ms(const struct topic_deletions *deletions)
{
    int64_t deadline_ms = -1;
    for (const struct topic_deletion *deletion = deletions->all; deletion;
         deletion = deletion->next)
        if (deletion->retry_ms >= 0 && (deadline_ms < 0 || deletion->retry_ms < deadline_ms))
            deadline_ms = deletion->retry_ms;
    return deadline_ms;
}

void
topic_deletions_reap(struct topic_deletions *deletions, int64_t now_ms)
{
    for (struct topic_deletion *deletion = deletions->all, *next; deletion; deletion = next) {
        next = deletion->next;
        if (collect_result(deletion, now_ms)) {
            DL_DELETE(deletions->all, deletion);
            topic_deletion_free(deletion);
            wait_list_wake(&deletions->waiters);
            continue;
        }

        if (deletion->retry_ms >= 0 && deletion->retry_ms <= now_ms)
            topic_deletion_start(deletion);
    }

    task_set_deadline(&deletions->task, topic_deletions_deadline_ms(deletions));
}
