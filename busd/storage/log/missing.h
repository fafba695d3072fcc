/* SPDX-License-Identifier: Apache-2.0
 * Notices segment files that another program has deleted or truncated. The scrubber then repairs a
 * replica, and maintenance records the loss in an unreplicated log; see recovery/loss_segments.h.
 * Private to busd/storage. All functions require log->mutex.
 */
#ifndef STORAGE_LOG_MISSING_H
#define STORAGE_LOG_MISSING_H

#include "storage/log/log_internal.h"

/** Returns true if the segment's file does not exist, or is shorter than the log expects. */
bool segment_file_is_short(const struct log *log, const struct segment *segment);

/** Returns true if the segment's file was truncated while writers could append to it. */
static inline bool
segment_may_have_hole(const struct log *log, const struct segment *segment)
{
    return segment->base_offset >= log->missing.truncated_offset &&
           segment->base_offset < log->lost_end_offset;
}

/** Has maintenance search a closed segment for missing records, unless it has done so before. */
void segment_request_check(struct log *log, struct segment *segment);

/** Starts the recovery from a file that segment_file_is_short(). Returns false in that case. */
bool segment_check_file(struct log *log, struct segment *segment);

/** Calls segment_check_file() for the active segment, the spare and the next few closed ones. */
void log_poll_files(struct log *log);

/** Returns true if an unreplicated log on disk has no file for its start offset. */
bool log_lacks_first_segment(const struct log *log);

/**
 * Takes the result `rc` of a client's read of `segment`. Returns it, or the retriable
 * LEADER_NOT_AVAILABLE if maintenance is about to record a loss there.
 */
int log_defer_read(struct log *log, const struct segment *segment, int rc);

/**
 * Returns the start offset that clients see, which is after any leading loss segments. It is not
 * saved, or busd would delete the files if the operator brought them back.
 */
int64_t log_readable_start(const struct log *log);

#endif
