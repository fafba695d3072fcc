/* SPDX-License-Identifier: Apache-2.0
 * The cost of compiling a pattern; see pattern_cost.h.
 */
#include "text/pattern_cost.h"

#include "base/math.h"

#include <stdlib.h>

static void
open_group(struct pattern_cost *cost, struct pattern_group *group)
{
    *group = (struct pattern_group){.before = cost->total,
        .shared_ambiguities = cost->total.ambiguities,
        .can_start_be_empty = true,
        .can_last_be_empty = true};
    cost->group = group;
}

void
pattern_cost_init(struct pattern_cost *cost, struct pattern_group *groups)
{
    *cost = (struct pattern_cost){.outermost = groups};
    open_group(cost, groups);
}

static void
end_alternative(struct pattern_cost *cost)
{
    struct pattern_group *group = cost->group;
    bool can_be_empty = group->can_start_be_empty && group->can_last_be_empty;

    if (group == cost->outermost && !group->can_start_be_empty)
        cost->total.operators -=
            min_i64(cost->total.operators - cost->operators_before_tail, PATTERN_FREE_OPERATORS);

    cost->total.operators++;
    cost->total.ambiguities += can_be_empty && group->has_empty_alternative;
    group->has_empty_alternative |= can_be_empty;
    group->can_start_be_empty = group->can_last_be_empty = true;

    group->max_anchors = max_i64(group->max_anchors, cost->total.anchors);
    cost->total.anchors = group->before.anchors;

    /* An alternative that needs a character adds to the work for the others, but does not
     * multiply it. */
    if (cost->total.ambiguities > group->shared_ambiguities)
        group->paths += INT64_C(1) << cost->total.ambiguities;
    if (can_be_empty)
        group->shared_ambiguities = cost->total.ambiguities;
    cost->total.ambiguities = group->shared_ambiguities;
}

void
pattern_cost_add(struct pattern_cost *cost, char c)
{
    struct pattern_group *group = cost->group;
    if (c == '|' || c == ')') {
        end_alternative(cost);
        if (c == ')') {
            cost->total.anchors = group->max_anchors;
            while (INT64_C(1) << cost->total.ambiguities < group->paths)
                cost->total.ambiguities++;
            cost->before_last = group->before;
            cost->group--;
            cost->group->can_last_be_empty = group->has_empty_alternative;
        }
        return;
    }

    bool is_in_head = group == cost->outermost && group->can_start_be_empty;
    if (is_in_head)
        cost->operators_before_tail = cost->total.operators;

    /* The first anchor is free too, because a list has one for each of its patterns. */
    bool is_anchor = c == '^' || c == '$';
    bool is_free = c == '^' && is_in_head && cost->total.anchors == 0;
    cost->before_last = cost->total;
    group->can_start_be_empty &= group->can_last_be_empty;
    group->can_last_be_empty = is_anchor;
    cost->total.anchors += is_anchor;

    if (c == '(')
        open_group(cost, group + 1);
    if (c == '(' || is_anchor)
        cost->total.operators += !is_free;
    else
        cost->total.characters++;
}

static void
multiply(int64_t *total, int64_t before_last, int64_t copies)
{
    *total += (*total - before_last) * (copies - 1);
}

void
pattern_cost_repeat(struct pattern_cost *cost, const char *text)
{
    /* The counts are capped, so that no product overflows before it is checked. */
    int64_t min = *text == '+', copies = min + 1;
    if (*text == '{') {
        char *end;
        copies = min = min_i64(strtoll(text + 1, &end, 10), PATTERN_CHARACTERS_MAX);
        if (*end == ',')
            copies = max_i64(min + 1, min_i64(strtoll(end + 1, NULL, 10), PATTERN_CHARACTERS_MAX));
    }

    struct pattern_counts *total = &cost->total;
    total->operators++;
    total->ambiguities += cost->group->can_last_be_empty;
    cost->group->can_last_be_empty |= min == 0;

    /* Even the element before {0} is compiled once. */
    copies = max_i64(copies, 1);
    multiply(&total->characters, cost->before_last.characters, copies);
    multiply(&total->operators, cost->before_last.operators, copies);
    multiply(&total->ambiguities, cost->before_last.ambiguities, copies);
    multiply(&total->anchors, cost->before_last.anchors, copies);
}

const char *
pattern_cost_check(const struct pattern_cost *cost)
{
    if (cost->total.characters > PATTERN_CHARACTERS_MAX ||
        cost->total.operators > PATTERN_OPERATORS_MAX)
        return "with its repetitions written out, it exceeds 2,000 operators or 100,000 "
               "characters: use * or + for a count, or use several patterns";
    if (cost->total.ambiguities > PATTERN_AMBIGUITIES_MAX ||
        cost->group->paths > 1 << PATTERN_AMBIGUITIES_MAX)
        return "more than 10 parts can match nothing in two ways, like (a?)*: simplify them";
    if (cost->total.anchors > PATTERN_ANCHORS_MAX)
        return "one alternative has more than 6 of ^ and $: remove those in its middle";
    return NULL;
}
