/* SPDX-License-Identifier: Apache-2.0
 * The replication component: its life cycle, the table of replicas, and the sweep.
 *
 * This file keeps one struct replica for each replicated partition that the metadata assigns to
 * this broker. roles.c gives each its role, and leader.c and follower.c do the work of the roles.
 * See docs/design/replication.md.
 */
#include "replication/replication.h"

#include "base/err.h"
#include "base/trace.h"
#include "metadata/comparison.h"
#include "partition/producer_tracker.h"
#include "replication/broker_page.h"
#include "replication/component.h"
#include "replication/epoch_ends.h"
#include "replication/mirror/mirror.h"
#include "replication/mirror/mirror_requests.h"
#include "replication/peers.h"
#include "replication/proposals.h"
#include "replication/replica.h"
#include "replication/replica_state.h"
#include "replication/roles.h"
#include "replication/scrub/scrub.h"
#include "replication/stall.h"
#include "replication/throttle.h"
#include "runtime/worker.h"
#include "shm/broker_page.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "transport/transport.h"

#include <stdlib.h>
#include <unistd.h>

enum { SWEEPS_PER_FULL_SWEEP = 10 };

/* ---- the table of replicas ------------------------------------------------------------------- */

static struct replica *
add_replica(struct replication *r, const struct topic_image *topic, int32_t index)
{
    struct replica *replica = malloc(sizeof *replica);
    if (!replica)
        return NULL;
    *replica = (struct replica){.owner = r,
        .topic = topic,
        .index = index,
        .led_epoch = -1,
        .may_have_had_log = controller_answered_ms(r->options.controller) <= 0,
        .reported_ms = -1,
        .failing_ms = -1,
        .stall.blocker = -1,
        .disk_progress.durable_offset = -1,
        .isr.leader_epoch = -1};

    scrub_reset(replica);
    partition_key(topic->id.b, index, replica->key);
    if (task_init(&replica->task, r->options.tasks, TASK_REQUEST, role_run, replica) == 0)
        HASH_ADD(hh, r->replicas, key, sizeof replica->key, replica);
    if (hash_added(&replica->hh))
        return replica;
    task_fini(&replica->task);
    free(replica);
    return NULL;
}

static void
delete_replica(struct replication *r, const struct topic_image *topic, int32_t index)
{
    if (log_cache_delete_replica(r->options.cache, topic, index) < 0) {
        r->may_have_strays = true;
        return;
    }

    trackers_delete(r->options.trackers, topic, index, 1);
    trace(TRACE_INFO,
        "topic %s partition %d: deleting the replica, which is no longer assigned to "
        "this broker",
        topic->name, index);
}

/* Deletes the replicas that moved away while busd was down, or whose deletion was interrupted. */
static void
delete_strays(struct replication *r)
{
    r->may_have_strays = false;
    for (size_t t = 0; t < r->image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(r->image, t);
        for (int32_t i = 0; i < topic->partition_count; i++)
            if (!image_has_local_replica(r->image, &topic->partitions[i]) &&
                log_cache_has_files(r->options.cache, topic, i))
                delete_replica(r, topic, i);
    }
}

/* Creates, updates or deletes the local replicas of a topic, so that they match the metadata. */
static void
scan_topic(struct replication *r, const struct topic_image *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *p = &topic->partitions[i];
        struct replica *replica = r->replicas ? replication_find(r, &topic->id, i) : NULL;
        if (!image_has_local_replica(r->image, p)) {
            /* If the partition is open here, it has just moved to other brokers. */
            if (replica)
                role_remove_replica(replica);
            if (replica || log_cache_find(r->options.cache, topic->id.b, i))
                delete_replica(r, topic, i);
        } else if (replica || (p->replica_count > 1 && (replica = add_replica(r, topic, i)))) {
            role_on_metadata_change(replica);
        } else if (p->replica_count > 1) {
            /* The allocation has failed. The sweep task tries again. */
            r->needs_scan = true;
        }
    }
}

static void
scan_all_topics(struct replication *r)
{
    r->needs_scan = false;
    for (size_t i = 0; i < r->image->topic_count; i++)
        scan_topic(r, image_topic_at(r->image, i));
}

void
replication_set_revoking(struct replication *r, bool is_revoking)
{
    if (r->is_revoking && !is_revoking)
        task_wake(&r->send_task);
    r->is_revoking = is_revoking;
}

bool
replication_is_revoking(const struct replication *r)
{
    return r->is_revoking;
}

static void
report_unclean_elections(struct replication *r, const struct metadata_delta *delta)
{
    if (!image_find_node(r->image, r->image->local_node))
        return; /* a new broker applies the records from before its join */
    for (size_t t = 0; t < delta->change_count; t++) {
        const struct topic_change *change = &delta->changes[t];
        for (int32_t i = 0; i < change->topic->partition_count; i++)
            if (comparison_is_unclean(&change->partitions[i], &change->topic->partitions[i]))
                role_report_unclean_election(r, change->topic, i);
    }
}

void
replication_on_metadata_change(struct replication *r, const struct metadata_delta *delta)
{
    mirrors_on_metadata_change(r, delta);
    report_unclean_elections(r, delta);

    /* The other brokers must learn of a new rights epoch; see peers_send(). */
    if (r->transport && (delta->changes_rights || delta->type == METADATA_SNAPSHOT))
        task_wake(&r->send_task);

    /* A broker that returns may have the records for which a repair is waiting. */
    if (delta->type == METADATA_NODE_UNFENCE)
        scrub_retry_repairs(r);

    switch (delta->type) {
    case METADATA_TOPIC_DELETE:
        epoch_ends_drop(r, delta->topic);
        for (int32_t i = 0; r->replicas && i < delta->topic->partition_count; i++) {
            struct replica *replica = replication_find(r, &delta->topic->id, i);
            if (replica)
                role_remove_replica(replica);
        }
        break;
    case METADATA_TOPIC_ALTER:
        scan_topic(r, delta->topic);
        throttle_on_configure(r);
        break;
    case METADATA_TOPIC_CREATE:
    case METADATA_TOPIC_ADD_PARTITIONS:
    case METADATA_PARTITION_REASSIGN:
        scan_topic(r, delta->topic);
        break;
    case METADATA_PARTITION_CHANGE:
    case METADATA_REPLICA_REPORT:
        for (size_t i = 0; i < delta->change_count; i++)
            scan_topic(r, delta->changes[i].topic);
        break;
    case METADATA_ACL_ADD:
    case METADATA_ACL_REMOVE:
    case METADATA_USER_SET:
    case METADATA_USER_REMOVE:
    case METADATA_GROUP_ALTER:
        break;
    default: /* settings and the state of nodes concern all replicas */
        /* A snapshot may have skipped the records that moved replicas to other brokers. */
        r->may_have_strays = r->may_have_strays || delta->type == METADATA_SNAPSHOT;
        if (r->transport)
            task_wake(&r->self_check.task);
        scan_all_topics(r);
        throttle_on_configure(r);
        break;
    }
}

/* ---- logs ------------------------------------------------------------------------------------ */

int
replication_get_leader_log(struct replication *r, const struct topic_image *topic,
    int32_t partition, struct cached_log **log)
{
    const struct partition_info *p = &topic->partitions[partition];
    if (p->leader < 0)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "topic %s partition %d has no leader: start broker %d, which may have its newest "
            "records",
            topic->name, partition, comparison_awaited_node(p));
    if (p->leader != r->image->local_node)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "topic %s partition %d is led by broker %d",
            topic->name, partition, p->leader);

    /* Do not let the client wait until the replica's turn in the queue comes. */
    struct replica *replica = r->replicas ? replication_find(r, &topic->id, partition) : NULL;
    if (replica && replica->is_queued)
        role_reconcile(replica);

    int rc = log_cache_get(r->options.cache, topic, partition, log);
    /* An unreplicated log that may have lost records needs a new leader epoch before it is used. */
    if (rc == 0 && p->replica_count == 1 && !(*log)->replica)
        rc = log_cache_count_loss(*log);
    return rc < 0 ? rc : replica_check_leader(*log);
}

uint64_t
replication_connection(struct replication *r, int32_t node)
{
    const struct replication_peer *peer = replication_find_peer(r, node);
    return peer ? peer->outbound : 0;
}

int64_t
replication_closed_ms(struct replication *r, int32_t node)
{
    const struct replication_peer *peer = replication_find_peer(r, node);
    return peer ? peer->closed_ms : 0;
}

void
replication_subscribe_calls(struct replication *r,
    void (*receive)(void *context, const struct transport_event *event), void *context)
{
    r->receive_call = receive;
    r->call_context = context;
}

/* ---- the sweep ------------------------------------------------------------------------------- */

/*
 * Finds what nothing announces: the append of a writer that died before its kick, the end of a
 * background flush, a timeout, and a corrupt log. Idle replicas are visited less often.
 */
static void
sweep(struct replication *r, int64_t now_ms)
{
    bool is_full = ++r->sweep_count % SWEEPS_PER_FULL_SWEEP == 0;
    r->next_sweep_ms = now_ms + ISR_TICK_MS;
    running_clock_read(&r->clock, now_ms);

    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        if (is_full || replica->is_busy)
            stall_update(replica, now_ms);
        if (is_full || replica->is_busy)
            role_run(replica);
        else if (replica->role == REPLICA_LEADING)
            replica_on_append(replica->log);
    }

    if (is_full && r->replicas)
        task_wake(&r->scrubber.task);
    if (is_full && r->records.capacity > 0)
        buf_fini(&r->records);
}

/* Runs periodically while there are replicas, and after the controller has applied entries. */
static void
run_sweep_task(void *context)
{
    struct replication *r = context;
    struct controller *controller = r->options.controller;
    int64_t now_ms = replication_now_ms(r);

    /* No replica has a role while this broker is not registered, so a change concerns all. */
    if (r->needs_scan || r->is_registered != controller_is_registered(controller)) {
        r->is_registered = controller_is_registered(controller);
        scan_all_topics(r);
    }

    /* Delete nothing until the image has caught up with the controller. An older image may lack
     * replicas that have since moved here. */
    if (r->may_have_strays && controller_answered_ms(controller) > 0)
        delete_strays(r);

    if (now_ms >= r->next_sweep_ms)
        sweep(r, now_ms);
    broker_page_publish(r);

    wait_list_add(&controller->apply_waiters, &r->apply_waiter, &r->sweep_task);
    wait_list_add(&controller->lease_waiters, &r->lease_waiter, &r->sweep_task);
    if (r->replicas || r->needs_scan)
        task_set_deadline(&r->sweep_task, r->next_sweep_ms);
}

/* ---- start and stop -------------------------------------------------------------------------- */

void
replication_hand_over(struct replication *r)
{
    r->is_stopping = true;
    scan_all_topics(r);
}

bool
replication_is_stopping(const struct replication *r)
{
    return r->is_stopping;
}

bool
replication_is_handed_over(const struct replication *r)
{
    for (const struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        const struct partition_info *p = replica_partition(replica);
        if (p->leader != r->image->local_node || p->replica_count <= 1)
            continue;

        /* A replica whose log is not open, or has a loss to report, cannot hand over. The stop does
         * not wait for it. */
        if (!replica->log || replica->loss != LOSS_NONE)
            continue;

        if (!role_is(replica, REPLICA_LEADING) || !replica->isr.may_stop)
            return false;
    }
    return true;
}

/** Thread: any. */
static void
wake_receiver(void *context)
{
    struct replication *r = context;
    task_wake(&r->receive_task);
}

/** Returns false if memory runs out. */
static bool
init_tasks(struct replication *r, struct task_queue *tasks)
{
    /* Tasks of the lower priority, TASK_REQUEST, run in turn. So these run after the replicas'
     * tasks that are already awake, and handle the work of many replicas at once. */
    if (task_init(&r->reconcile_task, tasks, TASK_REQUEST, role_reconcile_queued, r) != 0 ||
        task_init(&r->propose_task, tasks, TASK_REQUEST, proposals_run, r) != 0 ||
        task_init(&r->send_task, tasks, TASK_REQUEST, peers_send, r) != 0 ||
        task_init(&r->scrubber.task, tasks, TASK_REQUEST, scrub_run, r) != 0)
        return false;

    return task_init(&r->receive_task, tasks, TASK_SYSTEM, peers_receive, r) == 0 &&
           task_init(&r->self_check.task, tasks, TASK_SYSTEM, self_check_run, r) == 0 &&
           task_init(&r->mirrors.held_task, tasks, TASK_SYSTEM, mirrors_check_held, r) == 0 &&
           task_init(&r->sweep_task, tasks, TASK_SYSTEM, run_sweep_task, r) == 0;
}

int
replication_new(const struct replication_options *options, struct replication **replication)
{
    struct replication *r = *replication = calloc(1, sizeof *r);
    if (!r)
        return err_no_memory();

    r->options = *options;
    r->image = &options->controller->image;
    r->may_have_strays = options->controller->transport != NULL;

    bool ok = init_tasks(r, options->tasks);
    if (ok)
        scan_all_topics(r);
    if (!ok || r->needs_scan) {
        replication_free(replication);
        return err_no_memory();
    }

    /* An earlier run of busd may have led these partitions in their current epochs. */
    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        replica->led_epoch = replica_partition(replica)->leader_epoch;
        replica->blocks_lease = true; /* the page of an earlier run may still have writers */
        r->lease_blockers++;
    }

    run_sweep_task(r);
    r->transport = options->controller->transport;
    if (r->transport) {
        transport_subscribe(r->transport, PEER_REPLICATION, wake_receiver, r);
        wake_receiver(r);
        task_wake(&r->self_check.task);
    }
    return 0;
}

void
replication_free(struct replication **replication)
{
    struct replication *r = *replication;
    if (!r)
        return;

    if (r->transport)
        transport_subscribe(r->transport, PEER_REPLICATION, NULL, NULL);
    r->transport = NULL;
    controller_cancel(&r->loss_report);

    mirrors_end_all(r);
    mirror_requests_drop(r, -1);
    epoch_ends_drop(r, NULL);
    while (r->replicas)
        role_remove_replica(r->replicas);
    worker_stop(&r->scrubber.worker);

    wait_list_remove(&r->apply_waiter);
    wait_list_remove(&r->lease_waiter);
    task_fini(&r->reconcile_task);
    task_fini(&r->propose_task);
    task_fini(&r->send_task);
    task_fini(&r->scrubber.task);
    task_fini(&r->self_check.task);
    task_fini(&r->receive_task);
    task_fini(&r->sweep_task);
    task_fini(&r->mirrors.held_task);
    held_segments_release(&r->mirrors.held_segments, true);

    if (r->page) {
        /* Release: pairs with the loads of the writers. */
        atomic_store_explicit(&r->page->lease_ms, 0, memory_order_release);
        log_manager_publish_full(r->options.cache->manager, NULL);
        shm_broker_page_unmap(r->page);
        close(r->page_fd);
    }

    buf_fini(&r->records);
    free(r->changes);
    free(r->data_entries);
    free(r->fetch_entries);
    free(r);
    *replication = NULL;
}
