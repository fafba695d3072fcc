/* SPDX-License-Identifier: Apache-2.0
 * The stored form of the metadata image: one entry per topic, node, ACL and credential, one for
 * each group or broker with its own settings, two for the settings of all brokers, one for the
 * invitations, and two for the state of this broker.
 *
 * Stored entries are untrusted. The decoders check the ranges and invariants on which the state
 * machine relies. See docs/design/metadata.md.
 */
#include "base/buf.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "metadata/image_internal.h"
#include "metadata/offsets_topic.h"
#include "metadata/pack.h"
#include "metadata/pack_security.h"
#include "metadata/replica_set.h"
#include "protocol/arena.h"

#include <stdio.h>
#include <string.h>

/** The first byte of a key. These values are stored on disk. */
enum entry_kind {
    ENTRY_VERSION = 'V',        /* absent for version 1; sorts first, so an older busd stops here */
    ENTRY_ACL = 'a',            /* followed by the ACL id */
    ENTRY_NODE_SETTINGS = 'b',  /* followed by the node id in decimal */
    ENTRY_SHARED_STATIC = 'c',  /* absent while it has no value */
    ENTRY_FIRST_EPOCH = 'd',    /* the first leader epoch; absent while that is 0 */
    ENTRY_RIGHTS = 'e',         /* the rights epoch; absent while that is 0 */
    ENTRY_NODE_STATIC = 'f',    /* followed by the node id in decimal */
    ENTRY_GROUP_SETTINGS = 'g', /* followed by the group id */
    ENTRY_ADMISSION = 'i',      /* the invitations */
    ENTRY_LOCAL = 'l',          /* not replicated: the boot id and the count of reboots */
    ENTRY_NODE = 'n',           /* followed by the node id */
    ENTRY_SETTINGS = 's',       /* the dynamic settings of all brokers */
    ENTRY_TOPIC = 't',          /* followed by the topic id */
    ENTRY_USER = 'u',           /* followed by the mechanism (one byte) and the name */
};

_Static_assert(
    (int)SETTINGS_NAME_BYTES_MAX < (int)IMAGE_KEY_BYTES_MAX, "a key has room for the name");

enum { ENTRY_ARENA_BYTES_MAX = 1 << 20 };

/** The bits of NODE_TAG_STATE. These values are stored on disk. */
enum { STATE_DRAINING = 1, STATE_REMOVING = 2, STATE_LOST = 4, STATE_NEW = 8, STATES_ALL = 15 };

/* ---- encoding -------------------------------------------------------------------------------- */

/* Precedes the name of a setting whose value is implicit. */
#define IMPLICIT_MARK "~"

enum { SETTING_NAME_BYTES = 128 };

static void
put_settings(struct buf *out, const struct settings *settings)
{
    int32_t count = 0;
    for (unsigned i = 0; i < settings->table->count; i++)
        count += settings_is_set(settings, i);
    pack_i32(out, count);

    for (unsigned i = 0; i < settings->table->count; i++) {
        char name[SETTING_NAME_BYTES], buffer[SETTING_FORMAT_BYTES];
        if (!settings_is_set(settings, i))
            continue;
        snprintf(name, sizeof name, "%s%s", settings_is_implicit(settings, i) ? IMPLICIT_MARK : "",
            settings->table->defs[i].name);
        pack_string(out, name);
        pack_string(out, settings_is_set_aside(settings, i)
                             ? settings_stored(settings, i, buffer)
                             : settings_written(settings, i, buffer));
    }
}

/** Passes entries to a visitor until the first error. */
struct encoder {
    image_entry_visitor *each;
    void *context;
    struct buf value;
    int rc;
};

/** Starts the value of an entry. */
static struct buf *
begin(struct encoder *e)
{
    MUST(e->value.length == 0);
    pack_u8(&e->value, PACK_FORMAT_VERSION);
    return &e->value;
}

/** Passes an entry to the visitor. Without a begin() before it, the entry is a deletion. */
static void
emit(struct encoder *e, enum entry_kind kind, const void *suffix, size_t n)
{
    struct image_entry entry = {.key = {(uint8_t)kind},
        .key_bytes = 1 + n,
        .value = e->value.data,
        .value_bytes = e->value.length};
    MUST(n < sizeof entry.key);
    if (n > 0)
        memcpy(entry.key + 1, suffix, n);

    if (e->rc == 0)
        e->rc = buf_failed(&e->value) ? err_no_memory() : e->each(e->context, &entry);
    e->value.length = 0;
}

static int
finish(struct encoder *e)
{
    buf_fini(&e->value);
    return e->rc;
}

/**
 * Appends the comparison of partition `index`. It has a 0 where a reassignment has its
 * original_count, which is how get_transitions() distinguishes the two.
 */
static void
put_comparison(struct buf *out, int32_t index, const struct log_comparison *c)
{
    pack_i32(out, index);
    pack_u8(out, 0);
    pack_u8(out, c->recovering);
    pack_u8(out, c->incomplete);
    pack_u8(out, c->reported);
    if (!c->reported)
        return;

    pack_u8(out, c->waited);
    pack_i32(out, c->best.node);
    pack_log_summary(out, &c->best);
}

static void
emit_topic(struct encoder *e, const struct topic_image *topic, const struct partition_info *all)
{
    struct buf *out = begin(e);
    pack_string(out, topic->name);
    pack_i32(out, topic->partition_count);

    for (const struct partition_info *p = all; p < all + topic->partition_count; p++) {
        pack_i32(out, p->leader);
        pack_i32(out, p->leader_epoch);
        pack_i32(out, p->partition_epoch);
        pack_i32(out, p->truncation_epoch);
        pack_nodes(out, p->replicas, p->replica_count);
        pack_nodes(out, p->isr, p->isr_count);
        pack_nodes(out, p->eligible, p->eligible_count);
        pack_nodes(out, p->adding, p->adding_count);
    }

    put_settings(out, &topic->settings);

    /* Comparisons and reassignments follow, only for the partitions that have one in progress. */
    for (int32_t i = 0; i < topic->partition_count; i++) {
        if (all[i].comparison.recovering || all[i].comparison.reported)
            put_comparison(out, i, &all[i].comparison);
        if (all[i].target.count == 0)
            continue;
        pack_i32(out, i);
        pack_u8(out, (unsigned)all[i].original_count);
        pack_nodes(out, all[i].target.nodes, all[i].target.count);
    }

    emit(e, ENTRY_TOPIC, &topic->id, sizeof topic->id);
}

static void
emit_settings(struct encoder *e, const struct settings *settings)
{
    put_settings(begin(e), settings);
    emit(e, ENTRY_SETTINGS, NULL, 0);
}

/** Emits a layer whose entry exists only while it has a value. */
static void
emit_layer(struct encoder *e, enum entry_kind kind, const char *name, const struct settings *layer)
{
    if (!settings_is_empty(layer))
        put_settings(begin(e), layer);
    emit(e, kind, name, strlen(name));
}

static void
emit_named_settings(struct encoder *e, const struct named_settings *named)
{
    bool is_group = named->settings.table == &setting_table_group;
    emit_layer(
        e, is_group ? ENTRY_GROUP_SETTINGS : ENTRY_NODE_SETTINGS, named->name, &named->settings);
}

static void
emit_node_static(struct encoder *e, const struct named_settings *named)
{
    emit_layer(e, ENTRY_NODE_STATIC, named->name, &named->settings);
}

/** Emits the entry of a node. As in emit(), it is a deletion unless a value was begun. */
static void
emit_node_key(struct encoder *e, const struct node_info *node)
{
    uint8_t id[4];
    bytes_put_i32(id, node->id);
    emit(e, ENTRY_NODE, id, sizeof id);
}

static void
emit_node(struct encoder *e, const struct node_info *node)
{
    struct buf *out = begin(e);
    pack_i64(out, node->raft_id);
    pack_i32(out, node->epoch);
    pack_u8(out, node->is_fenced);
    buf_put(out, node->boot.b, sizeof node->boot.b);
    pack_i32(out, node->boots);
    pack_addresses(out, &node->addresses);
    pack_node_tags(out, &node->addresses);

    unsigned state = (node->is_draining ? STATE_DRAINING : 0U) |
                     (node->is_removing ? STATE_REMOVING : 0U) | (node->is_lost ? STATE_LOST : 0U) |
                     (node->is_new ? STATE_NEW : 0U);
    if (state != 0) {
        pack_u8(out, NODE_TAG_STATE);
        pack_u8(out, state);
    }

    if (node->fault_count > 0) {
        pack_u8(out, NODE_TAG_FAULT);
        pack_u8(out, node->fault);
        pack_u8(out, node->fault_count);
    }

    emit_node_key(e, node);
}

/** Appends the part of the admission entry that a single broker usually lacks. */
static void
put_departures(struct buf *out, const struct admission *admission)
{
    if (admission->invitation_count == 0 && admission->revocation_count == 0)
        return;

    for (int32_t i = 0; i < admission->invitation_count; i++)
        pack_i64(out, admission->invitations[i].replaced_raft_id);
    pack_i32(out, admission->next_node_id);

    pack_i32(out, admission->revocation_count);
    for (int32_t i = 0; i < admission->revocation_count; i++) {
        buf_put(out, admission->revocations[i].key, CLUSTER_KEY_BYTES);
        pack_i64(out, admission->revocations[i].raft_id);
        pack_u8(out, admission->revocations[i].cause);
    }

    for (int32_t i = 0; i < admission->invitation_count; i++) {
        pack_u8(out, admission->invitations[i].is_revoked);
        pack_i32(out, admission->invitations[i].issuer_node);
        pack_string(out, admission->invitations[i].issuer);
    }

    if (admission->recovery_epoch > 0)
        pack_i32(out, admission->recovery_epoch);
}

static void
emit_admission(struct encoder *e, const struct admission *admission)
{
    struct buf *out = begin(e);
    pack_i64(out, admission->last_raft_id);
    pack_i32(out, admission->invitation_count);
    for (int32_t i = 0; i < admission->invitation_count; i++) {
        buf_put(out, admission->invitations[i].key, CLUSTER_KEY_BYTES);
        pack_i32(out, admission->invitations[i].uses_left);
        pack_i64(out, admission->invitations[i].expires_ms);
    }
    put_departures(out, admission);
    emit(e, ENTRY_ADMISSION, NULL, 0);
}

static void
emit_acl(struct encoder *e, const struct acl *acl, bool exists)
{
    if (exists)
        pack_acl(begin(e), &acl->binding);
    emit(e, ENTRY_ACL, &acl->id, sizeof acl->id);
}

static void
emit_user(struct encoder *e, const struct user_credential *user, bool exists)
{
    uint8_t key[1 + USER_NAME_BYTES_MAX] = {(uint8_t)user->credential.mechanism};
    size_t n = strlen(user->name);
    memcpy(key + 1, user->name, n);
    if (exists)
        pack_credential(begin(e), &user->credential);
    emit(e, ENTRY_USER, key, 1 + n);
}

static void
emit_rights_epoch(struct encoder *e, int64_t epoch)
{
    if (epoch == 0)
        return;
    pack_i64(begin(e), epoch);
    emit(e, ENTRY_RIGHTS, NULL, 0);
}

static void
emit_first_leader_epoch(struct encoder *e, int32_t epoch)
{
    if (epoch == 0)
        return;
    pack_i32(begin(e), epoch);
    emit(e, ENTRY_FIRST_EPOCH, NULL, 0);
}

static void
emit_version(struct encoder *e, int32_t version)
{
    if (version <= METADATA_VERSION_FIRST)
        return;
    pack_i32(begin(e), version);
    emit(e, ENTRY_VERSION, NULL, 0);
}

int
image_encode_delta(const struct metadata_delta *delta, image_entry_visitor *each, void *context)
{
    MUST(!delta->committed);
    struct encoder e = {.each = each, .context = context};
    buf_init(&e.value);

    /* A record with new settings for a topic changes the partitions of no other topic. One entry
     * holds both, so delta->next is stored with the changed partitions if there are any, and
     * otherwise with its own. */
    MUST(!delta->next || delta->change_count <= 1);
    for (size_t i = 0; i < delta->change_count; i++)
        emit_topic(
            &e, delta->next ? delta->next : delta->changes[i].topic, delta->changes[i].partitions);
    if (delta->next && delta->change_count == 0)
        emit_topic(&e, delta->next, delta->next->partitions);
    if (delta->type == METADATA_TOPIC_DELETE)
        emit(&e, ENTRY_TOPIC, &delta->topic->id, sizeof delta->topic->id);

    if (delta->changes_settings) {
        emit_settings(&e, &delta->settings);
        emit_layer(&e, ENTRY_SHARED_STATIC, "", &delta->shared_static);
    }
    if (delta->node_static)
        emit_node_static(&e, delta->node_static);
    if (delta->named)
        emit_named_settings(&e, delta->named);

    if (delta->removes_node)
        emit_node_key(&e, delta->node);
    else if (delta->node)
        emit_node(&e, delta->node);
    if (delta->admission)
        emit_admission(&e, delta->admission);

    if (delta->changes_rights)
        emit_rights_epoch(&e, delta->image->rights_epoch + 1);
    if (delta->acl)
        emit_acl(&e, delta->acl, delta->type == METADATA_ACL_ADD);
    if (delta->user)
        emit_user(&e, delta->user, delta->type == METADATA_USER_SET);

    emit_version(&e, delta->version);
    emit_first_leader_epoch(&e, delta->first_leader_epoch);
    return finish(&e);
}

int
image_encode(const struct metadata_image *image, image_entry_visitor *each, void *context)
{
    struct encoder e = {.each = each, .context = context};
    buf_init(&e.value);

    emit_version(&e, image->version);
    emit_admission(&e, &image->admission);
    emit_rights_epoch(&e, image->rights_epoch);
    emit_first_leader_epoch(&e, image->first_leader_epoch);

    emit_settings(&e, &image->cluster_settings);
    if (!settings_is_empty(&image->shared_static))
        emit_layer(&e, ENTRY_SHARED_STATIC, "", &image->shared_static);
    for (size_t i = 0; i < image->node_static.count; i++)
        emit_node_static(&e, image->node_static.items[i]);
    for (size_t i = 0; i < image->node_settings.count; i++)
        emit_named_settings(&e, image->node_settings.items[i]);
    for (size_t i = 0; i < image->group_settings.count; i++)
        emit_named_settings(&e, image->group_settings.items[i]);

    for (size_t i = 0; i < image->node_count; i++)
        emit_node(&e, &image->nodes[i]);
    for (size_t i = 0; i < image->topic_count; i++)
        emit_topic(&e, image->by_id[i], image->by_id[i]->partitions);
    for (size_t i = 0; i < image->acls.count; i++)
        emit_acl(&e, image->acls.items[i], true);
    for (size_t i = 0; i < image->users.count; i++)
        emit_user(&e, image->users.entries[i], true);

    return finish(&e);
}

int
image_encode_local(const struct metadata_image *image, image_entry_visitor *each, void *context)
{
    struct encoder e = {.each = each, .context = context};
    buf_init(&e.value);
    buf_put(begin(&e), image->local_boot.b, sizeof image->local_boot.b);
    pack_i32(&e.value, image->local_boots);
    emit(&e, ENTRY_LOCAL, NULL, 0);
    return finish(&e);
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
        in->bad = in->bad || !name || !value;
        if (in->bad)
            break;

        bool is_implicit = name[0] == IMPLICIT_MARK[0];
        name += is_implicit;

        /* Do not skip an unknown setting: it may protect records, and this busd knows no safe value
         * for it. */
        int id = settings_find(settings->table, name);
        if (id < 0)
            return err_set(BUS_ERR_DATA_VERSION,
                "this busd does not support the stored setting %.64s=%.64s; start the version that "
                "wrote it",
                name, value);

        if (settings_load(settings, (unsigned)id, value) < 0)
            return -BUS_ERR_NO_MEMORY;
        if (is_implicit)
            settings_mark_implicit(settings, (unsigned)id);
    }
    return 0;
}

static int
load_named_settings(struct metadata_image *image, struct settings_map *map,
    const struct image_entry *entry, struct unpack *in, struct arena *arena)
{
    char name[SETTINGS_NAME_BYTES_MAX + 1] = "";
    size_t n = entry->key_bytes - 1;
    if (n == 0 || n >= sizeof name || memchr(entry->key + 1, 0, n))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt key of a settings entry");
    memcpy(name, entry->key + 1, n);

    struct named_settings *named = settings_map_edit(map, name,
        map == &image->group_settings ? &setting_table_group : &setting_table_broker, NULL);
    int rc = named ? get_settings(in, &named->settings, arena) : err_no_memory();
    if (rc == 0)
        settings_map_put(map, &named);

    /* image->settings borrows the values of this broker's entry, which may have just been
     * replaced. */
    image_set_local_node(image, image->local_node);
    named_settings_free(&named);
    return rc;
}

/** Returns true if `nodes` are replicas of the partition, in their order and without repetition. */
static bool
are_replicas(const struct partition_info *p, const int32_t *nodes, int32_t count)
{
    int32_t found = 0;
    for (int32_t i = 0; i < p->replica_count && found < count; i++)
        found += p->replicas[i] == nodes[found];
    return found == count;
}

/**
 * Returns true if the lists of a partition are consistent, and name only known brokers. The brokers
 * have been loaded, because their entries come before those of the topics.
 */
static bool
is_valid_partition(const struct metadata_image *image, const struct partition_info *p)
{
    for (int32_t i = 0; i < p->replica_count; i++)
        if (!image_find_node(image, p->replicas[i]) ||
            nodes_contain(p->replicas, i, p->replicas[i]))
            return false;

    if (p->leader_epoch < 0 || p->isr_count < 1 || p->adding_count >= p->replica_count)
        return false;
    if (p->leader != -1 && !nodes_contain(p->isr, p->isr_count, p->leader))
        return false;

    return are_replicas(p, p->isr, p->isr_count) &&
           are_replicas(p, p->eligible, p->eligible_count) &&
           are_replicas(p, p->adding, p->adding_count);
}

static void
get_partition(const struct metadata_image *image, struct unpack *in, struct partition_info *p)
{
    p->leader = unpack_i32(in);
    p->leader_epoch = unpack_i32(in);
    p->partition_epoch = unpack_i32(in);
    p->truncation_epoch = unpack_i32(in);
    p->replica_count = unpack_nodes(in, p->replicas);
    p->isr_count = unpack_nodes(in, p->isr);
    p->eligible_count = unpack_nodes(in, p->eligible);
    p->adding_count = unpack_nodes(in, p->adding);

    /* The leader epoch must leave room for the reboots that image_leader_epoch() adds. */
    if (!is_valid_partition(image, p) || p->leader_epoch > INT32_MAX - CLUSTER_BOOTS_MAX ||
        p->truncation_epoch < 0 || p->truncation_epoch > p->leader_epoch + 1)
        in->bad = true;
}

static void
get_comparison(struct unpack *in, struct partition_info *p)
{
    struct log_comparison *c = &p->comparison;
    c->recovering = (uint16_t)unpack_u8(in);
    c->incomplete = (uint16_t)unpack_u8(in);
    c->reported = (uint16_t)unpack_u8(in);
    if (c->reported) {
        c->waited = (uint16_t)unpack_u8(in);
        int32_t node = unpack_i32(in);
        c->best = unpack_log_summary(in, node);
        in->bad |= !(c->reported & set_of(p, &node, 1));
    }

    /* An empty comparison is never stored. Only candidates can be recovering, only recovering ones
     * incomplete, and no bit may lie beyond the replicas. */
    in->bad |= !(c->recovering | c->reported) || (c->recovering & ~candidates_of(p)) ||
               (c->incomplete & ~c->recovering) || (c->reported | c->waited) >> p->replica_count;
}

static void
get_reassignment(struct unpack *in, struct partition_info *p, int32_t original_count)
{
    p->original_count = original_count;
    p->target.count = unpack_nodes(in, p->target.nodes);
    in->bad |= p->original_count > p->replica_count || p->target.count < 1;
    for (int32_t i = 0; i < p->target.count; i++)
        in->bad |= !nodes_contain(p->replicas, p->replica_count, p->target.nodes[i]) ||
                   nodes_contain(p->target.nodes, i, p->target.nodes[i]);
}

/** Reads the comparisons and reassignments in progress, which fill the rest of the entry. */
static void
get_transitions(struct unpack *in, struct topic_image *topic)
{
    for (int64_t last = -1; !in->bad && in->at < in->end;) {
        int32_t index = unpack_i32(in);
        int32_t original_count = (int32_t)unpack_u8(in);

        /* Items are sorted by partition, with a comparison before a reassignment. Requiring that
         * order also rejects duplicates and negative indexes. */
        int64_t order = 2 * (int64_t)index + (original_count > 0);
        in->bad = in->bad || order <= last || index >= topic->partition_count;
        if (in->bad)
            return;
        last = order;

        if (original_count > 0)
            get_reassignment(in, &topic->partitions[index], original_count);
        else
            get_comparison(in, &topic->partitions[index]);
    }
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
        get_partition(image, in, &topic->partitions[i]);
    int rc = get_settings(in, &topic->settings, arena);
    get_transitions(in, topic);
    if (rc == 0 && (in->bad || in->at != in->end))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for topic \"%s\"", name);
    if (rc == 0)
        rc = offsets_topic_fix_settings(topic);

    if (rc < 0)
        topic_image_free(&topic);
    else
        image_add_topic(image, topic);
    return rc;
}

static bool
is_valid_node(const struct node_info *node)
{
    if (node->id < 0 || node->id > CLUSTER_NODE_ID_MAX)
        return false;
    if (node->raft_id < 1 || node->raft_id > INT32_MAX)
        return false;
    return node->boots >= 0 && node->boots <= CLUSTER_BOOTS_MAX;
}

static int
load_node(struct metadata_image *image, const struct image_entry *entry, struct unpack *in,
    struct arena *arena)
{
    struct node_info node = {0};
    node.raft_id = unpack_i64(in);
    node.epoch = unpack_i32(in);
    node.is_fenced = unpack_u8(in) != 0;
    unpack_copy(in, node.boot.b, sizeof node.boot.b);
    node.boots = unpack_i32(in);
    unpack_addresses(in, &node.addresses, arena);
    unpack_node_tags(in, &node.addresses);

    unsigned state = unpack_tag(in, NODE_TAG_STATE) ? unpack_u8(in) : 0;
    node.is_draining = state & STATE_DRAINING;
    node.is_removing = state & STATE_REMOVING;
    node.is_lost = state & STATE_LOST;
    node.is_new = state & STATE_NEW;
    in->bad = in->bad || state > STATES_ALL;

    /* This tag is written only for a count above 0. */
    if (unpack_tag(in, NODE_TAG_FAULT)) {
        unsigned fault = unpack_u8(in);
        node.fault = (enum broker_fault)fault;
        node.fault_count = (uint8_t)unpack_u8(in);
        in->bad = in->bad || !fault_is_valid(fault) || node.fault_count == 0;
    }

    /* The key is one byte for the kind of entry, and the id. The id -1 makes the node invalid. */
    node.id = entry->key_bytes == 5 ? bytes_get_i32(entry->key + 1) : -1;
    if (in->bad || !is_valid_node(&node) || image->node_count >= CLUSTER_NODES_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt node entry");

    int rc = image_reserve_node(image);
    if (rc < 0)
        return rc;
    image_set_node(image, &node);

    if (image->admission.last_raft_id < node.raft_id) /* a single broker has no admission entry */
        image->admission.last_raft_id = node.raft_id;
    return 0;
}

static void
get_departures(struct unpack *in, struct admission *admission)
{
    for (int32_t i = 0; i < admission->invitation_count; i++)
        admission->invitations[i].replaced_raft_id = unpack_i64(in);
    admission->next_node_id = unpack_i32(in);

    admission->revocation_count = unpack_i32(in);
    if (admission->revocation_count < 0 || admission->revocation_count > CLUSTER_REVOCATIONS_MAX)
        in->bad = true;
    for (int32_t i = 0; !in->bad && i < admission->revocation_count; i++) {
        struct revocation *revocation = &admission->revocations[i];
        unpack_copy(in, revocation->key, CLUSTER_KEY_BYTES);
        revocation->raft_id = unpack_i64(in);
        revocation->cause = (enum revocation_cause)unpack_u8(in);
        if (revocation->cause < REVOKED_BY_REMOVAL || revocation->cause > REVOKED_AS_LOST)
            in->bad = true;
    }
}

static void
get_issuer(struct unpack *in, struct invitation *invitation, struct arena *arena)
{
    invitation->is_revoked = unpack_u8(in) != 0;
    invitation->issuer_node = unpack_i32(in);
    const char *issuer = unpack_string(in, arena);
    if (issuer && strlen(issuer) < sizeof invitation->issuer)
        memcpy(invitation->issuer, issuer, strlen(issuer));
    else
        in->bad = true;
}

/** Returns true if the input is valid so far, and has not ended. */
static bool
has_more(const struct unpack *in)
{
    return !in->bad && in->at != in->end;
}

static int
load_admission(struct metadata_image *image, struct unpack *in, struct arena *arena)
{
    struct admission admission = {.last_raft_id = unpack_i64(in)};
    admission.invitation_count = unpack_i32(in);

    /* A joining broker accepts no Raft id above INT32_MAX. */
    if (admission.last_raft_id < 0 || admission.last_raft_id > INT32_MAX ||
        admission.invitation_count < 0 || admission.invitation_count > CLUSTER_INVITATIONS_MAX)
        in->bad = true;

    for (int32_t i = 0; !in->bad && i < admission.invitation_count; i++) {
        unpack_copy(in, admission.invitations[i].key, CLUSTER_KEY_BYTES);
        admission.invitations[i].uses_left = unpack_i32(in);
        admission.invitations[i].expires_ms = unpack_i64(in);
        in->bad = in->bad || admission.invitations[i].uses_left < 0;
    }

    /* The remaining parts are optional. They are not written without invitations and revocations,
     * and the recovery epoch is not written while it is 0. */
    if (has_more(in))
        get_departures(in, &admission);
    for (int32_t i = 0; i < admission.invitation_count && has_more(in); i++)
        get_issuer(in, &admission.invitations[i], arena);
    if (has_more(in))
        admission.recovery_epoch = unpack_i32(in);

    /* The recovery epoch is incremented without a check, so it must be far from overflowing. */
    if (in->bad || admission.recovery_epoch < 0 || admission.recovery_epoch > INT32_MAX / 2)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for the invitations");
    image_set_admission(image, &admission);
    return 0;
}

/** Loads the local boot id and count of reboots. */
static int
load_boot(struct metadata_image *image, struct unpack *in)
{
    struct uuid boot = {0};
    unpack_copy(in, boot.b, sizeof boot.b);
    int32_t boots = unpack_i32(in);
    if (in->bad || boots < 0 || boots > CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt node boot entry");

    image->local_boot = boot;
    image->local_boots = boots;
    return 0;
}

static int
load_version(struct metadata_image *image, struct unpack *in)
{
    int32_t version = unpack_i32(in);
    if (in->bad || version <= METADATA_VERSION_FIRST)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for metadata.version");
    if (version > METADATA_VERSION_NEWEST)
        return err_set(BUS_ERR_DATA_VERSION,
            "the cluster has been upgraded to metadata.version %d; start a newer busd", version);
    image->version = version;
    return 0;
}

static int
load_rights_epoch(struct metadata_image *image, struct unpack *in)
{
    int64_t epoch = unpack_i64(in);
    if (in->bad || epoch < 1 || epoch > INT64_MAX / 2)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for the rights epoch");
    image->rights_epoch = epoch;
    return 0;
}

[[nodiscard]] static int
load_first_leader_epoch(struct metadata_image *image, struct unpack *in)
{
    int32_t epoch = unpack_i32(in);
    if (in->bad || epoch < 1 || epoch > FIRST_LEADER_EPOCH_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for the first leader epoch");
    image->first_leader_epoch = epoch;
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

    /* user_set_put() returns the credential that it has replaced, if any. */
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
        return get_settings(in, &image->cluster_settings, arena);
    case ENTRY_SHARED_STATIC:
        return get_settings(in, &image->shared_static, arena);
    case ENTRY_NODE_STATIC:
        return load_named_settings(image, &image->node_static, entry, in, arena);
    case ENTRY_NODE_SETTINGS:
        return load_named_settings(image, &image->node_settings, entry, in, arena);
    case ENTRY_GROUP_SETTINGS:
        return load_named_settings(image, &image->group_settings, entry, in, arena);
    case ENTRY_NODE:
        return load_node(image, entry, in, arena);
    case ENTRY_ADMISSION:
        return load_admission(image, in, arena);
    case ENTRY_LOCAL:
        return load_boot(image, in);
    case ENTRY_RIGHTS:
        return load_rights_epoch(image, in);
    case ENTRY_FIRST_EPOCH:
        return load_first_leader_epoch(image, in);
    case ENTRY_ACL:
        return load_acl(image, entry, in, arena);
    case ENTRY_USER:
        return load_user(image, entry, in);
    case ENTRY_VERSION:
        return load_version(image, in);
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
    if (entry->value[0] != PACK_FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "metadata of format version %u was written by %s busd; start that version",
            entry->value[0], entry->value[0] > PACK_FORMAT_VERSION ? "a newer" : "an older");

    struct arena arena;
    arena_init(&arena, ENTRY_ARENA_BYTES_MAX);
    int rc = load_entry(image, entry, &in, &arena);
    arena_fini(&arena);

    if (rc == 0 && (in.bad || in.at != in.end))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt metadata entry");
    return rc;
}
