/* SPDX-License-Identifier: Apache-2.0
 * Notices segment files that another program has deleted or truncated. The scrubber then repairs a
 * replica, and maintenance records the loss in an unreplicated log; see recovery/loss_segments.h.
 * Private to busd/storage. All functions that take a log require log->mutex.
 */
#ifndef STORAGE_LOG_MISSING_H
#define STORAGE_LOG_MISSING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;
struct segment;

/** Whether a segment's file must be searched for missing records. */
enum segment_check { SEGMENT_UNCHECKED, SEGMENT_CHECK_DUE, SEGMENT_CHECKED };

/** Returns true if the segment's file does not exist, or is shorter than the log expects. */
bool segment_file_is_short(const struct log *log, const struct segment *segment);

/** Returns true if the segment's file was truncated while writers could append to it. */
bool segment_may_have_hole(const struct log *log, const struct segment *segment);

/** Has maintenance search a closed segment for missing records, unless it has done so before. */
void segment_request_check(struct log *log, struct segment *segment);

/** Starts the recovery from a short file or a replaced loss segment, and then returns false. */
bool segment_check_file(struct log *log, struct segment *segment);

/** Calls segment_check_file() for the active segment, the spare and the next few closed ones. */
void log_poll_files(struct log *log);

/** Returns true if an unreplicated log on disk has no file for its start offset. */
bool log_lacks_first_segment(const struct log *log);

/**
 * Takes the result `rc` of a client's read of `segment`. Returns it, or the retriable
 * LEADER_NOT_AVAILABLE if maintenance is about to record a loss there. A replica that lacks the
 * file returns PARTITION_OFFLINE, after which clients wait for the repair or for another leader.
 */
int log_defer_read(struct log *log, const struct segment *segment, int rc);

/**
 * Returns the start offset that clients see, which is after any leading loss segments. It is not
 * saved, or busd would delete the files if the operator brought them back.
 */
int64_t log_readable_start(const struct log *log);

/** Returns the initial log->missing, or NULL if out of memory. */
struct missing_state *missing_state_new(void);

/** Records that the active segment, with these offsets, was deleted or truncated. */
void missing_record_lost_tail(struct log *log, int64_t base_offset, int64_t end_offset);

/** Returns where the log ended when its active segment was deleted or truncated, or 0. */
int64_t missing_lost_end_offset(const struct log *log);

/** Returns the oldest retained segment that is in SEGMENT_CHECK_DUE, or NULL. */
struct segment *missing_next_due(const struct log *log);

/** Returns true if log_record_losses() has work. */
bool log_has_unrecorded_loss(const struct log *log);

/** Takes the result of log_record_losses(), and schedules another attempt after an error. */
void missing_finish_recording(struct log *log, int rc);

/** Returns true if an unreplicated log has a loss that could not be recorded. */
bool missing_recording_fails(const struct log *log);

#endif
