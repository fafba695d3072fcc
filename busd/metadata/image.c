/* SPDX-License-Identifier: Apache-2.0
 * The sorted topic and node arrays of the metadata image, and lookups in them.
 */
#include "metadata/image.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "metadata/image_internal.h"
#include "metadata/offsets_topic.h"
#include "metadata/replica_set.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { NODE_NAME_BYTES = 12 }; /* an int32_t in decimal */

bool
topic_name_is_internal(const char *name)
{
    return strcmp(name, OFFSETS_TOPIC) == 0 || strcmp(name, "__transaction_state") == 0 ||
           strcmp(name, "__share_group_state") == 0 || strcmp(name, "__cluster_metadata") == 0;
}

void
image_init(struct metadata_image *image, const struct settings *static_settings)
{
    *image = (struct metadata_image){.version = METADATA_VERSION_FIRST};
    settings_init(
        &image->shared_static, &setting_table_broker, SETTING_FROM_STATIC, static_settings);
    settings_init(&image->cluster_settings, &setting_table_broker, SETTING_FROM_DYNAMIC,
        &image->shared_static);
    image_set_local_node(image, -1);
}

void
image_fini(struct metadata_image *image)
{
    for (size_t i = 0; i < image->topic_count; i++)
        topic_image_free(&image->by_name[i]);
    free(image->by_name);
    free(image->by_id);
    free(image->nodes);

    settings_fini(&image->cluster_settings);
    settings_fini(&image->shared_static);
    settings_map_fini(&image->node_static);
    settings_map_fini(&image->node_settings);
    settings_map_fini(&image->group_settings);
    acl_set_fini(&image->acls);
    user_set_fini(&image->users);
    *image = (struct metadata_image){0};
}

void
image_set_local_node(struct metadata_image *image, int32_t node)
{
    image->local_node = node;
    image->settings = image_node_layer(image, node);
}

struct settings
image_node_layer(const struct metadata_image *image, int32_t node)
{
    char name[NODE_NAME_BYTES];
    snprintf(name, sizeof name, "%" PRId32, node);
    return settings_map_layer(
        &image->node_settings, name, &setting_table_broker, &image->cluster_settings);
}

struct named_settings *
image_edit_node_settings(struct metadata_image *image, int32_t node, const struct settings *parent)
{
    char name[NODE_NAME_BYTES];
    snprintf(name, sizeof name, "%" PRId32, node);
    return settings_map_edit(&image->node_settings, name, &setting_table_broker, parent);
}

struct settings
image_node_static(const struct metadata_image *image, int32_t node)
{
    char name[NODE_NAME_BYTES];
    snprintf(name, sizeof name, "%" PRId32, node);
    return settings_map_layer(&image->node_static, name, &setting_table_broker, NULL);
}

int
image_clear_node_static(struct metadata_image *image, int32_t node, struct metadata_delta *delta)
{
    char name[NODE_NAME_BYTES];
    snprintf(name, sizeof name, "%" PRId32, node);
    delta->node_static = settings_map_edit(&image->node_static, name, &setting_table_broker, NULL);
    if (!delta->node_static)
        return err_no_memory();
    settings_fini(&delta->node_static->settings);
    return 0;
}

void
image_put_settings(struct metadata_image *image, struct named_settings **edited)
{
    bool is_group = (*edited)->settings.table == &setting_table_group;
    settings_map_put(is_group ? &image->group_settings : &image->node_settings, edited);
    image_set_local_node(image, image->local_node);
}

bool
image_alters_all_brokers(const struct metadata_image *image, unsigned broker_id)
{
    return image->node_count == 1 && setting_is_shared(broker_id);
}

struct topic_image *
topic_image_new(const struct metadata_image *image, const char *name, int32_t partition_count)
{
    MUST(partition_count > 0);

    struct topic_image *topic = calloc(1, sizeof *topic);
    if (!topic)
        return NULL;
    topic->partitions = calloc((size_t)partition_count, sizeof topic->partitions[0]);
    if (!topic->partitions) {
        free(topic);
        return NULL;
    }

    size_t n = strlen(name);
    MUST(n < sizeof topic->name);
    memcpy(topic->name, name, n);
    topic->partition_count = partition_count;
    settings_init(&topic->settings, &setting_table_topic, SETTING_FROM_TOPIC, &image->settings);
    topic->settings.has_one_partition = partition_count == 1;
    return topic;
}

void
topic_image_free(struct topic_image **topic)
{
    if (!*topic)
        return;
    settings_fini(&(*topic)->settings);
    free((*topic)->partitions);
    free(*topic);
    *topic = NULL;
}

static int
compare_topic_name(const void *name, const void *item)
{
    return strcmp(name, (*(struct topic_image *const *)item)->name);
}

static int
compare_topic_id(const void *id, const void *item)
{
    return memcmp(id, &(*(struct topic_image *const *)item)->id, sizeof(struct uuid));
}

size_t
image_lower_bound(const struct metadata_image *image, const char *name)
{
    return array_lower_bound(
        name, image->by_name, image->topic_count, sizeof *image->by_name, compare_topic_name);
}

static size_t
lower_bound_by_id(const struct metadata_image *image, const struct uuid *id)
{
    return array_lower_bound(
        id, image->by_id, image->topic_count, sizeof *image->by_id, compare_topic_id);
}

struct topic_image *
image_find_topic(const struct metadata_image *image, const char *name)
{
    size_t at = image_lower_bound(image, name);
    if (at == image->topic_count || strcmp(image->by_name[at]->name, name) != 0)
        return NULL;
    return image->by_name[at];
}

struct topic_image *
image_find_topic_by_id(const struct metadata_image *image, const struct uuid *id)
{
    size_t at = lower_bound_by_id(image, id);
    if (at == image->topic_count || !uuid_equal(&image->by_id[at]->id, id))
        return NULL;
    return image->by_id[at];
}

struct topic_image *
image_topic_at(const struct metadata_image *image, size_t index)
{
    return index < image->topic_count ? image->by_name[index] : NULL;
}

const struct partition_info *
image_find_partition(const struct topic_image *topic, int32_t index)
{
    return index >= 0 && index < topic->partition_count ? &topic->partitions[index] : NULL;
}

int
image_reserve_topic(struct metadata_image *image)
{
    size_t count = image->topic_count + 1;
    if (!ARRAY_RESERVE(image->by_name, image->by_name_capacity, count) ||
        !ARRAY_RESERVE(image->by_id, image->by_id_capacity, count))
        return -BUS_ERR_NO_MEMORY;
    return 0;
}

static void
insert_at(struct topic_image **list, size_t count, size_t at, struct topic_image *topic)
{
    memmove(list + at + 1, list + at, (count - at) * sizeof list[0]);
    list[at] = topic;
}

static void
remove_at(struct topic_image **list, size_t count, size_t at)
{
    memmove(list + at, list + at + 1, (count - at - 1) * sizeof list[0]);
}

/* Returns true if a setting of the topic T.x lists a name other than T. */
static bool
lists_unrelated_name(const struct topic_image *topic, enum topic_setting id)
{
    const char *name =
        settings_is_set(&topic->settings, id) ? settings_text(&topic->settings, id) : "";
    while (*name) {
        size_t length = strcspn(name, ",");
        if (strncmp(topic->name, name, length) != 0 || topic->name[length] != '.')
            return true;
        name += length + (name[length] == ',');
    }
    return false;
}

static void
index_origins(struct metadata_image *image, struct topic_image *topic)
{
    topic->prev = topic->next = NULL;
    if (lists_unrelated_name(topic, TOPIC_ACCESS_PARENT) ||
        lists_unrelated_name(topic, TOPIC_ACCESS_SOURCES))
        DL_APPEND(image->with_unrelated_origin, topic);
}

static void
unindex_origins(struct metadata_image *image, struct topic_image *topic)
{
    if (topic->prev)
        DL_DELETE(image->with_unrelated_origin, topic);
}

void
image_swap_topic_settings(
    struct metadata_image *image, struct topic_image *topic, struct settings *settings)
{
    unindex_origins(image, topic);
    settings_swap(&topic->settings, settings);
    index_origins(image, topic);
}

void
image_add_topic(struct metadata_image *image, struct topic_image *topic)
{
    MUST(!image_find_topic(image, topic->name) && !image_find_topic_by_id(image, &topic->id));
    size_t count = image->topic_count;
    MUST(count < image->by_name_capacity && count < image->by_id_capacity);

    insert_at(image->by_name, count, image_lower_bound(image, topic->name), topic);
    insert_at(image->by_id, count, lower_bound_by_id(image, &topic->id), topic);
    index_origins(image, topic);
    image->topic_count++;
    image->partition_total += topic->partition_count;
}

void
image_remove_topic(struct metadata_image *image, struct topic_image *topic)
{
    size_t at_name = image_lower_bound(image, topic->name);
    size_t at_id = lower_bound_by_id(image, &topic->id);
    MUST(at_name < image->topic_count && at_id < image->topic_count);
    MUST(image->by_name[at_name] == topic && image->by_id[at_id] == topic);

    remove_at(image->by_name, image->topic_count, at_name);
    remove_at(image->by_id, image->topic_count, at_id);
    unindex_origins(image, topic);
    image->topic_count--;
    MUST(image->partition_total >= topic->partition_count);
    image->partition_total -= topic->partition_count;
}

static size_t
lower_bound_node(const struct metadata_image *image, int32_t id)
{
    size_t at = 0;
    while (at < image->node_count && image->nodes[at].id < id)
        at++;
    return at;
}

const struct node_info *
image_find_node(const struct metadata_image *image, int32_t id)
{
    size_t at = lower_bound_node(image, id);
    return at < image->node_count && image->nodes[at].id == id ? &image->nodes[at] : NULL;
}

int
image_reserve_node(struct metadata_image *image)
{
    if (!ARRAY_RESERVE(image->nodes, image->node_capacity, image->node_count + 1))
        return -BUS_ERR_NO_MEMORY;
    return 0;
}

bool
node_has_role(const struct node_info *node, enum node_role role)
{
    return !(node->addresses.omitted_roles & role);
}

bool
node_has_any_role(const struct node_info *node)
{
    return node->addresses.omitted_roles != NODE_ROLES_ALL;
}

size_t
image_count_nodes_with_roles(const struct metadata_image *image)
{
    size_t count = 0;
    for (size_t i = 0; i < image->node_count; i++)
        count += node_has_any_role(&image->nodes[i]);
    return count;
}

bool
node_accepts_replicas(const struct node_info *node)
{
    return node_has_role(node, NODE_ROLE_REPLICA) && !node->is_draining;
}

bool
node_may_vote(const struct node_info *node)
{
    return node_has_role(node, NODE_ROLE_VOTER) && !node->is_removing && !node->is_lost;
}

int32_t
image_replica_node_count(const struct metadata_image *image)
{
    int32_t count = 0;
    for (size_t i = 0; i < image->node_count; i++)
        count += node_accepts_replicas(&image->nodes[i]);
    return count;
}

int32_t
image_count_replicas(const struct metadata_image *image, int32_t node)
{
    int32_t count = 0;
    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image->by_name[t];
        for (int32_t i = 0; i < topic->partition_count; i++)
            count += nodes_contain(
                topic->partitions[i].replicas, topic->partitions[i].replica_count, node);
    }
    return count;
}

bool
partition_depends_on(const struct partition_info *partition, int32_t node)
{
    replica_set own = set_of(partition, &node, 1), candidates = candidates_of(partition);
    return (candidates & own) &&
           !(candidates & ~own & ~(replica_set)partition->comparison.incomplete);
}

bool
nodes_contain(const int32_t *nodes, int32_t count, int32_t node)
{
    for (int32_t i = 0; i < count; i++)
        if (nodes[i] == node)
            return true;
    return false;
}

bool
nodes_share_rack(const struct node_info *a, const struct node_info *b)
{
    return strcmp(a->addresses.rack, b->addresses.rack) == 0;
}

bool
image_has_local_replica(const struct metadata_image *image, const struct partition_info *partition)
{
    return nodes_contain(partition->replicas, partition->replica_count, image->local_node);
}

int32_t
image_leader(const struct metadata_image *image, const struct partition_info *partition)
{
    const struct node_info *node = image_find_node(image, partition->leader);
    return node && (!node->is_fenced || node->id == image->local_node) ? node->id : -1;
}

int32_t
image_leader_epoch(const struct metadata_image *image, const struct partition_info *partition)
{
    /* A broker serves its unreplicated partitions without a quorum, and so adds the reboots that it
     * has yet to register. Replicas that are being added do not count. Otherwise the epoch would
     * fall if a reassignment were applied before the registration. */
    bool is_only_copy = partition->replica_count - partition->adding_count == 1 &&
                        partition->isr[0] == image->local_node;
    const struct node_info *node = is_only_copy ? image_find_node(image, image->local_node) : NULL;

    if (!node || image->local_boots <= node->boots)
        return partition->leader_epoch;
    return partition->leader_epoch + (image->local_boots - node->boots);
}

int32_t
image_truncation_epoch(const struct metadata_image *image, const struct partition_info *partition)
{
    /* An epoch above the stored one stands for a reboot that is not registered yet, in which the
     * end of the log may have been lost. */
    int32_t epoch = image_leader_epoch(image, partition);
    return epoch > partition->leader_epoch ? epoch : partition->truncation_epoch;
}

static int32_t
default_min_insync_replicas(const struct partition_info *p)
{
    int32_t factor = p->target.count > 0 ? p->target.count : p->replica_count;
    return factor >= 3 ? 2 : 1;
}

static int32_t
partition_min_insync_replicas(
    const struct settings *settings, const struct partition_info *partition)
{
    if (settings_source(settings, TOPIC_MIN_INSYNC_REPLICAS) == SETTING_FROM_DEFAULT)
        return default_min_insync_replicas(partition);
    return (int32_t)settings_int(settings, TOPIC_MIN_INSYNC_REPLICAS);
}

const char *
topic_default_value(const struct topic_image *topic, unsigned id)
{
    if (id != TOPIC_MIN_INSYNC_REPLICAS)
        return setting_table_topic.defs[id].default_value;

    /* The default depends on each partition's replicas. Report the lowest. */
    for (int32_t i = 0; i < topic->partition_count; i++)
        if (default_min_insync_replicas(&topic->partitions[i]) == 1)
            return "1";
    return "2";
}

const char *
topic_format_setting(
    const struct topic_image *topic, unsigned id, char buffer[SETTING_FORMAT_BYTES])
{
    if (settings_source(&topic->settings, id) == SETTING_FROM_DEFAULT)
        return topic_default_value(topic, id);
    return settings_format(&topic->settings, id, buffer);
}

int32_t
partition_min_isr(const struct settings *settings, const struct partition_info *partition)
{
    int32_t configured = partition_min_insync_replicas(settings, partition);
    int32_t possible = partition->replica_count - partition->adding_count;
    MUST(possible >= 1);
    return configured < possible ? configured : possible;
}

int32_t
image_min_isr(const struct topic_image *topic, const struct partition_info *partition)
{
    return partition_min_isr(&topic->settings, partition);
}

bool
image_has_min_isr(const struct topic_image *topic, const struct partition_info *partition)
{
    return partition->isr_count >= image_min_isr(topic, partition);
}

int32_t
invitation_id(const struct invitation *invitation)
{
    return bytes_get_i32(invitation->key) & INT32_MAX;
}

const struct invitation *
image_find_invitation(const struct metadata_image *image, const uint8_t key[CLUSTER_KEY_BYTES])
{
    for (int32_t i = 0; i < image->admission.invitation_count; i++)
        if (memcmp(image->admission.invitations[i].key, key, CLUSTER_KEY_BYTES) == 0)
            return &image->admission.invitations[i];
    return NULL;
}

void
image_set_admission(struct metadata_image *image, const struct admission *admission)
{
    image->admission = *admission;
    image->shared_static.ends_shared = admission->invitation_count > 0;
}

void
image_set_node(struct metadata_image *image, const struct node_info *node)
{
    size_t at = lower_bound_node(image, node->id);
    if (at == image->node_count || image->nodes[at].id != node->id) {
        memmove(image->nodes + at + 1, image->nodes + at,
            (image->node_count - at) * sizeof image->nodes[0]);
        image->node_count++;
    }
    image->nodes[at] = *node;
}

void
image_remove_node(struct metadata_image *image, int32_t id)
{
    size_t at = lower_bound_node(image, id);
    MUST(at < image->node_count && image->nodes[at].id == id);
    image->node_count--;
    memmove(image->nodes + at, image->nodes + at + 1,
        (image->node_count - at) * sizeof image->nodes[0]);
}

/* ---- snapshots ------------------------------------------------------------------------------- */

#define SWAP(type, a, b)                                                                           \
    do {                                                                                           \
        type swapped = (a);                                                                        \
        (a) = (b);                                                                                 \
        (b) = swapped;                                                                             \
    } while (0)

/** Puts `topic` in the place of its newer state in `snapshot`, and gives it that state. */
static void
keep_address(struct metadata_image *snapshot, struct topic_image *topic)
{
    struct topic_image **by_id = &snapshot->by_id[lower_bound_by_id(snapshot, &topic->id)];
    struct topic_image *newer = *by_id;
    snapshot->by_name[image_lower_bound(snapshot, newer->name)] = *by_id = topic;
    SWAP(struct topic_image, *topic, *newer);
    topic_image_free(&newer);
}

void
image_install(struct metadata_image *image, struct metadata_image *snapshot,
    void (*changed)(void *context, const struct metadata_delta *delta), void *context)
{
    /* Report the topics that the snapshot lacks as ordinary deletions. */
    for (size_t i = image->topic_count; i-- > 0;) {
        struct metadata_delta deletion = {.type = METADATA_TOPIC_DELETE,
            .topic = image->by_name[i],
            .image = image,
            .committed = true};
        if (image_find_topic_by_id(snapshot, &deletion.topic->id))
            continue;
        image_remove_topic(image, deletion.topic);
        changed(context, &deletion);
        topic_image_free(&deletion.topic);
    }

    /* Other modules hold pointers to the remaining topics, so move those structs into the snapshot,
     * which owns them from here on. */
    for (size_t i = 0; i < image->topic_count; i++)
        keep_address(snapshot, image->by_name[i]);
    image->topic_count = 0;

    /* Exchange the images, but keep this broker's own state. */
    snapshot->local_boot = image->local_boot;
    snapshot->local_boots = image->local_boots;

    SWAP(struct metadata_image, *image, *snapshot);

    /* The layers of settings still point to their parents in `snapshot`, and the list to topics
     * that keep_address() has freed. */
    image->with_unrelated_origin = NULL;
    image->cluster_settings.parent = &image->shared_static;
    image_set_local_node(image, snapshot->local_node);
    for (size_t i = 0; i < image->topic_count; i++) {
        image->by_name[i]->settings.parent = &image->settings;
        index_origins(image, image->by_name[i]);
    }

    struct metadata_delta delta = {.type = METADATA_SNAPSHOT, .image = image, .committed = true};
    changed(context, &delta);
}
