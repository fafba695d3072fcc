/* SPDX-License-Identifier: Apache-2.0
 * The steps between two batches: finding and validating the next one, reattaching, resetting the
 * position, and leaving a corrupt replica.
 */
#ifndef READER_ADVANCE_H
#define READER_ADVANCE_H

#include "reader/partition_reader.h"

/**
 * Takes one step towards the next batch, and sets ITER_IN_BATCH once it is there. Returns 1 after
 * progress, 0 if the reader must wait, or a negative error.
 */
int reader_advance(struct partition_reader *reader, struct reader_context *context);

/**
 * Returns the error `rc` for a batch that failed validation and ends at `next_offset`. The position
 * stays, so the next read finds the batch again.
 */
int reader_reject_batch(struct partition_reader *reader, int64_t next_offset, int rc);

/**
 * Returns the offset below which the CRCs of batches are verified. With check.crcs=auto, those are
 * the batches that may have been read from the disk. Only a replica can be repaired.
 */
static inline int64_t
reader_verify_below(const struct partition_reader *reader, const struct reader_context *context)
{
    const struct shm_segment *segment = reader->cursor.segment;
    if (context->settings->check_crcs != SETTING_CRCS_AUTO)
        return context->settings->check_crcs == SETTING_CRCS_TRUE ? INT64_MAX : 0;
    return reader->source != SOURCE_LOCAL && segment && segment->next_offset >= 0
               ? INT64_MAX
               : reader->live_from;
}

/**
 * Reattaches a paused reader or looks up its route when needed, so that a commit knows whether the
 * topic is still the same. Called instead of reader_read(). Returns 0; errors surface when reading
 * resumes.
 */
int reader_refresh(struct partition_reader *reader, const struct reader_context *context);

/** Returns true if busd is up and is known to have the same topic that the reader opened. */
bool reader_is_current(const struct partition_reader *reader);

/** Returns true if reader_read() may make progress at `now_ns`. */
bool reader_ready(const struct partition_reader *reader, int64_t now_ns);

#endif
