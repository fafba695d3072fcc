/* SPDX-License-Identifier: Apache-2.0
 * The error for a batch that is too large; see size_error.h.
 */
#include "record/size_error.h"

#include "base/err.h"

enum {
    MIB = 1 << 20,
    LIMIT_MAX = 1 << 30, /* a higher max.message.bytes has no effect */
};

int
batch_size_error(enum bus_err code, size_t bytes, size_t limit)
{
    if (bytes > LIMIT_MAX)
        return err_set(code,
            "a batch of %zu bytes exceeds 1 GiB, the highest max.message.bytes: split the record",
            bytes);
    /* The margin is for longer keys and headers, and for data that compression expands. */
    size_t needed = ((bytes + bytes / 64) / MIB + 1) * MIB;
    /* A record of a memory topic must fit into a segment, which is a quarter of its size. */
    return err_set(code,
        "a batch of %zu bytes exceeds the limit of %zu: raise the topic's %s to %zu if it is on "
        "disk, or its memory.bytes to %zum if it is in memory",
        bytes, limit, code == BUS_ERR_MESSAGE_TOO_LARGE ? "max.message.bytes" : "segment.bytes",
        needed, 4 * (needed / MIB));
}
