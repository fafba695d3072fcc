/* SPDX-License-Identifier: Apache-2.0
 * Bounds the work of regcomp(), which has no limit of its own: a pattern of 30 characters can take
 * gigabytes. The parser of a pattern reports each element here, and stops if a limit is exceeded.
 *
 * glibc writes out each counted repetition, and also x+ as xx*. Its memory then grows with the
 * square of the operators. Its time doubles with each part that can match the empty string in two
 * ways, such as (a?)* or (a?|b?). And each anchor copies the operators that can follow it.
 *
 * Only operators that can be reached from one another without a character raise each other's cost.
 * The "tail" of an outermost alternative, after its first required character, is thus independent
 * of all others. A short one is not counted, so that a list such as ^a$|^b.*|... can be long.
 *
 * Thread: any. No function blocks.
 */
#ifndef TEXT_PATTERN_COST_H
#define TEXT_PATTERN_COST_H

#include <stdbool.h>
#include <stdint.h>

/* libbus(3) and the messages state these. */
enum {
    PATTERN_CHARACTERS_MAX = 100000,
    PATTERN_OPERATORS_MAX = 2000,
    PATTERN_AMBIGUITIES_MAX = 10,
    PATTERN_ANCHORS_MAX = 6,
    PATTERN_FREE_OPERATORS = 10, /* in the tail of each outermost alternative */
};

/* Those that may be open at once: also the whole pattern, and the one that exceeds the limit. */
enum { PATTERN_GROUPS_MAX = PATTERN_OPERATORS_MAX + 2 };

/** What a pattern contains once its repetitions are written out. */
struct pattern_counts {
    int64_t characters;  /* a set counts as one */
    int64_t operators;   /* groups, alternatives, anchors and repetitions */
    int64_t ambiguities; /* parts that can match the empty string in two ways */
    int64_t anchors;     /* that one match can pass: alternatives do not add up */
};

/** An open group, or the whole pattern. A part "can be empty" if it matches the empty string. */
struct pattern_group {
    struct pattern_counts before; /* the counts at its opening parenthesis */
    int64_t max_anchors;          /* the highest count at the end of an alternative */
    int64_t paths;                /* 2 to the power of the ambiguities, for all alternatives */
    int64_t shared_ambiguities;   /* the count with which the next alternative begins */
    bool has_empty_alternative;   /* among those that have ended */
    bool can_start_be_empty;      /* the current alternative, without its last element */
    bool can_last_be_empty;
};

struct pattern_cost {
    struct pattern_counts total, before_last; /* with and without the last element */
    struct pattern_group *group;              /* the innermost one */
    const struct pattern_group *outermost;
    int64_t operators_before_tail; /* of the current outermost alternative, if it has a tail */
};

/** Begins a pattern. `groups` has room for PATTERN_GROUPS_MAX items. */
void pattern_cost_init(struct pattern_cost *cost, struct pattern_group *groups);

/** Adds the element that begins with `c` and is no repetition. A ) must have its (. */
void pattern_cost_add(struct pattern_cost *cost, char c);

/** Applies the repetition at the start of `text` to the last element. */
void pattern_cost_repeat(struct pattern_cost *cost, const char *text);

/** Returns NULL, or the limit that is exceeded, as a static string. Call it after each element. */
const char *pattern_cost_check(const struct pattern_cost *cost);

#endif
