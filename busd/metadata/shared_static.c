/* SPDX-License-Identifier: Apache-2.0
 * Derives the static layer of a cluster from the files that its brokers report.
 */
#include "metadata/shared_static.h"

#include "base/err.h"
#include "metadata/apply_security.h"
#include "metadata/image_internal.h"

#include <string.h>

enum { COPIES_NODE = -1 }; /* the entry of node_static that has the marked values */

void
shared_static_fill_record(const struct metadata_image *image, struct static_report *storage,
    struct metadata_record *record)
{
    const struct settings *file = image->shared_static.parent;
    record->settings = storage->changes;
    record->setting_count = 0;
    for (unsigned id = 0; file && id < BROKER_SETTINGS; id++)
        if (setting_is_shared(id) && settings_is_set(file, id))
            storage->changes[record->setting_count++] =
                (struct setting_change){file->table->defs[id].name,
                    settings_stored(file, id, storage->buffers[id]), SETTING_OP_SET};
}

bool
layers_agree(const struct settings *a, const struct settings *b, unsigned id)
{
    char buffers[2][SETTING_FORMAT_BYTES];
    const char *x = settings_stored(a, id, buffers[0]), *y = settings_stored(b, id, buffers[1]);
    return x && y ? strcmp(x, y) == 0 : x == y;
}

/** Returns the number of brokers other than `node` whose files agree with `layer`. */
static size_t
count_others(
    const struct metadata_image *image, int32_t node, const struct settings *layer, unsigned id)
{
    size_t count = 0;
    for (size_t i = 0; i < image->node_count; i++) {
        struct settings file = image_node_static(image, image->nodes[i].id);
        count += image->nodes[i].id != node && layers_agree(&file, layer, id);
    }
    return count;
}

/** Returns true if the static layer changes to what `file`, the new file of `node`, has. */
static bool
is_adopted(
    const struct metadata_image *image, int32_t node, const struct settings *file, unsigned id)
{
    const struct settings *current = &image->shared_static;
    if (layers_agree(file, current, id))
        return false;

    /* The current value, or its absence, ends when the last file that had it changes. */
    struct settings old_file = image_node_static(image, node);
    if (layers_agree(&old_file, current, id) && count_others(image, node, current, id) == 0)
        return true;

    /* Otherwise a value needs all files to agree, so that one host cannot delete or expose the
     * records of all. Only the strict access rule needs no agreement. */
    char buffer[SETTING_FORMAT_BYTES];
    const char *value = settings_stored(file, id, buffer);
    if (!value)
        return false;
    bool is_strict = id == BROKER_ALLOW_EVERYONE_IF_NO_ACL_FOUND && strcmp(value, "false") == 0;
    return is_strict || count_others(image, node, file, id) == image->node_count - 1;
}

bool
shared_static_needs_report(const struct metadata_image *image)
{
    const struct settings *file = image->shared_static.parent;
    if (!file || !image->shared_static.ends_shared)
        return false;

    struct settings reported = image_node_static(image, image->local_node);
    /* An unchanged file is reported again if one of its values would now be adopted. */
    for (unsigned id = 0; id < BROKER_SETTINGS; id++)
        if (setting_is_shared(id) &&
            (!layers_agree(file, &reported, id) || is_adopted(image, image->local_node, file, id)))
            return true;
    return false;
}

/** Adds those shared settings of a record to `layer` that it lacks. */
static int
add_settings(const struct metadata_record *record, struct settings *layer)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < record->setting_count; i++) {
        const struct setting_change *change = &record->settings[i];
        int id = settings_find(&setting_table_broker, change->name);
        if (id < 0)
            return id;
        if (change->value && setting_is_shared((unsigned)id) &&
            !settings_is_set(layer, (unsigned)id))
            rc = settings_load(layer, (unsigned)id, change->value);
    }
    return rc;
}

static int
copy_setting(struct settings *to, const struct settings *from, unsigned id)
{
    char buffer[SETTING_FORMAT_BYTES];
    const char *value = settings_stored(from, id, buffer);
    settings_unset(to, id);
    return value ? settings_load(to, id, value) : 0;
}

/** Puts the record's settings into the delta as the new file of record->node. */
static int
record_file(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    int rc = image_clear_node_static(image, record->node, delta);
    return rc < 0 ? rc : add_settings(record, &delta->node_static->settings);
}

int
shared_static_prepare_first(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    int rc = record_file(image, record, delta);
    return rc < 0 ? rc : add_settings(record, &delta->shared_static);
}

int
shared_static_prepare_report(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    if (record->node == -1 || !image->shared_static.ends_shared)
        return err_set(
            BUS_ERR_INVALID_REQUEST, "only a broker of a cluster reports static settings");

    int rc = record_file(image, record, delta);
    for (unsigned id = 0; rc == 0 && id < BROKER_SETTINGS; id++) {
        const struct settings *file = &delta->node_static->settings;
        if (!is_adopted(image, record->node, file, id))
            continue;
        delta->changes_rights |= security_setting_changes_rights(file->table->defs[id].name);
        rc = copy_setting(&delta->shared_static, file, id);
    }
    return rc;
}

bool
shared_static_is_copy(const struct metadata_image *image, unsigned id)
{
    struct settings copies = image_node_static(image, COPIES_NODE);
    return settings_is_set(&copies, id);
}

/** Sets delta->node_static to a copy of the marked values, for the caller to change. */
static int
edit_copies(struct metadata_image *image, struct metadata_delta *delta)
{
    struct settings copies = image_node_static(image, COPIES_NODE);
    int rc = image_clear_node_static(image, COPIES_NODE, delta);
    return rc < 0 ? rc : settings_copy(&delta->node_static->settings, &copies);
}

int
shared_static_mark_copy(struct metadata_image *backup, unsigned id)
{
    struct metadata_delta delta = {0};
    int rc = edit_copies(backup, &delta);
    if (rc == 0)
        rc = copy_setting(&delta.node_static->settings, &backup->cluster_settings, id);
    if (rc == 0)
        settings_map_put(&backup->node_static, &delta.node_static);
    named_settings_free(&delta.node_static);
    return rc;
}

int
shared_static_prepare_alter(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    for (size_t i = 0; i < record->setting_count; i++) {
        int id = settings_find(&setting_table_broker, record->settings[i].name);
        if (id < 0 || !shared_static_is_copy(image, (unsigned)id))
            continue;

        int rc = delta->node_static ? 0 : edit_copies(image, delta);
        if (rc < 0)
            return rc;
        settings_unset(&delta->node_static->settings, (unsigned)id);
    }
    return 0;
}
