/* SPDX-License-Identifier: Apache-2.0
 * ExportMetadata: lists the topics for a backup, and then converts the metadata into that of a new
 * single broker which has the copies. Nothing in it refers to the present brokers.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/shared_static.h"
#include "protocol/wire.h"

#include <stdlib.h>
#include <string.h>

enum { RESTORED_NODE = 1 };

static int
list_topics(struct api_request *r, struct export_metadata_response *out)
{
    const struct metadata_image *image = request_cluster(r);
    out->topics = wire_array(&export_metadata_response_topic_schema, &r->arena, image->topic_count);
    if (!out->topics)
        return err_no_memory();

    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        out->topics[out->topics_count++] = (struct export_metadata_response_topic){
            .name = topic->name,
            .topic_id = topic->id,
            .partitions = topic->partition_count,
            .is_compacted = settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "compact"),
            .is_in_memory =
                settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY};
    }
    return 0;
}

/**
 * Returns true for a setting of busd.conf that a backup includes: with the defaults, the restored
 * records could be deleted or exposed. A grant is left out, since no file could withdraw it again.
 */
static bool
is_exported_static(const struct settings *from, unsigned id)
{
    char buffer[SETTING_FORMAT_BYTES];
    if (!setting_is_shared(id) || settings_source(from, id) != SETTING_FROM_STATIC)
        return false;
    if (id == BROKER_ALLOW_EVERYONE_IF_NO_ACL_FOUND)
        return strcmp(settings_format(from, id, buffer), "false") == 0;
    return id != BROKER_SUPER_USERS;
}

static int
export_settings(const struct settings *from, struct settings *to)
{
    int rc = settings_copy(to, from);
    for (unsigned id = 0; rc == 0 && id < BROKER_SETTINGS; id++) {
        char buffer[SETTING_FORMAT_BYTES];
        if (!settings_is_set(from, id) && is_exported_static(from, id))
            rc = settings_set(to, id, settings_format(from, id, buffer));
    }

    /* The restored bus has one broker, which could not satisfy these settings. */
    settings_unset(to, BROKER_TOPIC_MIN_INSYNC_REPLICAS);
    settings_unset(to, BROKER_DEFAULT_REPLICATION_FACTOR);
    return rc;
}

/** Returns true if each broker with a role has a replica of every partition. */
static bool
is_fully_replicated(const struct metadata_image *image)
{
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        for (int32_t j = 0; j < topic->partition_count; j++)
            if ((size_t)topic->partitions[j].replica_count < image_count_nodes_with_roles(image))
                return false;
    }
    return true;
}

/** Marks the exported values that no administrator has set at run time. */
static int
mark_copies(const struct metadata_image *from, struct metadata_image *to)
{
    int rc = 0;
    for (unsigned id = 0; rc == 0 && id < BROKER_SETTINGS; id++)
        if (settings_is_set(&to->cluster_settings, id) &&
            (!settings_is_set(&from->cluster_settings, id) || shared_static_is_copy(from, id)))
            rc = shared_static_mark_copy(to, id);
    return rc;
}

/**
 * Fills `to`, whose partitions the caller frees, with the first `count` partitions of a topic. New
 * records get an epoch that no copied record or commit has.
 */
static int
export_topic(const struct api_request *r, const struct topic_image *from, int32_t count,
    struct topic_image *to)
{
    const struct export_metadata_request *request = r->message;
    *to = (struct topic_image){.id = from->id, .partition_count = count};
    memcpy(to->name, from->name, sizeof to->name);
    settings_init(&to->settings, &setting_table_topic, SETTING_FROM_DYNAMIC, NULL);
    if (!(to->partitions = calloc((size_t)count, sizeof *to->partitions)))
        return err_no_memory();

    for (int32_t i = 0; i < count; i++) {
        int32_t epoch = image_leader_epoch(request_cluster(r), &from->partitions[i]);
        to->partitions[i] = (struct partition_info){.leader = RESTORED_NODE,
            .leader_epoch = (epoch > request->leader_epoch ? epoch : request->leader_epoch) + 1,
            .replicas = {RESTORED_NODE},
            .replica_count = 1,
            .isr = {RESTORED_NODE},
            .isr_count = 1};
        to->partitions[i].truncation_epoch = to->partitions[i].leader_epoch;
    }

    int rc = settings_copy(&to->settings, &from->settings);
    settings_unset(&to->settings, TOPIC_MIN_INSYNC_REPLICAS);
    return rc;
}

/** Adds the copied topics that still exist to `image`, in the array `topics`. */
static int
export_topics(const struct api_request *r, struct metadata_image *image, struct topic_image *topics)
{
    const struct export_metadata_request *request = r->message;
    int rc = 0;
    for (int32_t i = 0; rc == 0 && i < request->copied_count; i++) {
        const struct export_metadata_request_copied *copied = &request->copied[i];
        const struct topic_image *from =
            image_find_topic_by_id(request_cluster(r), &copied->topic_id);
        if (!from)
            continue;
        if (copied->partitions < 1 || copied->partitions > from->partition_count)
            return err_set(BUS_ERR_INVALID_REQUEST, "topic %s has %d partitions, not %d",
                from->name, from->partition_count, copied->partitions);

        image->by_id[image->topic_count++] = &topics[i];
        rc = export_topic(r, from, copied->partitions, &topics[i]);
    }
    return rc;
}

static int
export_image(struct api_request *r, struct buf *entries)
{
    const struct export_metadata_request *request = r->message;
    const struct metadata_image *from = request_cluster(r);
    struct node_info node = {.id = RESTORED_NODE, .raft_id = 1};
    /* It borrows most of its contents, and has only what image_encode() reads. */
    struct metadata_image image = {.nodes = &node,
        .node_count = 1,
        .version = from->version,
        .first_leader_epoch = from->first_leader_epoch,
        .admission.last_raft_id = node.raft_id,
        .group_settings = from->group_settings,
        .shared_static.table = &setting_table_broker,
        .acls = from->acls,
        .users = from->users};

    size_t count = (size_t)request->copied_count + 1;
    struct topic_image *topics = calloc(count, sizeof *topics);
    image.by_id = calloc(count, sizeof(struct topic_image *));
    settings_init(&image.cluster_settings, &setting_table_broker, SETTING_FROM_DYNAMIC, NULL);

    int rc = topics && image.by_id ? export_topics(r, &image, topics) : err_no_memory();
    if (rc == 0)
        rc = export_settings(&from->cluster_settings, &image.cluster_settings);

    /* The limit is for one broker's part of the records. The restored broker has all of them, and
     * would delete those beyond the limit, or reject all new ones. */
    if (rc == 0 && !is_fully_replicated(from))
        settings_unset(&image.cluster_settings, BROKER_DATA_MAX_BYTES);

    if (rc == 0)
        rc = mark_copies(from, &image);
    if (rc == 0)
        rc = image_store_export(&image, entries);

    for (size_t i = 0; i < image.topic_count; i++) {
        settings_fini(&image.by_id[i]->settings);
        free(image.by_id[i]->partitions);
    }
    settings_fini(&image.cluster_settings);
    settings_map_fini(&image.node_static);
    free(image.by_id);
    free(topics);
    return rc;
}

static int
export_entries(struct api_request *r, struct export_metadata_response *out)
{
    const struct export_metadata_request *request = r->message;
    if (request->leader_epoch >= INT32_MAX - CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "a copied batch has an invalid leader epoch");

    struct buf entries = {0};
    int rc = export_image(r, &entries);
    uint8_t *copy = rc == 0 ? arena_alloc(&r->arena, entries.length) : NULL;
    if (copy) {
        memcpy(copy, entries.data, entries.length);
        out->entries = (struct bytes){copy, (int32_t)entries.length};
    }
    buf_fini(&entries);
    return rc == 0 && !copy ? err_no_memory() : rc;
}

int
handle_export_metadata(struct api_request *r)
{
    const struct export_metadata_request *request = r->message;
    struct export_metadata_response *out = r->response;
    int rc;
    if (!request_is_admin(r))
        rc = deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
            "%s is not authorized to make a backup: only super users are, because it includes the "
            "credentials of all users",
            r->session->name);
    else if (request_cluster(r)->node_count == 0)
        rc = err_set(BUS_ERR_INVALID_REQUEST,
            "this broker has not received the metadata yet: run the command on another");
    else
        rc = request->copied_count < 0 ? list_topics(r, out) : export_entries(r, out);

    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return HANDLED_DONE;
}
