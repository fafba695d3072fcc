/* SPDX-License-Identifier: Apache-2.0
 * Encodes and decodes stored messages.
 */
#include "protocol/stored.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"

#include <inttypes.h>

enum { VERSION_BYTES = 2 };

int
stored_encode(const struct schema *schema, int16_t version, const void *message, struct buf *out)
{
    MUST(version >= 0 && version <= STORED_VERSION_MAX);
    uint8_t *head = buf_extend(out, VERSION_BYTES);
    if (!head)
        return err_no_memory();

    bytes_put_i16(head, version);
    return wire_encode(schema, version, message, out);
}

int
stored_decode(const struct schema *schema, struct bytes encoded, void *message, struct arena *arena)
{
    int version = encoded.len >= VERSION_BYTES ? bytes_get_i16(encoded.data) : -1;
    if (version < 0 || version > STORED_VERSION_MAX)
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "a %s has the unsupported version %d", schema->name, version);
    if (version > schema->max)
        return stored_fail_too_new(schema->name, version, schema->max);

    int rc = wire_decode(schema, (int16_t)version, encoded.data + VERSION_BYTES,
        (size_t)encoded.len - VERSION_BYTES, message, arena);
    return rc == 0 || rc == -BUS_ERR_NO_MEMORY ? rc : -BUS_ERR_CORRUPT_MESSAGE;
}

int
stored_fail_too_new(const char *what, int64_t version, int supported)
{
    return err_set(BUS_ERR_DATA_VERSION,
        "%s has format version %" PRId64
        ", but this program supports only up to %d; start the newer version that wrote it",
        what, version, supported);
}
