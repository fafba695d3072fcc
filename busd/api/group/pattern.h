/* SPDX-License-Identifier: Apache-2.0
 * The patterns of subscriptions. Kafka uses RE2/J, whose syntax PCRE2 includes. A pattern is
 * untrusted, so its size and the work for each name are limited. Thread: one at a time.
 */
#ifndef API_GROUP_PATTERN_H
#define API_GROUP_PATTERN_H

struct pattern;

/** Compiles `text` into `*pattern`. Returns 0, INVALID_REGULAR_EXPRESSION or NO_MEMORY. */
int pattern_new(const char *text, struct pattern **pattern);

/** Frees `*pattern`, which may be NULL, and sets it to NULL. */
void pattern_free(struct pattern **pattern);

/**
 * Returns 1 if the pattern matches the whole name, 0 if not, or INVALID_REGULAR_EXPRESSION if that
 * takes too much work to find out.
 */
int pattern_match(struct pattern *pattern, const char *name);

#endif
