/* SPDX-License-Identifier: Apache-2.0
 * A place in a partition as people name it: where `group reset` moves offsets to, and
 * `topic delete-records` the start.
 */
#ifndef BUSCTL_CLI_OFFSET_SPEC_H
#define BUSCTL_CLI_OFFSET_SPEC_H

#include <stdbool.h>
#include <stdint.h>

enum offset_spec_kind {
    OFFSET_SPEC_BEGINNING,
    OFFSET_SPEC_END,
    OFFSET_SPEC_OFFSET, /* `value` is the offset */
    OFFSET_SPEC_TIME,   /* `value` is milliseconds since 1970 */
    OFFSET_SPEC_SHIFT,  /* `value` is added to what is committed */
};

struct offset_spec {
    enum offset_spec_kind kind;
    int64_t value;
};

/** Whether the word is one that a second one must follow: offset, time, shift. */
bool offset_spec_needs_value(const char *word);

/**
 * Reads beginning, end, offset N, time T, shift ±N, or short N and @T. `more` is the second word;
 * NULL: there is none, or it stands behind a blank in the first. Returns 0 or
 * -BUS_ERR_INVALID_FORMAT.
 */
int offset_spec_parse(
    const char *word, const char *next_word, int64_t now_ms, struct offset_spec *spec);

/** What is known of a partition that is to be moved; -1 where there is nothing. */
struct partition_offsets {
    int64_t committed;
    int64_t log_start, log_end;
    int64_t at_time; /* the first record at or after the time asked for */
};

/** What came of it. */
enum offset_spec_status {
    OFFSET_SPEC_FOUND,
    OFFSET_SPEC_BEFORE_START, /* was before the log start, and is that now */
    OFFSET_SPEC_PAST_END,     /* was past the end, and is that now */
    OFFSET_SPEC_NO_RECORD,    /* no record is that young: the end */
    OFFSET_SPEC_NO_COMMIT,    /* nothing is committed that could be shifted */
};

/** The offset that the target stands for in a partition, always one of the log. */
enum offset_spec_status offset_spec_resolve(
    const struct offset_spec *spec, const struct partition_offsets *offsets, int64_t *offset);

#endif
