/* SPDX-License-Identifier: Apache-2.0
 * The state of `top`, shared by its interactive and batch modes.
 */
#ifndef BUSCTL_TOP_TOP_H
#define BUSCTL_TOP_TOP_H

#include "busctl/cli/context.h"
#include "busctl/top/frame.h"
#include "busctl/top/sample.h"

struct top {
    /* Options. */
    double delay_s;
    int64_t count; /* frames; -1: no limit */
    bool batch;
    enum top_sort sort;
    bool has_sort; /* --sort was specified */
    bool reversed;

    struct bus *bus;           /* borrowed */
    struct top_sample *now;    /* owned; the last successful sample */
    struct top_sample *before; /* owned; the previous one, for rates */
    char error[256];           /* why the last sample failed; "" if it succeeded */

    /* Display state. */
    enum top_show show;
    size_t scroll;
};

/** Takes a new sample. Blocks: up to the request timeout. */
void top_update(struct top *top);

/**
 * Prints frames until the count is reached, a signal arrives or stdout is closed. Reports errors
 * and returns an exit code.
 */
int top_batch(struct ctl *ctl, struct top *top);

/** Runs the interactive display until the user quits. Reports errors and returns an exit code. */
int top_interact(struct ctl *ctl, struct top *top);

#endif
