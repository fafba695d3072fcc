/* SPDX-License-Identifier: Apache-2.0
 * What holds for an open log whenever log->mutex is free. The unit tests check it after their
 * operations on a log, and the cluster simulator whenever it observes a replica.
 */
#include "base/check.h"
#include "storage/log/checkpoint.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/manager/manager.h"

static void
check_closed_segment(const struct segment *segment, const struct segment *successor)
{
    MUST(segment->base_offset >= 0 && segment->base_offset <= segment->next_offset);
    MUST(segment->next_offset == successor->base_offset);

    /* Only the segments of the current shm generation have a number. */
    if (segment->seq >= 0 && successor->seq >= 0)
        MUST(segment->seq < successor->seq);
}

static void
check_segments(const struct log *log)
{
    MUST(log->count > 0);
    for (size_t i = 0; i + 1 < log->count; i++)
        check_closed_segment(log->segments[i], log->segments[i + 1]);

    /* The log ends in the preallocated part of its last segment. */
    const struct segment *active = segments_active(log);
    MUST(active->seq >= 0 && active->next_offset == -1);
    MUST(active->base_offset <= log->end_offset);
    MUST(log->end_position >= 0 && log->end_position <= active->allocated);

    /* A writer rolls into the next slot, and only then does the spare get an offset. */
    if (log->spare) {
        MUST(log->spare->seq == active->seq + 1);
        MUST(log->spare->base_offset == -1 && log->spare->spare_number >= 0);
    }
}

static void
check_offsets(const struct log *log)
{
    MUST(log->start_offset >= 0 && log->start_offset <= log->end_offset);

    if (log_is_replicated(log)) {
        MUST(log->replicated_offset <= log->high_watermark);
        MUST(log->high_watermark <= log->end_offset);
    }
}

static void
check_checkpoint(struct log *log)
{
    const struct log_checkpoint saved = log_get_checkpoint(log);
    MUST(saved.generation <= log->generation_number);

    /* Recovery takes a log that ends before its checkpoint for one that has lost records. */
    MUST(saved.durable_offset <= log->end_offset);

    /* Recovery would repeat the truncation, and remove what has been appended since. */
    MUST(!(saved.flags & CHECKPOINT_TRUNCATING));
}

void
log_check_invariants(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    log_check_basic_invariants(log);
    MUST(!log->fencing);

    /* A rebuild or a truncation may have failed at any step, so nothing else holds for a corrupt
     * log. */
    if (!log->corrupt && !log->deleted) {
        MUST(log->generation && log->generation->number == log->generation_number);
        check_segments(log);
        check_offsets(log);
        check_checkpoint(log);
        epochs_check_invariants(log);
        txns_check_invariants(log);
    }
    pthread_mutex_unlock(&log->mutex);
}
