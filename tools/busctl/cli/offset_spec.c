/* SPDX-License-Identifier: Apache-2.0
 * Parses and resolves offset specifications.
 */
#include "busctl/cli/offset_spec.h"

#include "base/err.h"
#include "busctl/cli/number.h"
#include "busctl/cli/timeparse.h"

#include <stddef.h>
#include <stdlib.h>
#include <string.h>

static const struct {
    const char *word;
    enum offset_spec_kind kind;
    const char *example; /* NULL if the keyword takes no value */
} keywords[] = {
    {"beginning", OFFSET_SPEC_BEGINNING, NULL},
    {"earliest", OFFSET_SPEC_BEGINNING, NULL},
    {"end", OFFSET_SPEC_END, NULL},
    {"latest", OFFSET_SPEC_END, NULL},
    {"offset", OFFSET_SPEC_OFFSET, "offset 100"},
    {"time", OFFSET_SPEC_TIME, "time -1h"},
    {"shift", OFFSET_SPEC_SHIFT, "shift -100"},
};

enum { KEYWORD_COUNT = sizeof keywords / sizeof keywords[0] };

static int
find_keyword(const char *word, size_t n)
{
    for (int i = 0; i < KEYWORD_COUNT; i++)
        if (strlen(keywords[i].word) == n && memcmp(keywords[i].word, word, n) == 0)
            return i;
    return -1;
}

bool
offset_spec_needs_value(const char *word)
{
    int i = find_keyword(word, strlen(word));
    return i >= 0 && keywords[i].kind >= OFFSET_SPEC_OFFSET;
}

static int
invalid_spec(const char *word)
{
    return err_set(BUS_ERR_INVALID_FORMAT,
        "invalid position '%s': expected beginning, end, offset N, time T or shift ±N", word);
}

static int
parse_value(const char *word, const char *text, int64_t now_ms, struct offset_spec *spec)
{
    if (spec->kind == OFFSET_SPEC_TIME) {
        int rc = time_parse(text + (text[0] == '@'), now_ms, &spec->value);
        /* Clamp to the epoch: busd treats negative timestamps as special offsets. */
        spec->value = spec->value < 0 ? 0 : spec->value;
        return rc;
    }

    /* A shift may be written as "+5", which number_parse() rejects. "+-5" stays invalid. */
    bool shift = spec->kind == OFFSET_SPEC_SHIFT;
    bool plus = shift && text[0] == '+' && text[1] != '-';
    if (number_parse(text + plus, shift ? -INT64_MAX : 0, INT64_MAX, &spec->value) == 0)
        return 0;
    return err_set(BUS_ERR_INVALID_FORMAT, "invalid %s '%s': expected a number, as in %s", word,
        text, shift ? "shift -100" : "offset 100");
}

/** Parses the short forms N and @T. */
static int
parse_short(const char *word, int64_t now_ms, struct offset_spec *spec)
{
    *spec = (struct offset_spec){.kind = word[0] == '@' ? OFFSET_SPEC_TIME : OFFSET_SPEC_OFFSET};
    if (word[0] == '@')
        return parse_value("time", word, now_ms, spec);
    return number_parse(word, 0, INT64_MAX, &spec->value) == 0 ? 0 : invalid_spec(word);
}

int
offset_spec_parse(const char *word, const char *next_word, int64_t now_ms, struct offset_spec *spec)
{
    size_t n = strcspn(word, " ");
    int i = find_keyword(word, n);
    if (i < 0)
        return parse_short(word, now_ms, spec);

    /* The value may be in the same argument, as in --to "offset 100". */
    if (word[n])
        next_word = word + n + strspn(word + n, " ");

    *spec = (struct offset_spec){.kind = keywords[i].kind};
    bool needs_value = keywords[i].example != NULL;
    if (!needs_value)
        return word[n] ? invalid_spec(word) : 0;

    if (!next_word || !*next_word)
        return err_set(BUS_ERR_INVALID_FORMAT, "'%s' requires a value, as in %s", keywords[i].word,
            keywords[i].example);
    return parse_value(keywords[i].word, next_word, now_ms, spec);
}

/** Clamps `requested` to the range from the log start to the log end. */
static enum offset_spec_status
clamp(const struct partition_offsets *offsets, int64_t requested, int64_t *offset)
{
    *offset = requested;
    if (requested < offsets->log_start) {
        *offset = offsets->log_start;
        return OFFSET_SPEC_BEFORE_START;
    }
    if (requested > offsets->log_end) {
        *offset = offsets->log_end;
        return OFFSET_SPEC_PAST_END;
    }
    return OFFSET_SPEC_FOUND;
}

enum offset_spec_status
offset_spec_resolve(
    const struct offset_spec *spec, const struct partition_offsets *offsets, int64_t *offset)
{
    int64_t requested;
    switch (spec->kind) {
    case OFFSET_SPEC_BEGINNING:
        return clamp(offsets, offsets->log_start, offset);
    case OFFSET_SPEC_END:
        return clamp(offsets, offsets->log_end, offset);
    case OFFSET_SPEC_OFFSET:
        return clamp(offsets, spec->value, offset);
    case OFFSET_SPEC_TIME:
        *offset = offsets->log_end;
        return offsets->at_time < 0 ? OFFSET_SPEC_NO_RECORD
                                    : clamp(offsets, offsets->at_time, offset);
    case OFFSET_SPEC_SHIFT:
        break;
    }

    *offset = -1;
    if (offsets->committed < 0)
        return OFFSET_SPEC_NO_COMMIT;
    if (__builtin_add_overflow(offsets->committed, spec->value, &requested))
        requested = INT64_MAX;
    return clamp(offsets, requested, offset);
}
