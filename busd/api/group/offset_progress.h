/* SPDX-License-Identifier: Apache-2.0
 * The last step of an OffsetFetch with the private tag WantsProgress: adds to each committed offset
 * the position of the member, and the timestamp of the oldest unread record.
 *
 * Thread: event loop.
 */
#ifndef API_GROUP_OFFSET_PROGRESS_H
#define API_GROUP_OFFSET_PROGRESS_H

#include "protocol/messages.h"

struct api_request;

/** The state of that step. Starts zeroed. */
struct offset_progress {
    int32_t group, topic, partition; /* indexes of the entry at which it continues */
    struct entry_query *queries;     /* list, in the request's arena */
    int32_t pending_count;
};

/**
 * Continues with the groups of a response, in the time slice from `since_ms`. Returns like a
 * handler. Blocks: like oldest_record_read().
 */
[[nodiscard]] int offset_progress_fill(struct api_request *r, struct offset_progress *progress,
    struct offset_fetch_response_group *groups, int32_t count, int64_t since_ms);

/** Cancels the queries of a step that has not completed. */
void offset_progress_end(struct offset_progress *progress);

#endif
