/* SPDX-License-Identifier: Apache-2.0
 * The table-driven message decoder. Its input is untrusted.
 *
 * Each length is checked against the remaining bytes before it is used. Memory is bounded by the
 * arena, and the depth of the recursion by the schema.
 */
#include "protocol/wire.h"

#include "base/bytes.h"
#include "base/err.h"
#include "protocol/uvarint.h"
#include "protocol/wire_field.h"

#include <string.h>

struct decoder {
    const uint8_t *start; /* of the message */
    const uint8_t *p;     /* the next byte */
    const uint8_t *end;   /* of the message, or of the tagged field being read */
    int16_t version;
    bool flexible;
    struct arena *arena;
    size_t items, items_max; /* array elements and tagged fields */
};

static int decode_struct(struct decoder *d, const struct schema *schema, void *out);

static size_t
remaining(const struct decoder *d)
{
    return (size_t)(d->end - d->p);
}

static int
malformed(const struct decoder *d, const char *name, const char *reason)
{
    return err_set(
        BUS_ERR_INVALID_REQUEST, "%s %s at byte %zu", name, reason, (size_t)(d->p - d->start));
}

/* Consumes and returns the next `n` bytes, or returns NULL if fewer remain. */
static const uint8_t *
consume(struct decoder *d, size_t n)
{
    if (n > remaining(d))
        return NULL;
    const uint8_t *p = d->p;
    d->p += n;
    return p;
}

static int
read_varint(struct decoder *d, const char *name, uint32_t *value)
{
    size_t used = uvarint_get(d->p, remaining(d), value);
    if (used == 0)
        return malformed(d, name, "has an invalid varint");
    d->p += used;
    return 0;
}

/*
 * Reads a string length or array count, which is -1 for null. `bytes` is its encoded size in
 * non-flexible versions. Every element takes at least one byte, so a length that exceeds the rest
 * of the message is rejected.
 */
static int
read_length(
    struct decoder *d, const struct field *field, size_t bytes, bool nullable, int32_t *length)
{
    int64_t n;
    /* Flexible versions use an unsigned varint, and add 1 so that 0 can mean null. */
    if (d->flexible) {
        uint32_t length_plus_one;
        int rc = read_varint(d, field->name, &length_plus_one);
        if (rc < 0)
            return rc;
        n = (int64_t)length_plus_one - 1;
    } else {
        const uint8_t *p = consume(d, bytes);
        if (!p)
            return malformed(d, field->name, "is truncated");
        n = bytes == sizeof(int16_t) ? bytes_get_i16(p) : bytes_get_i32(p);
    }

    if (n < -1 || (n >= 0 && (uint64_t)n > remaining(d)) || n > INT32_MAX)
        return malformed(d, field->name, "is longer than the message");
    if (n == -1 && !nullable)
        return malformed(d, field->name, "is null");
    *length = (int32_t)n;
    return 0;
}

static int
count_items(struct decoder *d, size_t count)
{
    d->items += count;
    if (d->items <= d->items_max)
        return 0;
    return err_set(
        BUS_ERR_LIMIT_REACHED, "the message has more than %zu array elements", d->items_max);
}

/* Copies `n` bytes into a C string, with WIRE_NUL in place of each NUL byte. */
static const char *
copy_with_nul(struct arena *arena, const uint8_t *p, size_t n)
{
    char *copy = arena_alloc(arena, 2 * n + 1), *at = copy;
    for (size_t i = 0; copy && i < n; i++) {
        if (p[i] == 0)
            at = mempcpy(at, WIRE_NUL, sizeof WIRE_NUL - 1);
        else
            *at++ = (char)p[i];
    }
    return copy;
}

static int
decode_string(struct decoder *d, const struct field *field, const char **out)
{
    int32_t length;
    int rc =
        read_length(d, field, sizeof(int16_t), field_value_nullable(field, d->version), &length);
    if (rc < 0)
        return rc;

    *out = NULL;
    if (length < 0)
        return 0;
    if (length > WIRE_STRING_BYTES_MAX)
        return malformed(d, field->name, "is longer than 32767 bytes");

    /* A NUL byte would silently shorten the C string. Escape it in the fields that allow it, and
     * reject it elsewhere. read_length() has checked that the bytes exist. */
    const uint8_t *p = consume(d, (size_t)length);
    if (!memchr(p, 0, (size_t)length))
        *out = arena_string(d->arena, p, (size_t)length);
    else if (field->holds_nul)
        *out = copy_with_nul(d->arena, p, (size_t)length);
    else
        return malformed(d, field->name, "contains a NUL byte, ending");
    return *out ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
decode_bytes(struct decoder *d, const struct field *field, struct bytes *out)
{
    int32_t length;
    int rc =
        read_length(d, field, sizeof(int32_t), field_value_nullable(field, d->version), &length);
    if (rc < 0)
        return rc;
    *out = (struct bytes){NULL, length};
    if (length >= 0)
        out->data = consume(d, (size_t)length);
    return 0;
}

static int
decode_fixed(struct decoder *d, const struct field *field, void *out)
{
    static const uint8_t sizes[] = {
        [FIELD_BOOL] = 1,
        [FIELD_I8] = 1,
        [FIELD_I16] = 2,
        [FIELD_U16] = 2,
        [FIELD_I32] = 4,
        [FIELD_I64] = 8,
        [FIELD_F64] = 8,
        [FIELD_UUID] = 16,
    };

    size_t n = sizes[field->type];
    const uint8_t *p = consume(d, n);
    if (!p)
        return malformed(d, field->name, "is truncated");

    if (field->type == FIELD_BOOL) {
        *(bool *)out = *p != 0;
    } else if (n == sizeof(uint16_t)) {
        uint16_t value = bytes_get_u16(p);
        memcpy(out, &value, sizeof value);
    } else if (n == sizeof(uint32_t)) {
        uint32_t value = bytes_get_u32(p);
        memcpy(out, &value, sizeof value);
    } else if (n == sizeof(uint64_t)) {
        uint64_t value = bytes_get_u64(p);
        memcpy(out, &value, sizeof value);
    } else {
        memcpy(out, p, n);
    }
    return 0;
}

/*
 * Decodes a struct that is not an array element. If the field is nullable, a byte precedes the
 * struct, and is negative for null.
 */
static int
decode_pointer(struct decoder *d, const struct field *field, void *member)
{
    if (field_nullable(field, d->version)) {
        const uint8_t *p = consume(d, 1);
        if (!p)
            return malformed(d, field->name, "is truncated");
        if ((int8_t)*p < 0)
            return 0;
    }

    void *inner = arena_alloc(d->arena, field->schema->size);
    member_set_pointer(member, inner);
    return inner ? decode_struct(d, field->schema, inner) : -BUS_ERR_NO_MEMORY;
}

static int
decode_value(struct decoder *d, const struct field *field, void *out)
{
    switch (field->type) {
    case FIELD_STR:
        return decode_string(d, field, out);
    case FIELD_BYTES:
    case FIELD_RECORDS:
        return decode_bytes(d, field, out);
    case FIELD_STRUCT:
        return field->array ? decode_struct(d, field->schema, out) : decode_pointer(d, field, out);
    case FIELD_BOOL:
    case FIELD_I8:
    case FIELD_I16:
    case FIELD_U16:
    case FIELD_I32:
    case FIELD_I64:
    case FIELD_F64:
    case FIELD_UUID:
        break;
    }
    return decode_fixed(d, field, out);
}

static int
decode_array(struct decoder *d, const struct field *field, void *member, int32_t *count_out)
{
    int32_t count;
    int rc = read_length(d, field, sizeof(int32_t), field_nullable(field, d->version), &count);
    if (rc < 0)
        return rc;
    *count_out = count;
    if (count <= 0)
        return 0;
    if ((rc = count_items(d, (size_t)count)) < 0)
        return rc;

    size_t size = field_size(field);
    char *items = arena_array(d->arena, (size_t)count, size);
    if (!items)
        return -BUS_ERR_NO_MEMORY;
    member_set_pointer(member, items);

    for (size_t i = 0; i < (size_t)count && rc == 0; i++)
        rc = decode_value(d, field, items + i * size);
    return rc;
}

static int
decode_field(struct decoder *d, const struct field *field, void *out)
{
    char *member = (char *)out + field->offset;
    if (!field->array)
        return decode_value(d, field, member);
    int32_t *count = (int32_t *)(void *)((char *)out + field->count_offset);
    return decode_array(d, field, member, count);
}

static const struct field *
find_tag(const struct decoder *d, const struct schema *schema, uint32_t tag)
{
    for (uint32_t i = 0; i < schema->field_count; i++) {
        const struct field *field = &schema->fields[i];
        if (field->tag >= 0 && (uint32_t)field->tag == tag && field_present(field, d->version))
            return field;
    }
    return NULL;
}

/* Decodes one tagged field, or skips it if the tag is unknown. */
static int
decode_tag(struct decoder *d, const struct schema *schema, int64_t *previous, void *out)
{
    uint32_t tag, size;
    int rc = read_varint(d, "tag", &tag);
    if (rc == 0)
        rc = read_varint(d, "size of a tagged field", &size);
    if (rc < 0)
        return rc;

    if ((int64_t)tag <= *previous)
        return malformed(d, "tag", "is not in ascending order");
    if (size > remaining(d))
        return malformed(d, "tagged field", "is longer than the message");
    *previous = tag;

    const struct field *field = find_tag(d, schema, tag);
    if (!field) {
        d->p += size;
        return 0;
    }

    /* Limit the decoder to the declared size, which the value must fill exactly. */
    const uint8_t *end = d->end;
    d->end = d->p + size;
    rc = decode_field(d, field, out);
    if (rc == 0 && d->p != d->end)
        rc = malformed(d, field->name, "is shorter than its tagged field");
    d->end = end;
    return rc;
}

static int
decode_tags(struct decoder *d, const struct schema *schema, void *out)
{
    uint32_t count;
    int64_t previous = -1;
    int rc = read_varint(d, "count of tagged fields", &count);
    for (uint32_t i = 0; rc == 0 && i < count; i++)
        if ((rc = count_items(d, 1)) == 0)
            rc = decode_tag(d, schema, &previous, out);
    return rc;
}

static int
decode_struct(struct decoder *d, const struct schema *schema, void *out)
{
    wire_init(schema, out);
    for (uint32_t i = 0; i < schema->field_count; i++) {
        const struct field *field = &schema->fields[i];
        if (field->tag >= 0 || !field_present(field, d->version))
            continue;
        int rc = decode_field(d, field, out);
        if (rc < 0)
            return rc;
    }
    return d->flexible ? decode_tags(d, schema, out) : 0;
}

static int
decode(const struct schema *schema, struct decoder *d, bool whole, void *out)
{
    if (d->version < schema->min || d->version > schema->max)
        return err_set(BUS_ERR_UNSUPPORTED_VERSION, "%s v%d: only versions %d to %d are supported",
            schema->name, d->version, schema->min, schema->max);

    d->flexible = schema_flexible(schema, d->version);
    int rc = decode_struct(d, schema, out);
    if (rc == 0 && whole && d->p != d->end)
        rc = malformed(d, "message", "has trailing bytes");
    return err_prefix(rc, "%s v%d", schema->name, d->version);
}

static struct decoder
make_decoder(int16_t version, const uint8_t *p, size_t n, struct arena *arena)
{
    return (struct decoder){
        .start = p,
        .p = p,
        .end = n > 0 ? p + n : p, /* p may be NULL if n is 0 */
        .version = version,
        .arena = arena,
        .items_max = SIZE_MAX,
    };
}

int
wire_decode(const struct schema *schema, int16_t version, const uint8_t *p, size_t n, void *out,
    struct arena *arena)
{
    struct decoder d = make_decoder(version, p, n, arena);
    return decode(schema, &d, true, out);
}

int
wire_decode_limited(const struct schema *schema, int16_t version, const uint8_t *p, size_t n,
    size_t items_max, void *out, struct arena *arena)
{
    struct decoder d = make_decoder(version, p, n, arena);
    d.items_max = items_max;
    return decode(schema, &d, false, out);
}
