/* SPDX-License-Identifier: Apache-2.0
 * Structured output. A command describes its data as objects, lists of objects and fields. The text
 * formatter renders them as lines and tables, the JSON formatter as one object per line.
 *
 *     out_list(out, NULL);                  a table, or one JSON object per line
 *     out_object(out, NULL);
 *     out_text(out, "topic", name);
 *     out_end(out);
 *     out_end(out);
 *
 * The top level is an object or a list. An object contains fields and lists; a list contains
 * objects, all with the same keys in the same order. Keys are static strings of lowercase words
 * joined by '_', and an object must not get a key twice.
 */
#ifndef BUSCTL_OUTPUT_OUT_H
#define BUSCTL_OUTPUT_OUT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

/** A name and value of arbitrary bytes, such as a record header. */
struct out_pair {
    const void *name;
    size_t name_size;
    const void *value; /* NULL: null */
    size_t value_size;
};

struct out;

/** The operations of a formatter. */
struct out_ops {
    void (*object)(struct out *out, const char *key);
    void (*list)(struct out *out, const char *key);
    void (*end)(struct out *out);
    void (*integer)(struct out *out, const char *key, int64_t value);
    void (*integers)(struct out *out, const char *key, const int32_t *values, size_t count);
    void (*none)(struct out *out, const char *key);
    void (*real)(struct out *out, const char *key, double value);
    void (*boolean)(struct out *out, const char *key, bool value);
    void (*bytes)(struct out *out, const char *key, const void *bytes, size_t size);
    void (*size)(struct out *out, const char *key, int64_t bytes);
    void (*time)(struct out *out, const char *key, int64_t time_ms);
    void (*pairs)(struct out *out, const char *key, const struct out_pair *pairs, size_t count);
    void (*flush)(struct out *out);
    void (*free)(struct out *out);
};

/** The first member of each formatter's own struct. */
struct out {
    const struct out_ops *ops;
    FILE *to;    /* borrowed */
    bool failed; /* memory ran out, so the output is incomplete */
};

/** Creates a text formatter that writes to `to`, or returns NULL. Free it with out_close(). */
struct out *out_text_open(FILE *to);

/** Creates a JSON formatter that writes to `to`, or returns NULL. Free it with out_close(). */
struct out *out_json_open(FILE *to);

/** Begins an object. `key` is NULL at the top level and in a list. */
void out_object(struct out *out, const char *key);

/** Begins a list of objects. `key` is NULL at the top level. */
void out_list(struct out *out, const char *key);

/** Ends the innermost object or list. */
void out_end(struct out *out);

/** Adds an integer field. */
void out_integer(struct out *out, const char *key, int64_t value);

/** Adds a field of integers, such as node ids: "1,2,3" in text, and an array in JSON. */
void out_integers(struct out *out, const char *key, const int32_t *values, size_t count);

/** Adds a null field in place of a number that is unknown or absent. */
void out_none(struct out *out, const char *key);

/** Adds an integer field, or null if `value` is negative. */
void out_offset(struct out *out, const char *key, int64_t value);

/** Adds a floating-point field. */
void out_real(struct out *out, const char *key, double value);

/** Adds a boolean field. */
void out_boolean(struct out *out, const char *key, bool value);

/** Adds a string field, or null if `value` is NULL. */
void out_text(struct out *out, const char *key, const char *value);

/**
 * Adds a binary field, or null if `bytes` is NULL. In JSON it is a string if it is valid UTF-8, and
 * {"base64":…} otherwise.
 */
void out_bytes(struct out *out, const char *key, const void *bytes, size_t size);

/** Adds a size, or null if it is negative. In JSON it is the number of bytes. */
void out_size(struct out *out, const char *key, int64_t bytes);

/** Adds a Unix time in milliseconds; -1 means none. In JSON it is that number. */
void out_time(struct out *out, const char *key, int64_t time_ms);

/** Adds a field of name-value pairs, which are borrowed for the duration of the call. */
void out_pairs(struct out *out, const char *key, const struct out_pair *pairs, size_t count);

/** Writes out all complete rows and objects, so that a reader sees them immediately. */
void out_flush(struct out *out);

/** Frees the formatter and sets *out to NULL. Returns false if memory ran out at any point. */
bool out_close(struct out **out);

#endif
