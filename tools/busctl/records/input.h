/* SPDX-License-Identifier: Apache-2.0
 * Splits the input from a file or pipe into records, without copying them.
 */
#ifndef BUSCTL_RECORDS_INPUT_H
#define BUSCTL_RECORDS_INPUT_H

#include "busctl/cli/record_limit.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct input {
    int fd;                     /* borrowed */
    const char *separator;      /* terminates a record; borrowed */
    size_t separator_size;      /* 0: the whole input is one record */
    struct record_limit *limit; /* borrowed; NULL: the caller limits a record */
    char *buffer;               /* owned */
    size_t capacity;            /* bytes */
    size_t used;                /* bytes read into the buffer */
    size_t at;                  /* start of the next record */
    size_t searched;            /* no separator starts before this position */
    int64_t consumed;           /* bytes returned as records, including separators */
    bool is_exhausted;          /* the last record has been returned */
    bool end;                   /* end of file was reached */
};

/** Statuses returned by input_next(). */
enum {
    INPUT_RECORD = 0,
    INPUT_MORE = 1, /* call input_fill(), which invalidates earlier records */
    INPUT_END = 2,
};

/** Starts reading from `fd`. Returns 0 or -BUS_ERR_NO_MEMORY. */
int input_init(struct input *input, int fd, const char *separator, size_t separator_size,
    struct record_limit *limit);

/** Frees the buffer. */
void input_fini(struct input *input);

/**
 * Finds the next record, excluding its separator. The record points into the buffer and is valid
 * until input_fill(). Data after the last separator is a record unless it is empty; without a
 * separator, it always is. Returns a status.
 */
int input_next(struct input *input, char **record, size_t *size);

/**
 * Reads more input. Returns 0 (also after EINTR), a read(2) error, -BUS_ERR_MESSAGE_TOO_LARGE for a
 * record that exceeds the limit, or -BUS_ERR_NO_MEMORY. Blocks: until input is available, and for
 * the update of a limit that is exceeded.
 */
int input_fill(struct input *input);

#endif
