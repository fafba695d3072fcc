/* SPDX-License-Identifier: Apache-2.0
 * Gives an end to the reports of losses that stay visible in the broker's state. For example, the
 * offset of an abandoned group remains before the start of the log for as long as the group exists.
 *
 * A mark is a number that identifies one loss, such as that offset. A loss is reported for a day
 * from when its mark is first recorded, or until it is acknowledged. Another mark is another loss.
 * The table also has the offsets of DeleteRecords, since what an operator deletes is not lost.
 *
 * Thread: event loop, which blocks briefly to write the file, and never flushes it.
 */
#ifndef PARTITION_LOSS_MARKS_H
#define PARTITION_LOSS_MARKS_H

#include <stdbool.h>
#include <stdint.h>

struct log_cache;
struct uuid;

/** The values are stored. Each comment names the mark. */
enum loss_mark_kind {
    LOSS_MARK_DELETED,      /* the offset of DeleteRecords */
    LOSS_MARK_GROUP,        /* the committed offset that retention has passed */
    LOSS_MARK_QUEUE,        /* the number of finished jobs before the start of the log */
    LOSS_MARK_LINK,         /* the time of the loss, by the link's clock */
    LOSS_MARK_MISSING,      /* the end of the last missing range, and their number */
    LOSS_MARK_QUARANTINED,  /* the time of the newest quarantined file */
    LOSS_MARK_ACKNOWLEDGED, /* the start of a queue's log at the last acknowledgement */
};

struct loss_key {
    enum loss_mark_kind kind;
    const struct uuid *topic_id;
    int32_t partition;
    const char *group; /* or "" */
};

/** Loads the table. If its file is unreadable, losses are reported again. Returns 0 or NO_MEMORY.
 */
int loss_marks_init(struct log_cache *cache);

/** Tries to write the file if that is due, and frees the table. */
void loss_marks_fini(struct log_cache *cache);

/** Records a loss. Returns true if it is new, because `key` had no mark or another one. */
bool loss_marks_record(struct log_cache *cache, struct loss_key key, int64_t mark);

/** Returns true if the last loss of `key` is less than a day old, and not acknowledged. */
bool loss_marks_is_reported(const struct log_cache *cache, struct loss_key key);

/** Records a loss that a health check has found. Returns true if the check should report it. */
bool loss_marks_observe(struct log_cache *cache, struct loss_key key, int64_t mark);

/** Returns the mark of `key`, or 0. */
int64_t loss_marks_get(const struct log_cache *cache, struct loss_key key);

/** Ends the reports of all recorded losses. Returns 0, or a system error if that is not saved. */
int loss_marks_acknowledge(struct log_cache *cache);

/** Records that a client has requested the deletion of the records before `offset`. */
void loss_marks_set_deleted(
    struct log_cache *cache, const struct uuid *topic_id, int32_t partition, int64_t offset);

/** Returns the offset before which records were deleted on request: 0 to `start_offset`. */
int64_t loss_marks_deleted_offset(const struct log_cache *cache, const struct uuid *topic_id,
    int32_t partition, int64_t start_offset);

#endif
