/* SPDX-License-Identifier: Apache-2.0
 * Generates requests from fuzzer input: the schema gives the structure and the input gives the
 * values. Nearly all requests therefore pass the decoder and reach the handlers.
 */
#ifndef FUZZ_REQUEST_MAKER_H
#define FUZZ_REQUEST_MAKER_H

#include "protocol/apis.h"
#include "protocol/arena.h"

#include <stddef.h>
#include <stdint.h>

enum { MAKER_NAME_BYTES = 300 };

/** The fuzzer input, and values learned from earlier responses. */
struct request_maker {
    const uint8_t *at, *end; /* borrowed; bytes past the end read as 0 */
    struct arena *arena;     /* for the request being generated */
    int16_t version;
    int depth;
    struct uuid topic_id;             /* of an existing topic */
    char member_id[MAKER_NAME_BYTES]; /* assigned by a group */
    int32_t generation;               /* of that group */
    int64_t producer_id;              /* assigned by busd */
    int16_t producer_epoch;
};

/** Returns the next input byte. */
uint8_t maker_byte(struct request_maker *maker);

/** Returns a number below `limit`, which must be between 1 and 256. */
unsigned maker_below(struct request_maker *maker, unsigned limit);

/** Returns a PLAIN or SCRAM authentication token. User "anna" has the password "pencil". */
struct bytes maker_token(struct request_maker *maker);

/**
 * Fills the message at `out` according to `schema` and maker->version. Its pointers refer to the
 * arena or to static data. If memory runs out, the remaining fields keep their defaults.
 */
void maker_fill(struct request_maker *maker, const struct schema *schema, void *out);

#endif
