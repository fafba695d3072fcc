/* SPDX-License-Identifier: Apache-2.0
 * Finds the answers in the output of a command of `work --lines` or `reply --lines`.
 *
 * An answer is a JSON object anywhere in a line. It has one of the fields "accept", "retry" and
 * "reject", and no others but "value", "reason" and "delay". The command may log to the same
 * output, also in JSON or without a newline, so all other text is no error.
 */
#ifndef BUSCTL_RECORDS_ANSWER_H
#define BUSCTL_RECORDS_ANSWER_H

#include "base/buf.h"

#include <stdbool.h>
#include <stddef.h>

enum { ANSWER_ID_BYTES = 48, ANSWER_REASON_BYTES = 512 }; /* including the NUL */

enum answer_kind {
    ANSWER_ACCEPT,
    ANSWER_RETRY,
    ANSWER_REJECT,
    ANSWER_INVALID, /* meant as an answer; `reason` says what is wrong with it */
};

struct answer {
    enum answer_kind kind;
    size_t start, end;                /* its place in the line, with the spaces after it */
    char id[ANSWER_ID_BYTES];         /* truncated; empty if it is not a string */
    char reason[ANSWER_REASON_BYTES]; /* UTF-8, truncated; empty if there is none */
    int delay_ms;                     /* 0 if there is none */
    struct buf value;                 /* owned; empty if there is none */
};

/**
 * Finds the first answer in the `size` bytes at `line`, which have no newline. If it returns true,
 * the caller must call answer_fini(), and may search on from `end`. The field "value" is ignored
 * unless `needs_value`. Thread: any.
 */
bool answer_find(const char *line, size_t size, bool needs_value, struct answer *answer);

/**
 * Finds an answer in another notation than one line of JSON, such as {'accept': ID} or retry=ID.
 * Returns true and sets `id` if the line has one. It may be mere log text. Thread: any.
 */
bool answer_find_lookalike(const char *line, size_t size, char id[ANSWER_ID_BYTES]);

/** Frees the value. */
void answer_fini(struct answer *answer);

#endif
