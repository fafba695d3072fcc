/* SPDX-License-Identifier: Apache-2.0
 * Finds the markers that a copy of a log needs in place of a corrupt range. Without them, records
 * would take the status of their producer's next transaction.
 *
 * Thread: event loop.
 */
#ifndef STORAGE_RECOVERY_LOST_MARKERS_H
#define STORAGE_RECOVERY_LOST_MARKERS_H

#include "storage/txn/state.h"

struct log;
struct marker_search;

struct lost_marker {
    int64_t offset; /* within the range, but not always that of the original */
    int64_t producer_id;
    bool commits;
};

enum { MARKER_SEARCH_MORE = 1, MARKER_SEARCH_AMBIGUOUS = 2 };

/**
 * Continues the search for the range from `offset` to `end_offset`, or starts it if `*search` is
 * NULL or is for another range. `copy` is the latest summary of the copy. The caller frees
 * `*search` after any result but MARKER_SEARCH_MORE.
 *
 * Returns 0 when it is complete; MARKER_SEARCH_MORE; MARKER_SEARCH_AMBIGUOUS, which it logs, if no
 * set of markers is certain to be right; KAFKA_STORAGE_ERROR while a transaction is unresolved, or
 * while it needs a summary that ends at `offset`; or an error of log_read().
 * Blocks: to read about 1 MiB, or one batch for each transaction of `copy`.
 */
int marker_search_run(struct marker_search **search, struct log *log,
    const struct txn_summary *copy, int64_t offset, int64_t end_offset);

/** Returns the first marker of a complete search at or after `offset` (borrowed), or NULL. */
const struct lost_marker *marker_search_next(const struct marker_search *search, int64_t offset);

/**
 * Returns how a transaction that is unresolved in a copy has ended, or TXN_EVENT_NONE if it is
 * open, or the log cannot tell. `txn` may have any values. Blocks: to read one batch.
 */
enum txn_event marker_find_resolution(struct log *log, const struct unresolved_txn *txn);

/** Frees a search, which may be NULL, and sets the pointer to NULL. */
void marker_search_free(struct marker_search **search);

#endif
