/* SPDX-License-Identifier: Apache-2.0
 * Finds the tombstones of a batch, which its header does not show. Thread: any.
 */
#ifndef STORAGE_CLEANER_TOMBSTONES_H
#define STORAGE_CLEANER_TOMBSTONES_H

struct batch_header;

/**
 * Returns the number of records without a value in a whole batch. Returns an error if the batch is
 * malformed, or decompresses to more than a few milliseconds' work.
 */
int tombstones_count(const void *batch, const struct batch_header *header);

#endif
