/* SPDX-License-Identifier: Apache-2.0
 * Inviting, joining, registering, fencing, draining, replacing and removing brokers.
 *
 * The states of a broker are flags in its struct node_info:
 *
 *     record                effect
 *     NODE_JOIN             adds the broker, fenced and new; or replaces a fenced broker
 *     NODE_FENCE, _UNFENCE  sets or clears is_fenced; a lost broker stays fenced
 *     NODE_BALANCED         clears is_new
 *     NODE_DRAIN            sets is_draining, or clears it unless the broker is being removed
 *     NODE_REMOVE (begin)   sets is_removing, if the broker has no replicas
 *     NODE_REMOVE (finish)  revokes the key, and takes the broker out of the image
 *     NODE_LOST             sets is_lost and is_fenced, revokes the key, and gives up the replicas
 *
 * A Raft id is never used twice. A node id is used again only by a replacement. The consequences
 * for partitions are decided in election.c. See docs/design/cluster.md.
 */
#include "metadata/apply_node.h"

#include "base/err.h"
#include "base/programs.h"
#include "metadata/election.h"
#include "metadata/image_internal.h"
#include "metadata/offsets_topic.h"
#include "metadata/reassignment.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int
unknown_node(int32_t id)
{
    return err_set(BUS_ERR_INVALID_REQUEST, "broker %" PRId32 " is not part of the cluster", id);
}

/** Sets delta->node to a copy of `node`, for the caller to change. */
static int
edit_node(struct metadata_delta *delta, const struct node_info *node)
{
    delta->node = malloc(sizeof *delta->node);
    if (!delta->node)
        return err_no_memory();
    *delta->node = *node;
    return 0;
}

/** Sets delta->admission to a copy of the image's, for the caller to change. */
static int
edit_admission(const struct metadata_image *image, struct metadata_delta *delta)
{
    delta->admission = malloc(sizeof *delta->admission);
    if (!delta->admission)
        return err_no_memory();
    *delta->admission = image->admission;
    return 0;
}

static int
add_node(struct metadata_image *image, struct metadata_delta *delta, int32_t id)
{
    if (id < 0 || id > CLUSTER_NODE_ID_MAX || image->node_count >= CLUSTER_NODES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "cannot add broker %" PRId32
            ": a cluster has at most %d brokers, with ids from 0 to %d",
            id, CLUSTER_NODES_MAX, CLUSTER_NODE_ID_MAX);

    int rc = image_reserve_node(image);
    if (rc == 0)
        rc = edit_admission(image, delta);
    if (rc < 0)
        return rc;

    struct node_info node = {.id = id, .raft_id = ++delta->admission->last_raft_id};
    return edit_node(delta, &node);
}

static bool
is_revoked(const struct metadata_image *image, const uint8_t key[CLUSTER_KEY_BYTES])
{
    for (int32_t i = 0; i < image->admission.revocation_count; i++)
        if (memcmp(image->admission.revocations[i].key, key, CLUSTER_KEY_BYTES) == 0)
            return true;
    return false;
}

/** Ends an invitation. One that was used up is still reported as used, not as revoked. */
static void
revoke_invitation(struct invitation *invitation)
{
    invitation->is_revoked = invitation->is_revoked || invitation->uses_left > 0;
    invitation->uses_left = 0;
}

/**
 * Records why a broker's key is no longer accepted, and revokes the tokens that the broker has
 * issued, which any other broker would accept. For a lost broker, both have been done before. On
 * success, delta->admission is always set.
 */
static int
revoke_key(const struct metadata_image *image, struct metadata_delta *delta,
    const struct node_info *node, enum revocation_cause cause)
{
    int rc = edit_admission(image, delta);
    if (rc < 0 || node->is_lost)
        return rc;

    for (int32_t i = 0; i < delta->admission->invitation_count; i++)
        if (delta->admission->invitations[i].issuer_node == node->id)
            revoke_invitation(&delta->admission->invitations[i]);

    struct revocation *all = delta->admission->revocations;
    int32_t *count = &delta->admission->revocation_count;
    if (*count == CLUSTER_REVOCATIONS_MAX)
        memmove(all, all + 1, (size_t)(--*count) * sizeof *all);
    struct revocation *added = &all[(*count)++];
    *added = (struct revocation){.raft_id = node->raft_id, .cause = cause};
    memcpy(added->key, node->addresses.key, sizeof added->key);
    return 0;
}

/* ---- leaving --------------------------------------------------------------------------------- */

static int
not_registered(int32_t id)
{
    return err_set(BUS_ERR_BROKER_ID_NOT_REGISTERED,
        "broker %" PRId32 " is not part of the cluster; `" BUSCTL " cluster status` lists the ids",
        id);
}

static int
being_removed(const struct node_info *node)
{
    return err_set(BUS_ERR_INVALID_REQUEST,
        "broker %" PRId32
        " is being removed, which cannot be undone: add a new broker with `" BUSCTL
        " cluster invite`",
        node->id);
}

/** Fails if a broker is down and committed records would be lost with its disk. */
static int
check_dispensable(const struct metadata_image *image, const struct node_info *node)
{
    const char *name = NULL;
    int32_t count = 0, index = 0;
    for (size_t t = 0; node->is_fenced && !node->is_lost && t < image->topic_count; t++)
        for (int32_t i = 0; i < image->by_name[t]->partition_count; i++)
            if (partition_depends_on(&image->by_name[t]->partitions[i], node->id) && count++ == 0) {
                name = image->by_name[t]->name;
                index = i;
            }

    if (count == 0)
        return 0;
    return err_set(BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE,
        "broker %" PRId32 " is down and has the only complete replica of %" PRId32
        " partition%s, such as %.100s-%" PRId32 ": start it, or add --force to give up the records "
        "that no other broker has",
        node->id, count, count == 1 ? "" : "s", name, index);
}

/** Fails unless the other brokers can take all replicas of `node`, or one of each if `may_drop`. */
static int
check_room(const struct metadata_image *image, const struct node_info *node, bool may_drop)
{
    /* A lost broker keeps its place in the lists of replicas until it is replaced or removed, so it
     * counts towards the replication factor. But no data can move to it, so one of the others must
     * not be lost. */
    int32_t others = 0, usable = 0;
    for (const struct node_info *at = image->nodes; at < image->nodes + image->node_count; at++) {
        others += at != node && node_accepts_replicas(at);
        usable += at != node && node_accepts_replicas(at) && !at->is_lost;
    }
    if (usable == 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32
            " is the only one that takes replicas: first add another with `" BUSCTL
            " cluster invite`",
            node->id);

    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image->by_name[t];
        if (topic_name_is_internal(topic->name)) /* its factor follows the size of the cluster */
            continue;
        for (int32_t i = 0; i < topic->partition_count; i++) {
            const struct partition_info *p = &topic->partitions[i];
            struct replica_assignment replicas = reassignment_result(p);
            int32_t factor = replicas.count;
            if (!nodes_contain(replicas.nodes, factor, node->id))
                continue;

            /* A move adds the new replica before it removes the old one, which a full list does not
             * allow. With too few other brokers, the replica is only dropped, and needs no room. */
            if (factor == CLUSTER_REPLICAS_MAX && factor <= others)
                return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
                    "topic \"%.100s\" has %d replicas, which leaves no room for one more during a "
                    "move: first lower its replication factor",
                    topic->name, CLUSTER_REPLICAS_MAX);
            if (factor > others && !may_drop)
                return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
                    "topic \"%.100s\" has %" PRId32 " replicas, but only %" PRId32
                    " other broker%s can hold one: first add a broker with `" BUSCTL
                    " cluster invite`, or add --reduce-replicas to keep fewer copies",
                    topic->name, factor, others, others == 1 ? "" : "s");
        }
    }
    return 0;
}

static int
prepare_drain(struct metadata_image *image, const struct node_info *old, int32_t mode,
    struct metadata_delta *delta)
{
    int rc = mode == DRAIN_CANCEL && old->is_removing ? being_removed(old) : 0;

    /* A repeated drain may drop replicas without the flag: the first request either had the flag,
     * or needed to drop none. */
    if (mode != DRAIN_CANCEL)
        rc = check_room(image, old, mode == DRAIN_START_REDUCING || old->is_draining);
    if (rc == 0 && mode != DRAIN_CANCEL)
        rc = check_dispensable(image, old);

    if (rc == 0)
        rc = edit_node(delta, old);
    if (rc < 0)
        return rc;

    /* A lost broker cannot pass its records on. Once it is draining, election_discard() restarts
     * the partitions that only it had on other brokers. */
    delta->node->is_draining = mode != DRAIN_CANCEL;
    return old->is_lost ? election_discard(image, delta) : 0;
}

static int
check_removable(const struct metadata_image *image, const struct node_info *node)
{
    if (image->node_count == 1)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32 " is the only broker and holds all partitions", node->id);

    int32_t replicas = image_count_replicas(image, node->id), voters = 0;
    if (replicas > 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32 " still has %" PRId32 " replica%s: first run `" BUSCTL
            " cluster drain %" PRId32 "`",
            node->id, replicas, replicas == 1 ? "" : "s", node->id);

    for (const struct node_info *at = image->nodes; at < image->nodes + image->node_count; at++)
        voters += at != node && node_may_vote(at);
    if (voters == 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32 " is the only one that may vote: first restart another with "
            "\"voter\" in its node.roles",
            node->id);

    return check_room(image, node, true);
}

static int
prepare_remove(struct metadata_image *image, const struct node_info *old, int32_t step,
    struct metadata_delta *delta)
{
    /* The conditions are checked only when the removal begins, since it cannot be undone. */
    int rc = old->is_removing ? 0 : check_removable(image, old);
    if (rc == 0)
        rc = edit_node(delta, old);
    if (rc < 0)
        return rc;

    delta->node->is_draining = delta->node->is_removing = true;
    if (step != REMOVAL_FINISH)
        return 0;

    /* This is the controller's step. It requires the operator's, and that all replicas have
     * moved. */
    if (!old->is_removing || image_count_replicas(image, old->id) > 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "broker %" PRId32 " cannot leave yet", old->id);

    /* The broker leaves with its settings: committing an empty layer deletes the entry. */
    delta->removes_node = true;
    if (!(delta->named = image_edit_node_settings(image, old->id, NULL)))
        return err_no_memory();
    settings_fini(&delta->named->settings);
    rc = image_clear_node_static(image, old->id, delta);
    if (rc == 0)
        rc = revoke_key(image, delta, old, REVOKED_BY_REMOVAL);

    /* A joining broker gets the id after the highest, which could otherwise be this one again. */
    if (rc == 0 && delta->admission->next_node_id <= old->id)
        delta->admission->next_node_id = old->id + 1;
    return rc;
}

/** Returns true if no other broker is known to have all the state of the coordinators. */
static bool
state_log_depends_on(const struct metadata_image *image, int32_t node)
{
    const struct topic_image *topic = image_find_topic(image, OFFSETS_TOPIC);

    for (int32_t i = 0; topic && i < topic->partition_count; i++)
        if (partition_depends_on(&topic->partitions[i], node))
            return true;
    return false;
}

static int
prepare_lost(struct metadata_image *image, const struct node_info *old, int32_t raft_id,
    struct metadata_delta *delta)
{
    /* A proposal can be committed long after its request has timed out and been repeated. The
     * broker may have been replaced by then, and the replacement must not be given up. */
    if (raft_id != 0 && raft_id != (int32_t)old->raft_id)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "cannot give up broker %" PRId32
            ": it has been replaced since this was requested; see `" BUSCTL " cluster status`",
            old->id);

    int rc = edit_node(delta, old);
    if (rc == 0)
        rc = revoke_key(image, delta, old, REVOKED_AS_LOST);
    if (rc < 0)
        return rc;

    /* Only the recovery of a quorum names no Raft id. The lost brokers may then have gone on alone,
     * so a survivor can be behind although this image has it in every ISR. */
    bool may_lose_state = raft_id == 0 || state_log_depends_on(image, old->id);
    if (may_lose_state)
        delta->admission->recovery_epoch++;

    /* A quorum that was lost may have admitted brokers of which this image knows nothing. Skip the
     * Raft ids that they may have. */
    delta->admission->last_raft_id += old->is_lost ? 0 : CLUSTER_NODES_MAX;

    delta->node->is_lost = delta->node->is_fenced = true;
    delta->node->epoch++;
    return election_discard(image, delta);
}

static int
prepare_departure(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    const struct node_info *old = image_find_node(image, record->node);
    if (!old)
        return not_registered(record->node);

    if (record->type == METADATA_NODE_DRAIN)
        return prepare_drain(image, old, record->drain.mode, delta);
    if (record->type == METADATA_NODE_REMOVE)
        return prepare_remove(image, old, record->removal.step, delta);
    return prepare_lost(image, old, record->loss.raft_id, delta);
}

/* ---- replacing ------------------------------------------------------------------------------- */

static int
check_replaceable(const struct metadata_image *image, const struct node_info *node)
{
    if (node->is_removing)
        return being_removed(node);
    if (!node->is_fenced)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32
            " is running, or has only just stopped: stop it and wait until `" BUSCTL
            " cluster status` shows it as fenced; to move it, add a broker and drain this one",
            node->id);
    return check_dispensable(image, node);
}

/** Finds the broker that the holder of an invitation replaces; `*old` is NULL if there is none. */
static int
find_replaced(const struct metadata_image *image, const struct invitation *invitation,
    const struct node_info **old)
{
    *old = NULL;
    for (size_t i = 0; i < image->node_count; i++)
        if (image->nodes[i].raft_id == invitation->replaced_raft_id)
            *old = &image->nodes[i];

    if (*old)
        return check_replaceable(image, *old);
    if (invitation->replaced_raft_id == 0)
        return 0;
    return err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
        "the broker that this token replaces has already been replaced or removed: get a new token "
        "with `" BUSCTL " cluster invite`");
}

/** The new broker keeps the node id and the replicas, but no vote and no place in an ISR. */
static int
replace_node(struct metadata_image *image, struct metadata_delta *delta,
    const struct node_info *old, const struct node_addresses *joiner)
{
    if ((joiner->omitted_roles & NODE_ROLE_REPLICA) && image_count_replicas(image, old->id) > 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "broker %" PRId32 " has replicas, so its replacement needs \"replica\" in node.roles",
            old->id);

    int rc = revoke_key(image, delta, old, REVOKED_BY_REPLACEMENT);

    /* Forget the old host's file. Otherwise a setting that the new host's file lacks would count as
     * deleted by the operator, and could leave the cluster's static layer. */
    if (rc == 0)
        rc = image_clear_node_static(image, old->id, delta);
    if (rc == 0)
        rc = edit_node(delta, &(struct node_info){.id = old->id,
                                  .raft_id = ++delta->admission->last_raft_id,
                                  .epoch = old->epoch + 1,
                                  .is_fenced = true,
                                  .is_draining = old->is_draining});
    return rc < 0 ? rc : election_discard(image, delta);
}

/* ---- joining and registering ----------------------------------------------------------------- */

/** The first broker adds itself by registering. All others are added by a NODE_JOIN. */
static int
prepare_register(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    static const struct uuid unknown;
    const struct node_info *old = image_find_node(image, record->node);

    /* Once a token has been issued, brokers enter only by joining. An unknown one may have been
     * removed, and must not add itself again. */
    if (!old && image->admission.invitation_count > 0)
        return unknown_node(record->node);
    if (record->addresses && is_revoked(image, record->addresses->key))
        return unknown_node(record->node); /* proposed before it was replaced */
    /* The count is added to leader epochs, so the limit keeps those from overflowing. */
    if (record->registration.boots < 0 || record->registration.boots > CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "cannot register broker %" PRId32 ": its count of reboots is out of range",
            record->node);

    int rc = old ? edit_node(delta, old) : add_node(image, delta, record->node);
    if (rc < 0)
        return rc;
    if (image->node_count == 0) /* a new cluster; this record is not in any log */
        delta->version = METADATA_VERSION_NEWEST;

    /* The boot id is unknown until the first registration, which therefore is no reboot. */
    struct node_info *node = delta->node;
    bool has_rebooted = !uuid_equal(&node->boot, &unknown) && !uuid_equal(&node->boot, &record->id);

    /* The broker has raised the leader epochs of its unreplicated partitions by one for each reboot
     * that it counted, and the image now catches up. The count can fall if the broker's metadata
     * was restored from a backup; a new boot id then counts as one reboot. */
    int32_t epochs = record->registration.boots > node->boots
                         ? record->registration.boots - node->boots
                         : has_rebooted;

    node->epoch += has_rebooted;
    node->boot = record->id;
    node->boots = record->registration.boots;
    if (record->addresses)
        node->addresses = *record->addresses;
    return epochs > 0 ? election_register(image, delta, has_rebooted, epochs) : 0;
}

static int
prepare_invite(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    /* The issuer is a member already, so at most CLUSTER_NODES_MAX - 1 brokers can join. */
    if (record->invite.uses < 1 || record->invite.uses >= CLUSTER_NODES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "a token cannot have %" PRId32 " uses: expected 1 to %d", record->invite.uses,
            CLUSTER_NODES_MAX - 1);
    if (image_find_invitation(image, record->invitation))
        return err_set(BUS_ERR_DUPLICATE_RESOURCE, "this token has been issued before");

    /* A token for a replacement names the broker in `replicas`. */
    const struct node_info *replaced = NULL;
    if (record->replicas.count > 0 &&
        !(replaced = image_find_node(image, record->replicas.nodes[0])))
        return not_registered(record->replicas.nodes[0]);
    int rc = replaced ? check_replaceable(image, replaced) : 0;
    if (rc == 0)
        rc = edit_admission(image, delta);
    if (rc < 0)
        return rc;

    /* If the list is full, the oldest token is forgotten. */
    struct invitation *all = delta->admission->invitations;
    int32_t *count = &delta->admission->invitation_count;
    if (*count == CLUSTER_INVITATIONS_MAX)
        memmove(all, all + 1, (size_t)(--*count) * sizeof *all);

    struct invitation *added = &all[(*count)++];
    *added = (struct invitation){.uses_left = record->invite.uses,
        .expires_ms = record->time_ms,
        .replaced_raft_id = replaced ? replaced->raft_id : 0,
        .issuer_node = record->node};
    snprintf(added->issuer, sizeof added->issuer, "%s", record->name ? record->name : "");
    memcpy(added->key, record->invitation, sizeof added->key);
    return 0;
}

/**
 * Revokes the invitation `id`, or all for -1. Repeating a revocation succeeds. Naming a token that
 * was used up fails.
 */
static int
prepare_revoke(struct metadata_image *image, int32_t id, struct metadata_delta *delta)
{
    bool is_found = id == -1;
    int rc = edit_admission(image, delta);
    for (int32_t i = 0; rc == 0 && i < image->admission.invitation_count; i++) {
        struct invitation *invitation = &delta->admission->invitations[i];
        if (id != -1 && id != invitation_id(invitation))
            continue;
        is_found = is_found || invitation->uses_left > 0 || invitation->is_revoked;
        revoke_invitation(invitation);
    }

    if (rc < 0 || is_found)
        return rc;
    return err_set(BUS_ERR_RESOURCE_NOT_FOUND,
        "token %08" PRIx32 " is unknown or has been used: see `" BUSCTL " cluster tokens`",
        (uint32_t)id);
}

int
node_revoke_tokens_of_former_admins(struct metadata_image *image, struct metadata_delta *delta)
{
    const char *old = settings_text(&image->settings, BROKER_SUPER_USERS);
    const char *now = settings_text(&delta->settings, BROKER_SUPER_USERS);

    for (int32_t i = 0; i < image->admission.invitation_count; i++) {
        const char *issuer = image->admission.invitations[i].issuer;
        if (!acl_lists_principal(old, issuer) || acl_lists_principal(now, issuer))
            continue;

        if (!delta->admission && edit_admission(image, delta) < 0)
            return -BUS_ERR_NO_MEMORY;
        revoke_invitation(&delta->admission->invitations[i]);
    }
    return 0;
}

/** Returns why a token admits no broker at `time_ms`, or NULL. `invitation` may be NULL. */
static const char *
find_token_problem(const struct invitation *invitation, int64_t time_ms)
{
    if (!invitation)
        return "is not known to this cluster";
    if (invitation->is_revoked)
        return "has been revoked";
    if (invitation->uses_left == 0)
        return "has already been used";
    if (time_ms > invitation->expires_ms)
        return "has expired";
    return NULL;
}

/** Fails if a member has the address of the joiner, unless that is `old`, which it replaces. */
static int
check_address_unused(const struct metadata_image *image, const struct node_addresses *joiner,
    const struct node_info *old)
{
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_addresses *member = &image->nodes[i].addresses;
        if (&image->nodes[i] != old && member->port == joiner->port &&
            strcmp(member->host, joiner->host) == 0)
            return err_set(BUS_ERR_INVALID_REQUEST,
                "broker %" PRId32 " already has the address %s:%" PRId32
                ": choose another cluster.listener, or get a token with `" BUSCTL
                " cluster invite --replace %" PRId32 "`",
                image->nodes[i].id, member->host, member->port, image->nodes[i].id);
    }
    return 0;
}

/** Admits a broker with a token, either as a new member or as the replacement of one. */
static int
prepare_join(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    const struct invitation *invitation = image_find_invitation(image, record->invitation);
    const struct node_addresses *joiner = record->addresses;

    /* The members must be able to dial the new broker. An image without nodes is no cluster that
     * could be joined, and has no highest id for the code below. */
    if (!joiner || joiner->host[0] == '\0' || joiner->port == 0 || image->node_count == 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "the joining broker has no cluster.listener");
    if (is_revoked(image, joiner->key))
        return err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
            "the cluster has revoked the key in this data directory: join with an empty one");

    /* A broker repeats its join if it did not get the response. Its first attempt may have used up
     * the token, so recognize it by its key before the token is validated, and give it the same
     * ids. */
    for (size_t i = 0; invitation && i < image->node_count; i++)
        if (memcmp(image->nodes[i].addresses.key, joiner->key, sizeof joiner->key) == 0)
            return edit_node(delta, &image->nodes[i]);

    const char *problem = find_token_problem(invitation, record->time_ms);
    if (problem)
        return err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
            "the token %s: get a new one with `" BUSCTL " cluster invite` on any broker", problem);

    const struct node_info *old;
    int rc = find_replaced(image, invitation, &old);
    if (rc < 0)
        return rc;

    rc = check_address_unused(image, joiner, old);
    if (rc < 0)
        return rc;

    /* A new id is above those of all members, and of all brokers that have been removed. */
    int32_t id = image->nodes[image->node_count - 1].id + 1;
    if (id < image->admission.next_node_id)
        id = image->admission.next_node_id;

    rc = old ? replace_node(image, delta, old, joiner) : add_node(image, delta, id);
    if (rc < 0)
        return rc;

    delta->admission->invitations[invitation - image->admission.invitations].uses_left--;
    delta->node->addresses = *joiner;
    delta->node->is_fenced = true;
    delta->node->is_new = !old;
    return 0;
}

static int
set_fault(struct node_info *node, int32_t cause)
{
    if (!fault_is_valid(cause))
        return err_set(BUS_ERR_INVALID_REQUEST, "%" PRId32 " is not the number of a fault", cause);

    /* fault_count rises when a healthy broker becomes faulty, and outlasts the recovery. A further
     * FAULT_NONE for a broker that is already healthy clears it. */
    if (node->fault == FAULT_NONE && cause == FAULT_NONE)
        node->fault_count = 0;
    else if (node->fault == FAULT_NONE && node->fault_count < UINT8_MAX)
        node->fault_count++;
    node->fault = (enum broker_fault)cause;
    return 0;
}

/** Prepares a record that changes the state of a member, or of its replicas. */
static int
prepare_member_change(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    const struct node_info *old = image_find_node(image, record->node);
    if (!old)
        return unknown_node(record->node);

    if (record->type == METADATA_PARTITION_CHANGE)
        return election_change(image, record, delta);
    if (record->type == METADATA_REPLICA_REPORT)
        return election_report(image, record, delta);

    int rc = edit_node(delta, old);
    if (rc < 0)
        return rc;

    if (record->type == METADATA_NODE_FAULT)
        return set_fault(delta->node, record->fault.cause);
    if (record->type == METADATA_NODE_DEPOSE)
        return election_depose(image, delta);
    if (record->type == METADATA_NODE_BALANCED) {
        delta->node->is_new = false;
        return 0;
    }
    if (record->type == METADATA_REPLICA_LOST) {
        /* The new node epoch invalidates pending reports and ISR changes that rely on the broker's
         * logs from before the loss. */
        delta->node->epoch++;
        return election_change(image, record, delta);
    }

    /* What remains is NODE_FENCE or NODE_UNFENCE. A lost broker is never unfenced. */
    delta->node->is_fenced = record->type == METADATA_NODE_FENCE || old->is_lost;
    return delta->node->is_fenced ? election_fence(image, delta) : election_settle(image, delta);
}

int
node_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    switch (record->type) {
    case METADATA_NODE_REGISTER:
        return prepare_register(image, record, delta);
    case METADATA_NODE_INVITE:
        return prepare_invite(image, record, delta);
    case METADATA_TOKEN_REVOKE:
        return prepare_revoke(image, record->revoke.invitation_id, delta);
    case METADATA_NODE_JOIN:
        return prepare_join(image, record, delta);
    case METADATA_NODE_DRAIN:
    case METADATA_NODE_REMOVE:
    case METADATA_NODE_LOST:
        return prepare_departure(image, record, delta);
    default:
        return prepare_member_change(image, record, delta);
    }
}
