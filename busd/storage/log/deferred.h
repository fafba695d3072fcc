/* SPDX-License-Identifier: Apache-2.0
 * Deferred work: a change to the files of a log that takes a flush, and that the event loop
 * therefore leaves to the flusher. The caller retries until it finds that the work is no longer
 * needed, or gets its error. Private to busd/storage.
 */
#ifndef STORAGE_LOG_DEFERRED_H
#define STORAGE_LOG_DEFERRED_H

#include <stdbool.h>
#include <stdint.h>

struct log;

/** Result of the functions below, and of the work itself: retry after LOG_RETRY_MS. */
enum { LOG_WORK_PENDING = 1 };

/** Returns 0, LOG_WORK_PENDING or an error. Runs with log->maintenance_lock, without log->mutex. */
typedef int log_work(struct log *log, int64_t argument);

/**
 * Queues the work for the flusher, unless other work is pending, and returns LOG_WORK_PENDING. If
 * the same work has just failed, returns its error instead. Closing the log cancels the work.
 * Without a flusher, works like log_run_now(). Hold no lock. Thread: event loop.
 */
int log_defer(struct log *log, log_work *run, int64_t argument);

/** Runs the work and returns its result, or returns LOG_WORK_PENDING if maintenance is busy. */
int log_run_now(struct log *log, log_work *run, int64_t argument);

/** Returns true if work is queued or running. */
bool log_has_pending_work(struct log *log);

/** Returns the initial log->deferred, or NULL if out of memory. */
struct deferred_work *deferred_work_new(void);

/** Frees `work`, which may be NULL, and must not be running. */
void deferred_work_free(struct deferred_work *work);

#endif
