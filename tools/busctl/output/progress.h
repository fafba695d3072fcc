/* SPDX-License-Identifier: Apache-2.0
 * A progress line on stderr for long operations. A zeroed struct progress shows nothing.
 */
#ifndef BUSCTL_OUTPUT_PROGRESS_H
#define BUSCTL_OUTPUT_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>

enum { PROGRESS_NOTE_BYTES = 128 };

struct progress {
    const char *what; /* "sent", "verified"; borrowed */
    int64_t total;    /* bytes, 0: unknown */
    int64_t started_ms;
    int64_t next_ms; /* monotonic time of the next update */
    bool on;         /* stderr is a terminal */
    bool shown;
    char note[PROGRESS_NOTE_BYTES]; /* appended to the line; initially "" */
};

/**
 * Returns true if stderr is a terminal whose current line may be overwritten now, because the user
 * is not typing into another program there. Call it before each update: a job can be moved to the
 * background at any time.
 */
bool progress_may_draw(void);

/** Starts tracking progress. The line appears only after one second. */
void progress_init(struct progress *progress, const char *what, int64_t total_bytes);

/** Returns true if progress_show() would write now, so that it is worth preparing a note. */
bool progress_due(struct progress *progress);

/**
 * Updates the line with the bytes and records done so far, if an update is due. Cheap otherwise.
 */
void progress_show(struct progress *progress, int64_t bytes, int64_t records);

/** Like progress_show(), with a bar in place of the records. `total` must be set. */
void progress_show_bar(struct progress *progress, int64_t bytes);

/** Like progress_show_bar(), for step `done` + 1 of `steps` of the work that `what` names. */
void progress_show_step(struct progress *progress, int64_t done, int64_t steps);

/** Erases the line, so that other output can follow. */
void progress_clear(struct progress *progress);

#endif
