/* SPDX-License-Identifier: Apache-2.0
 * The offset at which a group resumes. If the log has lost records below a committed offset, new
 * records reuse their offsets, and the group would skip those. It therefore resumes where the log
 * was truncated. Every report of a committed offset must use this module.
 *
 * Thread: event loop.
 */
#ifndef API_GROUP_COMMITTED_OFFSET_H
#define API_GROUP_COMMITTED_OFFSET_H

#include "replication/read_wait.h"

struct api_deps;
struct offsets_item;
struct offsets_position;

/**
 * Lowers the offset and the leader epoch of `*position` if the log was truncated below that offset
 * after the commit. Returns like epoch_ends_find(); only with 0 is the position valid. Blocks: like
 * epoch_ends_find().
 */
int committed_offset_resolve(const struct api_deps *deps, const char *topic, int32_t partition,
    struct offsets_position *position);

/** The check of the records before an offset that a group is about to commit. */
struct offset_check {
    struct read_wait wait; /* the owner ends it */
    int32_t read_epoch;    /* in which the client has reached the offset */
    int32_t earlier_epoch; /* replaces `read_epoch` if the offset is beyond the end of the log */
};

/** Begins a check for `task`. `is_member` is false for a tool, which may commit any offset. */
void offset_check_begin(struct offset_check *check, const struct api_deps *deps, const char *group,
    bool is_member, const struct offsets_item *item, struct task *task);

/**
 * After the wait, returns the epoch in which the client has reached the offset, if the topic
 * flushes and the log may have been truncated since then. Otherwise returns -1.
 */
int32_t offset_check_old_epoch(
    const struct offset_check *check, const struct api_deps *deps, const struct offsets_item *item);

#endif
