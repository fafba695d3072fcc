/* SPDX-License-Identifier: Apache-2.0
 * Formatting of topic ids.
 */
#ifndef BASE_TOPIC_ID_H
#define BASE_TOPIC_ID_H

#include <stdint.h>
#include <stdio.h>

enum { TOPIC_ID_BYTES = 37 };

/** Formats a 16-byte id as "01234567-89ab-cdef-0123-456789abcdef". Returns `text`. */
static inline const char *
topic_id_text(const uint8_t *id, char text[TOPIC_ID_BYTES])
{
    char *at = text;
    for (int i = 0; i < 16; i++) {
        if (i == 4 || i == 6 || i == 8 || i == 10)
            *at++ = '-';
        snprintf(at, 3, "%02x", id[i]);
        at += 2;
    }
    return text;
}

#endif
