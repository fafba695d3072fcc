/* SPDX-License-Identifier: Apache-2.0
 * The stored form of the metadata image: one entry per topic, node, ACL and credential, one for the
 * broker settings, and one for the next producer id.
 */
#include "base/buf.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "metadata/image_internal.h"
#include "metadata/pack.h"
#include "metadata/pack_security.h"
#include "protocol/arena.h"

#include <string.h>

/** The first byte of a key. These values are stored on disk. */
enum entry_kind {
    ENTRY_TOPIC = 't',     /* followed by the topic id */
    ENTRY_SETTINGS = 's',  /* dynamic broker settings */
    ENTRY_NODE = 'n',      /* followed by the node id */
    ENTRY_PRODUCERS = 'p', /* the next producer id */
    ENTRY_ACL = 'a',       /* followed by the ACL id */
    ENTRY_BOOT = 'r',      /* followed by the node id; sorts, and so loads, after ENTRY_NODE */
    ENTRY_USER = 'u',      /* followed by the mechanism (one byte) and the name */
};

enum { ENTRY_ARENA_BYTES_MAX = 1 << 20 };

/* ---- encoding -------------------------------------------------------------------------------- */

static void
put_settings(struct buf *out, const struct settings *settings)
{
    int32_t count = 0;
    for (unsigned i = 0; i < settings->table->count; i++)
        count += settings_is_set(settings, i);
    pack_i32(out, count);
    for (unsigned i = 0; i < settings->table->count; i++) {
        char buffer[SETTING_FORMAT_BYTES];
        if (!settings_is_set(settings, i))
            continue;
        pack_string(out, settings->table->defs[i].name);
        pack_string(out, settings_format(settings, i, buffer));
    }
}

static void
put_nodes(struct buf *out, const int32_t *nodes, int32_t count)
{
    MUST(count >= 0 && count <= CLUSTER_REPLICAS_MAX);
    pack_u8(out, (unsigned)count);
    for (int32_t i = 0; i < count; i++)
        pack_i32(out, nodes[i]);
}

static void
put_topic(struct buf *out, const struct topic_image *topic)
{
    pack_string(out, topic->name);
    pack_i32(out, topic->partition_count);
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *partition = &topic->partitions[i];
        pack_i32(out, partition->leader);
        pack_i32(out, partition->leader_epoch);
        pack_i32(out, partition->partition_epoch);
        put_nodes(out, partition->replicas, partition->replica_count);
        put_nodes(out, partition->isr, partition->isr_count);
    }
    put_settings(out, &topic->settings);
}

static void
set_key(struct image_entry *entry, enum entry_kind kind, const void *suffix, size_t n)
{
    MUST(n < sizeof entry->key);
    entry->key[0] = (uint8_t)kind;
    if (n > 0)
        memcpy(entry->key + 1, suffix, n);
    entry->key_bytes = 1 + n;
}

static void
put_security(const struct metadata_delta *delta, struct buf *out, struct image_entry *entry)
{
    const struct user_credential *user = delta->user;
    if (delta->acl)
        set_key(entry, ENTRY_ACL, &delta->acl->id, sizeof delta->acl->id);
    if (user) {
        uint8_t key[1 + USER_NAME_BYTES_MAX] = {(uint8_t)user->credential.mechanism};
        size_t n = strlen(user->name);
        memcpy(key + 1, user->name, n);
        set_key(entry, ENTRY_USER, key, 1 + n);
    }
    if (delta->type == METADATA_ACL_ADD)
        pack_acl(out, &delta->acl->binding);
    if (delta->type == METADATA_USER_SET)
        pack_credential(out, &user->credential);
}

static void
put_value(const struct metadata_delta *delta, struct buf *out, struct image_entry *entry)
{
    uint8_t id[4];
    pack_u8(out, PACK_FORMAT_VERSION);
    switch (delta->type) {
    case METADATA_TOPIC_CREATE:
    case METADATA_TOPIC_ADD_PARTITIONS:
    case METADATA_TOPIC_ALTER:
        set_key(entry, ENTRY_TOPIC, &delta->next->id, sizeof delta->next->id);
        put_topic(out, delta->next);
        break;
    case METADATA_TOPIC_DELETE:
        set_key(entry, ENTRY_TOPIC, &delta->topic->id, sizeof delta->topic->id);
        break;
    case METADATA_BROKER_ALTER:
        set_key(entry, ENTRY_SETTINGS, NULL, 0);
        put_settings(out, &delta->settings);
        break;
    case METADATA_NODE_REGISTER:
        bytes_put_i32(id, delta->node.id);
        set_key(entry, ENTRY_NODE, id, sizeof id);
        pack_string(out, delta->node.host);
        pack_i32(out, delta->node.port);
        break;
    case METADATA_NODE_BOOT:
        bytes_put_i32(id, delta->node.id);
        set_key(entry, ENTRY_BOOT, id, sizeof id);
        buf_put(out, delta->node.boot.b, sizeof delta->node.boot.b);
        pack_i32(out, delta->node.boots);
        break;
    case METADATA_PRODUCER_IDS:
        set_key(entry, ENTRY_PRODUCERS, NULL, 0);
        pack_i64(out, delta->first_producer_id + delta->producer_id_count);
        break;
    default:
        put_security(delta, out, entry);
        break;
    }
}

int
image_encode_delta(const struct metadata_delta *delta, struct buf *out, struct image_entry *entry)
{
    MUST(!delta->committed);
    *entry = (struct image_entry){0};
    size_t before = out->length;
    put_value(delta, out, entry);
    MUST(entry->key_bytes > 0);
    if (buf_failed(out))
        return err_no_memory();
    if (delta->type == METADATA_TOPIC_DELETE || delta->type == METADATA_ACL_REMOVE ||
        delta->type == METADATA_USER_REMOVE)
        out->length = before;
    entry->value = out->data + before;
    entry->value_bytes = out->length - before;
    return 0;
}

/* ---- decoding -------------------------------------------------------------------------------- */

static int
get_settings(struct unpack *in, struct settings *settings, struct arena *arena)
{
    int32_t count = unpack_i32(in);
    if (count < 0 || count > (int32_t)settings->table->count)
        in->bad = true;
    for (int32_t i = 0; !in->bad && i < count; i++) {
        const char *name = unpack_string(in, arena);
        const char *value = unpack_string(in, arena);
        if (!name || !value)
            in->bad = true;
        else if (settings_set_named(settings, name, value) < 0)
            return err_set(BUS_ERR_DATA_VERSION,
                "this busd does not support the stored setting %.64s=%.64s; start the version that "
                "wrote it",
                name, value);
    }
    return 0;
}

static int32_t
get_nodes(struct unpack *in, int32_t nodes[CLUSTER_REPLICAS_MAX])
{
    int32_t count = (int32_t)unpack_u8(in);
    if (count > CLUSTER_REPLICAS_MAX) {
        in->bad = true;
        return 0;
    }
    for (int32_t i = 0; i < count; i++)
        nodes[i] = unpack_i32(in);
    return count;
}

static void
get_partition(struct unpack *in, struct partition_info *partition)
{
    partition->leader = unpack_i32(in);
    partition->leader_epoch = unpack_i32(in);
    partition->partition_epoch = unpack_i32(in);
    partition->replica_count = get_nodes(in, partition->replicas);
    partition->isr_count = get_nodes(in, partition->isr);
    if (partition->leader < -1 || partition->leader_epoch < 0 || partition->replica_count < 1)
        in->bad = true;
}

static int
load_topic(struct metadata_image *image, const struct image_entry *entry, struct unpack *in,
    struct arena *arena)
{
    struct uuid id;
    if (entry->key_bytes != 1 + sizeof id)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the key of a topic entry has the wrong length");
    memcpy(&id, entry->key + 1, sizeof id);
    const char *name = unpack_string(in, arena);
    int32_t count = unpack_i32(in);
    if (in->bad || topic_check_name(name) < 0 || topic_check_partition_count(count) < 0 ||
        image_find_topic(image, name) || image_find_topic_by_id(image, &id))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt topic entry");
    struct topic_image *topic = topic_image_new(image, name, count);
    if (!topic || image_reserve_topic(image) < 0) {
        topic_image_free(&topic);
        return err_no_memory();
    }
    topic->id = id;
    for (int32_t i = 0; i < count; i++)
        get_partition(in, &topic->partitions[i]);
    int rc = get_settings(in, &topic->settings, arena);
    if (rc == 0 && (in->bad || in->at != in->end))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for topic \"%s\"", name);
    if (rc < 0)
        topic_image_free(&topic);
    else
        image_add_topic(image, topic);
    return rc;
}

static int
load_node(struct metadata_image *image, const struct image_entry *entry, struct unpack *in,
    struct arena *arena)
{
    struct node_info node = {0};
    const char *host = unpack_string(in, arena);
    node.port = unpack_i32(in);
    if (in->bad || !host || strlen(host) > CLUSTER_HOST_BYTES_MAX || entry->key_bytes != 5 ||
        node.port < 0 || node.port > UINT16_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt node entry");
    memcpy(node.host, host, strlen(host));
    node.id = bytes_get_i32(entry->key + 1);
    int rc = image_reserve_node(image);
    if (rc == 0)
        image_set_node(image, &node);
    return rc;
}

static int
load_boot(struct metadata_image *image, const struct image_entry *entry, struct unpack *in)
{
    const uint8_t *boot = unpack_bytes(in, sizeof(struct uuid));
    int32_t boots = unpack_i32(in);
    const struct node_info *old =
        entry->key_bytes == 5 ? image_find_node(image, bytes_get_i32(entry->key + 1)) : NULL;
    if (in->bad || !old || boots < 0 || boots > CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt node boot entry");
    struct node_info node = *old;
    memcpy(node.boot.b, boot, sizeof node.boot.b);
    node.boots = boots;
    image_set_node(image, &node);
    return 0;
}

static int
load_producer_ids(struct metadata_image *image, struct unpack *in)
{
    int64_t next = unpack_i64(in);
    if (in->bad || next < 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt producer id entry");
    image->next_producer_id = next;
    return 0;
}

static int
load_acl(struct metadata_image *image, const struct image_entry *entry, struct unpack *in,
    struct arena *arena)
{
    struct acl_binding binding;
    struct uuid id;
    unpack_acl(in, &binding, arena);
    if (in->bad || entry->key_bytes != 1 + sizeof id || acl_set_find(&image->acls, &binding))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt ACL entry");
    memcpy(&id, entry->key + 1, sizeof id);
    struct acl *acl = acl_set_reserve(&image->acls) == 0 ? acl_new(&id, &binding) : NULL;
    if (!acl)
        return err_no_memory();
    acl_set_add(&image->acls, acl);
    return 0;
}

static int
load_user(struct metadata_image *image, const struct image_entry *entry, struct unpack *in)
{
    struct scram_credential credential;
    char name[USER_NAME_BYTES_MAX + 1] = "";
    unpack_credential(in, &credential);
    if (in->bad || entry->key_bytes < 3 || entry->key[1] != credential.mechanism ||
        memchr(entry->key + 2, 0, entry->key_bytes - 2))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt user entry");
    memcpy(name, entry->key + 2, entry->key_bytes - 2);
    struct user_credential *user =
        user_set_reserve(&image->users) == 0 ? user_credential_new(name, &credential) : NULL;
    if (!user)
        return err_no_memory();
    user = user_set_put(&image->users, user);
    user_credential_free(&user);
    return 0;
}

static int
load_entry(struct metadata_image *image, const struct image_entry *entry, struct unpack *in,
    struct arena *arena)
{
    switch (entry->key[0]) {
    case ENTRY_TOPIC:
        return load_topic(image, entry, in, arena);
    case ENTRY_SETTINGS:
        return get_settings(in, &image->settings, arena);
    case ENTRY_NODE:
        return load_node(image, entry, in, arena);
    case ENTRY_BOOT:
        return load_boot(image, entry, in);
    case ENTRY_PRODUCERS:
        return load_producer_ids(image, in);
    case ENTRY_ACL:
        return load_acl(image, entry, in, arena);
    case ENTRY_USER:
        return load_user(image, entry, in);
    default:
        return err_set(BUS_ERR_DATA_VERSION,
            "metadata of kind '%c' was written by a newer busd; start that version", entry->key[0]);
    }
}

int
image_load_entry(struct metadata_image *image, const struct image_entry *entry)
{
    struct unpack in = {.at = entry->value, .end = entry->value + entry->value_bytes};
    if (entry->key_bytes == 0 || unpack_u8(&in) == 0 || in.bad)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "empty metadata entry");
    if (entry->value[0] > PACK_FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "metadata of format version %u was written by a newer busd; start that version",
            entry->value[0]);
    struct arena arena;
    arena_init(&arena, ENTRY_ARENA_BYTES_MAX);
    int rc = load_entry(image, entry, &in, &arena);
    arena_fini(&arena);
    if (rc == 0 && (in.bad || in.at != in.end))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt metadata entry");
    return rc;
}
