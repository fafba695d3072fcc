/* SPDX-License-Identifier: Apache-2.0
 * Initialization of message structs from their schemas.
 */
#include "protocol/wire.h"

#include "protocol/wire_field.h"

#include <string.h>

static const uint32_t sizes_in_c[] = {
    [FIELD_BOOL] = sizeof(bool),
    [FIELD_I8] = sizeof(int8_t),
    [FIELD_I16] = sizeof(int16_t),
    [FIELD_U16] = sizeof(uint16_t),
    [FIELD_I32] = sizeof(int32_t),
    [FIELD_I64] = sizeof(int64_t),
    [FIELD_F64] = sizeof(double),
    [FIELD_UUID] = sizeof(struct uuid),
    [FIELD_STR] = sizeof(const char *),
    [FIELD_BYTES] = sizeof(struct bytes),
    [FIELD_RECORDS] = sizeof(struct bytes),
};

size_t
field_size(const struct field *field)
{
    return field->type == FIELD_STRUCT ? field->schema->size : sizes_in_c[field->type];
}

static void
init_field(const struct field *field, void *member)
{
    switch (field->type) {
    case FIELD_BOOL:
        *(bool *)member = field->value != 0;
        break;
    case FIELD_I8:
        *(int8_t *)member = (int8_t)field->value;
        break;
    case FIELD_I16:
        *(int16_t *)member = (int16_t)field->value;
        break;
    case FIELD_U16:
        *(uint16_t *)member = (uint16_t)field->value;
        break;
    case FIELD_I32:
        *(int32_t *)member = (int32_t)field->value;
        break;
    case FIELD_I64:
        *(int64_t *)member = field->value;
        break;
    case FIELD_STR:
        *(const char **)member = field->null_first == SCHEMA_NEVER ? "" : NULL;
        break;
    case FIELD_F64:
    case FIELD_UUID:
    case FIELD_BYTES:
    case FIELD_RECORDS:
    case FIELD_STRUCT:
        break; /* all zero */
    }
}

void
wire_init(const struct schema *schema, void *message)
{
    memset(message, 0, schema->size);
    for (uint32_t i = 0; i < schema->field_count; i++) {
        const struct field *field = &schema->fields[i];
        if (!field->array)
            init_field(field, (char *)message + field->offset);
    }
}

void *
wire_array(const struct schema *schema, struct arena *arena, size_t count)
{
    char *items = arena_array(arena, count, schema->size);
    for (size_t i = 0; items && i < count; i++)
        wire_init(schema, items + i * schema->size);
    return items;
}

static bool
strings_equal(const struct field *field, const char *a, const char *b)
{
    bool keeps_null = field->null_first != SCHEMA_NEVER;
    return (!keeps_null || !a == !b) && strcmp(a ? a : "", b ? b : "") == 0;
}

static bool
lengths_equal(const struct field *field, int32_t a, int32_t b)
{
    return a == b || (field->null_first == SCHEMA_NEVER && a <= 0 && b <= 0);
}

static bool
values_equal(const struct field *field, const void *a, const void *b)
{
    if (field->type == FIELD_STR)
        return strings_equal(field, member_pointer(a), member_pointer(b));
    if (field->type == FIELD_BYTES || field->type == FIELD_RECORDS) {
        const struct bytes *x = a, *y = b;
        /* A null value has the length -1. Like an empty one, it may have no pointer for
         * memcmp(). */
        return lengths_equal(field, x->len, y->len) &&
               (x->len <= 0 || memcmp(x->data, y->data, (size_t)x->len) == 0);
    }
    if (field->type != FIELD_STRUCT)
        return memcmp(a, b, field_size(field)) == 0;

    /* An array contains its structs, whereas a single struct is a pointer that may be NULL. */
    const void *x = field->array ? a : member_pointer(a), *y = field->array ? b : member_pointer(b);
    return x && y ? wire_equal(field->schema, x, y) : x == y;
}

static bool
fields_equal(const struct field *field, const char *a, const char *b)
{
    if (!field->array)
        return values_equal(field, a + field->offset, b + field->offset);

    int32_t count = field_array_count(field, a);
    const char *x = member_pointer(a + field->offset), *y = member_pointer(b + field->offset);
    size_t size = field_size(field);
    bool is_equal = lengths_equal(field, count, field_array_count(field, b));
    for (int32_t i = 0; is_equal && i < count; i++, x += size, y += size)
        is_equal = values_equal(field, x, y);
    return is_equal;
}

bool
wire_equal(const struct schema *schema, const void *a, const void *b)
{
    for (uint32_t i = 0; i < schema->field_count; i++)
        if (!fields_equal(&schema->fields[i], a, b))
            return false;
    return true;
}
