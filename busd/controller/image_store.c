/* SPDX-License-Identifier: Apache-2.0
 * The stored image, and snapshots. Both snapshots and unsaved changes are sequences of entries: the
 * lengths of the key and of the value (32 bits each), the key, and the value.
 *
 * At most one attempt to save runs at a time. begin_save() gives it a copy of the unsaved changes,
 * so further ones can be appended while it runs. end_save() drops the copied part only after a
 * success. Each attempt stores the applied index in the same transaction as the changes. See
 * docs/design/metadata.md.
 */
#include "controller/image_store.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "metastore/metastore.h"
#include "runtime/async_job.h"

#include <pthread.h>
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
        /* If not even the lengths are complete, they count as 0, and the test below still fails. */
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
    MUST(!store->save);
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

    /* If the changes cannot be recorded, or are too many, save the whole image instead. */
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
append_progress(int64_t applied_index, int64_t raft_id, struct buf *out)
{
    uint8_t value[PROGRESS_BYTES] = {PROGRESS_VERSION};
    bytes_put_i64(value + 1, applied_index);
    bytes_put_i64(value + 9, raft_id);
    const struct image_entry entry = {{PROGRESS_KEY}, 1, value, sizeof value};
    return append_entry(out, &entry);
}

int
image_store_export(const struct metadata_image *image, struct buf *out)
{
    *out = (struct buf){0};
    int rc = snapshot_encode(image, out);

    /* The index 0 marks a first start, at which the controller expects no metadata log. */
    return rc < 0 ? rc : append_progress(0, image->nodes[0].raft_id, out);
}

static int
append_deletion(const struct pending_deletion *deletion, struct buf *out)
{
    struct buf value = {0};
    int rc = pending_deletion_encode(deletion, &value);
    struct image_entry entry = {
        .key_bytes = sizeof deletion->id, .value = value.data, .value_bytes = value.length};
    memcpy(entry.key, &deletion->id, sizeof deletion->id);
    if (rc == 0)
        rc = append_entry(out, &entry);
    buf_fini(&value);
    return rc;
}

/** One attempt to save. The store keeps the changes until it has succeeded. */
struct image_save {
    struct async_job job;
    struct metastore *metastore;
    const struct metastore_identity *identity; /* borrowed; may be NULL */
    int64_t index;
    struct buf entries; /* the deletions come last */
    size_t changes_length, deletion_count;
    bool replaces_all;

    pthread_mutex_t lock; /* held during the commit; protects the rest */
    bool has_ended;
    int rc;
    char error_text[ERR_TEXT_BYTES_MAX];
};

static int
commit(const struct image_save *save)
{
    struct entry_array all = {0};
    int rc = each_entry(save->entries.data, save->entries.length, add_to_array, &all);
    if (rc == 0) {
        size_t entry_count = all.count - save->deletion_count;
        const struct metastore_change change = {.entries = all.items,
            .entry_count = entry_count,
            .replaces_all = save->replaces_all,
            .deletions = all.items ? all.items + entry_count : nullptr,
            .deletion_count = save->deletion_count,
            .identity = save->identity};
        rc = metastore_commit(save->metastore, &change);
    }
    free(all.items);
    return rc;
}

/** Commits once, on the first thread that calls it. Any other waits for that. */
static void
run_save(struct async_job *job)
{
    struct image_save *save = (struct image_save *)job;
    pthread_mutex_lock(&save->lock);
    if (!save->has_ended && (save->rc = commit(save)) < 0)
        err_save(save->error_text, sizeof save->error_text);
    save->has_ended = true;
    pthread_mutex_unlock(&save->lock);
}

static void
free_save(struct async_job *job)
{
    struct image_save *save = (struct image_save *)job;
    pthread_mutex_destroy(&save->lock);
    buf_fini(&save->entries);
    free(save);
}

static int
encode_save(struct image_store *store, const struct metadata_image *image, struct image_save *save)
{
    struct buf *out = &save->entries;
    int rc = store->is_all_changed ? snapshot_encode(image, out) : 0;
    if (!store->is_all_changed && store->changes.length > 0)
        buf_put(out, store->changes.data, store->changes.length);

    if (rc == 0)
        rc = image_encode_local(image, append_entry, out);
    if (rc == 0)
        rc = append_progress(save->index, store->raft_id, out);
    for (size_t i = 0; rc == 0 && i < store->deletion_count; i++)
        rc = append_deletion(&store->deletions[i], out);
    return rc;
}

static int
record_result(struct image_store *store, int64_t index, int rc)
{
    if (rc < 0 && store->failure == 0)
        trace(TRACE_ERROR, "cannot save the metadata, will retry: %s", err_text());
    store->failure = rc;
    store->tried_index = index;
    if (rc == 0)
        store->saved_index = index;
    return rc;
}

/** Sets store->save and returns 0, or records and returns an error. */
static int
begin_save(struct image_store *store, const struct metadata_image *image, int64_t applied_index)
{
    MUST(!store->save);
    struct image_save *save = malloc(sizeof *save);
    if (!save)
        return record_result(store, applied_index, err_no_memory());

    *save = (struct image_save){.job = {.run = run_save, .free = free_save},
        .metastore = store->metastore,
        .index = applied_index,
        .changes_length = store->is_all_changed ? 0 : store->changes.length,
        .deletion_count = store->deletion_count,
        .replaces_all = store->is_all_changed};
    pthread_mutex_init(&save->lock, NULL);

    int rc = encode_save(store, image, save);
    if (rc < 0) {
        free_save(&save->job);
        return record_result(store, applied_index, rc);
    }

    /* The copy of the whole image includes all changes so far. */
    if (store->is_all_changed)
        buf_fini(&store->changes);
    store->is_all_changed = false;
    store->save = save;
    return 0;
}

/** Drops what an attempt has saved. The caller frees it. Returns its result. */
static int
end_save(struct image_store *store)
{
    const struct image_save *save = store->save;
    store->save = NULL;
    if (save->rc < 0) {
        /* Save the whole image next time only if this attempt had to. On a full disk, the changes
         * alone may fit where the whole image would not. */
        store->is_all_changed |= save->replaces_all;
        return record_result(store, save->index, err_restore(save->rc, save->error_text));
    }

    /* Keep what was added while the attempt ran. */
    struct buf *changes = &store->changes;
    if (store->is_all_changed || changes->length == save->changes_length) {
        buf_fini(changes);
    } else {
        changes->length -= save->changes_length;
        memmove(changes->data, changes->data + save->changes_length, changes->length);
    }

    store->deletion_count -= save->deletion_count;
    for (size_t i = 0; i < store->deletion_count; i++)
        store->deletions[i] = store->deletions[i + save->deletion_count];
    return record_result(store, save->index, 0);
}

/** Waits for an attempt that a worker was given, or makes it if the worker has not begun. */
static void
finish_job(struct image_store *store)
{
    struct async_job *job = &store->save->job;
    if (!async_job_is_done(job))
        run_save(job);
    end_save(store);
    async_job_release(job);
}

/** Makes an attempt that no worker was given. */
static int
save_now(struct image_store *store)
{
    struct async_job *job = &store->save->job;
    run_save(job);
    int rc = end_save(store);
    free_save(job);
    return rc;
}

int
image_store_save(struct image_store *store, const struct metadata_image *image,
    int64_t applied_index, const struct metastore_identity *identity)
{
    if (store->save)
        finish_job(store);

    int rc = begin_save(store, image, applied_index);
    if (rc < 0)
        return rc;
    store->save->identity = identity;
    return save_now(store);
}

void
image_store_start_save(struct image_store *store, const struct metadata_image *image,
    int64_t applied_index, struct worker *worker, struct task *task)
{
    if (begin_save(store, image, applied_index) == 0 &&
        async_job_start(&store->save->job, task, worker) < 0)
        save_now(store);
}

void
image_store_poll(struct image_store *store)
{
    if (store->save && async_job_is_done(&store->save->job))
        finish_job(store);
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

    /* Skip a deletion that is also in memory, since the caller visits those afterwards. */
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
