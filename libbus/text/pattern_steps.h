/* SPDX-License-Identifier: Apache-2.0
 * The compiled form of a topic pattern: an array of steps, which a match follows from the first one
 * until it is past the last. topic_pattern.c writes them, and pattern_match.c runs them.
 */
#ifndef TEXT_PATTERN_STEPS_H
#define TEXT_PATTERN_STEPS_H

#include <stdint.h>

enum step_kind : uint8_t {
    STEP_CHARACTER, /* takes one character of `set` from the name */
    STEP_START,     /* continues only at the start of the name */
    STEP_END,       /* continues only at its end */
    STEP_JUMP,      /* continues `distance` steps from here */
    STEP_FORK,      /* continues both there and with the next step */
};

struct pattern_step {
    enum step_kind kind;
    int32_t distance; /* relative, so that a repetition can copy steps */
    uint8_t set[32];  /* a bit for each byte value; never that of NUL */
};

/** An entry of the working memory, which has one for each step and one for the end. */
struct pattern_search {
    uint32_t queue;   /* the entries form the list of steps to run at this position */
    uint32_t next;    /* likewise, for the next position */
    uint32_t reached; /* 1 + the last position at which this entry's step was queued */
};

#endif
