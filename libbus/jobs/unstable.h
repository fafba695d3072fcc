/* SPDX-License-Identifier: Apache-2.0
 * Reads the committed records above the last stable offset. A consumer with read_committed stops at
 * the first open transaction, to keep the order. But the jobs that other producers have sent since
 * then will run, so an operator must be able to list and cancel them.
 *
 * Thread: one at a time. Blocks: up to `request.timeout.ms` for each Fetch.
 */
#ifndef JOBS_UNSTABLE_H
#define JOBS_UNSTABLE_H

#include "jobs/queue.h"

/**
 * Visits the records from the offset `first` up to the high watermark, except those of open and
 * aborted transactions. Returns 0, the visitor's error, CORRUPT_MESSAGE, NO_MEMORY, or an error of
 * fetch_once().
 */
int unstable_scan(struct bus *bus, const struct record_scan *scan, int64_t first);

#endif
