/* SPDX-License-Identifier: Apache-2.0
 * Where a partition reader gets its batches: in place from the local replica, or from the leader.
 *
 * A reader reads in place while the local replica is in sync and holds its position. In any other
 * case the reader sends Fetch requests to the leader, so that only the leader reports a position
 * as out of range or truncated. An unreplicated log is its own leader.
 *
 * Without such a replica, a reader that has caught up requests a mirror, and reads there in place
 * until the mirror ends or no longer holds the position.
 */
#ifndef READER_READER_SOURCE_H
#define READER_READER_SOURCE_H

#include "reader/partition_reader.h"

/**
 * Attaches or finds the leader, and seeks to `offset`, which may be BUS_OFFSET_BEGINNING,
 * BUS_OFFSET_END or BUS_OFFSET_LAST. `epoch` is the leader epoch that was committed with the
 * offset, or -1. Fails as attachment_attach() or list_offsets() does or, if `strict`, with
 * OFFSET_OUT_OF_RANGE. Blocks: until `deadline_ns`.
 */
int reader_open(struct partition_reader *reader, const struct reader_context *context,
    int64_t offset, int32_t epoch, bool strict, int64_t deadline_ns);

/**
 * Attaches again, within a poll. Returns ATTACH_DONE if the control page is the same;
 * ATTACH_CHANGED if the position was checked against another one, or if the reader is fetching; or
 * an error of attachment_attach(). Blocks: until reader_deadline_ns().
 */
int reader_attach(struct partition_reader *reader, const struct reader_context *context);

/** Detaches, so that the reader continues with Fetch. Invalidates its records. Blocks: no. */
void reader_start_fetching(struct partition_reader *reader);

/** Returns true if the route may have changed, and busd is connected. Makes no system call. */
bool reader_route_is_stale(const struct partition_reader *reader);

/**
 * Looks the route up. Fails with UNKNOWN_TOPIC_OR_PARTITION if the topic was deleted or recreated,
 * or as router_find_leader() does. Blocks: until `deadline_ns`.
 */
int reader_update_route(struct partition_reader *reader, int64_t deadline_ns);

/** Returns true if reader_detect_deletions() must query busd for this reader. */
bool reader_may_be_deleted(const struct partition_reader *reader);

/**
 * Marks the readers whose topic was deleted since they last read, and that have no control page to
 * say so. Call it before a commit. Keeps their records valid. Blocks: until `deadline_ns`.
 */
void reader_detect_deletions(
    struct partition_reader *const *readers, size_t count, int64_t deadline_ns);

/**
 * Looks the route up, and starts fetching if the local replica has left the ISR. Returns 1 in that
 * case, 0 otherwise, or an error for the application. Blocks: until reader_deadline_ns().
 */
int reader_check_replica(struct partition_reader *reader);

/**
 * Continues a fetching reader that has no batch left: handles the result of the last request,
 * returns to the local replica, or has the fetcher get more. Returns 1 to read again, 0 to wait,
 * or an error for the application. Blocks: for busd, as bus_poll() may.
 */
int reader_refill(struct partition_reader *reader, struct reader_context *context);

/** Returns true if a fetching reader has a batch, or reader_refill() has work at `now_ns`. */
bool reader_fetch_ready(const struct partition_reader *reader, int64_t now_ns);

/** Gets the end offset as bus_end_offset() does. */
int reader_find_end(
    struct partition_reader *reader, const struct reader_context *context, int64_t *end);

/**
 * Seeks to an offset, BUS_OFFSET_BEGINNING, BUS_OFFSET_END or BUS_OFFSET_LAST, and queries the
 * leader for what the control page does not show. Fails as reader_seek() or list_offsets() does.
 * Watcher lock held. Blocks: until `deadline_ns`.
 */
int reader_resolve_and_seek(struct partition_reader *reader, const struct reader_context *context,
    int64_t deadline_ns, int64_t offset);

/**
 * Requests the end of a leader epoch from the leader. `end` is -1 if it does not know the epoch.
 * Fails as router_call_leader() does, or with the leader's error. Blocks: until `deadline_ns`.
 */
int reader_find_epoch_end(struct bus *bus, const char *topic, int32_t partition, int32_t epoch,
    int64_t deadline_ns, int64_t *end);

#endif
