/* SPDX-License-Identifier: Apache-2.0
 * The limit for collecting a record; see record_limit.h.
 */
#include "busctl/cli/record_limit.h"

#include "base/math.h"

#include <bus/admin.h>
#include <stdlib.h>
#include <string.h>

enum { RECORD_BYTES_MAX = 1 << 30 }; /* a higher max.message.bytes has no effect */

static size_t
get_buffer_bytes(const struct bus_config *config)
{
    return strtoull(bus_config_get(config, "buffer.memory"), NULL, 10);
}

struct record_limit
record_limit_make(struct bus *bus, const struct bus_config *config, const char *topic)
{
    return (struct record_limit){bus, config, topic, 1, get_buffer_bytes(config), NULL};
}

/** Returns the size of the largest batch that the topic can take, or 0 if that is unknown. */
static size_t
fetch_batch_bytes(const struct record_limit *limit)
{
    /* Such a producer enlarges a memory topic for its record. */
    const char *storage = bus_config_get(limit->config, "create.topics");
    if (*storage && strcmp(storage, "disk") != 0)
        return RECORD_BYTES_MAX;

    struct bus_settings *settings;
    if (bus_settings_fetch(limit->bus, limit->topic, &settings) < 0)
        return 0;

    size_t bytes = 0;
    struct bus_setting_state state;
    for (size_t i = 0; bus_settings_get(settings, i, &state) == 0; i++)
        if (strcmp(state.name, "max.message.bytes") == 0)
            bytes = strtoull(state.value, NULL, 10);
    bus_settings_free(&settings);
    return min_size(bytes, RECORD_BYTES_MAX);
}

void
record_limit_update(struct record_limit *limit)
{
    size_t buffer_bytes = get_buffer_bytes(limit->config), bytes = fetch_batch_bytes(limit);

    /* The topic's limit applies after compression. Before it, a record may fill buffer.memory. */
    bool compresses = strcmp(bus_config_get(limit->config, "compression.type"), "none") != 0;
    limit->setting = bytes == 0 || compresses ? "buffer.memory" : "its max.message.bytes";
    if (compresses && bytes < buffer_bytes)
        bytes = buffer_bytes;

    bytes *= limit->expansion;
    limit->bytes = bytes > buffer_bytes ? bytes : buffer_bytes;
}
