/* SPDX-License-Identifier: Apache-2.0
 * Lays out the lines of a `top` screen for any window size. Does no drawing.
 */
#ifndef BUSCTL_TOP_FRAME_H
#define BUSCTL_TOP_FRAME_H

#include "busctl/top/rates.h"

#include <bus/cluster.h>

enum top_style {
    TOP_PLAIN,
    TOP_STRONG, /* emphasized */
    TOP_TITLE,  /* a table header */
    TOP_ALERT,
};

struct top_line {
    char *text; /* owned; UTF-8, at most as wide as the window */
    enum top_style style;
};

/** Which tables are shown. */
enum top_show { TOP_SHOW_ALL, TOP_SHOW_TOPICS, TOP_SHOW_GROUPS, TOP_SHOW_READERS, TOP_SHOW_COUNT };

/** Everything needed to lay out a frame. All pointers are borrowed. */
struct top_frame_input {
    const struct top_view *view;
    const struct top_reader *readers;
    size_t reader_count;
    const struct bus_health *health; /* NULL if unknown */
    const struct bus_status *status;
    const struct bus_cluster_state *cluster; /* NULL for a single broker */
    int64_t disk_bytes;                      /* free disk space; -1: unknown */
    int64_t time_ms;                         /* Unix time of the sample */
    const char *error;                       /* why the sample is stale; NULL if it is current */
    const char *help;                        /* the last line */
    enum top_sort sort;
    enum top_show show;
    size_t scroll; /* rows of the first table scrolled out of view */
    int width;
    int height;
};

struct top_frame {
    struct top_line *lines; /* owned */
    size_t count;           /* at most the height */
    size_t scroll;          /* the requested position, clamped to the table */
};

/** Lays out a frame. Returns false if memory runs out. Call top_frame_fini() even on failure. */
bool top_frame_init(struct top_frame *frame, const struct top_frame_input *input);

/** Frees the lines. */
void top_frame_fini(struct top_frame *frame);

#endif
