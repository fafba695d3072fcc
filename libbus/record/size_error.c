/* SPDX-License-Identifier: Apache-2.0
 * The error for a batch that is too large; see size_error.h.
 */
#include "record/size_error.h"

#include "base/err.h"

enum {
    KIB = 1 << 10,
    MIB = 1 << 20,
    SMALL_STEP_BYTES = 64 * KIB, /* the smallest segment */
    LIMIT_MAX = 1 << 30,         /* a higher max.message.bytes has no effect */
};

/* Returns a multiple of `step` that admits a batch of `bytes`. */
static size_t
needed_limit(size_t bytes, size_t step)
{
    /* The margin is for longer keys and headers, and for data that compression expands. */
    return ((bytes + bytes / 64) / step + 1) * step;
}

int
batch_size_error(enum bus_err code, size_t bytes, size_t limit)
{
    if (bytes > LIMIT_MAX)
        return err_set(code,
            "a batch of %zu bytes exceeds 1 GiB, the highest max.message.bytes: split the record",
            bytes);

    /* A record of a memory topic must fit into a segment, which is a quarter of its size. Memory
     * is scarce where topics are small, so their size is advised in smaller steps. */
    size_t memory = 4 * needed_limit(bytes, bytes < MIB ? SMALL_STEP_BYTES : MIB);
    bool is_whole_mib = memory % MIB == 0;

    return err_set(code,
        "a batch of %zu bytes exceeds the limit of %zu: raise the topic's %s to %zu if it is on "
        "disk, or its memory.bytes to %zu%c or more if it is in memory",
        bytes, limit, code == BUS_ERR_MESSAGE_TOO_LARGE ? "max.message.bytes" : "segment.bytes",
        needed_limit(bytes, MIB), memory / (is_whole_mib ? MIB : KIB), is_whole_mib ? 'm' : 'k');
}
