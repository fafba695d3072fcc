/* SPDX-License-Identifier: Apache-2.0
 * The patterns of subscriptions, with PCRE2's DFA algorithm; see pcre2matching(3). It reads a name
 * once, so the size of its workspace bounds its time. Backtracking would need a limit on its steps,
 * which an ordinary pattern reaches on a name such as "a.....", and any user can create that topic.
 */
#include "api/group/pattern.h"

#include "base/err.h"
#include "text/topic_pattern.h"

#include <stdlib.h>
#include <string.h>

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

enum {
    STATES_MAX = 512,   /* at one position of a name; the time grows with the square */
    INTS_PER_STATE = 6, /* in the workspace */
    REASON_BYTES = 128,
};

struct pattern {
    pcre2_code *code;
    pcre2_match_context *limits;
    pcre2_match_data *match;
    int workspace[STATES_MAX * INTS_PER_STATE];
};

static int
compile(const char *text, pcre2_code **code)
{
    /* The two optimizations can take long to analyze a pattern, and gain nothing on short names. */
    uint32_t options = PCRE2_ANCHORED | PCRE2_NO_AUTO_CAPTURE | PCRE2_NEVER_UTF | PCRE2_NEVER_UCP |
                       PCRE2_NO_AUTO_POSSESS | PCRE2_NO_START_OPTIMIZE;
    size_t bytes = strlen(text), at;
    int error;

    if (bytes > TOPIC_PATTERN_BYTES_IN_BUSD)
        return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
            "a topic pattern of %zu bytes exceeds the limit of %zu bytes", bytes,
            TOPIC_PATTERN_BYTES_IN_BUSD);
    if ((*code = pcre2_compile((PCRE2_SPTR)text, bytes, options, &error, &at, NULL)))
        return 0;

    PCRE2_UCHAR reason[REASON_BYTES];
    pcre2_get_error_message(error, reason, sizeof reason);
    return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
        "invalid topic pattern \"%.200s\": %s, at byte %zu", text, (const char *)reason, at);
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

    /* Allow one pass over a name. Only constructs that RE2 lacks, such as an assertion or a
     * recursion, need more, and so they fail. */
    pcre2_set_match_limit(pattern->limits, 1);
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
    size_t bytes = strlen(name);
    int rc = pcre2_dfa_match(pattern->code, (PCRE2_SPTR)name, bytes, 0, 0, pattern->match,
        pattern->limits, pattern->workspace, sizeof pattern->workspace / sizeof(int));
    if (rc >= 0) /* the longest match is the first */
        return pcre2_get_ovector_pointer(pattern->match)[1] == bytes;
    if (rc == PCRE2_ERROR_NOMATCH)
        return 0;

    if (rc == PCRE2_ERROR_DFA_WSSIZE)
        return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
            "the topic pattern has too many alternatives and repetitions for the name %s: "
            "simplify it",
            name);
    return err_set(BUS_ERR_INVALID_REGULAR_EXPRESSION,
        "a topic pattern must not have lookaround assertions, backreferences, atomic groups or "
        "recursion: use the syntax of RE2");
}
