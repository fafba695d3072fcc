/* SPDX-License-Identifier: Apache-2.0
 * What a backup keeps of the fetched batches. Internal to libbus/backup.
 *
 * It keeps what a read_committed consumer gets, and no transaction: committed batches become plain
 * ones, and aborted batches lose their records. So the meaning of a copied batch does not depend on
 * a marker, which could be beyond the end of the copy, or be compacted before the copy reaches it.
 */
#ifndef BACKUP_BACKUP_FILTER_H
#define BACKUP_BACKUP_FILTER_H

#include "base/buf.h"
#include "protocol/messages.h"

/**
 * Appends to `out` the batches of a read_committed Fetch from `start_offset`, up to the first one
 * that is incomplete or has a wrong CRC. Omits the records below that offset, and with
 * `is_state_log` the entries of transactions and the members of groups. Sorts the aborted
 * transactions in `fetched`. Returns 0, CORRUPT_MESSAGE, UNSUPPORTED_CODEC or NO_MEMORY. If a batch
 * cannot be decoded, `out` has those before it.
 */
int backup_filter(struct fetch_response_topic_partition *fetched, int64_t start_offset,
    bool is_state_log, struct buf *out);

#endif
