/* SPDX-License-Identifier: Apache-2.0
 * Reads a log at a share group's share.isolation.level. The leader alone applies that level: the
 * offsets of markers and of aborted records are finished without a delivery.
 *
 * Thread: event loop. Blocks: to open and read a log.
 */
#ifndef SHARE_READER_H
#define SHARE_READER_H

#include "share/deps.h"
#include "storage/log/log.h"

struct share_describe_result;

/** Returns the offset up to which the group may read. */
int64_t share_visible_end(
    const struct share_deps *deps, const struct share_key *key, const struct log_bounds *bounds);

/**
 * Works like log_read(), but ignores `options->isolation`. `options->on_batch` is required, and
 * gets a count of 0 for offsets that have no records for the group. The slice may end early once it
 * has `max_records` offsets. Also fails as aborted_list_load() does.
 */
int share_read(const struct share_deps *deps, const struct share_key *key, struct log *log,
    const struct log_read_options *options, int64_t max_records, struct log_slice *slice);

/**
 * Describes the log from `offset` on, where the group's unfinished records begin. Lowers
 * `response->end_offset` to the group's visible end, or to `offset` if there is no record for the
 * group. Sets `response->timestamp` to that of the first record, unless it is known.
 */
void share_describe_log(const struct share_deps *deps, const struct share_key *key, int64_t offset,
    struct share_describe_result *response);

struct partition_stats;

/** Reads the offsets of a partition that this broker leads, without keeping its log open. */
int share_read_offsets(
    const struct share_deps *deps, const struct share_key *key, struct partition_stats *log);

#endif
