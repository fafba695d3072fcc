/* SPDX-License-Identifier: Apache-2.0
 * Unusable state: a record that is intact in the log, but whose value cannot be loaded.
 *
 * Such a record stays in the log and in the cache of entries, so each later coordinator finds it
 * again. Its group or transactional id is not served until an administrator removes it, because a
 * client would otherwise get an empty group or a free id. All other names are served.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_STATE_LOG_UNUSABLE_H
#define COORDINATOR_STATE_LOG_UNUSABLE_H

#include "coordinator/state_log/job.h"

/** What a name refers to. A group and a transactional id may have the same name. */
enum state_log_name_kind { STATE_LOG_GROUP_ID, STATE_LOG_TRANSACTIONAL_ID };

/** Returns 0, or UNUSABLE_STATE if a name that this broker coordinates has an unusable record. */
int state_log_check_usable(
    const struct state_log *log, enum state_log_name_kind kind, const char *name);

/** Returns true if any name of this kind has an unusable record in a partition. */
bool state_log_has_unusable(
    const struct state_log *log, enum state_log_name_kind kind, int32_t partition);

/** Calls `visit` once for each name for which state_log_check_usable() fails. */
void state_log_each_unusable(const struct state_log *log, enum state_log_name_kind kind,
    void (*visit)(void *context, const char *name), void *context);

/**
 * Adds tombstones for the unusable records of a name to `*job`, with state_log_job_continue() if
 * they are many. Returns 0 or NO_MEMORY.
 */
int state_log_job_remove_unusable(
    struct state_log_job **job, enum state_log_name_kind kind, const char *name);

/**
 * For the cache (cache.h): records whether the last record with this key of a group is unusable.
 * Returns 0 or NO_MEMORY.
 */
int state_log_mark_record(
    struct state_log *log, const char *group, struct bytes key, bool is_unusable);

#endif
