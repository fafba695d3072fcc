/* SPDX-License-Identifier: Apache-2.0
 * Lookups in the generated API table.
 */
#include "protocol/apis.h"

#include <stdlib.h>

static int
compare_key(const void *key, const void *entry)
{
    return *(const int16_t *)key - ((const struct api_info *)entry)->key;
}

const struct api_info *
api_find(int16_t key)
{
    return bsearch(&key, api_table, api_table_count, sizeof api_table[0], compare_key);
}

bool
api_supports_version(const struct api_info *api, int16_t version)
{
    return version >= api->min && version <= api->max;
}
