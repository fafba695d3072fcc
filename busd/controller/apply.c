/* SPDX-License-Identifier: Apache-2.0
 * Applies committed entries and snapshots to the image, and notifies the listeners.
 *
 * The image must be a function of the metadata log alone. So an entry that the state machine
 * rejects counts as applied, since every broker rejects it. An entry that fails for a local reason,
 * such as a lack of memory, changes nothing, and is not skipped. Everything that can fail in that
 * way comes before image_commit(). See docs/design/metadata.md.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "controller/controller_internal.h"
#include "metadata/reassignment.h"
#include "metadata/shared_static.h"
#include "protocol/arena.h"
#include "raft/consensus.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { RECORD_ARENA_BYTES = 16 * METADATA_RECORD_BYTES_MAX };

static void
notify(const struct controller *controller, const struct metadata_delta *delta)
{
    for (struct controller_listener *at = controller->listeners; at; at = at->next)
        at->changed(at->context, delta);
}

/* Allocates all that the deletion of a topic needs, so that nothing fails after the commit. */
static int
prepare_deletion(struct controller *controller, const struct topic_image *topic)
{
    int rc = 0;
    for (struct controller_listener *at = controller->listeners; at && rc == 0; at = at->next)
        rc = at->prepare_deletion ? at->prepare_deletion(at->context, topic) : 0;
    return rc < 0 ? rc : image_store_add_deletion(&controller->store, topic);
}

static void
trace_layer(
    const char *kind, const char *name, struct settings current, const struct settings *next)
{
    char owner[16 + SETTINGS_NAME_BYTES_MAX];
    snprintf(owner, sizeof owner, "%s %s", kind, name);
    settings_log_changes(owner, &current, next);
}

/**
 * Logs the shared settings that the report of a broker's file changes. On that broker, also warns
 * of each value in its file that does not take effect.
 */
static void
trace_static_report(int32_t node, const struct metadata_delta *delta)
{
    settings_log_changes("broker settings", &delta->image->shared_static, &delta->shared_static);

    for (unsigned id = 0; node == delta->image->local_node && id < BROKER_SETTINGS; id++) {
        char buffer[SETTING_FORMAT_BYTES];
        if (!layers_agree(&delta->node_static->settings, &delta->shared_static, id))
            trace(TRACE_WARNING,
                "the static value of %s remains \"%.200s\": all brokers share this setting, so "
                "change it in the configuration of each, or with `" BUSCTL " config set`",
                setting_table_broker.defs[id].name,
                settings_format(&delta->shared_static, id, buffer));
    }
}

/** Warns if a committed delta leaves its topic with fewer replicas than min.insync.replicas. */
static void
trace_capped_min_isr(const struct metadata_record *record, const struct metadata_delta *delta)
{
    bool moves = delta->type == METADATA_PARTITION_REASSIGN && record->partition_count > 0;
    if (!moves && delta->type != METADATA_TOPIC_ALTER && delta->type != METADATA_TOPIC_CREATE)
        return;

    const struct topic_image *topic = image_find_topic_by_id(delta->image, &record->id);
    if (!topic)
        return;

    int32_t index = moves ? record->partitions[0].partition : 0;
    int32_t factor = reassignment_result(&topic->partitions[index]).count;
    int64_t min_isr = settings_int(&topic->settings, TOPIC_MIN_INSYNC_REPLICAS);
    if (min_isr > factor)
        trace(TRACE_WARNING,
            "topic %s: min.insync.replicas=%" PRId64
            " is capped at its replication factor, %" PRId32
            ", so acknowledged records have fewer copies: add replicas, or lower the setting",
            topic->name, min_isr, factor);
}

/** Returns true if a record only adds a new queue to a topic, or removes a deleted one. */
static bool
updates_queue_list(const struct metadata_record *record)
{
    if (record->setting_count != 1)
        return false;

    const struct setting_change *change = &record->settings[0];
    return (change->op == SETTING_OP_APPEND || change->op == SETTING_OP_SUBTRACT) &&
           strcmp(change->name, setting_table_topic.defs[TOPIC_RETENTION_QUEUES].name) == 0;
}

/**
 * Logs the settings of brokers and topics that an uncommitted delta changes. For a group, the
 * record does not show whether it is a change or one step in creating a queue, so alter_configs.c
 * logs it.
 */
static void
trace_settings(const struct metadata_record *record, const struct metadata_delta *delta)
{
    const struct metadata_image *image = delta->image;
    const struct named_settings *named = delta->named;

    if (delta->type == METADATA_BROKER_ALTER && record->broker.layer == LAYER_STATIC)
        trace_static_report(record->node, delta);
    else if (delta->type == METADATA_BROKER_ALTER)
        settings_log_changes("broker settings", &image->cluster_settings, &delta->settings);

    if (delta->type == METADATA_BROKER_ALTER && named)
        trace_layer("broker", named->name, image_node_layer(image, record->node), &named->settings);
    if (delta->type == METADATA_TOPIC_ALTER && !updates_queue_list(record))
        trace_layer("topic", delta->topic->name, delta->topic->settings, &delta->next->settings);
}

/** Logs the tokens that an uncommitted delta revokes. */
static void
trace_revoked_tokens(const struct metadata_delta *delta)
{
    const char *why = "because its issuer has left super.users";
    if (delta->type == METADATA_TOKEN_REVOKE)
        why = "on request";
    else if (delta->node)
        why = "because that broker has left";

    for (int32_t i = 0; delta->admission && i < delta->admission->invitation_count; i++) {
        const struct invitation *now = &delta->admission->invitations[i];
        if (now->is_revoked && !image_find_invitation(delta->image, now->key)->is_revoked)
            trace(TRACE_NOTICE,
                "revoked token %08" PRIx32 ", issued by %s on broker %" PRId32 ", %s",
                (uint32_t)invitation_id(now), now->issuer, now->issuer_node, why);
    }
}

/** Logs the brokers on which a change of rights has no effect yet. */
static void
trace_stale_brokers(const struct metadata_image *image)
{
    for (const struct node_info *at = image->nodes; at < image->nodes + image->node_count; at++)
        if (at->is_fenced && !at->is_lost && at->id != image->local_node)
            trace(TRACE_NOTICE,
                "broker %" PRId32 " is fenced and may miss this change of rights: it gets no new "
                "records until it has caught up, but applies the old rights to the records that "
                "it has and to its unreplicated partitions",
                at->id);
}

/**
 * Returns true if a restart must not forget an uncommitted delta, so that the image has to be saved
 * before the listeners act on it. Other changes are saved in the background.
 */
static bool
must_save_first(const struct metadata_delta *delta)
{
    const struct metadata_image *image = delta->image;

    /* A member is new, replaced or given up. After a restart, this broker needs the right keys in
     * order to connect and catch up. */
    if (delta->node) {
        const struct node_info *old = image_find_node(image, delta->node->id);
        if (!old || old->raft_id != delta->node->raft_id || delta->type == METADATA_NODE_LOST ||
            memcmp(old->addresses.key, delta->node->addresses.key, sizeof old->addresses.key) != 0)
            return true;
    }

    /* An unreplicated partition of this broker gains replicas or moves. A broker serves such
     * partitions before it has caught up, and would do so here although another may lead. */
    for (size_t i = 0; i < delta->change_count; i++) {
        const struct topic_change *change = &delta->changes[i];
        for (int32_t k = 0; k < change->topic->partition_count; k++) {
            const struct partition_info *old = &change->topic->partitions[k];
            if (old->replica_count == 1 && image_has_local_replica(image, old) &&
                (change->partitions[k].replica_count > 1 ||
                    !image_has_local_replica(image, &change->partitions[k])))
                return true;
        }
    }
    return false;
}

static int
apply_record(struct controller *controller, const struct quorum_item *item,
    const struct metadata_record *record)
{
    struct metadata_delta delta;
    int rc = image_prepare(&controller->image, record, &delta);
    if (rc == -BUS_ERR_NO_MEMORY)
        return rc;

    /* Every broker rejects this record in the same way. Only its proposer learns of the error. */
    if (rc < 0) {
        controller->applied_index = item->index;
        proposal_complete(controller, item->sequence, rc, NULL);
        return 0;
    }

    bool is_deletion = delta.type == METADATA_TOPIC_DELETE;
    /* Once the files are deleted, the deleter removes the pending deletion from the metastore, so
     * it must be stored by then. With a saver, the deleter waits for controller_has_saved(). */
    bool saves_now = must_save_first(&delta) || (is_deletion && !controller->saver);
    rc = is_deletion ? prepare_deletion(controller, delta.topic) : 0;

    if (rc == 0) {
        /* These compare the delta with the old image, and so come before the commit. */
        trace_settings(record, &delta);
        trace_revoked_tokens(&delta);

        image_store_add_delta(&controller->store, &delta);
        image_commit(&controller->image, &delta);
        if (delta.type == METADATA_TOPIC_CREATE || delta.type == METADATA_TOPIC_ADD_PARTITIONS)
            delta.topic->partitions_index = item->index;
        trace_capped_min_isr(record, &delta);
        history_append(&controller->history, item->index, record, &delta);
        controller->applied_index = item->index;

        if (saves_now)
            controller_save(controller);
        if (delta.changes_rights && item->sequence > 0) /* proposed by this broker */
            trace_stale_brokers(&controller->image);

        notify(controller, &delta);
        proposal_complete(controller, item->sequence, 0, &delta);
    }

    metadata_delta_fini(&delta);
    return rc;
}

void
apply_set_loaded_index(struct controller *controller, int64_t index)
{
    controller->applied_index = index;

    /* A stored image does not say when a topic got its partitions. With too low an index, a
     * subscriber would take a new topic for one that was hidden from it, and count no loss. */
    for (size_t i = 0; i < controller->image.topic_count; i++)
        controller->image.by_id[i]->partitions_index = index;
}

static int
apply_entry(struct controller *controller, const struct quorum_item *item)
{
    MUST(item->index == controller->applied_index + 1);
    /* Raft's own entries, such as a change of the voters, only advance the index. */
    if (item->size == 0) {
        controller->applied_index = item->index;
        return 0;
    }

    struct metadata_record record;
    struct arena arena;
    arena_init(&arena, RECORD_ARENA_BYTES);
    int rc = metadata_record_decode(item->data, item->size, &record, &arena);
    if (rc == 0)
        rc = apply_record(controller, item, &record);
    else if (arena.out_of_memory)
        rc = err_no_memory();
    arena_fini(&arena);
    return rc;
}

struct install {
    struct controller *controller;
    int64_t index;
};

/**
 * Passes each step of image_install() to the listeners. One of them may save the image, which must
 * not claim the new index until it is complete, that is, until METADATA_SNAPSHOT.
 */
static void
on_install(void *context, const struct metadata_delta *delta)
{
    const struct install *install = context;
    if (delta->type == METADATA_SNAPSHOT) {
        apply_set_loaded_index(install->controller, install->index);
        install->controller->store.is_all_changed = true;
    }
    notify(install->controller, delta);
}

/**
 * Replaces the image with a snapshot. The pending deletions are saved before the listeners start to
 * delete files. If busd then stops, it installs the snapshot again when it starts.
 */
static int
apply_snapshot(struct controller *controller, const struct quorum_item *item)
{
    struct metadata_image *image = &controller->image, snapshot;
    size_t deletion_count = controller->store.deletion_count;
    image_init(&snapshot, controller->static_settings);
    int rc = snapshot_decode(item->data, item->size, &snapshot);

    /* The topics that the snapshot lacks were deleted by entries that this broker has missed. */
    for (size_t i = 0; rc == 0 && i < image->topic_count; i++)
        if (!image_find_topic_by_id(&snapshot, &image->by_id[i]->id))
            rc = prepare_deletion(controller, image->by_id[i]);

    if (rc == 0) {
        if (controller->store.deletion_count > 0)
            controller_save(controller);
        history_append(&controller->history, item->index,
            &(struct metadata_record){.type = METADATA_SNAPSHOT}, &(struct metadata_delta){0});
        image_install(image, &snapshot, on_install, &(struct install){controller, item->index});
        trace(TRACE_INFO, "installed a snapshot of the metadata at index %" PRId64, item->index);
    } else {
        /* Take back the deletions that were prepared. The next attempt adds them again. */
        controller->store.deletion_count = deletion_count;
    }

    image_fini(&snapshot);
    return rc;
}

int
apply_item(struct controller *controller, const struct quorum_item *item)
{
    if (item->type == QUORUM_FAILURE) {
        int rc = err_restore(item->rc, (const char *)item->data);
        proposal_complete(controller, item->sequence, rc, NULL);
        return 0;
    }

    int rc = item->type == QUORUM_SNAPSHOT ? apply_snapshot(controller, item)
                                           : apply_entry(controller, item);
    return err_prefix(rc, "cannot apply entry %" PRId64 " of the metadata log", item->index);
}

void
apply_offer_snapshot(struct controller *controller)
{
    struct buf data = {.limit = INT32_MAX / 2};
    struct quorum_item *item = NULL;
    if (snapshot_encode(&controller->image, &data) == 0)
        item = quorum_item_new(QUORUM_SNAPSHOT, data.data, data.length);
    buf_fini(&data);
    if (!item)
        return;

    item->index = controller->applied_index;
    consensus_save_snapshot(controller->consensus, item);
}

int
apply_check_encoding(const uint8_t *bytes, size_t size)
{
    struct metadata_record record;
    struct arena arena;
    arena_init(&arena, RECORD_ARENA_BYTES);
    int rc = metadata_record_decode(bytes, size, &record, &arena);
    if (rc < 0)
        rc = arena.out_of_memory
                 ? err_no_memory()
                 : err_set(BUS_ERR_INVALID_REQUEST, "the change has a value that is out of range");
    arena_fini(&arena);
    return rc;
}
