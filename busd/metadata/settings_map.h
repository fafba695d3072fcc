/* SPDX-License-Identifier: Apache-2.0
 * The settings of the groups, or of the individual brokers, by name. A name is in the map only
 * while it has a value.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef METADATA_SETTINGS_MAP_H
#define METADATA_SETTINGS_MAP_H

#include "config/settings.h"

enum { SETTINGS_NAME_BYTES_MAX = 255 }; /* the name is part of a key of the stored image */

struct named_settings {
    struct settings settings; /* has no parent while it is in a map; see settings_map_layer() */
    char name[];              /* a group id, or a node id in decimal */
};

/** A zeroed map is empty. */
struct settings_map {
    struct named_settings **items; /* owned; sorted by name */
    size_t count, capacity;
};

/** Frees the contents of the map. */
void settings_map_fini(struct settings_map *map);

/** Returns the settings with this name (borrowed), or NULL. */
struct named_settings *settings_map_find(const struct settings_map *map, const char *name);

/**
 * Returns the layer of `name` on top of `parent`. It borrows its values, so it must not be changed
 * or freed, and is valid until the map changes.
 */
struct settings settings_map_layer(const struct settings_map *map, const char *name,
    const struct setting_table *table, const struct settings *parent);

/**
 * Returns a copy of the settings of `name`, possibly empty, and reserves the capacity to put it
 * into the map. Returns NULL if out of memory.
 */
struct named_settings *settings_map_edit(struct settings_map *map, const char *name,
    const struct setting_table *table, const struct settings *parent);

/** Takes over the result of settings_map_edit(), and sets `*edited` to NULL. Cannot fail. */
void settings_map_put(struct settings_map *map, struct named_settings **edited);

/** Frees `*named`, which may be NULL and must not be in a map, and sets it to NULL. */
void named_settings_free(struct named_settings **named);

#endif
