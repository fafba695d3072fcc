/* SPDX-License-Identifier: Apache-2.0
 * The assignment that the leader of a classic consumer group writes for a member.
 */
#ifndef PROTOCOL_ASSIGNMENT_H
#define PROTOCOL_ASSIGNMENT_H

#include "base/bytes.h"
#include "base/err.h"
#include "protocol/messages.h"
#include "protocol/wire.h"

enum { ASSIGNMENT_ITEMS_MAX = 200000 }; /* topics and partitions; bounds the time of decoding */

/**
 * Decodes an assignment of any version, since later ones only append fields. Empty bytes mean no
 * partitions. Returns like wire_decode_limited(). Thread: any.
 */
static inline int
assignment_decode(struct bytes from, struct consumer_protocol_assignment *out, struct arena *arena)
{
    enum { HEADER_BYTES = 2 };
    *out = (struct consumer_protocol_assignment){0};
    if (from.len <= 0)
        return 0;
    if (from.len < HEADER_BYTES || bytes_get_i16(from.data) < 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "the assignment has no valid version");
    return wire_decode_limited(&consumer_protocol_assignment_schema, 0, from.data + HEADER_BYTES,
        (size_t)from.len - HEADER_BYTES, ASSIGNMENT_ITEMS_MAX, out, arena);
}

#endif
