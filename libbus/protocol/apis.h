/* SPDX-License-Identifier: Apache-2.0
 * The API table: one entry for each request type that busd serves, sorted by key.
 */
#ifndef PROTOCOL_APIS_H
#define PROTOCOL_APIS_H

#include "protocol/messages.h"
#include "protocol/schema.h"

/** The listeners on which an API is available. Bits of api_info.listeners. */
enum {
    API_LISTENER_UNIX = 1,
    API_LISTENER_TCP = 2,
    API_LISTENER_PEER = 4,
};

struct api_info {
    int16_t key;
    const char *name;      /* "Metadata" */
    int16_t min_announced; /* advertised in ApiVersions; old clients check for exact versions */
    int16_t min, max;      /* supported versions */
    int16_t flexible_from; /* SCHEMA_NEVER if no version is flexible */
    const struct schema *request;
    const struct schema *response;
    unsigned listeners;
};

/** All `api_table_count` entries, sorted by key. */
extern const struct api_info api_table[];
extern const size_t api_table_count;

/** Returns the entry for an API key, or NULL if there is none. Thread: any. Blocks: no. */
const struct api_info *api_find(int16_t key);

/** Returns true if `version` of the API is supported. Thread: any. Blocks: no. */
bool api_supports_version(const struct api_info *api, int16_t version);

#endif
