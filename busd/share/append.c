/* SPDX-License-Identifier: Apache-2.0
 * The server of SHARE_CALL_APPEND. The caller repeats a call that fails, so only the commit waits.
 * It has no time-out, after which the caller would append the same records again.
 */
#include "share/append.h"

#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"
#include "replication/commit_wait.h"
#include "replication/replication.h"
#include "runtime/clock_source.h"
#include "share/dead_letter.h"
#include "share/deps.h"
#include "shm/append.h"
#include "storage/log/log.h"

#include <stdlib.h>
#include <string.h>

enum { LOCK_TIMEOUT_MS = 2 };

struct share_append {
    struct share_appends *table;
    struct share_append *prev, *next;
    struct peer_caller caller;
    bool has_jobs;
    struct task task;
    struct commit_wait commit;
};

static void
free_append(struct share_append *a)
{
    DL_DELETE(a->table->uncommitted, a);
    commit_wait_end(&a->commit);
    task_fini(&a->task);
    free(a);
}

static void
await_commit(void *context)
{
    struct share_append *a = context;
    int64_t now_ms = clock_source_mono_ms(a->table->deps->clock);
    int rc = commit_wait_check(&a->commit);
    if (rc == REPLICA_PENDING) {
        task_set_deadline(&a->task, now_ms + PEER_CALL_POLL_MS);
        return;
    }

    peer_call_respond(a->table->calls, a->caller, rc, NULL);
    free_append(a);
}

/**
 * Checks that this broker, whose metadata may lag behind the caller's, already enforces the rights
 * of the letters' topic on `target`. The first header of each letter names that topic.
 */
static int
check_rights_apply(const struct share_deps *deps, const struct topic_image *target,
    const void *batch, const struct batch_header *header)
{
    char source[CLUSTER_TOPIC_NAME_MAX + 1] = "";
    struct buf scratch = {0};
    struct batch_iter iter;
    struct record letter;
    struct record_header first;
    if (batch_iter_init(&iter, batch, batch_bytes(header), header, &scratch, 0) == 0 &&
        batch_iter_next(&iter, &letter) == 1 &&
        record_header_next(&letter, &(struct record_header_cursor){0}, &first) == 1 &&
        first.value_bytes > 0 && first.value_bytes <= CLUSTER_TOPIC_NAME_MAX)
        memcpy(source, first.value, (size_t)first.value_bytes);
    buf_fini(&scratch);

    if (*source && origin_is_recorded(target, source) &&
        !replication_is_revoking(deps->replication))
        return 0;
    return err_set(BUS_ERR_REQUEST_TIMED_OUT,
        "the leader of topic %s has not applied a change of rights yet", target->name);
}

static int
append_batch(struct share_append *a, const struct share_append_call *request)
{
    const struct share_deps *deps = a->table->deps;
    const struct share_key key = {.topic_id = request->topic_id, .partition = request->partition};
    size_t bytes = request->batch.len > 0 ? (size_t)request->batch.len : 0;
    struct batch_header header;
    struct cached_log *log;
    struct log_bounds bounds;
    struct append_result result;
    if (batch_header_read(request->batch.data, bytes, &header) != BATCH_OK ||
        batch_bytes(&header) != bytes || !batch_crc_ok(request->batch.data, bytes))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the batch from another broker is corrupt");

    if (a->has_jobs && a->table->is_stopping)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the leader of their topic is stopping");

    int rc = share_open_log(deps, &key, &log, &bounds);
    const struct topic_image *target =
        image_find_topic_by_id(&deps->controller->image, &key.topic_id);

    /* A later topic has the rights of its parent, so its jobs need no check. */
    if (rc == 0 && !request->has_jobs)
        rc = dead_letters_check_topic(target);
    if (rc == 0 && !request->has_jobs)
        rc = check_rights_apply(deps, target, request->batch.data, &header);

    const struct append_batch batch = {.bytes = request->batch.data,
        .size_bytes = bytes,
        .offset_count = (uint32_t)header.last_offset_delta + 1,
        .flush = true};
    if (rc == 0)
        rc = commit_wait_append(&a->commit, log, &batch, LOCK_TIMEOUT_MS, &result);
    return rc == LOG_APPEND_BUSY ? err_set(BUS_ERR_REQUEST_TIMED_OUT,
                                       "the partition is waiting for its append lock or for space")
                                 : rc;
}

void
share_appends_serve(struct share_appends *appends, struct peer_caller caller,
    const struct share_append_call *request)
{
    const struct share_deps *deps = appends->deps;
    struct share_append *a = calloc(1, sizeof *a);
    if (!a) {
        peer_call_respond(appends->calls, caller, err_no_memory(), NULL);
        return;
    }

    DL_APPEND(appends->uncommitted, a);
    a->table = appends;
    a->caller = caller;
    a->has_jobs = request->has_jobs;
    a->commit.task = &a->task;

    /* A dead letter lets its queue go on, and a scheduled job frees its space only after it has
     * moved, so both may use the reserve. The mover deletes the job next, so the copy is flushed
     * even if its topic does not flush. */
    a->commit.space_use = request->has_jobs ? SPACE_JOBS : SPACE_DERIVED;
    a->commit.must_flush = request->has_jobs;

    int rc = task_init(&a->task, deps->tasks, TASK_REQUEST, await_commit, a);
    if (rc == 0)
        rc = append_batch(a, request);
    if (rc == 0) {
        await_commit(a);
        return;
    }

    peer_call_respond(appends->calls, caller, rc, NULL);
    free_append(a);
}

bool
share_appends_have_jobs(
    const struct share_appends *appends, const struct uuid *topic_id, int32_t partition)
{
    for (const struct share_append *a = appends->uncommitted; a; a = a->next) {
        const struct cached_log *log = a->commit.log;
        if (a->has_jobs && log && log->partition == partition &&
            memcmp(log->topic_id, topic_id->b, sizeof topic_id->b) == 0)
            return true;
    }
    return false;
}

bool
share_appends_prepare_stop(struct share_appends *appends)
{
    appends->is_stopping = true;
    for (const struct share_append *a = appends->uncommitted; a; a = a->next)
        if (a->has_jobs)
            return false;
    return true;
}

void
share_appends_fini(struct share_appends *appends)
{
    for (struct share_append *a = appends->uncommitted, *next; a; a = next) {
        next = a->next;
        free_append(a);
    }
}
