/* SPDX-License-Identifier: Apache-2.0
 * Encodes and decodes the keys and values of the state log.
 */
#include "coordinator/state_log/format.h"

#include "base/bytes.h"
#include "base/err.h"
#include "protocol/stored.h"

enum { VERSION_BYTES = 2 };

int16_t
state_log_version_of(struct bytes encoded)
{
    return encoded.len >= VERSION_BYTES ? bytes_get_i16(encoded.data) : (int16_t)-1;
}

int
state_log_decode(
    const struct state_log_format *format, struct bytes encoded, void *content, struct arena *arena)
{
    int rc = stored_decode(format->schema, encoded, content, arena);
    if (rc == 0 && format->check)
        rc = format->check(content);

    /* A value that is too new must not stop the other groups of its partition. The callers keep it,
     * and mark its owner as unusable. The text of the error still names the version. */
    return rc == 0 || rc == -BUS_ERR_NO_MEMORY ? rc : -BUS_ERR_CORRUPT_MESSAGE;
}

static int
check_round_trip(const struct state_log_message *message, struct bytes encoded)
{
    const struct schema *schema = message->format->schema;
    struct arena arena;
    arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
    void *decoded = arena_alloc(&arena, schema->size);
    int rc =
        decoded ? state_log_decode(message->format, encoded, decoded, &arena) : -BUS_ERR_NO_MEMORY;
    if (rc == 0 && !wire_equal(schema, message->content, decoded))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "version %d loses a field", message->version);
    arena_fini(&arena);

    if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    return err_prefix(-BUS_ERR_INVALID_REQUEST, "a %s could not be loaded again", schema->name);
}

int
state_log_encode(const struct state_log_message *message, struct buf *out)
{
    size_t at = out->length;
    int rc = stored_encode(message->format->schema, message->version, message->content, out);
    if (rc < 0)
        return rc;

    size_t n = out->length - at;
    if (n > INT32_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "a record of %zu bytes is too large", n);
    return check_round_trip(message, (struct bytes){out->data + at, (int32_t)n});
}
