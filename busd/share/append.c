/* SPDX-License-Identifier: Apache-2.0
 * The server of SHARE_CALL_APPEND. The caller repeats a call that fails, so only the commit waits.
 * It has no time-out, after which the caller would append the same letters again.
 */
#include "share/append.h"

#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"
#include "replication/replica.h"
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
    struct cached_log *log; /* pinned */
    int32_t leader_epoch;
    int64_t end_offset;
    struct task task;
    struct waiter waiter; /* in log->commit_waiters */
};

static void
free_append(struct share_append *a)
{
    DL_DELETE(a->table->uncommitted, a);
    wait_list_remove(&a->waiter);
    task_fini(&a->task);
    if (a->log)
        log_cache_unpin(a->log);
    free(a);
}

static int
check_commit(struct share_append *a)
{
    if (!log_cache_is_live(a->log))
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the partition was deleted or has moved");
    int rc = replica_check_not_lost(a->log, a->end_offset);
    return rc < 0 ? rc : replica_check_commit(a->log, a->leader_epoch, a->end_offset);
}

static void
await_commit(void *context)
{
    struct share_append *a = context;
    int64_t now_ms = clock_source_mono_ms(a->table->deps->clock);
    int rc = check_commit(a);
    if (rc == REPLICA_PENDING) {
        wait_list_add(&a->log->commit_waiters, &a->waiter, &a->task);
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
    bool needs_source = deps->controller->image.version >= METADATA_VERSION_LAYERS;
    if ((!needs_source || (*source && origin_is_recorded(target, source))) &&
        !replication_is_revoking(deps->replication))
        return 0;
    return err_set(BUS_ERR_REQUEST_TIMED_OUT,
        "the leader of topic %s has not applied a change of rights yet", target->name);
}

static int
append_batch(struct share_append *a, const struct peer_call_request *request)
{
    const struct share_deps *deps = a->table->deps;
    const struct share_key key = {.topic_id = request->topic_id, .partition = request->partition};
    size_t bytes = request->data.len > 0 ? (size_t)request->data.len : 0;
    struct batch_header header;
    struct cached_log *log;
    struct log_bounds bounds;
    struct append_result result;
    if (batch_header_read(request->data.data, bytes, &header) != BATCH_OK ||
        batch_bytes(&header) != bytes || !batch_crc_ok(request->data.data, bytes))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the batch of dead letters is corrupt");
    int rc = share_open_log(deps, &key, &log, &bounds);
    const struct topic_image *target =
        image_find_topic_by_id(&deps->controller->image, &key.topic_id);
    if (rc == 0)
        rc = dead_letters_check_topic(target);
    if (rc == 0)
        rc = check_rights_apply(deps, target, request->data.data, &header);
    if (rc == 0)
        rc = replica_check_append(log, true);
    const struct append_batch batch = {
        request->data.data, bytes, (uint32_t)header.last_offset_delta + 1, true};
    if (rc == 0)
        rc = log_append(log->log, &batch, LOCK_TIMEOUT_MS, &result);
    if (rc != LOG_APPENDED)
        return rc < 0 ? rc : err_set(BUS_ERR_REQUEST_TIMED_OUT, "the append lock is busy");
    replica_on_append(log);
    log_cache_pin(a->log = log);
    a->leader_epoch = result.leader_epoch;
    a->end_offset = result.base_offset + batch.offset_count;
    return 0;
}

void
share_appends_serve(struct share_appends *appends, struct peer_caller caller,
    const struct peer_call_request *request)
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

void
share_appends_fini(struct share_appends *appends)
{
    while (appends->uncommitted)
        free_append(appends->uncommitted);
}
