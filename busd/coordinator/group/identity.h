/* SPDX-License-Identifier: Apache-2.0
 * The identity of a member of a consumer group or a share group. Its strings follow the member in
 * the same allocation.
 */
#ifndef COORDINATOR_GROUP_IDENTITY_H
#define COORDINATOR_GROUP_IDENTITY_H

#include "protocol/schema.h"

#include <string.h>

/** What a member says about itself when it joins. */
struct member_identity {
    const char *id;
    const char *instance_id; /* NULL for a dynamic member */
    const char *rack_id;     /* may be NULL; only shown */
    const char *client_id, *client_host;
    const char *classic_protocol; /* of a member that sends JoinGroup; otherwise NULL */
    const char *principal;        /* of the client of any other member; otherwise NULL */
    struct uuid boot;             /* see metadata/boot.h */
};

/** Returns the size of a string with its terminator, or 0 for NULL. */
static inline size_t
packed_text_bytes(const char *text)
{
    return text ? strlen(text) + 1 : 0;
}

/** Copies a string, which may be NULL, to `*at`, and advances that. Returns the copy. */
static inline const char *
packed_text_copy(char **at, const char *text)
{
    char *copy = text ? memcpy(*at, text, packed_text_bytes(text)) : NULL;
    *at += packed_text_bytes(text);
    return copy;
}

/** Returns the size of the strings of an identity. */
static inline size_t
member_identity_bytes(const struct member_identity *identity)
{
    return packed_text_bytes(identity->id) + packed_text_bytes(identity->instance_id) +
           packed_text_bytes(identity->rack_id) + packed_text_bytes(identity->client_id) +
           packed_text_bytes(identity->client_host) +
           packed_text_bytes(identity->classic_protocol) + packed_text_bytes(identity->principal);
}

/** Copies an identity. Its strings go to `*at`, which advances by member_identity_bytes(). */
static inline void
member_identity_copy(struct member_identity *to, const struct member_identity *from, char **at)
{
    to->id = packed_text_copy(at, from->id);
    to->instance_id = packed_text_copy(at, from->instance_id);
    to->rack_id = packed_text_copy(at, from->rack_id);
    to->client_id = packed_text_copy(at, from->client_id);
    to->client_host = packed_text_copy(at, from->client_host);
    to->classic_protocol = packed_text_copy(at, from->classic_protocol);
    to->principal = packed_text_copy(at, from->principal);
    to->boot = from->boot;
}

#endif
