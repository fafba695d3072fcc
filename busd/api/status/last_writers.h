/* SPDX-License-Identifier: Apache-2.0
 * For each topic, the writer whose connection to this broker has ended last. When a topic falls
 * silent, that says which program has stopped, and when. It is kept only in memory.
 *
 * A publisher attaches before it sends anything, and busd does not see who makes a direct append.
 * So a client counts only if the topic has grown while it was connected.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_STATUS_LAST_WRITERS_H
#define API_STATUS_LAST_WRITERS_H

#include "api/status/clients.h"
#include "base/hash.h"
#include "protocol/wire.h"

struct topic_image;

struct last_writer {
    struct uuid topic_id;
    int64_t closed_ms;         /* monotonic */
    struct client_info client; /* at that time */
    int64_t appended;          /* last_writers_count_records() at that time */
    UT_hash_handle hh;         /* in api.last_writers */
    char strings[];            /* of `client` */
};

/** Returns the number of records that writers have appended to a topic here since busd started. */
int64_t last_writers_count_records(const struct api *api, const struct topic_image *topic);

/** Replaces the last writer of a topic by a copy of `client`. Without memory, it then has none. */
void last_writers_set(struct api *api, const struct uuid *topic_id,
    const struct client_info *client, int64_t appended);

/** Returns the last writer of a topic, or NULL. It is valid until the next last_writers_set(). */
struct last_writer *last_writers_find(const struct api *api, const struct uuid *topic_id);

/** Frees all last writers. */
void last_writers_clear(struct api *api);

#endif
