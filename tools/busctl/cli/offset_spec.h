/* SPDX-License-Identifier: Apache-2.0
 * Offset specifications: a position in a partition, as written for `group reset --to` and `topic
 * delete-records --before`.
 */
#ifndef BUSCTL_CLI_OFFSET_SPEC_H
#define BUSCTL_CLI_OFFSET_SPEC_H

#include <stdbool.h>
#include <stdint.h>

enum offset_spec_kind {
    OFFSET_SPEC_BEGINNING,
    OFFSET_SPEC_END,
    OFFSET_SPEC_OFFSET, /* `value` is the offset */
    OFFSET_SPEC_TIME,   /* `value` is a Unix time in milliseconds */
    OFFSET_SPEC_SHIFT,  /* `value` is added to the committed offset */
};

struct offset_spec {
    enum offset_spec_kind kind;
    int64_t value;
};

/** Returns true if `word` must be followed by a value: offset, time or shift. */
bool offset_spec_needs_value(const char *word);

/**
 * Parses "beginning" or "earliest", "end" or "latest", "offset N", "time T", "shift ±N", or the
 * short forms N and @T. `next_word` is the value, or NULL if there is none or it follows a space
 * within `word`. Returns 0 or -BUS_ERR_INVALID_FORMAT.
 */
int offset_spec_parse(
    const char *word, const char *next_word, int64_t now_ms, struct offset_spec *spec);

/** The offsets needed to resolve a specification in one partition; -1 if absent. */
struct partition_offsets {
    int64_t committed;
    int64_t log_start, log_end;
    int64_t at_time; /* the first record at or after the requested time */
};

/** How a specification was resolved. */
enum offset_spec_status {
    OFFSET_SPEC_FOUND,
    OFFSET_SPEC_BEFORE_START, /* clamped to the log start */
    OFFSET_SPEC_PAST_END,     /* clamped to the log end */
    OFFSET_SPEC_NO_RECORD,    /* no record at or after the time: the log end */
    OFFSET_SPEC_NO_COMMIT,    /* no committed offset to shift */
};

/**
 * Resolves `spec` in one partition. *offset lies between the log start and the log end, except for
 * OFFSET_SPEC_NO_COMMIT, where it is -1.
 */
enum offset_spec_status offset_spec_resolve(
    const struct offset_spec *spec, const struct partition_offsets *offsets, int64_t *offset);

#endif
