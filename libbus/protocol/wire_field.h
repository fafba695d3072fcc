/* SPDX-License-Identifier: Apache-2.0
 * Field helpers shared by the decoder and the encoder. Private to wire*.c.
 */
#ifndef PROTOCOL_WIRE_FIELD_H
#define PROTOCOL_WIRE_FIELD_H

#include "protocol/schema.h"

#include <string.h>

/** Returns the C size of one element of the field, or of the struct that it points to. */
size_t field_size(const struct field *field);

/** Returns true if the field is on the wire in `version`. */
static inline bool
field_present(const struct field *field, int16_t version)
{
    return version >= field->first && version <= field->last;
}

/** Returns true if the field may be null in `version`. */
static inline bool
field_nullable(const struct field *field, int16_t version)
{
    return version >= field->null_first && version <= field->null_last;
}

/**
 * Returns true if a string or byte string of the field may be null in `version`. The elements of an
 * array never may, even if the array itself is nullable.
 */
static inline bool
field_value_nullable(const struct field *field, int16_t version)
{
    return !field->array && field_nullable(field, version);
}

/**
 * Loads a member that points to a struct or an array. The codec does not know the pointer's type,
 * so it uses memcpy().
 */
static inline void *
member_pointer(const void *member)
{
    void *pointer;
    memcpy(&pointer, member, sizeof pointer);
    return pointer;
}

/** Stores a member that points to a struct or an array. */
static inline void
member_set_pointer(void *member, const void *pointer)
{
    memcpy(member, &pointer, sizeof pointer);
}

/** Returns the number of elements of an array in the struct `in`, or -1 if it is null. */
static inline int32_t
field_array_count(const struct field *field, const void *in)
{
    return *(const int32_t *)((const char *)in + field->count_offset);
}

/** Returns true if `version` of the message is flexible. */
static inline bool
schema_flexible(const struct schema *schema, int16_t version)
{
    return version >= schema->flexible_from;
}

#endif
