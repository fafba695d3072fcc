/* SPDX-License-Identifier: Apache-2.0
 * The life of busd on each host.
 *
 * A crash captures the files, lets the code of busd return and close its components while nothing
 * that it does is seen, and then restores the files. It can thus happen in the middle of any flush.
 */
#include "sim/cluster/busd.h"

#include "api/api.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "metastore/metastore.h"
#include "partition/checkpoint_store.h"
#include "protocol/apis.h"
#include "replication/replication.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"
#include "security/topic_access.h"
#include "sim/cluster/checks/loop.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/machine/threads.h"
#include "storage/manager/clock_monitor.h"
#include "storage/manager/manager.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    JOBS_MAX = 65536,
    LOGS_MAX = 128,
    MAINTENANCE_TICK_MS = 1000,
    MAINTENANCE_RETRY_MS = 5,
    HANDOVER_TIMEOUT_MS = 5000,
    LEAVE_TIMEOUT_MS = 2000,
    START_RETRY_MS = 100,
    RESTART_MS = 1000, /* on the bad host, where busd may fail again and again */
};

enum phase {
    PHASE_RUNNING,
    PHASE_HANDING_OVER, /* this and the next are the steps of busd/graceful_stop.c */
    PHASE_LEAVING,
    PHASE_EXITING,
};

/** One run of busd. */
struct process {
    struct settings settings;
    struct clock_monitor clock_monitor;
    struct log_manager *manager;
    struct metastore *metastore;
    struct controller controller;
    struct controller_listener listener;
    struct transport *transport;
    struct worker *flusher, *checkpointer, *deleter, *maintenance, *cleaner;
    struct broker broker;
    char data_dir[HOST_PATH_BYTES + 8];
    struct sim_session *sessions;
    int64_t last_full_pass_ms;
    int64_t stalled_until_ms;
    enum phase phase;
    int64_t phase_deadline_ms;
};

static struct service {
    struct sim_identity identity;
    struct process *process; /* NULL while busd is down */
    int32_t starts;
    int64_t start_ms;     /* of the next process */
    int64_t down_ms;      /* after this one */
    enum sim_crash crash; /* what it means if the host is dying */
    bool is_revoked;      /* busd has exited for that reason */
    char exit_message[1024];
} services[NODES];

static char cluster_id[METASTORE_CLUSTER_ID_BYTES + 1];

/* ---- storage and its threads ----------------------------------------------------------------- */

static int
load_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
    struct log_checkpoint *checkpoint)
{
    struct process *p = context;
    return checkpoint_store_load(p->metastore, topic_id, partition, checkpoint);
}

static int
save_checkpoints(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    struct process *p = context;
    return checkpoint_store_save(p->metastore, checkpoints, count);
}

static int
drop_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition)
{
    struct process *p = context;
    struct metastore_checkpoint entry = {.partition = partition};
    memcpy(entry.topic_id, topic_id, STORAGE_ID_BYTES);
    return metastore_checkpoints_save(p->metastore, &entry, 1);
}

static void
wake_maintenance(void *context)
{
    worker_wake(((struct process *)context)->maintenance);
}

static void
wake_flusher(void *context)
{
    worker_wake(((struct process *)context)->checkpointer);
}

static void
wake_deleter(void *context)
{
    worker_wake(((struct process *)context)->deleter);
}

static void
wake_cleaner(void *context)
{
    worker_wake(((struct process *)context)->cleaner);
}

static void
run_cleaner(void *context)
{
    while (log_manager_compact(((struct process *)context)->manager))
        continue;
}

static void
start_background_flushes(void *context)
{
    (void)log_manager_flush(((struct process *)context)->manager);
}

static void
run_deleter(void *context)
{
    struct process *p = context;
    int64_t retry_ms;
    (void)log_manager_empty_trash(p->manager, &retry_ms);
    if (retry_ms >= 0)
        worker_wake_in(p->deleter, retry_ms);
}

static void
run_maintenance(void *context)
{
    struct process *p = context;
    bool all = sim_now() - p->last_full_pass_ms >= MAINTENANCE_TICK_MS;
    if (all) {
        p->last_full_pass_ms = sim_now();
        struct wall_range wall;
        bool is_known = controller_wall_time(&p->controller, &clock_source_system, &wall);
        clock_monitor_poll(&p->clock_monitor, is_known ? &wall : NULL);
    }

    if (log_manager_maintain(p->manager, all) > 0)
        worker_wake_in(p->maintenance, MAINTENANCE_RETRY_MS);
    if (all)
        (void)metastore_backup(p->metastore);
}

static struct worker *
start_worker(struct process *p, const char *name, void (*tick)(void *context), int64_t tick_ms)
{
    struct worker *worker;
    const struct worker_options options = {
        .name = name, .tick = tick, .tick_ms = tick_ms, .context = p, .jobs_max = JOBS_MAX};
    MUST(worker_start(&options, &worker) == 0);
    return worker;
}

static int
open_storage(struct process *p)
{
    char meta_dir[sizeof p->data_dir + 8];
    snprintf(p->data_dir, sizeof p->data_dir, "%s/data", sim_host_current()->dir);
    snprintf(meta_dir, sizeof meta_dir, "%s/meta", p->data_dir);

    /* Few threads, so that flushes also wait for one. */
    const struct worker_options flusher = {
        .name = "flusher", .jobs_max = JOBS_MAX, .threads_max = 4};
    MUST(worker_start(&flusher, &p->flusher) == 0);
    p->checkpointer = start_worker(p, "checkpointer", start_background_flushes, 0);
    p->deleter = start_worker(p, "deleter", run_deleter, 0);
    p->maintenance = start_worker(p, "maintenance", run_maintenance, MAINTENANCE_TICK_MS);
    p->cleaner = start_worker(p, "cleaner", run_cleaner, 0);

    const struct log_manager_options manager = {.data_dir = p->data_dir,
        .checkpoints = {load_checkpoint, save_checkpoints, drop_checkpoint, p},
        .flusher = p->flusher,
        .wake_maintenance = wake_maintenance,
        .wake_flusher = wake_flusher,
        .wake_deleter = wake_deleter,
        .wake_cleaner = wake_cleaner,
        .context = p,
        .clock = clock_monitor_age_clock(&p->clock_monitor),
        .append_lock_timeout_ms = settings_int(&p->settings, BROKER_APPEND_LOCK_TIMEOUT_MS)};
    const struct metastore_options metastore = {
        .dir = meta_dir, .map_bytes = 16 << 20, .node_id = 1};

    int rc = clock_monitor_init(&p->clock_monitor, p->data_dir);
    if (rc == 0)
        rc = log_manager_open(&manager, &p->manager);
    return rc < 0 ? rc : metastore_open(&metastore, &p->metastore);
}

/* ---- starting and stopping ------------------------------------------------------------------- */

static void
apply_settings(void *context, const struct metadata_delta *delta)
{
    struct process *p = context;
    const struct settings *settings = &p->controller.image.settings;
    if (delta && delta->type != METADATA_BROKER_ALTER && delta->type != METADATA_SNAPSHOT)
        return;

    struct maintenance_config config = maintenance_config_from_settings(settings);
    worker_tick_every(p->checkpointer, settings_int(settings, BROKER_FLUSH_INTERVAL_MS));
    log_manager_configure(p->manager, &config);
}

/** Gives a broker that has just joined the members, as the response to its join does. */
static void
set_first_peers(struct transport *transport)
{
    const struct metadata_image *image = sim_metadata();
    struct transport_peer peers[NODES];
    for (size_t i = 0; i < image->node_count; i++) {
        peers[i] = (struct transport_peer){.node = image->nodes[i].id};
        memcpy(peers[i].key, image->nodes[i].addresses.key, PEER_KEY_BYTES);
    }
    MUST(transport_set_peers(transport, sim_metadata_index(), peers, image->node_count) == 0);
}

static int
open_controller(struct process *p, const struct sim_identity *identity)
{
    struct controller *controller = &p->controller;
    int32_t node = sim_host_current()->node;
    struct uuid boot;
    int rc = controller_open(controller, p->metastore, &p->settings);
    if (rc < 0)
        return rc;

    /* The first broker to start founds the cluster. Any other that has an id of its own joins. */
    const char *own_id = metastore_identity(p->metastore)->cluster_id;
    if (cluster_id[0] == '\0') {
        memcpy(cluster_id, own_id, sizeof cluster_id);
        sim_metadata_init(controller);
    }

    sim_host_boot_id(sim_host_current(), boot.b);
    controller_set_boot(controller, &boot);
    if (strcmp(own_id, cluster_id) != 0 &&
        (rc = controller_join(controller, cluster_id, node, identity->raft_id)) < 0)
        return rc;

    p->listener = (struct controller_listener){.changed = apply_settings, .context = p};
    controller_listen(controller, &p->listener);

    p->transport = sim_transport_new(identity->addresses.key);
    if (!image_find_node(&controller->image, node))
        set_first_peers(p->transport);
    controller_set_transport(controller, p->transport);
    return 0;
}

/* The event loop runs in every step. */
static void
ignore_deadline(void *context, int64_t deadline_ms)
{
    (void)context, (void)deadline_ms;
}

static void
on_consensus_failure(void *context, int rc)
{
    struct service *service = context;
    SIM_TRACE("node %d exits: %s", sim_host_current()->node, err_text());
    bool is_bad_host = sim_host_current()->node == cluster.bad_host;
    SIM_MUST(rc == -BUS_ERR_INVALID_CONFIG || sim_host_current()->is_dying || is_bad_host,
        "node %d cannot continue: %s", sim_host_current()->node, err_text());

    snprintf(service->exit_message, sizeof service->exit_message, "%s", err_text());
    service->is_revoked = rc == -BUS_ERR_INVALID_CONFIG || !is_bad_host;
    service->down_ms = RESTART_MS;
    service->process->phase = PHASE_EXITING;
}

/* The name of a user is its uid. */
static bool
find_uid(void *context, const char *name, int64_t since_ms, uint32_t *uid)
{
    (void)context, (void)since_ms;
    *uid = (uint32_t)strtoul(name, NULL, 10);
    return *uid != 0;
}

static bool
find_no_gid(void *context, const char *name, int64_t since_ms, uint32_t *gid)
{
    (void)context, (void)name, (void)since_ms, (void)gid;
    return false;
}

static int
open_process(struct service *service)
{
    static const char *const roles[] = {"replica,voter", "voter", "replica", ""};
    static const struct user_resolver names = {.uid_of = find_uid, .gid_of = find_no_gid};
    static const struct api_daemon_ops ops;
    struct process *p = service->process;
    const struct node_addresses *addresses = &service->identity.addresses;

    settings_init(&p->settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    MUST(settings_set_named(&p->settings, "node.roles", roles[addresses->omitted_roles]) == 0);

    /* A local setting changes the metadata only through the log, once all brokers have it.
     * Health reports files that differ, so they would be a second fault beside a bad host. */
    if (sim_host_current()->node % 2 == 0 && !cluster.has_one_bad_host)
        MUST(settings_set_named(&p->settings, "min.insync.replicas", "1") == 0);

    /* Few runs last as long as the default interval. A bad host's faults aim below a checkpoint. */
    if (cluster.has_one_bad_host || cluster.session_ms % 3 != 0)
        MUST(settings_set(&p->settings, BROKER_CHECKPOINT_INTERVAL_MS, "0") == 0);

    int rc = open_storage(p);
    if (rc == 0)
        rc = open_controller(p, &service->identity);
    if (rc < 0)
        return rc;

    const struct broker_options options = {.arm = ignore_deadline,
        .flusher = p->flusher,
        .checkpointer = p->checkpointer,
        .saver = p->flusher,
        .deleter = p->deleter,
        .api = {.ops = &ops,
            .context = p,
            .wake_maintenance = wake_maintenance,
            .controller = &p->controller,
            .manager = p->manager,
            .clock = &clock_source_system,
            .validator = worker_inline(),
            .auth_worker = worker_inline(),
            .names = &names,
            .version = "",
            .data_dir = p->data_dir}};
    if ((rc = broker_open(&p->broker, &options)) < 0)
        return rc;

    api_reauthorize(p->broker.api);
    apply_settings(p, NULL);
    wake_deleter(p);
    controller_register(&p->controller, addresses);
    return controller_start_thread(&p->controller, on_consensus_failure, service);
}

static void
close_session(struct process *p, struct sim_session *session)
{
    api_session_closed(p->broker.api, &session->session);
    DL_DELETE(p->sessions, session);
    session->node = 0;
}

static void
close_process(struct process *p)
{
    enum sim_context previous = sim_set_context(CONTEXT_EXEMPT);
    while (p->sessions)
        close_session(p, p->sessions);

    if (p->broker.api && !sim_host_current()->is_dying)
        (void)log_manager_final_flush(p->manager, 1000);
    broker_close(&p->broker);

    worker_join(p->maintenance);
    worker_join(p->deleter);
    worker_join(p->checkpointer);
    worker_join(p->flusher);

    transport_free(&p->transport);
    controller_close(&p->controller);
    metastore_close(&p->metastore);
    log_manager_close(&p->manager);
    clock_monitor_fini(&p->clock_monitor);

    worker_stop(&p->cleaner);
    worker_stop(&p->maintenance);
    worker_stop(&p->deleter);
    worker_stop(&p->checkpointer);
    worker_stop(&p->flusher);

    settings_fini(&p->settings);
    free(p);
    sim_set_context(previous);
}

struct broker *
sim_broker_enter(int32_t node)
{
    MUST(!sim_host_current());
    sim_host_set_current(sim_host(node));
    return sim_broker(node);
}

void
sim_broker_leave(void)
{
    struct sim_host *host = sim_host_current();
    struct service *service = &services[host->node];
    struct process *p = service->process;

    /* The time that the calls have spent on the disk becomes a stall of the event loop. */
    if (p && host->io_ms > 0)
        sim_broker_stall(host->node, sim_now() + host->io_ms);

    if (p && (host->is_dying || p->phase == PHASE_EXITING)) {
        close_process(p);
        SIM_TRACE("node %d has %s", host->node, host->is_dying ? "crashed" : "stopped");
        service->process = NULL;
        service->start_ms = sim_now() + service->down_ms;
        host->paused_until_ms = 0;
    }

    host->io_ms = 0;
    sim_host_set_current(NULL);
    if (!host->is_dying)
        return;

    /* The process has crashed. Undo what it wrote after the capture, and apply what this kind of
     * crash destroys. */
    sim_disk_set_fault(host, DISK_CRASHES, 0);
    if (service->crash == CRASH_POWER_LOSS || service->crash == CRASH_SAME_BOOT) {
        sim_disk_restore_after_power_loss(host);
        host->is_powered = false;
        host->boots += service->crash != CRASH_SAME_BOOT;
    } else {
        sim_disk_restore(host);
    }

    if (service->crash == CRASH_NEW_SHM)
        sim_disk_remove_shm(host);
    host->client_epoch += service->crash != CRASH_KILL;
}

static void
start(int32_t node)
{
    struct service *service = &services[node];
    struct sim_host *host = sim_host(node);
    SIM_TRACE("node %d starts", node);
    MUST((service->process = calloc(1, sizeof *service->process)));
    service->starts++;

    if (!host->is_powered)
        host->booted_ms = sim_now();
    host->is_powered = true;

    sim_broker_enter(node);
    enum sim_context previous = sim_set_context(CONTEXT_EXEMPT);
    int rc = open_process(service);
    sim_set_context(previous);

    if (rc < 0) {
        SIM_TRACE("node %d cannot start: %s", node, err_text());
        SIM_MUST(sim_disk_is_failing(host) || host->is_dying || node == cluster.bad_host,
            "node %d cannot start: %s", node, err_text());
        snprintf(service->exit_message, sizeof service->exit_message, "%s", err_text());
        service->process->phase = PHASE_EXITING;
        service->down_ms = node == cluster.bad_host ? RESTART_MS : START_RETRY_MS;
    }
    sim_broker_leave();
}

static void
continue_stopping(struct process *p)
{
    bool is_late = sim_now() >= p->phase_deadline_ms;
    if (p->phase == PHASE_LEAVING && (is_late || controller_has_left(&p->controller))) {
        p->phase = PHASE_EXITING;
    } else if (p->phase == PHASE_HANDING_OVER &&
               (is_late || replication_is_handed_over(p->broker.replication))) {
        p->phase = PHASE_LEAVING;
        p->phase_deadline_ms = sim_now() + LEAVE_TIMEOUT_MS;
        controller_leave(&p->controller);
    }
}

void
sim_broker_step(int32_t node)
{
    struct service *service = &services[node];
    if (!service->process && service->identity.raft_id != 0 && !service->is_revoked &&
        !sim_fault_lasts(service->start_ms))
        start(node);

    if (!service->process || sim_fault_lasts(sim_host(node)->paused_until_ms))
        return;

    struct broker *broker = sim_broker_enter(node);
    sim_network_step();
    sim_threads_step();
    if (sim_broker_is_serving(node)) {
        task_queue_run(broker->tasks);
        continue_stopping(service->process);
    }
    sim_broker_leave();
}

void
sim_brokers_close(void)
{
    for (int32_t node = 1; node <= cluster.size; node++) {
        if (sim_broker_enter(node))
            services[node].process->phase = PHASE_EXITING;
        sim_broker_leave();
    }
}

/* ---- the state of a host --------------------------------------------------------------------- */

void
sim_broker_install(int32_t node, const struct sim_identity *identity)
{
    MUST(services[node].identity.raft_id == 0);
    services[node] = (struct service){.identity = *identity, .starts = services[node].starts};
    sim_metadata_observe(node, identity->raft_id);
}

const struct sim_identity *
sim_broker_identity(int32_t node)
{
    return &services[node].identity;
}

struct broker *
sim_broker(int32_t node)
{
    return services[node].process ? &services[node].process->broker : NULL;
}

int32_t
sim_broker_starts(int32_t node)
{
    return services[node].starts;
}

const char *
sim_broker_exit_message(int32_t node)
{
    return services[node].exit_message;
}

bool
sim_broker_is_serving(int32_t node)
{
    const struct process *p = services[node].process;
    return p && !sim_fault_lasts(p->stalled_until_ms) &&
           !sim_fault_lasts(sim_host(node)->paused_until_ms);
}

bool
sim_broker_is_stopping(int32_t node)
{
    return services[node].process && services[node].process->phase != PHASE_RUNNING;
}

/* ---- faults ---------------------------------------------------------------------------------- */

void
sim_broker_crash(int32_t node, enum sim_crash crash, int64_t down_ms)
{
    /* A kill needs a process. The other crashes also strike a host on which busd is down. */
    if (crash == CRASH_KILL ? !sim_broker(node) : !sim_host(node)->is_powered)
        return;

    services[node].crash = crash;
    services[node].down_ms = down_ms;
    sim_disk_capture(sim_host(node));
    /* sim_broker_leave() ends the process of a dying host. */
    sim_broker_enter(node);
    sim_broker_leave();
}

void
sim_broker_start_now(int32_t node)
{
    services[node].start_ms = sim_now();
}

void
sim_broker_crash_in_flush(int32_t node, enum sim_crash crash, int64_t down_ms)
{
    services[node].crash = crash;
    services[node].down_ms = down_ms;
    sim_disk_set_fault(sim_host(node), DISK_CRASHES, sim_now() + down_ms);
}

void
sim_broker_wipe(int32_t node)
{
    sim_broker_crash(node, CRASH_POWER_LOSS, 0);
    sim_disk_wipe(sim_host(node));
    services[node].identity = (struct sim_identity){0};
}

void
sim_broker_terminate(int32_t node, int64_t down_ms)
{
    struct process *p = services[node].process;
    if (!sim_broker_is_serving(node) || p->phase != PHASE_RUNNING)
        return;

    services[node].down_ms = down_ms;
    sim_broker_enter(node);
    p->phase = p->controller.image.node_count > 1 ? PHASE_HANDING_OVER : PHASE_EXITING;
    p->phase_deadline_ms = sim_now() + HANDOVER_TIMEOUT_MS;
    replication_hand_over(p->broker.replication);
    sim_broker_leave();
}

void
sim_broker_stall(int32_t node, int64_t until_ms)
{
    struct process *p = services[node].process;
    if (p && until_ms > p->stalled_until_ms)
        p->stalled_until_ms = until_ms;
}

/* ---- sessions -------------------------------------------------------------------------------- */

void
sim_session_open(struct sim_session *session, int32_t node, const struct session_ops *ops)
{
    MUST(session->node == 0 && sim_broker(node));
    session->node = node;
    resource_limit_init(&session->limits, "the client", NULL);
    session->session = (struct session){.ops = ops,
        .listener_kind = API_LISTENER_UNIX,
        .same_pid_namespace = true,
        .limits = &session->limits,
        .uid = session->uid,
        .name = "a simulated client",
        .address = "",
        .principal = "User:root",
        .account = "User:root",
        .authenticated = true};
    if (session->uid != 0) {
        struct session *s = &session->session;
        snprintf(s->principal, sizeof s->principal, "User:%u", session->uid);
        snprintf(s->account, sizeof s->account, "User:%u", session->uid);
    }

    api_session_opened(sim_broker(node)->api, &session->session);
    DL_APPEND(services[node].process->sessions, session);
}

void
sim_session_close(struct sim_session *session)
{
    if (session->node == 0)
        return;
    sim_broker_enter(session->node);
    close_session(services[session->node].process, session);
    sim_broker_leave();
}
