/* SPDX-License-Identifier: Apache-2.0
 * Topic patterns: regular expressions that start with ^, as in librdkafka; see libbus(3).
 */
#ifndef TEXT_TOPIC_PATTERN_H
#define TEXT_TOPIC_PATTERN_H

#include <regex.h>
#include <stdbool.h>

/** Returns true if `text` is a pattern rather than the name of a topic. */
static inline bool
topic_is_pattern(const char *text)
{
    return text[0] == '^';
}

/**
 * Compiles a pattern, which the caller frees with regfree(). Returns 0, INVALID_ARGUMENT or
 * NO_MEMORY. Thread: any.
 */
int topic_pattern_compile(regex_t *pattern, const char *text);

#endif
