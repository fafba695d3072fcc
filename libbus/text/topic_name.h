/* SPDX-License-Identifier: Apache-2.0
 * The names that a topic can have. Thread: any.
 */
#ifndef TEXT_TOPIC_NAME_H
#define TEXT_TOPIC_NAME_H

enum { TOPIC_NAME_BYTES_MAX = 249 }; /* excluding the NUL */

/** Validates a topic name; NULL is invalid. Returns 0 or INVALID_TOPIC_EXCEPTION. */
int topic_check_name(const char *name);

/**
 * Like topic_check_name(), but accepts any text that begins like a pattern. If the name has the
 * wildcards of other systems, the error explains patterns.
 */
int topic_check_name_or_pattern(const char *text);

#endif
