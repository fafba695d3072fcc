/* SPDX-License-Identifier: Apache-2.0
 * A sorted array of named layers of settings.
 */
#include "metadata/settings_map.h"

#include "base/array.h"
#include "base/check.h"

#include <stdlib.h>
#include <string.h>

void
named_settings_free(struct named_settings **named)
{
    if (*named)
        settings_fini(&(*named)->settings);
    free(*named);
    *named = NULL;
}

void
settings_map_fini(struct settings_map *map)
{
    for (size_t i = 0; i < map->count; i++)
        named_settings_free(&map->items[i]);
    free(map->items);
    *map = (struct settings_map){0};
}

static int
compare_name(const void *name, const void *item)
{
    return strcmp(name, (*(struct named_settings *const *)item)->name);
}

static size_t
lower_bound(const struct settings_map *map, const char *name)
{
    return array_lower_bound(name, map->items, map->count, sizeof *map->items, compare_name);
}

struct named_settings *
settings_map_find(const struct settings_map *map, const char *name)
{
    size_t at = lower_bound(map, name);
    return at < map->count && strcmp(map->items[at]->name, name) == 0 ? map->items[at] : NULL;
}

struct settings
settings_map_layer(const struct settings_map *map, const char *name,
    const struct setting_table *table, const struct settings *parent)
{
    const struct named_settings *named = settings_map_find(map, name);
    return (struct settings){.table = table,
        .parent = parent,
        .values = named ? named->settings.values : NULL,
        .source = table == &setting_table_group ? SETTING_FROM_GROUP : SETTING_FROM_BROKER};
}

struct named_settings *
settings_map_edit(struct settings_map *map, const char *name, const struct setting_table *table,
    const struct settings *parent)
{
    size_t n = strlen(name);
    MUST(n <= SETTINGS_NAME_BYTES_MAX);
    struct named_settings *named = malloc(sizeof *named + n + 1);
    if (!named)
        return NULL;

    struct settings current = settings_map_layer(map, name, table, parent);
    settings_init(&named->settings, table, current.source, parent);
    memcpy(named->name, name, n + 1);
    if (settings_copy(&named->settings, &current) < 0 ||
        !ARRAY_RESERVE(map->items, map->capacity, map->count + 1))
        named_settings_free(&named);
    return named;
}

void
settings_map_put(struct settings_map *map, struct named_settings **edited)
{
    MUST(map->count < map->capacity);
    size_t at = lower_bound(map, (*edited)->name);
    struct named_settings **slot = &map->items[at];
    if (settings_map_find(map, (*edited)->name)) {
        named_settings_free(slot);
        memmove(slot, slot + 1, (--map->count - at) * sizeof *slot);
    }

    if (settings_is_empty(&(*edited)->settings)) {
        named_settings_free(edited);
        return;
    }

    memmove(slot + 1, slot, (map->count++ - at) * sizeof *slot);
    (*edited)->settings.parent = NULL;
    *slot = *edited;
    *edited = NULL;
}
