/* SPDX-License-Identifier: Apache-2.0
 * The single-node controller: connects the metadata image to the metastore.
 */
#include "controller/controller.h"

#include "base/array.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/list.h"
#include "metadata/pending_deletion.h"
#include "metastore/metastore.h"
#include "protocol/arena.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

_Static_assert((int)IMAGE_KEY_BYTES_MAX <= (int)METASTORE_KEY_BYTES_MAX,
    "the metastore can hold every key of the metadata image");
#include <sys/random.h>

static int
load_entry(void *context, const struct metastore_entry *from)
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
controller_open(struct controller *controller, struct metastore *metastore,
    const struct settings *static_settings)
{
    *controller = (struct controller){.metastore = metastore};
    image_init(&controller->image, static_settings);
    int rc = metastore_each_entry(metastore, load_entry, &controller->image);
    controller->image.local_node = controller_node_id(controller);
    if (rc < 0)
        image_fini(&controller->image);
    return rc;
}

void
controller_close(struct controller *controller)
{
    image_fini(&controller->image);
    *controller = (struct controller){0};
}

void
controller_listen(struct controller *controller, struct controller_listener *listener)
{
    LL_APPEND(controller->listeners, listener);
}

int
controller_check(struct controller *controller, const struct metadata_record *record)
{
    struct metadata_delta delta;
    struct metadata_record limited = *record;
    limited.limit = metadata_record_limit(record->type, &controller->image.settings);
    int rc = image_prepare(&controller->image, &limited, &delta);
    if (rc == 0)
        metadata_delta_fini(&delta);
    return rc;
}

/**
 * Returns true if a change must work on a full disk: an operator has to be able to start busd,
 * delete topics, lower retention and revoke access.
 */
static bool
may_use_reserve(enum metadata_record_type type)
{
    return type != METADATA_TOPIC_CREATE && type != METADATA_TOPIC_ADD_PARTITIONS;
}

/** Copies of the entries of one transaction. */
struct entry_list {
    struct metastore_entry *items; /* each key and its value are one allocation */
    size_t count, capacity;
};

static int
add_entry(void *context, const struct image_entry *entry)
{
    struct entry_list *list = context;
    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return -BUS_ERR_NO_MEMORY;
    uint8_t *copy = malloc(entry->key_bytes + entry->value_bytes);
    if (!copy)
        return err_no_memory();
    memcpy(copy, entry->key, entry->key_bytes);
    if (entry->value_bytes > 0)
        memcpy(copy + entry->key_bytes, entry->value, entry->value_bytes);
    list->items[list->count++] = (struct metastore_entry){
        copy, copy + entry->key_bytes, entry->key_bytes, entry->value_bytes};
    return 0;
}

static void
entry_list_fini(struct entry_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free((void *)list->items[i].key);
    free(list->items);
}

static int
save_local(struct controller *controller)
{
    struct entry_list entries = {0};
    int rc = image_encode_local(&controller->image, add_entry, &entries);
    struct metastore_change change = {.record = "",
        .record_bytes = 1,
        .entries = entries.items,
        .entry_count = entries.count,
        .may_use_reserve = true};
    int64_t index;
    if (rc == 0)
        rc = metastore_commit(controller->metastore, &change, &index);
    entry_list_fini(&entries);
    return rc;
}

/** Commits the record and the entries it changes; for a topic deletion, also the pending deletion.
 */
static int
persist_record(struct controller *controller, const struct metadata_record *record,
    const struct metadata_delta *delta)
{
    struct buf bytes, deletion_bytes;
    struct entry_list entries = {0};
    buf_init(&bytes);
    buf_init(&deletion_bytes);
    int rc = metadata_record_encode(record, &bytes);
    if (rc == 0)
        rc = image_encode_delta(delta, add_entry, &entries);
    if (rc == 0 && delta->type == METADATA_TOPIC_DELETE) {
        struct pending_deletion deletion = pending_deletion_from_topic(delta->topic);
        rc = pending_deletion_encode(&deletion, &deletion_bytes);
    }
    if (rc == 0) {
        struct metastore_entry deletion_entry = {
            &record->id, deletion_bytes.data, sizeof record->id, deletion_bytes.length};
        struct metastore_change change = {.record = bytes.data,
            .record_bytes = bytes.length,
            .entries = entries.items,
            .entry_count = entries.count,
            .deletion = deletion_bytes.length > 0 ? &deletion_entry : NULL,
            .may_use_reserve = may_use_reserve(record->type)};
        int64_t index;
        rc = metastore_commit(controller->metastore, &change, &index);
    }
    buf_fini(&bytes);
    entry_list_fini(&entries);
    buf_fini(&deletion_bytes);
    return rc;
}

struct proposal {
    struct buf bytes;
    proposal_callback *done;
    void *context;
    struct proposal *prev, *next;
};

/** Applies a record, and reports success to `proposal`, which may be NULL. */
static int
apply(struct controller *controller, const struct metadata_record *record,
    const struct proposal *proposal)
{
    struct metadata_delta delta;
    struct metadata_record limited = *record;
    limited.limit = metadata_record_limit(record->type, &controller->image.settings);
    int rc = image_prepare(&controller->image, &limited, &delta);
    if (rc < 0)
        return rc;
    rc = persist_record(controller, record, &delta);
    if (rc == 0) {
        image_commit(&controller->image, &delta);
        controller->applied_index++;
        for (struct controller_listener *at = controller->listeners; at; at = at->next)
            at->changed(at->context, &delta);
        if (proposal && proposal->done)
            proposal->done(proposal->context, 0, &delta);
        wait_list_wake(&controller->apply_waiters);
    }
    metadata_delta_fini(&delta);
    return rc;
}

static void
free_first_proposal(struct controller *controller)
{
    struct proposal *proposal = controller->proposals;
    DL_DELETE(controller->proposals, proposal);
    buf_fini(&proposal->bytes);
    free(proposal);
}

static void
apply_proposals(void *context)
{
    struct controller *controller = context;
    for (struct proposal *proposal; (proposal = controller->proposals);) {
        struct metadata_record record;
        struct arena arena;
        arena_init(&arena, 16 * METADATA_RECORD_BYTES_MAX);
        int rc =
            metadata_record_decode(proposal->bytes.data, proposal->bytes.length, &record, &arena);
        if (rc == 0)
            rc = apply(controller, &record, proposal);
        if (rc < 0 && proposal->done)
            proposal->done(proposal->context, rc, NULL);
        arena_fini(&arena);
        free_first_proposal(controller);
    }
}

int
controller_start(
    struct controller *controller, struct task_queue *tasks, const struct clock_source *clock)
{
    (void)clock;
    return task_init(&controller->task, tasks, TASK_SYSTEM, apply_proposals, controller);
}

void
controller_stop(struct controller *controller)
{
    while (controller->proposals)
        free_first_proposal(controller);
    task_fini(&controller->task);
}

int
controller_propose(struct controller *controller, const struct metadata_record *record,
    int64_t deadline_mono_ms, proposal_callback *done, void *context, struct proposal **handle)
{
    (void)deadline_mono_ms; /* a single broker waits for nothing but its disk */
    struct proposal *proposal = malloc(sizeof *proposal);
    if (!proposal)
        return err_no_memory();
    *proposal = (struct proposal){.done = done, .context = context};
    int rc = metadata_record_encode(record, &proposal->bytes);
    if (rc < 0) {
        buf_fini(&proposal->bytes);
        free(proposal);
        return rc;
    }
    DL_APPEND(controller->proposals, proposal);
    task_wake(&controller->task);
    if (handle)
        *handle = proposal;
    return 0;
}

void
controller_cancel(struct proposal **handle)
{
    if (*handle)
        (*handle)->done = NULL;
    *handle = NULL;
}

int
controller_propose_and_wait(struct controller *controller, const struct metadata_record *record)
{
    return apply(controller, record, NULL);
}

void
controller_register(struct controller *controller, const struct node_addresses *addresses)
{
    const struct node_info *node =
        image_find_node(&controller->image, controller_node_id(controller));
    struct metadata_record record = {.type = METADATA_NODE_REGISTER,
        .node = node->id,
        .id = node->boot,
        .count = node->boots,
        .addresses = addresses};
    if (memcmp(&node->addresses, addresses, sizeof *addresses) != 0)
        apply(controller, &record, NULL);
}

bool
controller_is_registered(const struct controller *controller)
{
    return image_find_node(&controller->image, controller_node_id(controller)) != NULL;
}

int64_t
controller_lease_ms(const struct controller *controller)
{
    return controller->image.node_count == 1 ? INT64_MAX : 0;
}

int
controller_count_restart(struct controller *controller)
{
    controller->image.local_boots++;
    return save_local(controller);
}

int64_t
controller_next_producer_id(struct controller *controller)
{
    enum { BLOCK = 1000 };
    if (controller->producer_ids_left == 0) {
        controller->image.next_producer_id += BLOCK;
        int rc = save_local(controller);
        if (rc < 0)
            return rc;
        controller->producer_ids_left = BLOCK;
    }
    return controller->image.next_producer_id - controller->producer_ids_left--;
}

void
controller_leave(struct controller *controller)
{
    (void)controller; /* a single broker has nothing to give up */
}

bool
controller_has_left(const struct controller *controller)
{
    return controller->image.node_count == 1;
}

void
controller_status(const struct controller *controller, struct quorum_status *status)
{
    int32_t node = controller_node_id(controller);
    *status = (struct quorum_status){.controller = node,
        .term = 1,
        .commit_index = controller->applied_index,
        .last_index = controller->applied_index,
        .member_count = 1,
        .members = {{node, true, true, 0, controller->applied_index}}};
}

struct deletion_visitor {
    int (*each)(void *context, const struct pending_deletion *deletion);
    void *context;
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
    int rc = pending_deletion_decode(&id, entry->value, entry->value_bytes, &deletion);
    return rc < 0 ? rc : visit->each(visit->context, &deletion);
}

int
controller_each_deletion(struct controller *controller,
    int (*each)(void *context, const struct pending_deletion *deletion), void *context)
{
    struct deletion_visitor visit = {each, context};
    return metastore_each_deletion(controller->metastore, visit_deletion, &visit);
}

int
controller_finish_deletion(struct controller *controller, const struct uuid *id)
{
    return metastore_finish_deletion(controller->metastore, id->b);
}

int32_t
controller_node_id(const struct controller *controller)
{
    return metastore_identity(controller->metastore)->node_id;
}

int
controller_new_id(struct uuid *id)
{
    static const struct uuid zero_id;
    do {
        ssize_t got = getrandom(id, sizeof *id, 0);
        if (got != (ssize_t)sizeof *id)
            return err_sys(errno, "getrandom");
    } while (memcmp(id, &zero_id, sizeof zero_id) == 0);
    return 0;
}
