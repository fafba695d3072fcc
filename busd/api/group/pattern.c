/* SPDX-License-Identifier: Apache-2.0
 * The patterns of subscriptions, with PCRE2.
 */
#include "api/group/pattern.h"

#include "base/err.h"

#include <stdlib.h>
#include <string.h>

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

enum {
    TEXT_BYTES_MAX = 4096,
    MATCH_STEPS_MAX = 100000, /* for one name; about a millisecond */
    HEAP_KIB_MAX = 1024,
    CAPTURES_MAX = 16, /* each step copies them all; only named groups capture */
    REASON_BYTES = 128,
};

struct pattern {
    pcre2_code *code;
    pcre2_match_context *limits;
    pcre2_match_data *match;
    int32_t steps_left; /* for the current name */
};

/** Runs before each item of a pattern. PCRE2's own limit counts only the points of backtracking. */
static int
count_step(pcre2_callout_block *unused, void *context)
{
    struct pattern *pattern = context;
    (void)unused;
    return --pattern->steps_left < 0 ? PCRE2_ERROR_MATCHLIMIT : 0;
}

static int
compile(const char *text, pcre2_code **code)
{
    /* The two optimizations can take long to analyze a pattern, and gain nothing on short names. */
    uint32_t options = PCRE2_ANCHORED | PCRE2_ENDANCHORED | PCRE2_NO_AUTO_CAPTURE |
                       PCRE2_NEVER_UTF | PCRE2_NEVER_UCP | PCRE2_NO_AUTO_POSSESS |
                       PCRE2_NO_START_OPTIMIZE | PCRE2_AUTO_CALLOUT;
    size_t bytes = strlen(text), at;
    int error;
    uint32_t captures;
    if (bytes > TEXT_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
            "a topic pattern of %zu bytes exceeds the limit of %d bytes", bytes, TEXT_BYTES_MAX);
    if (!(*code = pcre2_compile((PCRE2_SPTR)text, bytes, options, &error, &at, NULL))) {
        PCRE2_UCHAR reason[REASON_BYTES];
        pcre2_get_error_message(error, reason, sizeof reason);
        return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
            "invalid topic pattern \"%.200s\": %s, at byte %zu", text, (const char *)reason, at);
    }
    if (pcre2_pattern_info(*code, PCRE2_INFO_CAPTURECOUNT, &captures) < 0 ||
        captures > CAPTURES_MAX)
        return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
            "topic pattern \"%.200s\" has more than %d named groups", text, CAPTURES_MAX);
    return 0;
}

int
pattern_new(const char *text, struct pattern **out)
{
    struct pattern *pattern = calloc(1, sizeof *pattern);
    if (!pattern)
        return err_no_memory();
    pattern->limits = pcre2_match_context_create(NULL);
    pattern->match = pcre2_match_data_create(1, NULL);
    int rc = pattern->limits && pattern->match ? compile(text, &pattern->code) : err_no_memory();
    if (rc < 0) {
        pattern_free(&pattern);
        return rc;
    }
    pcre2_set_callout(pattern->limits, count_step, pattern);
    pcre2_set_heap_limit(pattern->limits, HEAP_KIB_MAX);
    *out = pattern;
    return 0;
}

void
pattern_free(struct pattern **pattern)
{
    if (!*pattern)
        return;
    pcre2_match_data_free((*pattern)->match);
    pcre2_match_context_free((*pattern)->limits);
    pcre2_code_free((*pattern)->code);
    free(*pattern);
    *pattern = NULL;
}

int
pattern_match(struct pattern *pattern, const char *name)
{
    pattern->steps_left = MATCH_STEPS_MAX;
    int rc = pcre2_match(
        pattern->code, (PCRE2_SPTR)name, strlen(name), 0, 0, pattern->match, pattern->limits);
    if (rc >= 0 || rc == PCRE2_ERROR_NOMATCH)
        return rc >= 0;
    return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
        "the topic pattern takes too many steps for the name %s: simplify its repetitions", name);
}
