/* SPDX-License-Identifier: Apache-2.0
 * Inviting, joining, registering and fencing brokers.
 */
#include "metadata/apply_node.h"

#include "base/err.h"
#include "base/programs.h"
#include "metadata/election.h"
#include "metadata/image_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static int
unknown_node(int32_t id)
{
    return err_set(BUS_ERR_INVALID_REQUEST, "broker %" PRId32 " is not part of the cluster", id);
}

static int
edit_node(struct metadata_delta *delta, const struct node_info *node)
{
    delta->node = malloc(sizeof *delta->node);
    if (!delta->node)
        return err_no_memory();
    *delta->node = *node;
    return 0;
}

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

/** The first broker adds itself by registering. All others are added by a NODE_JOIN. */
static int
prepare_register(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    static const struct uuid unknown;
    const struct node_info *old = image_find_node(image, record->node);
    if (!old && image->admission.invitation_count > 0)
        return unknown_node(record->node);
    if (record->count < 0 || record->count > CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "cannot register broker %" PRId32 ": its count of reboots is out of range",
            record->node);
    int rc = old ? edit_node(delta, old) : add_node(image, delta, record->node);
    if (rc < 0)
        return rc;
    struct node_info *node = delta->node;
    bool has_rebooted = memcmp(&node->boot, &unknown, sizeof unknown) != 0 &&
                        memcmp(&node->boot, &record->id, sizeof record->id) != 0;
    /* The count can fall if the broker's metadata was restored from a backup. */
    int32_t epochs = record->count > node->boots ? record->count - node->boots : has_rebooted;
    node->epoch += has_rebooted;
    node->boot = record->id;
    node->boots = record->count;
    if (record->addresses)
        node->addresses = *record->addresses;
    return epochs > 0 ? election_register(image, delta, has_rebooted, epochs) : 0;
}

static int
prepare_invite(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    if (record->count < 1 || record->count >= CLUSTER_NODES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "a token cannot have %" PRId32 " uses: expected 1 to %d", record->count,
            CLUSTER_NODES_MAX - 1);
    if (image_find_invitation(image, record->invitation))
        return err_set(BUS_ERR_DUPLICATE_RESOURCE, "this token has been issued before");
    int rc = edit_admission(image, delta);
    if (rc < 0)
        return rc;
    struct invitation *all = delta->admission->invitations;
    int32_t *count = &delta->admission->invitation_count;
    if (*count == CLUSTER_INVITATIONS_MAX)
        memmove(all, all + 1, (size_t)(--*count) * sizeof *all);
    struct invitation *added = &all[(*count)++];
    *added = (struct invitation){.uses_left = record->count, .expires_ms = record->time_ms};
    memcpy(added->key, record->invitation, sizeof added->key);
    return 0;
}

/** A broker that repeats its join, because it did not get the response, is given the same ids. */
static int
prepare_join(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    const struct invitation *invitation = image_find_invitation(image, record->invitation);
    const struct node_addresses *joiner = record->addresses;
    if (!joiner || joiner->host[0] == '\0' || joiner->port == 0 || image->node_count == 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "the joining broker has no cluster.listener");
    for (size_t i = 0; invitation && i < image->node_count; i++)
        if (memcmp(image->nodes[i].addresses.key, joiner->key, sizeof joiner->key) == 0)
            return edit_node(delta, &image->nodes[i]);
    const char *problem = !invitation                  ? "is not known to this cluster"
                          : invitation->uses_left == 0 ? "has already been used"
                          : record->time_ms > invitation->expires_ms ? "has expired"
                                                                     : NULL;
    if (problem)
        return err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
            "the token %s: get a new one with `" BUSCTL " cluster invite` on any broker", problem);
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_addresses *member = &image->nodes[i].addresses;
        if (member->port == joiner->port && strcmp(member->host, joiner->host) == 0)
            return err_set(BUS_ERR_INVALID_REQUEST,
                "broker %" PRId32 " already has the address %s:%" PRId32
                ": choose another cluster.listener",
                image->nodes[i].id, member->host, member->port);
    }
    int rc = add_node(image, delta, image->nodes[image->node_count - 1].id + 1);
    if (rc < 0)
        return rc;
    delta->admission->invitations[invitation - image->admission.invitations].uses_left--;
    delta->node->addresses = *joiner;
    delta->node->is_fenced = true;
    return 0;
}

int
node_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    if (record->type == METADATA_NODE_REGISTER)
        return prepare_register(image, record, delta);
    if (record->type == METADATA_NODE_INVITE)
        return prepare_invite(image, record, delta);
    if (record->type == METADATA_NODE_JOIN)
        return prepare_join(image, record, delta);
    const struct node_info *old = image_find_node(image, record->node);
    if (!old)
        return unknown_node(record->node);
    if (record->type == METADATA_PARTITION_CHANGE)
        return election_change(image, record, delta);
    int rc = edit_node(delta, old);
    if (rc < 0)
        return rc;
    if (record->type == METADATA_REPLICA_LOST) {
        delta->node->epoch++;
        return election_change(image, record, delta);
    }
    delta->node->is_fenced = record->type == METADATA_NODE_FENCE;
    return delta->node->is_fenced ? election_fence(image, delta) : election_settle(image, delta);
}
