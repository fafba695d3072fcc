/* SPDX-License-Identifier: Apache-2.0
 * Counts the tombstones of a batch; see tombstones.h.
 */
#include "storage/cleaner/tombstones.h"

#include "base/buf.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"

enum { DECOMPRESSED_BYTES_MAX = 2 << 20 };

int
tombstones_count(const void *batch, const struct batch_header *header)
{
    if (header->count == 0 || header->attributes & BATCH_ATTR_CONTROL)
        return 0;

    struct buf scratch = {0};
    struct batch_iter iter;
    struct record record;
    int count = 0;
    int rc = batch_iter_init(
        &iter, batch, batch_bytes(header), header, &scratch, DECOMPRESSED_BYTES_MAX);
    while (rc >= 0 && (rc = batch_iter_next(&iter, &record)) == 1)
        count += record.value_bytes < 0;

    buf_fini(&scratch);
    return rc < 0 ? rc : count;
}
