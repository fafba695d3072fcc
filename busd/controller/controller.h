/* SPDX-License-Identifier: Apache-2.0
 * The controller component: this broker's access to the cluster metadata. It proposes records to
 * the metadata log, applies the committed ones to the image, and notifies its listeners.
 *
 * Thread: event loop.
 */
#ifndef CONTROLLER_CONTROLLER_H
#define CONTROLLER_CONTROLLER_H

#include "controller/history.h"
#include "controller/image_store.h"
#include "metadata/image.h"
#include "raft/quorum.h"
#include "runtime/task.h"

struct clock_source;
struct consensus;
struct proposal;
struct raft_store;
struct transport;
struct wall_range;
struct worker;

/** A subscriber to committed changes. */
struct controller_listener {
    void (*changed)(void *context, const struct metadata_delta *delta);
    void *context;
    struct controller_listener *next; /* set by controller_listen() */
    /** Optional. Allocates what `changed` needs for a TOPIC_DELETE. Returns 0 or NO_MEMORY. */
    int (*prepare_deletion)(void *context, const struct topic_image *topic);
};

struct controller {
    struct metastore *metastore; /* borrowed */
    struct metadata_image image; /* modified only by the controller */
    struct controller_listener *listeners;
    int64_t applied_index;          /* of the last entry of the metadata log that is in the image */
    struct wait_list apply_waiters; /* woken after entries were applied */
    /* Woken when an expired lease is renewed, and when the broker becomes registered. */
    struct wait_list lease_waiters;
    struct transport *transport; /* borrowed; NULL without a cluster.listener */
    struct history history;      /* of the records that were applied */

    /* Private. */
    const struct settings *static_settings;
    struct image_store store;
    struct worker *saver;  /* borrowed; saves the image; NULL: the event loop does */
    int64_t save_retry_ms; /* after a failure, no attempt starts before this time */
    bool is_boot_unsaved;  /* no save has succeeded since controller_set_boot() needed one */
    struct raft_store *raft_store;
    struct consensus *consensus;
    const struct clock_source *clock; /* NULL while it is not started */
    struct task task;
    void (*on_failure)(void *context, int rc);
    void *failure_context;
    struct quorum_item *items; /* delivered and not yet applied */
    bool is_applying;
    struct proposal *proposals; /* in order */
    int64_t last_sequence;
    struct registration {
        struct node_addresses addresses;
        bool is_wanted, is_pending, is_done;
        int64_t retry_ms; /* 0 unless the last attempt failed */
    } registration;
    bool is_leaving;
    struct fault_report report;     /* see controller_report_faults() */
    struct blocked_brokers blocked; /* see controller_report_blocked() */
};

/**
 * Loads the image from `metastore`, opens the metadata log next to it, and applies the entries that
 * are known to be committed. A single broker that has no log gets a new one. For `static_settings`
 * see image_init(). Borrows both. The controller must not be moved afterwards. Returns 0 or a
 * negative error. Blocks on disk I/O.
 */
int controller_open(struct controller *controller, struct metastore *metastore,
    const struct settings *static_settings);

/** Closes the log and frees the image. Does nothing if it is closed. Blocks on disk I/O. */
void controller_close(struct controller *controller);

/** Notifies the listeners, and later the cluster, that the static settings have been reloaded. */
void controller_reload(struct controller *controller);

/** Returns true if the cluster has other brokers than this one, or this one has just joined it. */
bool controller_is_member(const struct controller *controller);

/**
 * Durably turns a single broker without topics into a standby of a cluster, before the controller
 * is started. The image is then empty until a snapshot arrives. Returns 0, or a negative error
 * after which the controller can only be closed. Blocks on disk I/O.
 */
int controller_join(
    struct controller *controller, const char *cluster_id, int32_t node, int64_t raft_id);

/**
 * Sets the transport, which is borrowed until controller_stop(), before the controller is started.
 * The controller keeps its peers and its timeout equal to those in the image.
 */
void controller_set_transport(struct controller *controller, struct transport *transport);

/** Starts to apply entries in a task. Borrows both arguments. Returns 0 or a negative error. */
int controller_start(
    struct controller *controller, struct task_queue *tasks, const struct clock_source *clock);

/** Has `saver` save the image, until controller_stop(). Call it after controller_start(). */
void controller_set_saver(struct controller *controller, struct worker *saver);

/**
 * Moves Raft from that task to a thread of its own, and connects it to the transport. `on_failure`
 * is called, with err_text() set, for an entry that can never be applied when this broker's key
 * is revoked, and after a rollback (enum rollback); busd must then stop. Returns 0 or a negative
 * error.
 */
int controller_start_thread(
    struct controller *controller, void (*on_failure)(void *context, int rc), void *context);

/** Stops the thread and the task, and cancels all proposals. Accepts one that was not started. */
void controller_stop(struct controller *controller);

/** Adds a listener, borrowed until controller_close(). Listeners run in the order of addition. */
void controller_listen(struct controller *controller, struct controller_listener *listener);

/* ---- proposals ------------------------------------------------------------------------------- */

/**
 * Validates a record without applying it, for requests with validate_only. Returns what
 * image_prepare() returns.
 */
int controller_check(struct controller *controller, const struct metadata_record *record);

/**
 * Receives the outcome of a proposal, never inside controller_propose(). With 0, this broker has
 * applied the record, the listeners have run, and `delta` is its effect. Otherwise `delta` is NULL
 * and err_text() is set. After an error of image_prepare() or of the disk nothing has changed;
 * after REQUEST_TIMED_OUT the outcome is unknown.
 */
typedef void proposal_callback(void *context, int rc, const struct metadata_delta *delta);

/**
 * Starts replicating a record, which is borrowed for the call, with the limit from this broker's
 * settings. It is not validated, since earlier proposals may be pending; call controller_check()
 * first to fail early. The proposals of one broker are applied in the order of the calls, each at
 * most once. A deadline of -1 means none. `done` and `handle` may be NULL; the handle is valid
 * until `done` runs. Returns 0, or else an encoding error, DISK_FULL or NO_MEMORY, and then `done`
 * is not called.
 */
int controller_propose(struct controller *controller, const struct metadata_record *record,
    int64_t deadline_mono_ms, proposal_callback *done, void *context, struct proposal **handle);

/** Cancels the callback, not the change. Sets `*handle`, which may be NULL already, to NULL. */
void controller_cancel(struct proposal **handle);

/**
 * Validates and proposes a record, and returns its outcome. Meant for a single broker; a listener
 * or a callback must not call it. Blocks, and applies other entries meanwhile.
 */
int controller_propose_and_wait(
    struct controller *controller, const struct metadata_record *record);

/* ---- deleted topics -------------------------------------------------------------------------- */

/**
 * Calls `each` for every pending deletion, to resume them at start-up. Deleting a topic adds one
 * and controller_finish_deletion() removes it. Stops at the first error and returns it.
 */
int controller_each_deletion(struct controller *controller,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context);

/**
 * Returns false until the saver has tried to save the image as of `index`. Files must not be
 * deleted earlier, or a restart could find their topic without them.
 */
bool controller_has_saved(const struct controller *controller, int64_t index);

/**
 * Records that the files of a deleted topic are durably deleted. Returns 0 or an error of
 * metastore_commit(). Thread: any. Blocks on disk I/O.
 */
int controller_finish_deletion(struct controller *controller, const struct uuid *id);

/* ---- this broker ----------------------------------------------------------------------------- */

/** Returns the id of this node. */
int32_t controller_node_id(const struct controller *controller);

/**
 * Counts a reboot if `boot` is not the machine's last boot id, which raises image_leader_epoch().
 * If the count cannot be stored, that is logged and retried. Blocks on disk I/O.
 */
void controller_set_boot(struct controller *controller, const struct uuid *boot);

/**
 * Returns 0 if this boot is stored, and otherwise KAFKA_STORAGE_ERROR. Until then, the next boot
 * would get the same image_leader_epoch(), so no client may use that epoch. Blocks: no.
 */
int controller_check_boot_saved(const struct controller *controller);

/** Returns the bits of enum node_role that this broker's node.roles lacks. */
uint8_t controller_omitted_roles(const struct controller *controller);

/**
 * Returns INVALID_CONFIG, with the reason and the hint, if the image or another broker says that
 * this one is no longer a member, and otherwise 0.
 */
int controller_check_revoked(const struct controller *controller);

/** Registers this start of the broker, with its roles and the addresses of its open listeners. */
void controller_register(struct controller *controller, const struct node_addresses *addresses);

/**
 * Returns true once the registration of this start has been applied, or if none was needed. Until
 * then the broker neither leads nor follows a replicated partition.
 */
bool controller_is_registered(const struct controller *controller);

/**
 * Returns the monotonic time until which this broker may lead replicated partitions: no controller
 * replaces it for silence before then (raft/lease.c). It is 0 before the first lease, and INT64_MAX
 * in a cluster of one.
 */
int64_t controller_lease_ms(const struct controller *controller);

/**
 * Returns the monotonic time at which this broker sent the last heartbeat that the controller
 * answered. The image has all changes that were committed before then. It is INT64_MAX in a cluster
 * of one.
 */
int64_t controller_answered_ms(const struct controller *controller);

/**
 * Sets *wall to the wall-clock time of the cluster, which one wrong clock cannot falsify; see enum
 * wall_source. Returns false, and uses the local wall clock, while no other broker of a cluster is
 * heard. Thread: any that may read `clock`, which must be the clock of the controller.
 */
bool controller_wall_time(
    const struct controller *controller, const struct clock_source *clock, struct wall_range *wall);

/**
 * Counts a recovery that may have truncated an unreplicated log, which raises image_leader_epoch().
 * Returns 0 once the count is durable, or a negative error without counting. Blocks on disk I/O.
 */
int controller_count_restart(struct controller *controller);

/** Sets what the heartbeats say about this broker's faults. Copies `report`. */
void controller_report_faults(struct controller *controller, const struct fault_report *report);

/** Sets the member `blocked` of that report, which has another source. Copies `blocked`. */
void controller_report_blocked(
    struct controller *controller, const struct blocked_brokers *blocked);

/**
 * Begins a graceful stop, after the handover of partitions: has this broker fenced, and gives up
 * the Raft leadership, and also the vote if there are two voters.
 */
void controller_leave(struct controller *controller);

/** Returns true once controller_leave() has taken effect, or cannot for lack of a quorum. */
bool controller_has_left(const struct controller *controller);

/**
 * Fills in the status, with one member for each node of the image. The fault of a member is the one
 * in the image, unless this broker has confirmed another.
 */
void controller_status(const struct controller *controller, struct quorum_status *status);

/**
 * Begins the recovery from the permanent loss of the brokers in `lost`; see quorum_recover(). It
 * has succeeded when the image has them as lost.
 */
void controller_recover(struct controller *controller, const int32_t *lost, size_t count);

/** Generates a random, nonzero id. Returns 0 or a system error. */
int controller_new_id(struct uuid *id);

#endif
