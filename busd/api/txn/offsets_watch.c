/* SPDX-License-Identifier: Apache-2.0
 * Watches a producer from its AddOffsetsToTxn to its EndTxn.
 */
#include "api/txn/offsets_watch.h"

#include "api/request/request.h"
#include "controller/controller.h"
#include "coordinator/txn/txns.h"

#include <stdlib.h>
#include <string.h>

enum {
    CHECK_INTERVAL_MS = 1000,
    UNSENT_CHECKS = 2, /* librdkafka queries the coordinator at most once a second */
    /* If the group has moved after the offsets arrived, only the client knows whether it has got
     * the response. It more likely waits for something else. */
    IN_DOUBT_CHECKS = 15,
};

struct offsets_watch {
    struct task task;
    struct session *session;
    const struct txns *txns;
    struct txn_partition partition; /* of the group */
    int32_t leader_epoch;           /* of that partition, at the start */
    uint64_t admissions;            /* txn_entry.offsets_admissions at the start */
    int checks;                     /* in a row at which the group had a coordinator */
    char id[];                      /* transactional */
};

static void
check_producer(void *context)
{
    struct offsets_watch *watch = context;
    struct session *session = watch->session;
    const struct txn_deps *deps = &watch->txns->deps;
    const struct txn_entry *e = txn_coordinator_find(&watch->txns->coordinator, watch->id);
    const struct partition_info *info = txn_partition_info(deps, &watch->partition);

    /* The producer can hang only if its group has moved: at any time if the offsets have not
     * arrived, and otherwise since the watch began. Closing helps only once the group has a
     * coordinator again, and must not interrupt a request. */
    bool is_unsent = e && e->offsets_admissions == watch->admissions;
    bool may_hang = info && image_leader(&deps->controller->image, info) >= 0 &&
                    info->leader_epoch > (is_unsent || !e ? 0 : watch->leader_epoch);
    watch->checks = may_hang ? watch->checks + 1 : 0;
    if (watch->checks < (is_unsent ? UNSENT_CHECKS : IN_DOUBT_CHECKS) || session->requests) {
        task_set_deadline(&watch->task, txn_now_ms(deps) + CHECK_INTERVAL_MS);
        return;
    }

    offsets_watch_end(session);
    session->ops->close(session,
        "the producer seems to wait for a former coordinator of its group (librdkafka issue 5511); "
        "it will reconnect and continue its transaction");
}

void
offsets_watch_start(const struct api_request *r)
{
    const struct add_offsets_to_txn_request *request = r->message;
    const struct txns *txns = r->api->deps.txns;
    struct session *session = r->session;
    if (session->library != CLIENT_LIBRDKAFKA || !session->ops->close ||
        !r->api->deps.controller->transport)
        return;

    offsets_watch_end(session);
    struct txn_partition partition = txn_partition_of_group(&txns->deps, request->group_id);
    const struct partition_info *info = txn_partition_info(&txns->deps, &partition);
    const struct txn_entry *e = txn_coordinator_find(&txns->coordinator, request->transactional_id);
    size_t id_bytes = strlen(request->transactional_id) + 1;
    struct offsets_watch *watch = e && info ? calloc(1, sizeof *watch + id_bytes) : NULL;
    if (!watch ||
        task_init(&watch->task, r->api->deps.tasks, TASK_SYSTEM, check_producer, watch) < 0) {
        free(watch);
        return;
    }

    watch->session = session;
    watch->txns = txns;
    watch->partition = partition;
    watch->leader_epoch = info->leader_epoch;
    watch->admissions = e->offsets_admissions;
    memcpy(watch->id, request->transactional_id, id_bytes);
    task_set_deadline(&watch->task, request_now_ms(r) + CHECK_INTERVAL_MS);
    session->offsets_watch = watch;
}

void
offsets_watch_end(struct session *session)
{
    if (session->offsets_watch)
        task_fini(&session->offsets_watch->task);
    free(session->offsets_watch);
    session->offsets_watch = NULL;
}
