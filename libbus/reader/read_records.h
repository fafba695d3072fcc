/* SPDX-License-Identifier: Apache-2.0
 * The wait until the records that a reader has returned are committed. It precedes whatever stores
 * their results, because their producer sends them again if a power loss takes them.
 *
 * Thread: the reader's owner.
 */
#ifndef READER_READ_RECORDS_H
#define READER_READ_RECORDS_H

#include "reader/partition_reader.h"

/** The records of a partition before an offset. */
struct read_records {
    const struct partition_reader *reader; /* borrowed */
    struct uuid topic_id;
    int64_t end_offset;
    int32_t leader_epoch; /* in which they were read; -1 if there is nothing to wait for */
};

/** Makes the leader start its flush, ignoring errors. Blocks: only to connect. */
void read_records_request_flush(struct bus *bus, struct read_records records);

/**
 * Returns 0 once the records are committed or their topic is deleted; OFFSET_OUT_OF_RANGE if the
 * log has lost some; TIMED_OUT; or the leader's error. Blocks: until the monotonic `deadline_ns`.
 */
int read_records_await(struct bus *bus, struct read_records records, int64_t deadline_ns);

#endif
