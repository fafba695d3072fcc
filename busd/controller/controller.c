/* SPDX-License-Identifier: Apache-2.0
 * The controller's task: takes what the quorum has committed, applies and saves it, and reports the
 * new state to the quorum and the transport.
 *
 * This component runs on every broker, and not only on the leader of Raft. A change passes through
 * proposal.c, the quorum (raft/consensus.h), apply.c and finally image_store.c.
 *
 * Invariants: entries are applied in order, and none is skipped. The saved image may lag behind
 * applied_index, but the metadata log has all that it lacks. See docs/design/metadata.md.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller_internal.h"
#include "controller/quorum_view.h"
#include "controller/version.h"
#include "metastore/metastore.h"
#include "raft/consensus.h"
#include "runtime/clock_source.h"
#include "transport/dialer.h"
#include "transport/transport.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

_Static_assert((int)CLUSTER_REVOCATIONS_MAX <= TRANSPORT_REVOCATIONS_MAX, "all can be explained");

enum {
    RETRY_MS = 1000,    /* after memory or the disk has failed */
    TIME_SLICE_MS = 20, /* for applying entries, after which requests are served */
};

int64_t
controller_now_ms(const struct controller *controller)
{
    return controller->clock ? clock_source_mono_ms(controller->clock) : 0;
}

void
controller_wake(struct controller *controller)
{
    if (controller->clock)
        task_wake(&controller->task);
}

int
controller_save(struct controller *controller)
{
    int rc =
        image_store_save(&controller->store, &controller->image, controller->applied_index, NULL);
    if (rc < 0) {
        controller->save_retry_ms = controller_now_ms(controller) + RETRY_MS;
        controller_wake(controller);
    }
    return rc;
}

/** Takes the result of a save, and starts the next one if it is due. */
static void
save_in_background(struct controller *controller)
{
    struct image_store *store = &controller->store;
    image_store_poll(store);
    if (store->failure == 0)
        controller->is_boot_unsaved = false;

    int64_t now_ms = controller_now_ms(controller);
    /* After a failure, the next attempt normally waits for save_retry_ms. But the files of a
     * deleted topic stay until there has been an attempt, and deleting them may free the space that
     * a save needs. So a new deletion gets its attempt at once. */
    bool is_awaited = store->deletion_count > 0 && store->tried_index < controller->applied_index;
    if (store->save || (store->failure < 0 ? now_ms < controller->save_retry_ms && !is_awaited
                                           : store->saved_index >= controller->applied_index))
        return;

    if (!controller->saver) {
        controller_save(controller);
        return;
    }

    controller->save_retry_ms = now_ms + RETRY_MS;
    image_store_start_save(
        store, &controller->image, controller->applied_index, controller->saver, &controller->task);
}

bool
controller_has_saved(const struct controller *controller, int64_t index)
{
    return !controller->saver || controller->store.tried_index >= index;
}

/* ---- reporting the state --------------------------------------------------------------------- */

void
controller_get_view(const struct controller *controller, struct quorum_view *view)
{
    quorum_view_init(view, &controller->image, controller->transport != NULL);
    view->applied_index = controller->applied_index;
    const struct clock_source *clock = controller->clock ? controller->clock : &clock_source_system;
    view->wall_offset_ms = clock_source_wall_ms(clock) - clock_source_mono_ms(clock);
    view->is_registered = controller->registration.is_done;
    view->is_leaving = controller->is_leaving;
    view->report = controller->report;
    view->report.blocked = controller->blocked;
    view->max_metadata_version = (int16_t)version_max(&controller->image);
}

static void
update_revocations(const struct controller *controller)
{
    const struct admission *admission = &controller->image.admission;
    struct transport_revocation all[CLUSTER_REVOCATIONS_MAX];
    for (int32_t i = 0; i < admission->revocation_count; i++) {
        memcpy(all[i].key, admission->revocations[i].key, sizeof all[i].key);
        all[i].reason = local_node_explain_revocation(admission->revocations[i].cause);
    }
    transport_set_revocations(controller->transport, all, (size_t)admission->revocation_count);
}

static void
update_optional_brokers(const struct controller *controller)
{
    const struct metadata_image *image = &controller->image;
    int32_t nodes[CLUSTER_NODES_MAX] = {0};
    size_t count = 0;
    for (size_t i = 0; i < image->node_count; i++)
        if (!node_has_any_role(&image->nodes[i]))
            nodes[count++] = image->nodes[i].id;
    dialer_set_optional(controller->transport, nodes, count);
}

static void
update_transport(const struct controller *controller)
{
    const struct metadata_image *image = &controller->image;
    /* A broker that has just joined has an empty image, and keeps the members that it was given. */
    if (!controller->transport || image->node_count == 0)
        return;

    update_revocations(controller);
    update_optional_brokers(controller);

    /* A broker that was given up as lost stays in the image, but may no longer connect. */
    struct transport_peer peers[CLUSTER_NODES_MAX];
    size_t count = 0;
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_addresses *addresses = &image->nodes[i].addresses;
        peers[count] = (struct transport_peer){
            .node = image->nodes[i].id, .host = addresses->host, .port = addresses->port};
        memcpy(peers[count].key, addresses->key, sizeof peers[count].key);
        count += !image->nodes[i].is_lost;
    }

    if (transport_set_peers(controller->transport, controller->applied_index, peers, count) < 0)
        trace(TRACE_ERROR, "cannot update the list of brokers: %s", err_text());
    transport_set_silence(
        controller->transport, settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS));
}

static void
send_view(struct controller *controller)
{
    struct quorum_view view;
    controller_get_view(controller, &view);
    consensus_set_view(controller->consensus, &view);
}

/*
 * The quorum takes each view as a sign that this broker works. If periodic reports sent one while
 * an entry keeps failing, the broker would never be fenced. So while entries wait, the report is
 * left to run(), which sends a view once it has applied some.
 */
static void
send_report(struct controller *controller)
{
    if (!controller->items)
        send_view(controller);
}

void
controller_report_faults(struct controller *controller, const struct fault_report *report)
{
    controller->report = *report;
    send_report(controller);
}

void
controller_report_blocked(struct controller *controller, const struct blocked_brokers *blocked)
{
    controller->blocked = *blocked;
    send_report(controller);
}

/* ---- applying -------------------------------------------------------------------------------- */

/* Applies delivered items for one time slice. Returns like controller_process(). */
static int
apply_items(struct controller *controller)
{
    int64_t end_ms = controller_now_ms(controller) + TIME_SLICE_MS;
    int count = 0;
    for (struct quorum_item *item; (item = controller->items); count++) {
        if (count > 0 && controller_now_ms(controller) >= end_ms) {
            controller_wake(controller);
            break;
        }

        int rc = apply_item(controller, item);
        if (rc < 0)
            return rc;
        DL_DELETE(controller->items, item);
        free(item);
    }
    return count;
}

int
controller_process(struct controller *controller)
{
    MUST(!controller->is_applying);
    int64_t old_index = controller->applied_index;
    consensus_poll(controller->consensus);
    consensus_take_items(controller->consensus, &controller->items);
    controller->is_applying = true;
    int rc = apply_items(controller);
    controller->is_applying = false;

    /* The calls below may overwrite the text of the error. */
    char reason[ERR_TEXT_BYTES_MAX];
    err_save(reason, sizeof reason);

    if (controller->applied_index > old_index) {
        update_transport(controller);
        send_view(controller);
        wait_list_wake(&controller->apply_waiters);
    }

    save_in_background(controller);
    unsigned notices = consensus_take_notices(controller->consensus);
    if (notices & CONSENSUS_WANTS_SNAPSHOT)
        apply_offer_snapshot(controller);
    if (notices & CONSENSUS_LEASE_RENEWED)
        wait_list_wake(&controller->lease_waiters);
    return err_restore(rc, reason);
}

/**
 * Returns true, and sets err_text(), after the end of this broker's membership, after a rollback,
 * or if the cluster has a metadata.version that this broker must not use.
 */
static bool
must_stop(struct controller *controller)
{
    return controller_check_revoked(controller) < 0 || local_node_check_rollback(controller) < 0 ||
           version_check_local(&controller->image) < 0;
}

/** The controller's task. An entry is never skipped: it is tried again, or busd stops. */
static void
run(void *context)
{
    struct controller *controller = context;
    int rc = controller_process(controller);

    /* A lack of memory may pass. Any other error stops busd, through a callback that is set only
     * when the quorum gets its thread. */
    if (rc >= 0 && must_stop(controller))
        rc = -BUS_ERR_INVALID_CONFIG;
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY && controller->on_failure)
        controller->on_failure(controller->failure_context, rc);

    int64_t now_ms = controller_now_ms(controller);
    int64_t deadline_ms = min_i64(local_node_register(controller), proposal_expire_all(controller));

    /* The quorum takes each view as a sign that this broker works, so send none after a failure. */
    if (rc < 0)
        deadline_ms = min_i64(deadline_ms, now_ms + RETRY_MS);
    else
        send_view(controller);

    /* Also run again to repeat a failed save of the image, unless the next save is already in
     * progress, and in a cluster to send the next view. A task without a deadline has -1. */
    if (controller->store.failure < 0 && !controller->store.save)
        deadline_ms = min_i64(deadline_ms, controller->save_retry_ms);
    if (controller->transport && controller_is_member(controller))
        deadline_ms = min_i64(deadline_ms, now_ms + QUORUM_VIEW_INTERVAL_MS);
    task_set_deadline(&controller->task, deadline_ms == INT64_MAX ? -1 : deadline_ms);

    /* Items were applied, so the quorum may now be able to go on with the remaining proposals. */
    if (rc > 0 && controller->proposals) /* without a thread, nothing else runs the quorum */
        controller_wake(controller);
}

/* ---- starting and stopping ------------------------------------------------------------------- */

void
controller_set_transport(struct controller *controller, struct transport *transport)
{
    MUST(!controller->clock);
    controller->transport = transport;
    update_transport(controller);
}

int
controller_start(
    struct controller *controller, struct task_queue *tasks, const struct clock_source *clock)
{
    int rc = task_init(&controller->task, tasks, TASK_SYSTEM, run, controller);
    if (rc < 0)
        return rc;
    controller->clock = clock;
    consensus_attach(controller->consensus, clock, &controller->task);
    return 0;
}

void
controller_set_saver(struct controller *controller, struct worker *saver)
{
    MUST(controller->clock);
    controller->saver = saver;
}

int
controller_start_thread(
    struct controller *controller, void (*on_failure)(void *context, int rc), void *context)
{
    controller->on_failure = on_failure;
    controller->failure_context = context;
    send_view(controller);
    controller_wake(controller);
    return consensus_start_thread(controller->consensus, controller->transport);
}

void
controller_stop(struct controller *controller)
{
    if (!controller->clock)
        return;
    if (controller->store.save || controller->store.tried_index < controller->applied_index)
        controller_save(controller);

    controller->saver = NULL;
    consensus_detach(controller->consensus);
    proposal_free_all(controller);
    task_fini(&controller->task);
    controller->clock = NULL;
}

void
controller_listen(struct controller *controller, struct controller_listener *listener)
{
    LL_APPEND(controller->listeners, listener);
}

/* ---- deleted topics and ids ------------------------------------------------------------------ */

int
controller_each_deletion(struct controller *controller,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context)
{
    return image_store_each_deletion(&controller->store, each, context);
}

int
controller_finish_deletion(struct controller *controller, const struct uuid *id)
{
    return metastore_finish_deletion(controller->metastore, id->b);
}

int
controller_new_id(struct uuid *id)
{
    static const struct uuid zero_id;
    do {
        ssize_t got = getrandom(id, sizeof *id, 0);
        if (got != (ssize_t)sizeof *id)
            return err_sys(errno, "getrandom");
    } while (memcmp(id, &zero_id, sizeof zero_id) == 0);
    return 0;
}
