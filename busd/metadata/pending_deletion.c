/* SPDX-License-Identifier: Apache-2.0
 * Encoding and decoding of pending deletions.
 */
#include "metadata/pending_deletion.h"

#include "base/buf.h"
#include "base/err.h"
#include "metadata/image.h"
#include "metadata/pack.h"
#include "protocol/arena.h"

#include <string.h>

enum { DELETION_ARENA_BYTES_MAX = 4096 };

struct pending_deletion
pending_deletion_from_topic(const struct topic_image *topic)
{
    struct pending_deletion deletion = {
        .id = topic->id,
        .partition_count = topic->partition_count,
        .memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY,
    };
    memcpy(deletion.topic, topic->name, sizeof deletion.topic);
    return deletion;
}

int
pending_deletion_encode(const struct pending_deletion *deletion, struct buf *out)
{
    pack_u8(out, PACK_FORMAT_VERSION);
    pack_string(out, deletion->topic);
    pack_i32(out, deletion->partition_count);
    pack_u8(out, deletion->memory);
    return buf_failed(out) ? err_no_memory() : 0;
}

int
pending_deletion_decode(
    const struct uuid *id, const uint8_t *bytes, size_t n, struct pending_deletion *deletion)
{
    struct unpack in = {.at = bytes, .end = bytes + n};
    struct arena arena;
    *deletion = (struct pending_deletion){.id = *id};

    if (unpack_u8(&in) > PACK_FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "a pending deletion was written by a newer busd; start that version");

    arena_init(&arena, DELETION_ARENA_BYTES_MAX);
    const char *topic = unpack_string(&in, &arena);
    deletion->partition_count = unpack_i32(&in);
    deletion->memory = unpack_u8(&in) != 0;

    bool bad = in.bad || in.at != in.end || topic_check_name(topic) < 0 ||
               topic_check_partition_count(deletion->partition_count) < 0;
    if (!bad)
        memcpy(deletion->topic, topic, strlen(topic));
    arena_fini(&arena);
    return bad ? err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt pending deletion entry") : 0;
}
