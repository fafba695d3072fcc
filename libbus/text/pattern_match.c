/* SPDX-License-Identifier: Apache-2.0
 * Matches a name against a compiled pattern. All paths through the steps advance together, one
 * character at a time, so that no step runs twice at one position and nothing is tried again.
 */
#include "text/pattern_steps.h"
#include "text/topic_pattern.h"

struct position {
    struct pattern_search *search;
    uint32_t index;  /* in the name */
    uint32_t queued; /* the steps to run here */
    uint32_t passed; /* the steps to run at the next position */
};

static void
enqueue(struct position *at, uint32_t step)
{
    if (at->search[step].reached == at->index + 1)
        return;
    at->search[step].reached = at->index + 1;
    at->search[at->queued++].queue = step;
}

static void
run_step(struct position *at, const struct pattern_step *step, uint32_t number, unsigned char c)
{
    switch (step->kind) {
    case STEP_CHARACTER:
        if (step->set[c / 8] & 1 << c % 8)
            at->search[at->passed++].next = number + 1;
        break;
    case STEP_START:
        if (at->index == 0)
            enqueue(at, number + 1);
        break;
    case STEP_END:
        if (c == '\0')
            enqueue(at, number + 1);
        break;
    case STEP_FORK:
        enqueue(at, number + 1);
        [[fallthrough]];
    case STEP_JUMP:
        enqueue(at, (uint32_t)((int32_t)number + step->distance));
        break;
    }
}

bool
topic_pattern_matches(const struct topic_pattern *pattern, const char *name)
{
    struct position at = {.search = pattern->search};
    for (size_t i = 0; i <= pattern->count; i++)
        at.search[i].reached = 0;
    enqueue(&at, 0);

    /* No step takes the NUL, so the queue is empty after the end of the name. */
    while (at.queued > 0) {
        for (uint32_t i = 0; i < at.queued; i++) {
            uint32_t number = at.search[i].queue;
            if (number == pattern->count)
                return true;
            run_step(&at, &pattern->steps[number], number, (unsigned char)name[at.index]);
        }

        uint32_t passed = at.passed;
        at = (struct position){.search = at.search, .index = at.index + 1};
        for (uint32_t i = 0; i < passed; i++)
            enqueue(&at, at.search[i].next);
    }
    return false;
}
