/* SPDX-License-Identifier: Apache-2.0
 * The stored image, and snapshots. Both snapshots and unsaved changes are sequences of entries: the
 * lengths of the key and of the value (32 bits each), the key, and the value.
 */
#include "controller/image_store.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/trace.h"
#include "metastore/metastore.h"

#include <stdlib.h>
#include <string.h>

_Static_assert((int)IMAGE_KEY_BYTES_MAX <= (int)METASTORE_KEY_BYTES_MAX,
    "the metastore can hold every key of the metadata image");

enum {
    LENGTHS_BYTES = 8,
    PROGRESS_KEY = 'x', /* of the entry with the applied index and the Raft id */
    PROGRESS_VERSION = 2,
    PROGRESS_BYTES = 1 + 8 + 8,
    CHANGES_BYTES_MAX = 16 << 20, /* beyond this, the whole image is saved instead */
};

/* ---- sequences of entries -------------------------------------------------------------------- */

static int
append_entry(void *context, const struct image_entry *entry)
{
    struct buf *out = context;
    uint8_t lengths[LENGTHS_BYTES];
    bytes_put_u32(lengths, (uint32_t)entry->key_bytes);
    bytes_put_u32(lengths + 4, (uint32_t)entry->value_bytes);
    buf_put(out, lengths, sizeof lengths);
    buf_put(out, entry->key, entry->key_bytes);
    if (entry->value_bytes > 0)
        buf_put(out, entry->value, entry->value_bytes);
    return buf_failed(out) ? err_no_memory() : 0;
}

static int
each_entry(const uint8_t *data, size_t size,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    int rc = 0;
    for (size_t at = 0; rc == 0 && at < size;) {
        size_t left = size - at;
        uint64_t key_bytes = left >= LENGTHS_BYTES ? bytes_get_u32(data + at) : 0;
        uint64_t value_bytes = left >= LENGTHS_BYTES ? bytes_get_u32(data + at + 4) : 0;
        if (LENGTHS_BYTES + key_bytes + value_bytes > left)
            return err_set(BUS_ERR_CORRUPT_MESSAGE, "the metadata snapshot is truncated");
        const uint8_t *key = data + at + LENGTHS_BYTES;
        rc = each(context, &(struct metastore_entry){key, key + key_bytes, key_bytes, value_bytes});
        at += LENGTHS_BYTES + key_bytes + value_bytes;
    }
    return rc;
}

static int
load_into_image(void *context, const struct metastore_entry *from)
{
    struct image_entry entry = {.value = from->value, .value_bytes = from->value_bytes};
    if (from->key_bytes > sizeof entry.key)
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "metadata entry has an invalid key length of %zu bytes", from->key_bytes);
    memcpy(entry.key, from->key, from->key_bytes);
    entry.key_bytes = from->key_bytes;
    return image_load_entry(context, &entry);
}

int
snapshot_encode(const struct metadata_image *image, struct buf *out)
{
    return image_encode(image, append_entry, out);
}

int
snapshot_decode(const uint8_t *data, size_t size, struct metadata_image *image)
{
    return each_entry(data, size, load_into_image, image);
}

/* ---- loading --------------------------------------------------------------------------------- */

struct loader {
    struct image_store *store;
    struct metadata_image *image;
};

static int
load_entry(void *context, const struct metastore_entry *entry)
{
    const struct loader *loader = context;
    const uint8_t *key = entry->key, *value = entry->value;
    if (entry->key_bytes != 1 || key[0] != PROGRESS_KEY)
        return load_into_image(loader->image, entry);
    if (entry->value_bytes > 0 && value[0] > PROGRESS_VERSION)
        return err_set(BUS_ERR_DATA_VERSION, "written by a newer busd; start that version");
    if (entry->value_bytes != PROGRESS_BYTES || bytes_get_i64(value + 1) < 0 ||
        bytes_get_i64(value + 1) > INT64_MAX / 4 || bytes_get_i64(value + 9) < 1 ||
        bytes_get_i64(value + 9) > INT32_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt entry for the applied index");
    loader->store->saved_index = bytes_get_i64(value + 1);
    loader->store->raft_id = bytes_get_i64(value + 9);
    return 0;
}

int
image_store_load(
    struct image_store *store, struct metastore *metastore, struct metadata_image *image)
{
    *store = (struct image_store){.metastore = metastore, .raft_id = 1};
    return metastore_each_entry(metastore, load_entry, &(struct loader){store, image});
}

void
image_store_fini(struct image_store *store)
{
    buf_fini(&store->changes);
    free(store->deletions);
    *store = (struct image_store){0};
}

/* ---- saving ---------------------------------------------------------------------------------- */

void
image_store_add_delta(struct image_store *store, const struct metadata_delta *delta)
{
    if (!store->is_all_changed && image_encode_delta(delta, append_entry, &store->changes) == 0 &&
        store->changes.length <= CHANGES_BYTES_MAX)
        return;
    store->is_all_changed = true;
    buf_fini(&store->changes);
}

int
image_store_add_deletion(struct image_store *store, const struct topic_image *topic)
{
    if (!ARRAY_RESERVE(store->deletions, store->deletion_capacity, store->deletion_count + 1))
        return -BUS_ERR_NO_MEMORY;
    store->deletions[store->deletion_count++] = pending_deletion_from_topic(topic);
    return 0;
}

struct entry_array {
    struct metastore_entry *items;
    size_t count, capacity;
};

static int
add_to_array(void *context, const struct metastore_entry *entry)
{
    struct entry_array *array = context;
    if (!ARRAY_RESERVE(array->items, array->capacity, array->count + 1))
        return -BUS_ERR_NO_MEMORY;
    array->items[array->count++] = *entry;
    return 0;
}

static int
append_progress(struct image_store *store, int64_t applied_index)
{
    uint8_t value[PROGRESS_BYTES] = {PROGRESS_VERSION};
    bytes_put_i64(value + 1, applied_index);
    bytes_put_i64(value + 9, store->raft_id);
    const struct image_entry entry = {{PROGRESS_KEY}, 1, value, sizeof value};
    return append_entry(&store->changes, &entry);
}

int
image_store_export(const struct metadata_image *image, struct buf *out)
{
    struct image_store store = {.raft_id = image->nodes[0].raft_id};
    int rc = snapshot_encode(image, &store.changes);
    if (rc == 0)
        rc = append_progress(&store, 1);
    *out = store.changes;
    return rc;
}

static int
append_deletion(struct image_store *store, const struct pending_deletion *deletion)
{
    struct buf value = {0};
    int rc = pending_deletion_encode(deletion, &value);
    struct image_entry entry = {
        .key_bytes = sizeof deletion->id, .value = value.data, .value_bytes = value.length};
    memcpy(entry.key, &deletion->id, sizeof deletion->id);
    if (rc == 0)
        rc = append_entry(&store->changes, &entry);
    buf_fini(&value);
    return rc;
}

static int
commit(struct image_store *store, const struct metadata_image *image, int64_t applied_index,
    const struct metastore_identity *identity)
{
    int rc = 0;
    if (store->is_all_changed) {
        buf_clear(&store->changes);
        rc = snapshot_encode(image, &store->changes);
    }
    if (rc == 0)
        rc = image_encode_local(image, append_entry, &store->changes);
    if (rc == 0)
        rc = append_progress(store, applied_index);
    for (size_t i = 0; rc == 0 && i < store->deletion_count; i++)
        rc = append_deletion(store, &store->deletions[i]);
    struct entry_array all = {0};
    if (rc == 0)
        rc = each_entry(store->changes.data, store->changes.length, add_to_array, &all);
    if (rc == 0) {
        size_t entry_count = all.count - store->deletion_count;
        const struct metastore_change change = {.entries = all.items,
            .entry_count = entry_count,
            .replaces_all = store->is_all_changed,
            .deletions = all.items + entry_count,
            .deletion_count = store->deletion_count,
            .identity = identity};
        rc = metastore_commit(store->metastore, &change);
    }
    free(all.items);
    return rc;
}

int
image_store_save(struct image_store *store, const struct metadata_image *image,
    int64_t applied_index, const struct metastore_identity *identity)
{
    size_t length = store->changes.length;
    int rc = commit(store, image, applied_index, identity);
    if (rc < 0 && store->failure == 0)
        trace(TRACE_ERROR, "cannot save the metadata, will retry: %s", err_text());
    store->failure = rc;
    if (rc == 0) {
        store->saved_index = applied_index;
        store->is_all_changed = false;
        store->deletion_count = 0;
    }
    /* On a full disk, the changes alone may fit later where the whole image would not. */
    store->is_all_changed = store->is_all_changed || buf_failed(&store->changes);
    if (rc == 0 || store->is_all_changed)
        buf_fini(&store->changes);
    else
        store->changes.length = length;
    return rc;
}

/* ---- pending deletions ----------------------------------------------------------------------- */

struct deletion_visitor {
    int (*each)(void *context, const struct pending_deletion *deletion);
    void *context;
    const struct image_store *store;
};

static int
visit_deletion(void *context, const struct metastore_entry *entry)
{
    const struct deletion_visitor *visit = context;
    struct pending_deletion deletion;
    struct uuid id;
    if (entry->key_bytes != sizeof id)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt pending deletion entry");
    memcpy(&id, entry->key, sizeof id);
    for (size_t i = 0; i < visit->store->deletion_count; i++)
        if (uuid_equal(&visit->store->deletions[i].id, &id))
            return 0;
    int rc = pending_deletion_decode(&id, entry->value, entry->value_bytes, &deletion);
    return rc < 0 ? rc : visit->each(visit->context, &deletion);
}

int
image_store_each_deletion(struct image_store *store,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context)
{
    struct deletion_visitor visit = {each, context, store};
    int rc = metastore_each_deletion(store->metastore, visit_deletion, &visit);
    for (size_t i = 0; rc == 0 && i < store->deletion_count; i++)
        rc = each(context, &store->deletions[i]);
    return rc;
}
