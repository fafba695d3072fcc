/* SPDX-License-Identifier: Apache-2.0
 * Which peer has which log attached.
 */
#ifndef API_REQUEST_ATTACHMENTS_H
#define API_REQUEST_ATTACHMENTS_H

#include "base/hash.h"

#include <stdbool.h>
#include <stdint.h>

struct api;
struct session;
struct api_deps;
struct topic_image;

/** A log that a peer has mapped; a pin of the log. */
struct api_attachment {
    struct cached_log *log;
    bool writable;     /* the peer has it mapped for writing, perhaps for reading as well */
    bool revoked;      /* it may no more, and the pages that it has mapped are over */
    UT_hash_handle hh; /* in the session's table, by log->key */
};

/**
 * Looks whether all who have logs mapped may still, and starts new pages for a log that somebody
 * has and may not: what is appended later goes where it cannot look, and its own appends reach
 * nobody. What cannot be done now is done by api.reauthorize_task.
 */
void attach_reauthorize(struct api *api);

/**
 * Whether the peer may have the partition mapped for writing. Nobody may while the topic has a rule
 * that busd alone can keep: bounds for timestamps, or more replicas in sync than there are.
 */
bool attach_may_write(
    struct api *api, struct session *session, const struct topic_image *topic, int32_t partition);

/** Ends every attachment of a peer. */
void attach_end_all(struct session *session);

/** Gives room, or has the keeper give it, to the logs that the peer writes to and that ask for it.
 */
void attach_preallocate(const struct api_deps *deps, struct session *session);

/** The peer's attachment of a partition; NULL when there is none. Borrowed. */
struct api_attachment *attach_find(
    const struct session *session, const uint8_t *topic_id, int32_t partition);

/**
 * Notes that the peer has the log, for writing if it has not had it for that before. 0,
 * -BUS_ERR_LIMIT_REACHED or -BUS_ERR_NO_MEMORY.
 */
int attach_add(struct api *api, struct session *session, struct cached_log *log, bool writable);

/** The peer has it no more, however often it was added. */
void attach_end(struct session *session, struct api_attachment *attachment);

#endif
