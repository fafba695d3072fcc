/* SPDX-License-Identifier: Apache-2.0
 * A JSON scanner, for the commands that read every record as JSON. A parser that builds a tree is
 * too slow for those.
 *
 *     struct json_iter iter = json_iter_begin(line, '{');
 *     while (json_iter_next(&iter))
 *         use(iter.name, iter.value);
 *     if (!json_iter_is_valid(&iter))
 *         ...
 *
 * It accepts the JSON (RFC 8259) that strict parsers do: with valid Unicode, numbers of at most 200
 * characters in the range of a double, and at most 64 levels. It does not notice duplicate names.
 * Nothing here allocates. Thread: any.
 */
#ifndef BUSCTL_JSON_SCAN_H
#define BUSCTL_JSON_SCAN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** Borrowed text. That of a value has no space around it, so its first byte shows the type. */
struct json_span {
    const uint8_t *at, *end;
};

/** Iterates over the members of an object, or the elements of an array. */
struct json_iter {
    struct json_span name;  /* of the current member, with its quotes */
    struct json_span value; /* the current one, which is valid */

    const uint8_t *at; /* where the scan continues; NULL if the text is invalid */
    const uint8_t *end;
    int closing, depth;
};

/** Begins to iterate over `text`, which is invalid unless it begins with `opening`, '{' or '['. */
struct json_iter json_iter_begin(struct json_span text, char opening);

/** Advances to the next item. Returns false, which ends the iteration, at the end or an error. */
bool json_iter_next(struct json_iter *iter);

/** Returns true if an iteration that has ended has found no error, and only space follows. */
bool json_iter_is_valid(const struct json_iter *iter);

/**
 * Writes at most `length_max` bytes of a valid string, and a NUL after them. Returns their number.
 * All bytes and the NUL together are fewer than those of `string`.
 */
size_t json_decode_string(struct json_span string, char *to, size_t length_max);

#endif
