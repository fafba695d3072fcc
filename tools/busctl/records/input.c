/* SPDX-License-Identifier: Apache-2.0
 * The input buffer of `produce`.
 */
#include "busctl/records/input.h"

#include "base/err.h"
#include "base/math.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { FIRST_BYTES = 1 << 20 };

int
input_init(struct input *input, int fd, const char *separator, size_t separator_size,
    struct record_limit *limit)
{
    *input = (struct input){.fd = fd,
        .separator = separator,
        .separator_size = separator_size,
        .limit = limit,
        .buffer = malloc(FIRST_BYTES),
        .capacity = FIRST_BYTES};
    return input->buffer ? 0 : err_no_memory();
}

void
input_fini(struct input *input)
{
    free(input->buffer);
    input->buffer = NULL;
}

static char *
find_separator(const struct input *input)
{
    const char *from = input->buffer + input->searched;
    size_t left = input->used - input->searched;
    if (input->separator_size == 1)
        return memchr(from, input->separator[0], left);
    return memmem(from, left, input->separator, input->separator_size);
}

/*
 * Continues input_next() when the buffer has no further separator. At the end of the file, the
 * remaining bytes are the last record.
 */
static int
last_record(struct input *input, char **record, size_t *size)
{
    if (!input->end)
        return INPUT_MORE;
    if (input->is_exhausted || (input->at == input->used && input->separator_size > 0))
        return INPUT_END;

    input->is_exhausted = true;
    *record = input->buffer + input->at;
    *size = input->used - input->at;
    input->consumed += (int64_t)*size;
    input->at = input->searched = input->used;
    return INPUT_RECORD;
}

int
input_next(struct input *input, char **record, size_t *size)
{
    if (input->separator_size == 0)
        return last_record(input, record, size);

    char *found = find_separator(input);
    if (!found) {
        /* The last bytes may be the start of a separator. */
        if (input->used - input->searched >= input->separator_size)
            input->searched = input->used - (input->separator_size - 1);
        return last_record(input, record, size);
    }

    *record = input->buffer + input->at;
    *size = (size_t)(found - *record);
    input->consumed += (int64_t)(*size + input->separator_size);
    input->at += *size + input->separator_size;
    input->searched = input->at;
    return INPUT_RECORD;
}

/** Returns 0, or MESSAGE_TOO_LARGE if the incomplete record can never be sent. */
static int
check_limit(const struct input *input)
{
    struct record_limit *limit = input->limit;
    if (input->used > limit->bytes)
        record_limit_update(limit);
    if (input->used <= limit->bytes)
        return 0;

    return err_set(BUS_ERR_MESSAGE_TOO_LARGE,
        "the record has more than %zu bytes, and is too large for topic %s: %s, or raise %s",
        limit->bytes, limit->topic,
        input->separator_size > 0 ? "check the record delimiter" : "split it", limit->setting);
}

/**
 * Moves the incomplete record to the start of the buffer, and doubles the buffer if it is still
 * half full. The buffer grows only a little past the limit.
 */
static int
ensure_capacity(struct input *input)
{
    if (input->at > 0)
        memmove(input->buffer, input->buffer + input->at, input->used - input->at);
    input->used -= input->at;
    input->searched -= input->at;
    input->at = 0;

    if (input->used < input->capacity / 2)
        return 0;

    size_t capacity = 2 * input->capacity;
    if (input->limit) {
        int rc = check_limit(input);
        if (rc < 0)
            return rc;
        capacity = min_size(capacity, input->limit->bytes + FIRST_BYTES);
    }

    char *buffer = realloc(input->buffer, capacity);
    if (!buffer)
        return err_no_memory();
    input->buffer = buffer;
    input->capacity = capacity;
    return 0;
}

int
input_fill(struct input *input)
{
    int rc = ensure_capacity(input);
    if (rc < 0)
        return rc;

    ssize_t got = read(input->fd, input->buffer + input->used, input->capacity - input->used);
    if (got < 0 && errno == EAGAIN) { /* another process has made the input non-blocking */
        poll(&(struct pollfd){.fd = input->fd, .events = POLLIN}, 1, -1);
        return 0;
    }
    if (got < 0)
        return errno == EINTR ? 0 : err_sys(errno, "read");

    input->used += (size_t)got;
    input->end = got == 0;
    return 0;
}
