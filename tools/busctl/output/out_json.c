/* SPDX-License-Identifier: Apache-2.0
 * The JSON formatter: one object per line.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/utf8.h"
#include "busctl/output/out.h"
#include "text/base64.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>

enum { DEPTH_MAX = 4 };

struct out_json {
    struct out base;
    json_t *stack[DEPTH_MAX]; /* outermost first; NULL for a top-level list */
    int depth;
};

static struct out_json *
json_of(struct out *out)
{
    return (struct out_json *)out;
}

/** Adds `value` to the innermost open container. Takes ownership of `value`. */
static void
put(struct out *out, const char *key, json_t *value)
{
    struct out_json *json = json_of(out);
    MUST(json->depth > 0);
    json_t *open = json->stack[json->depth - 1];
    int rc = json_is_array(open) ? json_array_append_new(open, value)
                                 : json_object_set_new_nocheck(open, key, value);
    if (rc != 0)
        out->failed = true;
}

static void
push(struct out *out, json_t *value)
{
    struct out_json *json = json_of(out);
    MUST(json->depth < DEPTH_MAX);
    json->stack[json->depth++] = value;
}

static void
json_begin_object(struct out *out, const char *key)
{
    struct out_json *json = json_of(out);
    json_t *object = json_object();
    out->failed |= !object;

    /* An outermost object, or an element of a top-level list, becomes a line of its own. Any other
     * is referenced by both its container and the stack. */
    bool at_top = json->depth == 0 || !json->stack[json->depth - 1];
    if (!at_top)
        put(out, key, json_incref(object));
    push(out, object);
}

static void
json_begin_list(struct out *out, const char *key)
{
    json_t *list = NULL;
    if (json_of(out)->depth > 0) {
        list = json_array();
        out->failed |= !list;
        put(out, key, json_incref(list));
    }
    push(out, list);
}

/**
 * Writes whole UTF-8 characters for jansson, which escapes only the controls of ASCII. Terminals
 * obey others too, and some readers, such as readline in Node.js, end a line at U+2028 and U+2029.
 */
static int
write_escaped(const char *text, size_t size, void *stream)
{
    const char *end = text + size;

    for (const char *at = text; at < end; at++) {
        const uint8_t *bytes = (const uint8_t *)at;
        size_t length = utf8_length(bytes, (size_t)(end - at));
        if (length < 2 || !utf8_is_control(bytes, length))
            continue;
        fwrite(text, 1, (size_t)(at - text), stream);
        fprintf(stream, "\\u%04X", (unsigned)utf8_code_point(bytes, length));
        text = at + length;
    }

    size = (size_t)(end - text);
    return fwrite(text, 1, size, stream) == size ? 0 : -1;
}

/** Closes the innermost container, and writes it as a line if it is an outermost object. */
static void
json_end(struct out *out)
{
    struct out_json *json = json_of(out);
    MUST(json->depth > 0);
    json_t *ended = json->stack[--json->depth];
    bool at_top = json->depth == 0 || !json->stack[json->depth - 1];
    if (ended && at_top) {
        json_dump_callback(ended, write_escaped, out->to, JSON_COMPACT | JSON_REAL_PRECISION(9));
        fputc('\n', out->to);
    }
    json_decref(ended);
}

static void
json_put_integer(struct out *out, const char *key, int64_t value)
{
    put(out, key, json_integer(value));
}

static void
json_put_integers(struct out *out, const char *key, const int32_t *values, size_t count)
{
    json_t *list = json_array();
    for (size_t i = 0; i < count; i++)
        if (json_array_append_new(list, json_integer(values[i])) != 0)
            out->failed = true;
    put(out, key, list);
}

static void
json_put_none(struct out *out, const char *key)
{
    put(out, key, json_null());
}

static void
json_put_real(struct out *out, const char *key, double value)
{
    put(out, key, json_real(value));
}

static void
json_put_boolean(struct out *out, const char *key, bool value)
{
    put(out, key, json_boolean(value));
}

/** Returns {"base64":…} for the bytes, padded as in RFC 4648. */
static json_t *
base64(const uint8_t *bytes, size_t size)
{
    struct buf text;
    buf_init(&text);
    base64_encode(&text, bytes, size);
    json_t *string = NULL;
    if (!buf_failed(&text))
        string = json_stringn_nocheck((const char *)text.data, text.length);
    buf_fini(&text);

    json_t *object = json_object();
    json_object_set_new_nocheck(object, "base64", string);
    return object;
}

static json_t *
value_of(const void *bytes, size_t size)
{
    if (!bytes)
        return json_null();
    /* jansson rejects bytes that are not valid UTF-8. */
    json_t *string = json_stringn(bytes, size);
    return string ? string : base64(bytes, size);
}

static void
json_put_bytes(struct out *out, const char *key, const void *bytes, size_t size)
{
    put(out, key, value_of(bytes, size));
}

static void
json_put_time(struct out *out, const char *key, int64_t time_ms)
{
    put(out, key, json_integer(time_ms));
}

static void
json_put_pairs(struct out *out, const char *key, const struct out_pair *pairs, size_t count)
{
    json_t *list = json_array();
    for (size_t i = 0; i < count; i++) {
        json_t *pair = json_object();
        json_object_set_new_nocheck(pair, "key", value_of(pairs[i].name, pairs[i].name_size));
        json_object_set_new_nocheck(pair, "value", value_of(pairs[i].value, pairs[i].value_size));
        if (json_array_append_new(list, pair) != 0)
            out->failed = true;
    }
    put(out, key, list);
}

static void
json_flush(struct out *out)
{
    fflush(out->to);
}

static void
json_free(struct out *out)
{
    struct out_json *json = json_of(out);
    while (json->depth > 0)
        json_decref(json->stack[--json->depth]);
    free(json);
}

static const struct out_ops json_ops = {
    .object = json_begin_object,
    .list = json_begin_list,
    .end = json_end,
    .integer = json_put_integer,
    .integers = json_put_integers,
    .none = json_put_none,
    .real = json_put_real,
    .boolean = json_put_boolean,
    .bytes = json_put_bytes,
    .size = json_put_integer,
    .time = json_put_time,
    .pairs = json_put_pairs,
    .flush = json_flush,
    .free = json_free,
};

struct out *
out_json_open(FILE *to)
{
    struct out_json *json = calloc(1, sizeof *json);
    if (!json)
        return NULL;
    json->base.ops = &json_ops;
    json->base.to = to;
    return &json->base;
}
