/* SPDX-License-Identifier: Apache-2.0
 * Message schemas: the fields of each struct, the versions in which they are on the wire, and their
 * offsets in the C struct. gen.py generates the tables from kafka.messages.
 */
#ifndef PROTOCOL_SCHEMA_H
#define PROTOCOL_SCHEMA_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/*
 * Names the count of an array, against which UBSan then checks each index. So raise the count
 * before you use an element; `items[count++]` does that.
 *
 * Only Clang's build with --enable-asan has the attribute. For the size of an object, GCC reads the
 * count before that increment, so _FORTIFY_SOURCE=3 would abort correct code.
 */
#ifdef BOUNDS_CHECKS
#define COUNTED_BY(count) __attribute__((counted_by(count)))
#else
#define COUNTED_BY(count)
#endif

/** A UUID, such as a topic id. All zeros means none. */
struct uuid {
    uint8_t b[16];
};

/** Returns true if two ids are the same. */
static inline bool
uuid_equal(const struct uuid *a, const struct uuid *b)
{
    return memcmp(a->b, b->b, sizeof a->b) == 0;
}

/** A byte string. `len` -1 is null; {NULL, 0} is empty. */
struct bytes {
    const uint8_t *data; /* borrowed; points into the frame after decoding */
    int32_t len;
};

/**
 * The type of a field. In C: bool, int8_t, ..., double, struct uuid, const char *, struct bytes.
 */
enum field_type {
    FIELD_BOOL,
    FIELD_I8,
    FIELD_I16,
    FIELD_U16,
    FIELD_I32,
    FIELD_I64,
    FIELD_F64,
    FIELD_UUID,
    FIELD_STR,     /* NUL-terminated; NULL is null */
    FIELD_BYTES,   /* struct bytes */
    FIELD_RECORDS, /* struct bytes; see wire_encode_gaps() */
    /* By value in an array, otherwise by pointer. NULL means null where that is allowed, absent for
     * a tagged field, and otherwise a struct of zeros. */
    FIELD_STRUCT,
};

/** As the start of a version range, makes the range empty. Also means "never flexible". */
#define SCHEMA_NEVER INT16_MAX

struct schema;

struct field {
    const char *name;            /* the C name, for error messages */
    enum field_type type;        /* the element type if `array` is set */
    bool array;                  /* a pointer at `offset`, the count at `count_offset` */
    bool holds_nul;              /* the string may contain NUL bytes; see WIRE_NUL */
    int16_t first, last;         /* versions in which it is on the wire */
    int16_t null_first;          /* first nullable version, or SCHEMA_NEVER */
    int16_t null_last;           /* last nullable version */
    int16_t tag;                 /* -1: not tagged */
    uint32_t offset;             /* byte offset of the member in the struct */
    uint32_t count_offset;       /* byte offset of the int32_t element count */
    const struct schema *schema; /* for FIELD_STRUCT, else NULL */
    int64_t value;               /* default for integers and booleans */
};

struct schema {
    const char *name; /* "MetadataRequest", "MetadataRequest topics" */
    const struct field *fields;
    uint32_t field_count;
    uint32_t size;         /* sizeof the C struct */
    int16_t min, max;      /* supported versions of the message */
    int16_t flexible_from; /* SCHEMA_NEVER: no version is flexible */
};

#endif
