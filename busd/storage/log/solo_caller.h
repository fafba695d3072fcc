/* SPDX-License-Identifier: Apache-2.0
 * The caller whose requests the solo segments of a log have; see api/request/solo.h.
 *
 * That caller can change those files for as long as they exist, so each reader compares the name in
 * a request with the one that is kept here. A log has one such name, which changes only while it
 * has no solo segment. It is "" for the sole writer of any other topic.
 *
 * Thread: event loop. Blocks: briefly.
 */
#ifndef STORAGE_LOG_SOLO_CALLER_H
#define STORAGE_LOG_SOLO_CALLER_H

#include <stdint.h>

struct log;

enum { LOG_CALLER_MUST_WAIT = 1 };

/**
 * Sets the name for a log_begin_solo() that follows at once. The servers have finished the requests
 * before `finished_offset`. Returns 0, an error, or LOG_CALLER_MUST_WAIT while the log has solo
 * segments under another name, or may have unfinished requests of another user.
 */
[[nodiscard]] int log_set_caller(struct log *log, const char *user, int64_t finished_offset);

/** Returns the name, or "" if no segment needs it. It is valid until the next log_set_caller(). */
const char *log_get_caller(struct log *log);

/** Returns false if a request that names `user`, which may be NULL, would be invalid in the log. */
bool log_admits_caller(struct log *log, const char *user);

/** Restores the name while the log is opened. Returns 0 or an error. Thread: any. */
[[nodiscard]] int log_load_caller(struct log *log);

#endif
