/* SPDX-License-Identifier: Apache-2.0
 * Records the offsets that are missing from the files of an unreplicated log. Each range becomes a
 * loss segment: a file with one loss batch. The log is then valid again for every kind of reader.
 * Private to busd/storage.
 */
#ifndef STORAGE_RECOVERY_LOSS_SEGMENTS_H
#define STORAGE_RECOVERY_LOSS_SEGMENTS_H

#include "storage/log/log_internal.h"

/**
 * Checks the segments that storage/log/missing.h has marked, and records what they lack. May mark
 * the log for a rebuild instead. Returns 0 or an error. Requires log->maintenance_lock, and that
 * the log is not being compacted. Blocks: to read those segments, and to flush.
 */
int log_record_losses(struct log *log);

/** Sets segment->is_loss from the file of a closed segment. Requires log->mutex. */
void segment_detect_loss(struct log *log, struct segment *segment);

#endif
