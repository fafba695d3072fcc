/* SPDX-License-Identifier: Apache-2.0
 * Serves Load and Store, and keeps the entries of share-partitions in the state log. The key's
 * suffix is the topic id and the partition; that of a layer also has its index. All records of one
 * Store are in one batch, and compaction keeps the last value of each key, so they always match.
 *
 * A call changes the entry in memory at once, and gets its response when the state log has stored
 * all changes. Only one call waits for each entry; a later call fences it.
 *
 * See docs/design/queues.md.
 */
#include "share/entry.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/state_log/job.h"
#include "metadata/origin.h"
#include "partition/data_loss.h"
#include "protocol/arena.h"
#include "record/crc32c.h"
#include "share/deps.h"
#include "share/partition.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum {
    SUFFIX_BYTES = sizeof(struct uuid) + sizeof(int32_t),
    VALUE_BYTES = 64,        /* at most, with a state without ranges */
    INLINE_BYTES_MAX = 512,  /* of a layer in the main entry, which each Load writes again */
    LAYER_RECORD_BYTES = 64, /* at most, without the group id and the value */
};

static const struct metadata_image *
image_of(const struct share_group *group)
{
    return &group->table->deps->controller->image;
}

/* ---- the table ------------------------------------------------------------------------------- */

struct share_topic *
share_topic_find(const struct share_group *group, const struct uuid *id)
{
    struct share_topic *topic;
    HASH_FIND(hh, group->topics, id, sizeof *id, topic);
    return topic;
}

struct share_entry *
share_entry_find(const struct share_topic *topic, int32_t partition)
{
    struct share_entry *entry = NULL;
    if (topic)
        HASH_FIND(hh, topic->entries, &partition, sizeof partition, entry);
    return entry;
}

/** Fails the call that waits for the entry's write, if there is one. */
static void
fail_caller(struct share_entries *entries, struct share_entry *entry, enum bus_err error)
{
    if (entry->caller.id != 0)
        peer_call_respond(
            entries->calls, entry->caller, err_set(error, "%s", bus_err_text((int)error)), NULL);
    entry->caller.id = 0;
}

static void
free_topic_if_empty(struct share_topic *topic)
{
    if (topic->entries)
        return;
    HASH_DEL(topic->group->topics, topic);
    free(topic);
}

/** Removes the layers from index `kept` on. */
static void
drop_layers(struct share_entry *entry, int32_t kept)
{
    while (entry->layers.count > kept)
        free((void *)entry->layers.items[--entry->layers.count].data);
    while (entry->separate_count > kept)
        entry->unstored_mask |= 1U << --entry->separate_count;
}

static void
free_entry(struct share_entry *entry)
{
    share_monitor_stop(&entry->monitor);
    state_log_close(&entry->object);
    HASH_DEL(entry->topic->entries, entry);
    free_topic_if_empty(entry->topic);
    drop_layers(entry, 0);
    free(entry);
}

static struct share_topic *
add_topic(struct share_group *group, const struct uuid *id)
{
    const struct topic_image *of = image_find_topic_by_id(image_of(group), id);
    struct share_topic *topic = malloc(sizeof *topic);
    if (!topic)
        return NULL;

    *topic = (struct share_topic){
        .group = group, .id = *id, .first_count = of ? of->partition_count : 0};
    HASH_ADD(hh, group->topics, id, sizeof topic->id, topic);
    if (hash_added(&topic->hh))
        return topic;
    free(topic);
    return NULL;
}

static struct share_entry *
add_entry(struct share_topic *topic, int32_t partition)
{
    struct share_entry *entry = malloc(sizeof *entry);
    if (entry) {
        *entry = (struct share_entry){.topic = topic, .partition = partition, .leader_epoch = -1};
        HASH_ADD(hh, topic->entries, partition, sizeof partition, entry);
    }
    if (entry && hash_added(&entry->hh))
        return entry;
    free(entry);
    free_topic_if_empty(topic);
    return NULL;
}

/** Finds an entry, or adds it. `user` is NULL for one that is being loaded from the state log. */
static int
open_entry(struct share_group *group, const struct uuid *id, int32_t partition, const char *user,
    struct share_entry **entry)
{
    struct share_topic *topic = share_topic_find(group, id);
    if ((*entry = share_entry_find(topic, partition)))
        return 0;

    if (!topic)
        topic = add_topic(group, id);
    if (!topic || !(*entry = add_entry(topic, partition)))
        return err_no_memory();

    uint8_t suffix[SUFFIX_BYTES];
    memcpy(suffix, id, sizeof *id);
    bytes_put_i32(suffix + sizeof *id, partition);
    const struct state_log_key key = {
        STATE_LOG_SHARE_PARTITION, group->id, {suffix, sizeof suffix}};
    int rc = state_log_open(group->table->deps->state_log, &key, *entry, &(*entry)->object);

    (*entry)->monitor = (struct share_monitor){.all = group->table->monitors,
        .key = {group->id, *id, partition},
        .layers = &(*entry)->layers,
        .object = (*entry)->object,
        .token = &(*entry)->token};
    if (rc == 0)
        rc = share_monitor_start(&(*entry)->monitor);

    if (rc == 0 && user)
        rc = state_log_reserve((*entry)->object, user, VALUE_BYTES);
    if (rc < 0) {
        free_entry(*entry);
        *entry = nullptr;
    }
    return rc;
}

/** Replaces the layers from index `kept` on. Returns 0, or NO_MEMORY with nothing changed. */
static int
push_layer(struct share_entry *entry, int32_t kept, struct bytes layer)
{
    uint8_t *copy = malloc((size_t)layer.len);
    if (!copy)
        return err_no_memory();
    memcpy(copy, layer.data, (size_t)layer.len);

    drop_layers(entry, kept);
    entry->crcs[kept] = (int32_t)crc32c_extend(0, copy, (size_t)layer.len);
    entry->layers.items[entry->layers.count++] = (struct bytes){copy, layer.len};
    return 0;
}

/** Returns the layer that is part of the main entry, or no bytes. */
static struct bytes
inline_layer(const struct share_entry *entry)
{
    return entry->layers.count > entry->separate_count ? entry->layers.items[entry->separate_count]
                                                       : (struct bytes){0};
}

/* ---- calls ----------------------------------------------------------------------------------- */

static int
serve_load(
    struct share_group *group, const struct share_load_call *request, struct share_entry **out)
{
    const struct topic_image *topic = image_find_topic_by_id(image_of(group), &request->topic_id);
    if (!topic || !image_find_partition(topic, request->partition))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "the coordinator lacks the partition");

    /* The leader has checked only the client's right on this topic. Adding a topic to a group needs
     * further rights, which a heartbeat checks, so a Load must not add one. */
    if (!share_topic_find(group, &topic->id) && !share_group_subscribes(group, topic->name))
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "no member of share group %.200s subscribes to topic %s: join it first", group->id,
            topic->name);

    int64_t token;
    if (getrandom(&token, sizeof token, 0) != (ssize_t)sizeof token)
        return err_sys(errno, "getrandom");
    int rc = open_entry(group, &topic->id, request->partition, request->user, out);
    if (rc < 0)
        return rc;

    /* A Load stores the entry with a new token. That would destroy a value which a newer busd can
     * still read. */
    struct share_entry *entry = *out;
    if (entry->is_unreadable)
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "the stored state of the queue is invalid, or was written by a newer busd");

    if (request->leader_epoch < entry->leader_epoch)
        return err_set(BUS_ERR_FENCED_STATE_EPOCH,
            "leader epoch %" PRId32 " has loaded the share-partition", entry->leader_epoch);

    /* The new token fences all earlier loads. It must not be 0, which permits no Store. */
    entry->is_deleted = false;
    entry->leader_epoch = request->leader_epoch;
    entry->token = token | 1;
    entry->serial = 0;
    return 0;
}

/**
 * Reserves space for a Store. One that does not grow the state only needs to fit in a batch, so
 * that workers can still finish records when the quota is used up.
 */
static int
reserve_store(struct share_entry *entry, const struct share_store_call *request)
{
    size_t bytes = VALUE_BYTES + (size_t)request->layer.len;
    int64_t growth = request->layer.len;
    for (int32_t i = request->kept_layers; i < entry->layers.count; i++)
        growth -= entry->layers.items[i].len;

    /* The batch also has the present inline layer if that is kept, since it moves to a key of its
     * own. With a large layer, allow for a record or a tombstone under the key of every layer. */
    if (request->kept_layers > entry->separate_count)
        bytes += (size_t)inline_layer(entry).len;
    if (request->layer.len > INLINE_BYTES_MAX)
        bytes += SHARE_LAYERS_MAX * (LAYER_RECORD_BYTES + strlen(request->group_id));

    return growth > 0 || bytes > state_log_value_bytes_max(entry->object)
               ? state_log_reserve(entry->object, request->user, bytes)
               : 0;
}

/* Returns true if the entry has the layers on which the Store builds. */
static bool
has_base(const struct share_entry *entry, const struct share_store_call *request)
{
    return request->kept_layers == 0 ||
           (request->base_serial == entry->serial && request->kept_layers <= entry->layers.count);
}

static int
serve_store(
    struct share_group *group, const struct share_store_call *request, struct share_entry **out)
{
    struct share_entry *entry = *out =
        share_entry_find(share_topic_find(group, &request->topic_id), request->partition);

    /* Another token means a later load or a reset, and an old serial number a late copy. Either
     * Store would overwrite newer state. The token 0 means that no leader may store, and must not
     * match a request with 0. A layer is also useless without those on which it builds. The error
     * makes a leader load again. */
    if (!entry || entry->token == 0 || request->token != entry->token ||
        request->serial <= entry->serial || !has_base(entry, request))
        return err_set(BUS_ERR_FENCED_STATE_EPOCH, "%s", bus_err_text(BUS_ERR_FENCED_STATE_EPOCH));

    /* The kept layers must leave room for the new one. */
    if (request->layer.len <= 0 || request->kept_layers < 0 ||
        request->kept_layers >= SHARE_LAYERS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "a Store has no valid layer");

    int rc = reserve_store(entry, request);
    if (rc < 0 || (rc = push_layer(entry, request->kept_layers, request->layer)) < 0)
        return rc;

    /* Every layer but a small last one gets a key of its own in the next write. */
    bool is_inline = request->layer.len <= INLINE_BYTES_MAX;
    while (entry->separate_count < entry->layers.count - is_inline)
        entry->unstored_mask |= 1U << entry->separate_count++;
    entry->serial = request->serial;
    return 0;
}

/** Finds the group of a Load or a Store. Returns 0, `if_missing`, or an error of the state log. */
static int
find_called_group(const struct share_entries *entries, const char *id, enum bus_err if_missing,
    struct share_group **group)
{
    int rc = state_log_ready(entries->groups->deps->state_log, id);
    *group = share_groups_find(entries->groups, id);
    if (rc == 0 && (!*group || (*group)->is_deleted))
        return err_set(if_missing, "share group %.200s does not exist: join it first", id);
    return rc;
}

/** Responds at once if `rc` is an error, and otherwise when the entry has been stored. */
static void
respond_when_stored(
    struct share_entries *entries, struct peer_caller caller, int rc, struct share_entry *entry)
{
    if (rc != 0) {
        peer_call_respond(entries->calls, caller, rc, NULL);
        return;
    }

    fail_caller(entries, entry, BUS_ERR_FENCED_STATE_EPOCH);
    entry->caller = caller;
    state_log_touch(entry->object);
}

void
share_entries_serve_load(
    struct share_entries *entries, struct peer_caller caller, const struct share_load_call *request)
{
    struct share_group *group;
    struct share_entry *entry = NULL;

    int rc = find_called_group(entries, request->group_id, BUS_ERR_GROUP_ID_NOT_FOUND, &group);
    if (rc == 0)
        rc = serve_load(group, request, &entry);
    respond_when_stored(entries, caller, rc, entry);
}

void
share_entries_serve_store(struct share_entries *entries, struct peer_caller caller,
    const struct share_store_call *request)
{
    struct share_group *group;
    struct share_entry *entry = NULL;

    int rc = find_called_group(entries, request->group_id, BUS_ERR_FENCED_STATE_EPOCH, &group);
    if (rc == 0)
        rc = serve_store(group, request, &entry);
    respond_when_stored(entries, caller, rc, entry);
}

/* ---- changes by administrators --------------------------------------------------------------- */

/** Fences the leader, and has the entry stored for share_wait_begin(). */
static void
revoke(struct share_entries *entries, struct share_entry *entry)
{
    fail_caller(entries, entry, BUS_ERR_FENCED_STATE_EPOCH);
    entry->token = 0;
    entry->is_unreadable = false;
    entry->topic->group->awaited_count += !entry->is_awaited;
    entry->is_awaited = true;
    state_log_touch(entry->object);
}

void
share_entries_delete(struct share_entries *entries, struct share_topic *topic)
{
    for (struct share_entry *entry = topic->entries; entry; entry = entry->hh.next) {
        entry->is_deleted = true;
        drop_layers(entry, 0);
        revoke(entries, entry);
    }
}

void
share_entries_on_topic_deleted(struct share_entries *entries, const struct uuid *topic_id)
{
    for (struct share_group *group = entries->groups->by_id; group; group = group->hh.next) {
        struct share_topic *topic = share_topic_find(group, topic_id);
        if (topic)
            share_entries_delete(entries, topic);
    }
}

int
share_entries_reset(
    struct share_entries *entries, struct share_group *group, const struct share_reset *reset)
{
    const struct topic_image *topic = image_find_topic_by_id(image_of(group), &reset->topic_id);
    int32_t epoch = image_leader_epoch(image_of(group), &topic->partitions[reset->partition]);
    struct share_partition state = {.next = reset->offset};
    struct share_entry *entry = NULL;
    struct buf encoded = {0};

    int rc = share_layers_encode(&state, (struct share_time){0}, epoch, &encoded);
    if (rc == 0)
        rc = open_entry(group, &reset->topic_id, reset->partition, reset->user, &entry);
    if (rc == 0)
        rc = push_layer(entry, 0, (struct bytes){encoded.data, (int32_t)encoded.length});
    buf_fini(&encoded);
    if (rc < 0)
        return rc;

    entry->is_deleted = false;
    revoke(entries, entry);
    return 0;
}

static void
start_added_partitions(struct share_entries *entries, struct share_topic *topic)
{
    /* A request waits only for a server that runs, so a service has nothing to count. */
    const struct metadata_image *image = image_of(topic->group);
    const struct topic_image *current = image_find_topic_by_id(image, &topic->id);
    if (!current || topic->entries->is_deleted || origin_is_service(image, current))
        return;

    const char *user = state_log_user(topic->entries->object);
    struct share_reset start = {.topic_id = topic->id, .user = user ? user : ""};
    for (start.partition = (int32_t)max_i64(topic->first_count, 0);
         start.partition < current->partition_count; start.partition++) {
        if (share_entry_find(topic, start.partition) ||
            share_entries_reset(entries, topic->group, &start) == 0)
            continue;
        trace(TRACE_WARNING, "share group %.200s: cannot count the jobs of %s-%" PRId32 ": %s",
            topic->group->id, current->name, start.partition, err_text());
        return;
    }
}

void
share_entries_start_added(struct share_entries *entries)
{
    for (struct share_group *group = entries->groups->by_id; group; group = group->hh.next) {
        if (group->is_deleted || state_log_ready(entries->groups->deps->state_log, group->id) < 0)
            continue;
        for (struct share_topic *topic = group->topics; topic; topic = topic->hh.next)
            start_added_partitions(entries, topic);
    }
}

/* ---- the state log --------------------------------------------------------------------------- */

static const struct state_log_format value_format = {&share_partition_value_schema, NULL};

static struct state_log_key
layer_key(const struct share_entry *entry, int32_t index, uint8_t suffix[SUFFIX_BYTES + 1])
{
    memcpy(suffix, &entry->topic->id, sizeof entry->topic->id);
    bytes_put_i32(suffix + sizeof entry->topic->id, entry->partition);
    suffix[SUFFIX_BYTES] = (uint8_t)index;
    return (struct state_log_key){
        STATE_LOG_SHARE_LAYER, entry->topic->group->id, {suffix, SUFFIX_BYTES + 1}};
}

/* Adds the changed separate layers to the write, and tombstones for the dropped ones. */
static int
encode_layers(const struct share_entry *entry, struct state_log_job *job)
{
    int rc = 0;
    state_log_job_charge(job, state_log_user(entry->object), 0);
    for (int32_t i = 0; i < SHARE_LAYERS_MAX && rc == 0; i++) {
        uint8_t suffix[SUFFIX_BYTES + 1];
        const struct state_log_key key = layer_key(entry, i, suffix);
        if (entry->unstored_mask & 1U << i)
            rc = state_log_put(job, &key,
                i < entry->separate_count ? entry->layers.items[i] : (struct bytes){.len = -1});
    }
    return rc;
}

static int
encode_entry(void *context, void *state, struct buf *out, struct state_log_job *job)
{
    struct share_entry *entry = state;
    const struct share_partition_value value = {.token = entry->token,
        .serial = entry->serial,
        .leader_epoch = entry->leader_epoch,
        .first_count = entry->topic->first_count,
        .state = inline_layer(entry),
        .layer_crcs = entry->crcs,
        .layer_crcs_count = entry->separate_count};
    (void)context;

    int rc = entry->unstored_mask ? encode_layers(entry, job) : 0;
    if (rc < 0)
        return rc;

    return entry->is_deleted
               ? STATE_LOG_TOMBSTONE
               : state_log_encode(&(struct state_log_message){&value_format, 0, &value}, out);
}

static void
respond_to_load(struct share_entries *entries, struct share_entry *entry)
{
    const struct share_load_result loaded = {.token = entry->token,
        .is_added = entry->partition >= entry->topic->first_count,
        .layers = entry->layers.items,
        .layers_count = entry->layers.count};
    peer_call_respond(entries->calls, entry->caller, 0, &loaded);
}

static void
on_entry_stored(void *context, void *state)
{
    struct share_entries *entries = context;
    struct share_entry *entry = state;
    struct share_group *group = entry->topic->group;
    /* The entry has changed again during the write. Wait for the write that includes the change. */
    if (!state_log_is_stored(entry->object))
        return;
    entry->unstored_mask = 0;

    if (entry->caller.id != 0 && entry->caller.type == SHARE_CALL_LOAD)
        respond_to_load(entries, entry);
    else if (entry->caller.id != 0)
        peer_call_respond(entries->calls, entry->caller, 0, NULL);
    entry->caller.id = 0;

    bool was_awaited = entry->is_awaited;
    entry->is_awaited = false;
    if (entry->is_deleted)
        free_entry(entry);
    if (was_awaited)
        share_group_on_stored(group);
}

/** Restores the separate layers up to the first that is missing, and has the others deleted. */
static int
restore_layers(struct share_entry *entry)
{
    int rc = 0;
    for (int32_t i = 0; i < SHARE_LAYERS_MAX && rc == 0; i++) {
        uint8_t suffix[SUFFIX_BYTES + 1];
        const struct state_log_key key = layer_key(entry, i, suffix);
        struct bytes layer;
        rc = state_log_get(entry->topic->group->table->deps->state_log, &key, &layer);
        if (layer.len > 0 && i == entry->layers.count)
            rc = push_layer(entry, i, layer);
        else if (layer.len >= 0)
            entry->unstored_mask |= 1U << i;
    }
    entry->separate_count = entry->layers.count;
    return rc;
}

/** Returns 0, NO_MEMORY, or CORRUPT_MESSAGE if there is not even an earlier state. */
static int
restore_value(struct share_entry *entry, const struct share_partition_value *value)
{
    /* The main entry lists the checksums of the separate layers that belong to it. */
    int32_t valid = 0;
    while (valid < min_i32(entry->layers.count, value->layer_crcs_count) &&
           entry->crcs[valid] == value->layer_crcs[valid])
        valid++;
    entry->leader_epoch = value->leader_epoch;
    entry->topic->first_count = min_i32(entry->topic->first_count, value->first_count);

    /* A layer is missing or belongs to another Store. Every prefix of the stack is an earlier
     * state, so fall back to one. The token stays 0, which makes the leader load again. */
    if (valid < value->layer_crcs_count || (valid == SHARE_LAYERS_MAX && value->state.len > 0)) {
        trace(TRACE_WARNING,
            "share group %.200s: " OFFSETS_TOPIC
            " has lost a part of the state of partition %" PRId32
            "; finished records may be delivered again",
            entry->topic->group->id, entry->partition);
        data_loss_report(entry->topic->group->table->deps->cache, entry->topic->id.b,
            entry->partition, DATA_LOSS_QUEUE_STATE);
        drop_layers(entry, valid > 0 ? valid : 1); /* the first layer depends on no other */
        return entry->layers.count > 0 ? 0 : -BUS_ERR_CORRUPT_MESSAGE;
    }

    entry->token = value->token;
    entry->serial = value->serial;
    drop_layers(entry, valid);
    return value->state.len > 0 ? push_layer(entry, valid, value->state) : 0;
}

/** An entry that cannot be decoded becomes an invalid state, which stays until a reset. */
static int
restore_entry(struct share_entry *entry, struct bytes encoded)
{
    struct share_partition_value value;
    struct arena arena;
    arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
    int rc = state_log_decode(&value_format, encoded, &value, &arena);
    entry->is_unreadable = rc == -BUS_ERR_CORRUPT_MESSAGE;
    if (rc == 0)
        rc = restore_value(entry, &value);
    arena_fini(&arena);
    return rc == -BUS_ERR_CORRUPT_MESSAGE
               ? push_layer(entry, 0, (struct bytes){(const uint8_t *)"", 1})
               : rc;
}

static int
load_entry(void *context, const struct state_log_key *key, struct bytes encoded)
{
    struct share_entries *entries = context;
    if (key->suffix.len != SUFFIX_BYTES)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the key of a share-partition is malformed");

    struct uuid id;
    struct share_group *group;
    struct share_entry *entry;
    memcpy(&id, key->suffix.data, sizeof id);
    int rc = share_groups_restore(entries->groups, key->name, &group);
    if (rc == 0)
        rc = open_entry(group, &id, bytes_get_i32(key->suffix.data + sizeof id), NULL, &entry);
    if (rc == 0)
        rc = restore_layers(entry);
    if (rc < 0)
        return rc;

    if (image_find_topic_by_id(image_of(group), &id))
        return restore_entry(entry, encoded);

    /* The topic no longer exists, but the deletion of this entry was not stored. */
    drop_layers(entry, 0);
    entry->is_deleted = true;
    revoke(entries, entry);
    return 0;
}

static void
unload_group(struct share_entries *entries, struct share_group *group)
{
    while (group->topics) {
        /* NOLINTNEXTLINE(*.Malloc): free_entry() unlinks the entry, and an empty topic */
        fail_caller(entries, group->topics->entries, BUS_ERR_NOT_COORDINATOR);
        free_entry(group->topics->entries);
    }
    share_group_free(group);
}

static void
unload_entries(void *context, int32_t partition)
{
    struct share_entries *entries = context;
    for (struct share_group *group = entries->groups->by_id, *next; group; group = next) {
        next = group->hh.next;
        if (state_log_partition_for(entries->groups->deps->state_log, group->id) == partition)
            unload_group(entries, group);
    }
}

void
share_entries_init(
    struct share_entries *entries, struct share_groups *groups, struct peer_calls *calls)
{
    *entries = (struct share_entries){.groups = groups,
        .calls = calls,
        .owner = {.type = STATE_LOG_SHARE_PARTITION,
            .load = load_entry,
            .unload = unload_entries,
            .encode = encode_entry,
            .stored = on_entry_stored,
            .context = entries}};
}

void
share_entries_fini(struct share_entries *entries)
{
    while (entries->groups->by_id)
        unload_group(entries, entries->groups->by_id);
}
