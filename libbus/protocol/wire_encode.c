/* SPDX-License-Identifier: Apache-2.0
 * The table-driven message encoder.
 */
#include "protocol/wire.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "protocol/uvarint.h"
#include "protocol/wire_field.h"

#include <stdlib.h>
#include <string.h>

/* A failure is recorded in `rc` or in the buffer, so the traversal needs no error checks. */
struct encoder {
    struct buf *out;
    struct wire_gaps *gaps; /* NULL: RECORDS are copied */
    int16_t version;
    bool flexible;
    int rc;
};

static void encode_struct(struct encoder *e, const struct schema *schema, const void *in);

static void
put_varint(struct encoder *e, uint32_t value)
{
    uint8_t bytes[UVARINT_BYTES_MAX];
    buf_put(e->out, bytes, uvarint_put(bytes, value));
}

/* Writes a length or count; negative means null. `bytes` is its size in non-flexible versions. */
static void
put_length(struct encoder *e, size_t bytes, bool nullable, int32_t length)
{
    if (length < 0)
        length = nullable ? -1 : 0;
    uint8_t plain[sizeof length];
    if (e->flexible) {
        put_varint(e, (uint32_t)length + 1);
    } else if (bytes == sizeof(int16_t)) {
        bytes_put_i16(plain, (int16_t)length);
        buf_put(e->out, plain, sizeof(int16_t));
    } else {
        bytes_put_i32(plain, length);
        buf_put(e->out, plain, sizeof(int32_t));
    }
}

size_t
wire_text_bytes(const char *text)
{
    size_t n = strlen(text);
    for (; (text = strstr(text, WIRE_NUL)); text += strlen(WIRE_NUL))
        n--;
    return n;
}

/* Appends a string, with a NUL byte in place of each WIRE_NUL. */
static void
put_with_nul(struct buf *out, const char *text)
{
    for (const char *nul; (nul = strstr(text, WIRE_NUL)); text = nul + strlen(WIRE_NUL)) {
        buf_put(out, text, (size_t)(nul - text));
        buf_put(out, "", 1);
    }
    buf_put(out, text, strlen(text));
}

static void
encode_string(struct encoder *e, const struct field *field, const char *text)
{
    size_t n = 0;
    if (text)
        n = field->holds_nul ? wire_text_bytes(text) : strlen(text);
    if (n > WIRE_STRING_BYTES_MAX) {
        e->rc =
            err_set(BUS_ERR_INVALID_REQUEST, "%s has %zu bytes, but a string may have at most %d",
                field->name, n, WIRE_STRING_BYTES_MAX);
        return;
    }

    put_length(e, sizeof(int16_t), field_value_nullable(field, e->version), text ? (int32_t)n : -1);
    if (text && field->holds_nul)
        put_with_nul(e->out, text);
    else
        buf_put(e->out, text, n);
}

static void
add_gap(struct encoder *e, const struct bytes *bytes)
{
    struct wire_gaps *gaps = e->gaps;
    if (!ARRAY_RESERVE(gaps->items, gaps->capacity, gaps->count + 1)) {
        e->rc = -BUS_ERR_NO_MEMORY;
        return;
    }
    gaps->items[gaps->count++] = (struct wire_gap){
        .at = e->out->length,
        .bytes = (size_t)bytes->len,
        .data = bytes->data,
    };
    gaps->bytes += (size_t)bytes->len;
}

static void
encode_bytes(struct encoder *e, const struct field *field, const struct bytes *bytes)
{
    put_length(e, sizeof(int32_t), field_value_nullable(field, e->version), bytes->len);
    if (bytes->len <= 0)
        return;
    if (field->type == FIELD_RECORDS && e->gaps)
        add_gap(e, bytes);
    else
        buf_put(e->out, bytes->data, (size_t)bytes->len);
}

static void
encode_fixed(struct encoder *e, const struct field *field, const void *in)
{
    uint8_t wire[sizeof(struct uuid)] = {0};
    size_t n = field_size(field);
    if (field->type == FIELD_BOOL) {
        wire[0] = *(const bool *)in;
        n = 1;
    } else if (n == sizeof(uint16_t)) {
        uint16_t value;
        memcpy(&value, in, sizeof value);
        bytes_put_u16(wire, value);
    } else if (n == sizeof(uint32_t)) {
        uint32_t value;
        memcpy(&value, in, sizeof value);
        bytes_put_u32(wire, value);
    } else if (n == sizeof(uint64_t)) {
        uint64_t value;
        memcpy(&value, in, sizeof value);
        bytes_put_u64(wire, value);
    } else {
        memcpy(wire, in, n);
    }

    buf_put(e->out, wire, n);
}

static void
encode_pointer(struct encoder *e, const struct field *field, const void *in)
{
    static const union {
        max_align_t alignment;
        uint8_t bytes[64];
    } zeros;

    /* A nullable struct is preceded by a byte that says whether it is present. Where null is not
     * allowed, a missing struct is encoded as one whose members are all zero. */
    if (field_nullable(field, e->version)) {
        buf_put(e->out, in ? "\x01" : "\xff", 1);
    } else if (!in) {
        MUST(field->schema->size <= sizeof zeros);
        in = &zeros;
    }

    if (in)
        encode_struct(e, field->schema, in);
}

static void
encode_value(struct encoder *e, const struct field *field, const void *in)
{
    switch (field->type) {
    case FIELD_STR:
        encode_string(e, field, *(const char *const *)in);
        return;
    case FIELD_BYTES:
    case FIELD_RECORDS:
        encode_bytes(e, field, in);
        return;
    case FIELD_STRUCT:
        if (field->array)
            encode_struct(e, field->schema, in);
        else
            encode_pointer(e, field, member_pointer(in));
        return;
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
    encode_fixed(e, field, in);
}

static void
encode_field(struct encoder *e, const struct field *field, const void *in)
{
    const char *member = (const char *)in + field->offset;
    if (!field->array) {
        encode_value(e, field, member);
        return;
    }

    int32_t count = field_array_count(field, in);
    const char *items = member_pointer(member);
    size_t size = field_size(field);
    put_length(e, sizeof(int32_t), field_nullable(field, e->version), count);
    for (int32_t i = 0; i < count && e->rc == 0; i++)
        encode_value(e, field, items + (size_t)i * size);
}

static int64_t
integer_value(const struct field *field, const void *member)
{
    switch (field->type) {
    case FIELD_BOOL:
        return *(const bool *)member;
    case FIELD_I8:
        return *(const int8_t *)member;
    case FIELD_I16:
        return *(const int16_t *)member;
    case FIELD_U16:
        return *(const uint16_t *)member;
    case FIELD_I32:
        return *(const int32_t *)member;
    default:
        return *(const int64_t *)member;
    }
}

/* Returns true if a tagged field has its default value and is therefore omitted. */
static bool
is_default(const struct field *field, const void *in)
{
    static const struct uuid no_uuid;
    static const double zero;
    const char *member = (const char *)in + field->offset;
    if (field->array)
        return field_array_count(field, in) <= 0;

    switch (field->type) {
    case FIELD_STR: {
        const char *text = member_pointer(member);
        return !text || (field->null_first == SCHEMA_NEVER && *text == '\0');
    }
    case FIELD_BYTES:
    case FIELD_RECORDS:
        return ((const struct bytes *)(const void *)member)->len <= 0;
    case FIELD_STRUCT:
        return member_pointer(member) == NULL;
    case FIELD_UUID:
        return memcmp(member, &no_uuid, sizeof no_uuid) == 0;
    case FIELD_F64:
        return memcmp(member, &zero, sizeof zero) == 0;
    default:
        return integer_value(field, member) == field->value;
    }
}

/* Writes the tag, size and payload. The size is inserted once the payload has been encoded. */
static void
encode_tag(struct encoder *e, const struct field *field, const void *in)
{
    size_t gaps = e->gaps ? e->gaps->count : 0;
    put_varint(e, (uint32_t)field->tag);
    size_t start = e->out->length;
    encode_field(e, field, in);
    size_t n = e->out->length - start;

    /* Inserting the size moves the payload, which would invalidate the position of a gap in it. */
    uint8_t size[UVARINT_BYTES_MAX];
    size_t size_bytes = uvarint_put(size, (uint32_t)n);
    MUST(n <= UINT32_MAX && (!e->gaps || e->gaps->count == gaps));
    if (!buf_extend(e->out, size_bytes))
        return;
    memmove(e->out->data + start + size_bytes, e->out->data + start, n);
    memcpy(e->out->data + start, size, size_bytes);
}

static bool
should_encode_tag(const struct encoder *e, const struct field *field, const void *in)
{
    return field->tag >= 0 && field_present(field, e->version) && !is_default(field, in);
}

static void
encode_tags(struct encoder *e, const struct schema *schema, const void *in)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < schema->field_count; i++)
        count += should_encode_tag(e, &schema->fields[i], in);
    put_varint(e, count);
    if (count == 0)
        return;

    for (uint32_t i = 0; i < schema->field_count && e->rc == 0; i++)
        if (should_encode_tag(e, &schema->fields[i], in))
            encode_tag(e, &schema->fields[i], in);
}

static void
encode_struct(struct encoder *e, const struct schema *schema, const void *in)
{
    for (uint32_t i = 0; i < schema->field_count && e->rc == 0; i++) {
        const struct field *field = &schema->fields[i];
        if (field->tag < 0 && field_present(field, e->version))
            encode_field(e, field, in);
    }
    if (e->flexible)
        encode_tags(e, schema, in);
}

int
wire_encode(const struct schema *schema, int16_t version, const void *in, struct buf *out)
{
    return wire_encode_gaps(schema, version, in, out, NULL);
}

int
wire_encode_gaps(const struct schema *schema, int16_t version, const void *in, struct buf *out,
    struct wire_gaps *gaps)
{
    if (version < schema->min || version > schema->max)
        return err_set(BUS_ERR_UNSUPPORTED_VERSION, "%s v%d: only versions %d to %d are supported",
            schema->name, version, schema->min, schema->max);

    struct encoder e = {
        .out = out,
        .gaps = gaps,
        .version = version,
        .flexible = schema_flexible(schema, version),
    };
    size_t length = out->length;
    struct wire_gaps before = gaps ? *gaps : (struct wire_gaps){0};

    encode_struct(&e, schema, in);
    if (e.rc == 0 && buf_failed(out))
        e.rc = -BUS_ERR_NO_MEMORY; /* the buffer has set the error message */
    if (e.rc == 0)
        return 0;

    /* Remove the partial message and its gaps. */
    out->length = length;
    if (gaps) {
        gaps->count = before.count;
        gaps->bytes = before.bytes;
    }
    return err_prefix(e.rc, "%s v%d", schema->name, version);
}

void
wire_gaps_fini(struct wire_gaps *gaps)
{
    free(gaps->items);
    *gaps = (struct wire_gaps){0};
}
