/* SPDX-License-Identifier: Apache-2.0
 * Opening and closing the controller: matches the metadata log to the stored image, and creates a
 * log on the first start, after a restore from a backup, and when a broker joins a cluster. Each
 * of these can be interrupted at any point and repeated.
 *
 * Invariant: the log reaches at least as far as the stored image. See docs/design/cluster.md.
 */
#include "base/backoff.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"
#include "base/trace.h"
#include "controller/controller_internal.h"
#include "controller/quorum_view.h"
#include "controller/version.h"
#include "metastore/metastore.h"
#include "metastore/raft_store.h"
#include "raft/consensus.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { RESTORE_EPOCH_ORIGIN_S = 1700000000 }; /* the Unix time that stands for leader epoch 0 */

bool
controller_is_member(const struct controller *controller)
{
    const struct metadata_image *image = &controller->image;
    if (image->node_count == 0) /* the image of a broker that has joined is empty at first */
        return controller->store.raft_id > 1;
    return image->node_count > 1 || image->nodes[0].id != controller_node_id(controller);
}

/* Adds the first broker to a new image directly, since there is no log yet to propose to. */
static int
add_local_node(struct controller *controller)
{
    struct metadata_record record = {
        .type = METADATA_NODE_REGISTER, .node = controller_node_id(controller)};
    struct metadata_delta delta;
    int rc = image_prepare(&controller->image, &record, &delta);
    if (rc < 0)
        return rc;

    delta.version = version_max(&controller->image);
    image_commit(&controller->image, &delta);
    metadata_delta_fini(&delta);
    return 0;
}

/*
 * The original bus, or an earlier restore of the same backup, may have written other records in the
 * epochs that follow those of the backup. A consumer that has read them must find a higher epoch
 * here, or it would skip the records at their offsets. Only the clock orders these histories.
 */
static void
raise_restored_epochs(struct metadata_image *image)
{
    /* Wait for the second to begin, so that the next restore cannot get the same one. */
    int64_t now_ms = clock_wall_ms(), second = now_ms / 1000 + 1;
    backoff_sleep((second * 1000 - now_ms) * NS_PER_MS, INT64_MAX);

    int64_t epoch = min_i64(second - RESTORE_EPOCH_ORIGIN_S, FIRST_LEADER_EPOCH_MAX);

    /* The same holds for a topic that the backup lacks, once it is created again. */
    if (image->version >= METADATA_VERSION_FIRST_LEADER_EPOCH && image->first_leader_epoch < epoch)
        image->first_leader_epoch = (int32_t)epoch;

    for (size_t i = 0; i < image->topic_count; i++) {
        struct topic_image *topic = image_topic_at(image, i);
        for (int32_t j = 0; j < topic->partition_count; j++) {
            struct partition_info *partition = &topic->partitions[j];
            if (partition->leader_epoch < epoch)
                partition->leader_epoch = partition->truncation_epoch = (int32_t)epoch;
        }
    }
}

/** Creates the log of a single broker from a snapshot of the image, and saves that in format 2. */
static int
bootstrap(struct controller *controller, struct metadata_log *log)
{
    struct raft_member self = {controller->store.raft_id, controller_node_id(controller), true};
    bool is_new = controller->image.node_count == 0;
    int rc = image_find_node(&controller->image, self.node) ? 0 : add_local_node(controller);

    /* On the first start, also of a restored bus, save the image before the log is created. If busd
     * stops in between, the next start finds the log missing, and creates it from that image. */
    if (rc == 0 && controller->applied_index == 0) {
        if (!is_new) /* only a restored bus begins with a broker */
            raise_restored_epochs(&controller->image);
        controller->applied_index = 1;
        controller->store.is_all_changed = true;
        rc = controller_save(controller);
    } else if (rc == 0) {
        trace(TRACE_WARNING, "%s was missing or out of date: creating it from the metadata",
            raft_store_dir(controller->raft_store));
    }

    history_clear(&controller->history);
    struct buf data = {0};
    if (rc == 0)
        rc = snapshot_encode(&controller->image, &data);
    if (rc == 0)
        rc = metadata_log_bootstrap(log, &self, controller->applied_index, log_bytes_of(&data));
    buf_fini(&data);
    return rc;
}

/** Makes sure that the log continues the image. Returns INVALID_CONFIG if no restart can help. */
static int
prepare_log(struct controller *controller, struct metadata_log *log)
{
    const char *dir = raft_store_dir(controller->raft_store);
    /* The first broker has the Raft id 1, so a higher one was assigned by a join. That join is
     * incomplete until the broker has applied some metadata. */
    bool is_joining = controller->store.raft_id > 1 && controller->applied_index == 0;
    int rc = 0;

    /* A join changes the identity in the metastore, so the log of the former single broker is then
     * foreign, and is discarded. In any other case, two data directories have been mixed. */
    if (raft_store_is_foreign(controller->raft_store) && !is_joining)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s belongs to other metadata than the directory meta next to it: restore that meta, "
            "or move raft away too and start as a new broker; to take the old one's place in its "
            "cluster, see `" BUSCTL " cluster invite --replace`",
            dir);
    if (raft_store_is_foreign(controller->raft_store))
        rc = raft_store_reset(controller->raft_store);

    if (rc == 0)
        rc = err_prefix(metadata_log_load(log), "%s", dir);

    /* A broker that is joining starts with an empty log, and gets a snapshot from the leader. Any
     * other log must reach the image. A last index of 0 means that there is no log, which must be
     * created even if the image is empty too. */
    if (rc < 0 || is_joining ||
        (log->state.last_index > 0 && log->state.last_index >= controller->applied_index))
        return rc;

    /* The log is missing, or older than the image. Only a single broker can do without it. */
    if (controller_is_member(controller))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s is missing or out of date, so this broker has forgotten its votes and must not "
            "take part in its cluster again: put the current directory back, or empty the data "
            "directory and join with a token from `" BUSCTL " cluster invite --replace %" PRId32
            "`",
            dir, controller_node_id(controller));
    return bootstrap(controller, log);
}

static int
open_all(struct controller *controller, const struct settings *static_settings)
{
    image_init(&controller->image, static_settings);
    history_init(&controller->history, metastore_dir(controller->metastore));
    int rc = image_store_load(&controller->store, controller->metastore, &controller->image);
    if (rc < 0)
        return err_prefix(rc, "metadata in %s", metastore_dir(controller->metastore));
    image_set_local_node(&controller->image, controller_node_id(controller));
    controller->store.tried_index = controller->store.saved_index;
    apply_set_loaded_index(controller, controller->store.saved_index);

    rc = raft_store_open(controller->metastore, &controller->raft_store);
    if (rc < 0)
        return rc;

    struct metadata_log log = {.store = consensus_log_store(controller->raft_store)};
    rc = prepare_log(controller, &log);
    metadata_log_fini(&log);
    if (rc < 0)
        return rc;

    const struct consensus_options options = {.store = controller->raft_store,
        .node = controller_node_id(controller),
        .raft_id = controller->store.raft_id,
        .encode_decision = quorum_view_encode_decision};
    struct quorum_view view;
    controller_get_view(controller, &view);
    rc = consensus_new(&options, &view, &controller->consensus);

    /* Apply what an earlier run had committed, but had not saved in the image. */
    while (rc == 0 && (rc = controller_process(controller)) > 0)
        rc = 0;
    return err_prefix(rc, "%s", raft_store_dir(controller->raft_store));
}

static void
close_all(struct controller *controller)
{
    for (struct quorum_item *item = controller->items, *next; item; item = next) {
        next = item->next;
        free(item);
    }
    controller->items = NULL;

    consensus_free(&controller->consensus);
    raft_store_close(&controller->raft_store);
    image_store_fini(&controller->store);
    image_fini(&controller->image);
}

int
controller_open(struct controller *controller, struct metastore *metastore,
    const struct settings *static_settings)
{
    *controller = (struct controller){.metastore = metastore, .static_settings = static_settings};
    int rc = open_all(controller, static_settings);
    if (rc < 0) {
        close_all(controller);
        *controller = (struct controller){0};
    }
    return rc;
}

void
controller_close(struct controller *controller)
{
    if (!controller->metastore)
        return;
    controller_stop(controller);
    proposal_free_all(controller);
    if (controller->consensus && controller->store.failure < 0)
        controller_save(controller);
    close_all(controller);
    *controller = (struct controller){0};
}

int
controller_join(
    struct controller *controller, const char *cluster_id, int32_t node, int64_t raft_id)
{
    MUST(!controller->clock && !controller_is_member(controller));
    if (strlen(cluster_id) != METASTORE_CLUSTER_ID_BYTES || node < 0 ||
        node > CLUSTER_NODE_ID_MAX || raft_id < 2 || raft_id > INT32_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "the cluster has assigned invalid ids");

    struct metastore_identity identity = *metastore_identity(controller->metastore);
    memcpy(identity.cluster_id, cluster_id, METASTORE_CLUSTER_ID_BYTES);
    identity.node_id = node;

    /* One transaction stores the new identity with an empty image. That is the point at which the
     * broker has joined; prepare_log() then replaces the log. */
    struct metadata_image empty;
    image_init(&empty, controller->static_settings);
    empty.local_boot = controller->image.local_boot;
    struct image_store store = {
        .metastore = controller->metastore, .raft_id = raft_id, .is_all_changed = true};
    close_all(controller);
    history_clear(&controller->history);
    int rc = image_store_save(&store, &empty, 0, &identity);
    image_store_fini(&store);
    image_fini(&empty);

    if (rc == 0) /* a backup from before the join would bring back the single broker */
        rc = metastore_backup(controller->metastore);
    return rc < 0 ? rc : open_all(controller, controller->static_settings);
}
