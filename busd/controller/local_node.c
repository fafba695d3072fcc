/* SPDX-License-Identifier: Apache-2.0
 * This broker as a node of the cluster: its reboots, registration, lease and departure.
 *
 * A reboot may lose the unflushed end of each log, so it must start new leader epochs. It is first
 * counted in the local metastore, which suffices for unreplicated partitions and needs no quorum.
 * The registration then brings the count and the addresses into the metadata log. Until that is
 * applied, the broker neither leads nor follows a replicated partition.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "controller/controller_internal.h"
#include "controller/version.h"
#include "metadata/shared_static.h"
#include "metastore/metastore.h"
#include "raft/consensus.h"
#include "runtime/clock_source.h"
#include "transport/transport.h"

#include <stdio.h>
#include <string.h>

enum { BLOCKED_MS = 5000 }; /* a consensus thread that has not run for this long awaits the disk */
enum { REGISTER_RETRY_MS = 500 };

int32_t
controller_node_id(const struct controller *controller)
{
    return metastore_identity(controller->metastore)->node_id;
}

static const struct node_info *
find_self(const struct controller *controller)
{
    return image_find_node(&controller->image, controller_node_id(controller));
}

/* ---- reboots and registration ---------------------------------------------------------------- */

/**
 * Raises the local count of reboots to the registered one. It can be lower if the metastore was
 * restored from its backup.
 */
static void
adopt_registered_boots(struct controller *controller)
{
    const struct node_info *node = find_self(controller);
    if (node && controller->image.local_boots < node->boots)
        controller->image.local_boots = node->boots;
}

static int
count_boot(struct controller *controller)
{
    adopt_registered_boots(controller);
    if (controller->image.local_boots < CLUSTER_BOOTS_MAX)
        controller->image.local_boots++;
    controller_wake(controller); /* to register the new count */
    return controller_save(controller);
}

int
controller_count_restart(struct controller *controller)
{
    int32_t boots = controller->image.local_boots;
    int rc = count_boot(controller);

    /* The caller tries again after a failure. If the count stayed raised, each attempt would be
     * registered, and would raise the leader epochs again. */
    if (rc < 0)
        controller->image.local_boots = boots;
    return rc;
}

void
controller_set_boot(struct controller *controller, const struct uuid *boot)
{
    static const struct uuid unknown;
    struct uuid last = controller->image.local_boot;
    controller->image.local_boot = *boot;

    /* The first start is no reboot, but its id must be stored for the next one to be recognized. */
    if (uuid_equal(&last, &unknown))
        controller->is_boot_unsaved = controller_save(controller) < 0;
    else if (!uuid_equal(&last, boot))
        controller->is_boot_unsaved = count_boot(controller) < 0;
}

int
controller_check_boot_saved(const struct controller *controller)
{
    if (!controller->is_boot_unsaved || controller->store.failure == 0)
        return 0;
    return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
        "cannot start a new leader epoch after the reboot, because the metadata cannot be saved: "
        "check the disk and the busd log");
}

/* Returns true if the image has this boot and these addresses, so that no record is needed. */
static bool
is_current(const struct controller *controller, const struct node_info *node,
    const struct node_addresses *b)
{
    const struct node_addresses *a = &node->addresses;
    bool has_same_boot = uuid_equal(&node->boot, &controller->image.local_boot) &&
                         node->boots == controller->image.local_boots;
    bool has_same_key = memcmp(a->key, b->key, sizeof a->key) == 0;
    bool has_same_listeners = strcmp(a->host, b->host) == 0 && a->port == b->port &&
                              strcmp(a->listeners, b->listeners) == 0;
    bool has_same_placement = strcmp(a->rack, b->rack) == 0 && a->omitted_roles == b->omitted_roles;

    return has_same_boot && has_same_key && has_same_listeners && has_same_placement;
}

static void
on_registered(void *context, int rc, const struct metadata_delta *delta)
{
    struct controller *controller = context;
    struct registration *registration = &controller->registration;
    (void)delta;
    MUST(registration->is_pending);
    /* Log only the first failure of a series. */
    if (rc < 0 && rc != -BUS_ERR_REQUEST_TIMED_OUT && registration->retry_ms == 0)
        trace(TRACE_WARNING, "cannot register this broker, will retry: %s", err_text());

    registration->is_pending = false;
    registration->retry_ms = rc < 0 ? controller_now_ms(controller) + REGISTER_RETRY_MS : 0;
}

/** Proposes a record as a part of the registration. Returns like local_node_register(). */
static int64_t
propose(struct controller *controller, const struct metadata_record *record)
{
    struct registration *registration = &controller->registration;
    if (controller_now_ms(controller) < registration->retry_ms)
        return registration->retry_ms;

    MUST(registration->is_wanted && !registration->is_pending);
    registration->is_pending = true;
    int rc = controller_propose(controller, record, -1, on_registered, controller, NULL);
    if (rc < 0)
        on_registered(controller, rc, NULL);
    return rc < 0 ? registration->retry_ms : INT64_MAX;
}

/** Reports the shared settings of the file if the image needs them. Returns like propose(). */
static int64_t
report_static_settings(struct controller *controller)
{
    if (!shared_static_needs_report(&controller->image))
        return INT64_MAX;

    struct static_report storage;
    struct metadata_record record = {.type = METADATA_BROKER_ALTER,
        .node = controller_node_id(controller),
        .broker.layer = LAYER_STATIC};
    shared_static_fill_record(&controller->image, &storage, &record);
    return propose(controller, &record);
}

void
controller_reload(struct controller *controller)
{
    struct metadata_delta delta = {.type = METADATA_BROKER_ALTER, .image = &controller->image};
    for (struct controller_listener *at = controller->listeners; at; at = at->next)
        at->changed(at->context, &delta);
    controller_wake(controller);
}

/**
 * Returns true if the roles in the image apply. One start without the option must not turn a laptop
 * into a voter with replicas. A node with another key is the broker that this one replaces.
 */
static bool
keeps_stored_roles(const struct controller *controller, const struct node_info *node)
{
    const uint8_t *key = controller->registration.addresses.key;
    return controller_is_member(controller) &&
           settings_source(&controller->image.settings, BROKER_NODE_ROLES) ==
               SETTING_FROM_DEFAULT &&
           memcmp(node->addresses.key, key, sizeof node->addresses.key) == 0;
}

int64_t
local_node_register(struct controller *controller)
{
    struct registration *registration = &controller->registration;
    const struct node_info *node = find_self(controller);
    if (!node || !registration->is_wanted || registration->is_pending)
        return INT64_MAX;

    adopt_registered_boots(controller);

    /* Each call proposes at most one record. A single broker first raises metadata.version, since
     * no other broker has to understand its records. */
    int32_t version = version_max(&controller->image);
    if (!controller_is_member(controller) && controller->image.version < version)
        return propose(controller,
            &(struct metadata_record){.type = METADATA_UPGRADE, .upgrade.version = version});

    struct node_addresses addresses = registration->addresses;
    if (keeps_stored_roles(controller, node))
        addresses.omitted_roles = node->addresses.omitted_roles;

    if (is_current(controller, node, &addresses)) {
        if (!registration->is_done)
            wait_list_wake(&controller->lease_waiters);
        registration->is_done = true;
        return report_static_settings(controller);
    }

    const struct metadata_record record = {.type = METADATA_NODE_REGISTER,
        .node = node->id,
        .id = controller->image.local_boot,
        .registration.boots = controller->image.local_boots,
        .addresses = &addresses};
    return propose(controller, &record);
}

uint8_t
controller_omitted_roles(const struct controller *controller)
{
    const struct settings *settings = &controller->image.settings;
    return (settings_list_has(settings, BROKER_NODE_ROLES, "replica") ? 0 : NODE_ROLE_REPLICA) |
           (settings_list_has(settings, BROKER_NODE_ROLES, "voter") ? 0 : NODE_ROLE_VOTER);
}

void
controller_register(struct controller *controller, const struct node_addresses *addresses)
{
    controller->registration.addresses = *addresses;
    snprintf(controller->registration.addresses.rack, sizeof addresses->rack, "%s",
        settings_text(&controller->image.settings, BROKER_BROKER_RACK));
    controller->registration.addresses.omitted_roles = controller_omitted_roles(controller);
    controller->registration.is_wanted = true;
    controller_wake(controller);
}

/** Returns true if no other broker can take over from this one. */
static bool
is_alone(const struct controller *controller)
{
    return !controller->transport || !controller_is_member(controller);
}

bool
controller_is_registered(const struct controller *controller)
{
    return !controller->transport || controller->registration.is_done;
}

/* ---- the end of the membership --------------------------------------------------------------- */

const char *
local_node_explain_revocation(enum revocation_cause cause)
{
    if (cause == REVOKED_BY_REMOVAL)
        return "it has been removed from the cluster";
    if (cause == REVOKED_BY_REPLACEMENT)
        return "another broker has replaced it";
    return "an operator has given it up as lost, with --force";
}

int
controller_check_revoked(const struct controller *controller)
{
    const struct admission *admission = &controller->image.admission;
    char reason[ERR_TEXT_BYTES_MAX] = "";
    for (int32_t i = 0; i < admission->revocation_count; i++)
        if (admission->revocations[i].raft_id == controller->store.raft_id)
            snprintf(reason, sizeof reason, "%s",
                local_node_explain_revocation(admission->revocations[i].cause));

    /* A broker that was down during its removal never gets that record. It learns of the removal
     * only when another broker rejects its Hello. */
    if (controller->transport && transport_check_revoked(controller->transport) < 0)
        err_save(reason, sizeof reason);

    if (reason[0] == '\0')
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "broker %d cannot run any more: %.200s, and its key is revoked. To use this host again, "
        "start busd with an empty data directory",
        controller_node_id(controller), reason);
}

int
local_node_check_rollback(const struct controller *controller)
{
    struct quorum_status status;
    consensus_get_status(controller->consensus, &status);
    if (status.rollback == ROLLBACK_NONE)
        return 0;

    int32_t node = controller_node_id(controller);
    return err_set(BUS_ERR_INVALID_CONFIG,
        "broker %d cannot run any more: %s, and join with a token from `" BUSCTL
        " cluster invite --replace %d`",
        node,
        status.rollback == ROLLBACK_OWN
            ? "it was rolled back to a snapshot or an older copy of its data directory, and has "
              "forgotten votes and records that the other brokers rely on. Empty the data "
              "directory"
            : "it has metadata that the other brokers have lost, because one of them was rolled "
              "back while this one was down. Move the data directory aside, since it may have the "
              "only copy of some records",
        node);
}

/* ---- the quorum ------------------------------------------------------------------------------ */

int64_t
controller_lease_ms(const struct controller *controller)
{
    return is_alone(controller) ? INT64_MAX : consensus_lease_ms(controller->consensus);
}

int64_t
controller_answered_ms(const struct controller *controller)
{
    struct quorum_status status;
    if (is_alone(controller))
        return INT64_MAX;
    consensus_get_status(controller->consensus, &status);
    return status.answered_ms;
}

bool
controller_wall_time(
    const struct controller *controller, const struct clock_source *clock, struct wall_range *wall)
{
    struct quorum_status status;
    consensus_get_status(controller->consensus, &status);
    if (status.wall_source == WALL_MEDIAN) {
        int64_t now_ms = clock_source_mono_ms(clock);
        *wall = (struct wall_range){now_ms + status.wall.min_ms, now_ms + status.wall.max_ms};
    } else {
        wall->earliest_ms = wall->latest_ms = clock_source_wall_ms(clock);
    }
    return status.wall_source != WALL_UNKNOWN;
}

void
controller_leave(struct controller *controller)
{
    controller->is_leaving = true;
    controller_wake(controller);
}

void
controller_recover(struct controller *controller, const int32_t *lost, size_t count)
{
    consensus_recover(controller->consensus, lost, count);
}

bool
controller_has_left(const struct controller *controller)
{
    struct quorum_status status;
    consensus_get_status(controller->consensus, &status);
    return is_alone(controller) || status.has_left;
}

void
controller_status(const struct controller *controller, struct quorum_status *status)
{
    struct quorum_status known;
    consensus_get_status(controller->consensus, &known);
    *status = known;

    /* The image may be ahead of the quorum's view, so list the nodes of the image, and add what the
     * quorum knows about each. */
    status->member_count = controller->image.node_count;
    for (size_t i = 0; i < status->member_count; i++) {
        struct quorum_member *member = &status->members[i];
        *member = (struct quorum_member){.node = controller->image.nodes[i].id};
        for (size_t j = 0; j < known.member_count; j++)
            if (known.members[j].node == member->node)
                *member = known.members[j];

        /* A broker that has not reported a version is assumed to support only the first. */
        if (member->max_metadata_version < METADATA_VERSION_FIRST)
            member->max_metadata_version = METADATA_VERSION_FIRST;
        if (member->node == controller_node_id(controller)) {
            member->applied_index = controller->applied_index;
            member->max_metadata_version = (int16_t)version_max(&controller->image);
        }

        /* A consensus thread that is blocked on the disk cannot report that itself. */
        if (member->node == controller_node_id(controller) && !is_alone(controller) &&
            known.time_ms > 0 && controller_now_ms(controller) - known.time_ms >= BLOCKED_MS)
            member->fault = FAULT_DISK_STALLED;

        if (member->fault == FAULT_NONE)
            member->fault = controller->image.nodes[i].fault;
    }
}
