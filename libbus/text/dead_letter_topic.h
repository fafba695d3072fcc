/* SPDX-License-Identifier: Apache-2.0
 * The default name of a queue's dead-letter topic.
 */
#ifndef TEXT_DEAD_LETTER_TOPIC_H
#define TEXT_DEAD_LETTER_TOPIC_H

#include <stdio.h>
#include <string.h>

enum { DEAD_LETTER_TOPIC_BYTES = 250 };

/** Sets `name` to GROUP.dead, with '_' for each character that a topic's name cannot have. */
static inline void
dead_letter_topic_name(const char *group, char name[DEAD_LETTER_TOPIC_BYTES])
{
    const char *valid = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    snprintf(name, DEAD_LETTER_TOPIC_BYTES, "%.244s.dead", group);
    while (*(name += strspn(name, valid)))
        *name = '_';
}

#endif
