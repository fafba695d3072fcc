/* SPDX-License-Identifier: Apache-2.0
 * The lookup of group settings, and their limits.
 */
#include "metadata/group_settings.h"

#include "base/err.h"
#include "metadata/image.h"

#include <string.h>

int
group_settings_check_id(const char *group_id)
{
    size_t n = group_id ? strlen(group_id) : 0;
    if (n > 0 && n <= SETTINGS_NAME_BYTES_MAX)
        return 0;
    return err_set(BUS_ERR_INVALID_GROUP_ID,
        "a group with an id of %zu bytes cannot have settings: use 1 to %d bytes", n,
        SETTINGS_NAME_BYTES_MAX);
}

struct settings
image_group_layer(const struct metadata_image *image, const char *group_id)
{
    return settings_map_layer(
        &image->group_settings, group_id, &setting_table_group, &image->settings);
}

static int64_t
session_timeout_ms(const struct settings *group)
{
    int64_t ms = settings_int(group, GROUP_CONSUMER_SESSION_TIMEOUT_MS);
    int64_t min_ms = settings_int(group->parent, BROKER_GROUP_MIN_SESSION_TIMEOUT_MS);
    int64_t max_ms = settings_int(group->parent, BROKER_GROUP_MAX_SESSION_TIMEOUT_MS);
    if (ms < min_ms)
        return min_ms;
    return ms > max_ms ? max_ms : ms;
}

int64_t
image_group_setting(const struct metadata_image *image, const char *group_id, enum group_setting id)
{
    struct settings group = image_group_layer(image, group_id);
    if (id == GROUP_CONSUMER_SESSION_TIMEOUT_MS)
        return session_timeout_ms(&group);

    int64_t value = settings_int(&group, id);
    if (id == GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS && value >= session_timeout_ms(&group))
        return (session_timeout_ms(&group) + 2) / 3;
    return value;
}
