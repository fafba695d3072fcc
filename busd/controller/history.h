/* SPDX-License-Identifier: Apache-2.0
 * The history of the metadata, which clients read as the topic __cluster_metadata: a description of
 * each change that this broker has applied, without secrets. The offset is the index in the
 * metadata log. It is kept in two files of record batches, which are never flushed; busd itself
 * does not depend on them.
 *
 * Thread: event loop. The functions block briefly, to read or write less than a mebibyte.
 */
#ifndef CONTROLLER_HISTORY_H
#define CONTROLLER_HISTORY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct buf;
struct log_slice;
struct metadata_delta;
struct metadata_record;
struct timestamp_offset;

struct history {
    const char *dir; /* borrowed */
    bool is_loaded;  /* the other members are valid */
    int64_t start_offset, end_offset;
    size_t bytes; /* of the current file */
};

/** Initializes a history whose files are in `dir`, without reading them. */
void history_init(struct history *history, const char *dir);

/** Deletes the files, because the indexes of a new metadata log do not continue theirs. */
void history_clear(struct history *history);

/** Finds the offsets, unless they are known. Returns 0, NO_MEMORY or a system error. */
int history_load(struct history *history);

/**
 * Describes the record at `index`, given its committed delta. Does nothing if that was done before
 * a restart, or if the record has no visible effect. After a failure the description is missing.
 */
void history_append(struct history *history, int64_t index, const struct metadata_record *record,
    const struct metadata_delta *delta);

/**
 * Sets the empty `slice` of a loaded history to the batches from `offset` on: at least one if there
 * is any, and more up to `max_bytes`. An offset outside the history is no error, since the client
 * may have it from another broker. Fails like history_load().
 */
int history_read(
    const struct history *history, int64_t offset, size_t max_bytes, struct log_slice *slice);

/** Sets `*found` to the first record at or after a time, if any. Fails like history_load(). */
int history_find_time(
    const struct history *history, int64_t time_ms, struct timestamp_offset *found);

/**
 * Appends a line for each effect of a record to `text`, and returns the name of its type (static).
 * Appends nothing if there is no visible effect.
 */
const char *history_describe(
    const struct metadata_record *record, const struct metadata_delta *delta, struct buf *text);

#endif
