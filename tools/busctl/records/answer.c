/* SPDX-License-Identifier: Apache-2.0
 * Parses the answers of a command; see answer.h.
 */
#include "busctl/records/answer.h"

#include "base/err.h"
#include "base/math.h"
#include "text/base64.h"

#include <ctype.h>
#include <jansson.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { DELAY_S_MAX = INT_MAX / 1000, HEAD_BYTES = 128, DEPTH_MAX = 64, ESCAPE_BYTES = 6 };

/* The first three are in the order of enum answer_kind. */
static const char *const fields[] = {"accept", "retry", "reject", "value", "reason", "delay", NULL};

/** Returns the index of `name` in `fields`, or -1. */
static int
find_field(const char *name)
{
    for (int i = 0; fields[i]; i++)
        if (strcmp(fields[i], name) == 0)
            return i;
    return -1;
}

/** Copies UTF-8, and truncates it between two characters. */
static void
copy_text(char *to, size_t bytes, const char *text)
{
    size_t size = strnlen(text, bytes - 1);
    while (size > 0 && (text[size] & 0xc0) == 0x80)
        size--;
    memcpy(to, text, size);
    to[size] = '\0';
}

static void
mark_invalid(struct answer *answer, const char *mistake)
{
    answer->kind = ANSWER_INVALID;
    snprintf(answer->reason, sizeof answer->reason, "invalid answer: %.400s", mistake);
}

/* ---- the fields ------------------------------------------------------------------------------ */

/** Returns NULL also for null and "", which Go and Java write for a member that is not set. */
static const json_t *
get_field(const json_t *object, const char *name)
{
    const json_t *field = json_object_get(object, name);
    bool is_empty = json_is_string(field) && json_string_length(field) == 0;
    return is_empty || json_is_null(field) ? NULL : field;
}

static int
parse_value(const json_t *field, struct buf *value)
{
    if (json_is_string(field)) {
        buf_put(value, json_string_value(field), json_string_length(field));
        return buf_failed(value) ? err_no_memory() : 0;
    }

    const json_t *encoded = json_object_size(field) == 1 ? json_object_get(field, "base64") : NULL;
    if (!json_is_string(encoded))
        return err_set(BUS_ERR_INVALID_FORMAT,
            "\"value\" must be a string or {\"base64\":\"...\"}: encode other data as a string");

    int rc = base64_decode(value, json_string_value(encoded), json_string_length(encoded));
    if (rc == -BUS_ERR_INVALID_REQUEST)
        return err_set(BUS_ERR_INVALID_FORMAT, "\"value\" is not valid Base64 with padding");
    return rc;
}

static int
parse_details(const json_t *object, bool needs_value, struct answer *answer)
{
    const json_t *reason = get_field(object, "reason");
    if (reason && !json_is_string(reason))
        return err_set(BUS_ERR_INVALID_FORMAT, "\"reason\" must be a string");
    /* The command may have meant to report a failure, and the job would then be lost. */
    if (reason && answer->kind == ANSWER_ACCEPT)
        return err_set(BUS_ERR_INVALID_FORMAT, "\"reason\" needs \"retry\" or \"reject\"");
    if (reason)
        copy_text(answer->reason, sizeof answer->reason, json_string_value(reason));

    const json_t *delay = get_field(object, "delay");
    double delay_s = json_number_value(delay);
    if (delay && (!json_is_number(delay) || delay_s < 0 || delay_s > (double)DELAY_S_MAX))
        return err_set(BUS_ERR_INVALID_FORMAT, "\"delay\" must be a number of seconds from 0 to %d",
            DELAY_S_MAX);
    if (delay_s > 0)
        answer->delay_ms = (int)max_i64((int64_t)(delay_s * 1000), 1);

    const json_t *value = get_field(object, "value");
    if (value && needs_value && answer->kind == ANSWER_ACCEPT)
        return parse_value(value, &answer->value);
    return 0;
}

/** Returns false if the object, which may be NULL, is not an answer. */
static bool
parse_object(json_t *object, bool needs_value, struct answer *answer)
{
    int kinds = 0;
    for (void *at = json_object_iter(object); at; at = json_object_iter_next(object, at)) {
        int index = find_field(json_object_iter_key(at));
        if (index < 0)
            return false;

        const json_t *id = index < ANSWER_INVALID ? get_field(object, fields[index]) : NULL;
        if (!id)
            continue;
        kinds++;
        answer->kind = (enum answer_kind)index;
        if (json_is_string(id))
            copy_text(answer->id, sizeof answer->id, json_string_value(id));
    }

    if (kinds > 1)
        mark_invalid(answer, "it must have only one of \"accept\", \"retry\" and \"reject\"");
    else if (kinds == 1 && parse_details(object, needs_value, answer) < 0)
        mark_invalid(answer, err_text());
    return kinds > 0;
}

/* ---- the line -------------------------------------------------------------------------------- */

static size_t
skip_spaces(const char *line, size_t size, size_t at)
{
    while (at < size && isspace((unsigned char)line[at]))
        at++;
    return at;
}

/**
 * Returns the size of what may be a JSON object with fields at the start of `text`, or 0.
 *
 * The caller tries each brace of a line, which may quote a hostile job. The limit on the depth, and
 * the end at a stray backslash, ensure that at most 2 * DEPTH_MAX of these scans pass any byte.
 */
static size_t
measure_object(const char *text, size_t size)
{
    size_t at = skip_spaces(text, size, 1);
    if (at == size || text[at] != '"')
        return 0;

    bool is_in_string = false;
    for (int depth = 1; at < size && depth <= DEPTH_MAX; at++) {
        if (text[at] == '\\' && !is_in_string)
            return 0;

        if (text[at] == '\\')
            at++;
        else if (text[at] == '"')
            is_in_string = !is_in_string;
        else if (!is_in_string && text[at] == '{')
            depth++;
        else if (!is_in_string && text[at] == '}' && --depth == 0)
            return at + 1;
    }
    return 0;
}

/** Returns true if a string begins with the escape of a surrogate whose second digit is listed. */
static bool
is_surrogate(const char *text, const char *digits)
{
    if (strncmp(text, "\\ud", 3) != 0 && strncmp(text, "\\uD", 3) != 0)
        return false;
    return strnlen(text, ESCAPE_BYTES) == ESCAPE_BYTES && strchr(digits, text[3]);
}

/**
 * Replaces each half of a surrogate pair that stands alone by U+FFFD. Returns true if there was
 * one. JavaScript leaves them where it truncates a text, as in its errors, and jansson rejects
 * them.
 */
static bool
replace_lone_surrogates(char *json)
{
    static const char high[] = "89abAB", low[] = "cdefCDEF";
    bool has_replaced = false;
    for (char *at = json; (at = strchr(at, '\\')) && at[1]; at += 2) {
        if (is_surrogate(at, high) && is_surrogate(at + ESCAPE_BYTES, low)) {
            at += ESCAPE_BYTES;
        } else if (is_surrogate(at, high) || is_surrogate(at, low)) {
            memcpy(at, "\\ufffd", ESCAPE_BYTES);
            has_replaced = true;
        }
    }
    return has_replaced;
}

/** Returns a new object, or NULL. Sets `is_repaired` if the text had half a surrogate pair. */
static json_t *
load_object(const char *text, size_t size, bool *is_repaired)
{
    /* Without the last flag, a large integer in a value that is ignored would be an error. */
    const size_t flags = JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES | JSON_DECODE_INT_AS_REAL;
    json_t *object = json_loadb(text, size, flags, NULL);

    char *copy = object ? NULL : strndup(text, size);
    *is_repaired = copy && replace_lone_surrogates(copy);
    if (*is_repaired)
        object = json_loads(copy, flags, NULL);
    free(copy);
    return object;
}

/**
 * Recognizes a line that begins like an answer, but is none. As log text, it would leave its job
 * running until the lock ends, half an hour later.
 */
static bool
parse_malformed(const char *line, size_t size, struct answer *answer)
{
    char head[HEAD_BYTES], name[8];
    int id_end = 0;
    snprintf(head, sizeof head, "%.*s", (int)min_i64((int64_t)size, HEAD_BYTES - 1), line);
    _Static_assert(ANSWER_ID_BYTES == 48, "the format has the size of an id");
    if (sscanf(head, " { \"%7[a-z]\" : \"%47[0-9a-f-]\"%n", name, answer->id, &id_end) != 2)
        return false;

    int index = find_field(name);
    if (id_end == 0 || index < 0 || index >= ANSWER_INVALID)
        return false;

    mark_invalid(answer, "expected a whole JSON object in UTF-8 on one line; besides the id, "
                         "its fields may be \"value\", \"reason\" and \"delay\"");
    return true;
}

bool
answer_find(const char *line, size_t size, bool needs_value, struct answer *answer)
{
    size_t first = skip_spaces(line, size, 0), at = first;
    for (const char *brace; (brace = memchr(line + at, '{', size - at));) {
        size_t start = (size_t)(brace - line);
        size_t length = measure_object(brace, size - start);
        bool is_repaired = false;
        json_t *object = length > 0 ? load_object(brace, length, &is_repaired) : NULL;

        /* A valid object that is no answer is an entry of a log, and only quotes what it has. After
         * any other brace, an answer may begin at once. */
        at = skip_spaces(line, size, start + (object ? length : 1));

        *answer = (struct answer){.start = start, .end = at};
        buf_init(&answer->value);
        bool is_found = parse_object(object, needs_value, answer);
        json_decref(object);

        /* A reason is only read by people, but a reply must not be changed in silence. */
        if (is_repaired && answer->value.length > 0)
            mark_invalid(answer, "\"value\" has half of a surrogate pair, which is not Unicode");
        if (is_found || (start == first && parse_malformed(line, size, answer)))
            return true;
    }
    return false;
}

bool
answer_find_lookalike(const char *line, size_t size, char id[ANSWER_ID_BYTES])
{
    const char *end = line + size;
    for (int kind = 0; kind < ANSWER_INVALID; kind++) {
        size_t length = strlen(fields[kind]);
        for (const char *at = line; (at = memmem(at, (size_t)(end - at), fields[kind], length));) {
            char head[HEAD_BYTES], separator[8];
            at += length;
            snprintf(head, sizeof head, "%.*s", (int)min_i64(end - at, HEAD_BYTES - 1), at);
            if (sscanf(head, "%7[]\"'\\ :=>]%47[0-9a-f-]", separator, id) == 2 &&
                strpbrk(separator, ":=") && strchr(id, '-'))
                return true;
        }
    }
    return false;
}

void
answer_fini(struct answer *answer)
{
    buf_fini(&answer->value);
}
