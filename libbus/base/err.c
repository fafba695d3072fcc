/* SPDX-License-Identifier: Apache-2.0
 * The table of error codes and the thread-local error message.
 */
#include "base/err.h"

#include "base/check.h"

#include <errno.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

/*
 * A message is first composed in a separate buffer, because an argument may be the previous
 * message. The extra byte lets store_error_text() see whether the limit falls inside a character.
 */
enum { DRAFT_BYTES = ERR_TEXT_BYTES_MAX + 1 };

static _Thread_local char thread_message[ERR_TEXT_BYTES_MAX];

struct error_def {
    int code;
    bool retriable;
    const char *name;
    const char *text;
};

static const struct error_def error_defs[] = {
#define BUS_DEF(number, name, retriable, text) {(number), (retriable) != 0, #name, (text)},
#include <bus/errors.def>
#undef BUS_DEF
};

static const struct error_def *
find_error_def(int code)
{
    int number = code < 0 ? -code : code;
    for (size_t i = 0; i < sizeof error_defs / sizeof error_defs[0]; i++)
        if (error_defs[i].code == number)
            return &error_defs[i];
    return NULL;
}

const char *
bus_err_name(int code)
{
    const struct error_def *def = find_error_def(code);
    return def ? def->name : "UNKNOWN";
}

const char *
bus_err_text(int code)
{
    const struct error_def *def = find_error_def(code);
    return def ? def->text : "unknown error";
}

bool
bus_err_retriable(int code)
{
    const struct error_def *def = find_error_def(code);
    return def && def->retriable;
}

const char *
bus_error(void)
{
    return thread_message;
}

const char *
err_text(void)
{
    return thread_message;
}

/* Sets the message to `text`. If that is too long, truncates it between two UTF-8 characters. */
static void
store_error_text(const char *text)
{
    size_t length = strnlen(text, sizeof thread_message - 1);
    while (length > 0 && ((unsigned char)text[length] & 0xc0) == 0x80)
        length--;
    memcpy(thread_message, text, length);
    thread_message[length] = '\0';
}

int
err_set(enum bus_err code, const char *format, ...)
{
    MUST((int)code > 0);
    char text[DRAFT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    store_error_text(text);
    return -(int)code;
}

int
err_restore(int rc, const char *text)
{
    return rc < 0 ? err_set((enum bus_err)(-rc), "%s", text) : rc;
}

enum bus_err
err_from_errno(int errnum)
{
    switch (errnum) {
    case ENOMEM:
        return BUS_ERR_NO_MEMORY;
    case EACCES:
    case EPERM:
        return BUS_ERR_PERMISSION;
    case ENOSPC:
    case EDQUOT:
        return BUS_ERR_DISK_FULL;
    case EMFILE:
    case ENFILE:
        return BUS_ERR_LIMIT_REACHED;
    case ETIMEDOUT:
        return BUS_ERR_TIMED_OUT;
    case EIO:
        return BUS_ERR_KAFKA_STORAGE_ERROR;
    default:
        return BUS_ERR_SYSTEM;
    }
}

/* Returns a hint for `errnum`, or "" if there is no generally applicable one. */
static const char *
errno_hint(int errnum)
{
    switch (err_from_errno(errnum)) {
    case BUS_ERR_DISK_FULL:
        return ": free some disk space";
    case BUS_ERR_LIMIT_REACHED:
        return ": raise ulimit -n, or LimitNOFILE for the service";
    default:
        return "";
    }
}

int
err_sys(int errnum, const char *format, ...)
{
    char text[DRAFT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    return err_set(err_from_errno(errnum), "%s: %s%s", text, strerror(errnum), errno_hint(errnum));
}

/* Returns the length of the first part of a message. Parts are separated by ": ". */
static size_t
part_length(const char *text)
{
    const char *end = strstr(text, ": ");
    return end ? (size_t)(end - text) : strlen(text);
}

static const char *
next_part(const char *text)
{
    text += part_length(text);
    return *text ? text + 2 : text;
}

/* Returns true if the first part of `part` is also a part of `text`. */
static bool
has_part(const char *text, const char *part)
{
    size_t length = part_length(part);
    for (; *text; text = next_part(text))
        if (part_length(text) == length && memcmp(text, part, length) == 0)
            return true;
    return false;
}

/* Sets the message to `head`, followed by the parts of `tail` that `head` does not have. */
static void
store_joined(const char *head, const char *tail)
{
    char text[DRAFT_BYTES];
    int used = snprintf(text, sizeof text, "%s", head);
    for (; *tail && used >= 0 && used < DRAFT_BYTES; tail = next_part(tail))
        if (!has_part(head, tail))
            used += snprintf(
                text + used, sizeof text - (size_t)used, ": %.*s", (int)part_length(tail), tail);
    store_error_text(text);
}

int
err_prefix(int rc, const char *format, ...)
{
    if (rc >= 0)
        return rc;

    char prefix[DRAFT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(prefix, sizeof prefix, format, args);
    va_end(args);

    /* "topic a is full" does not need the prefix "topic a". */
    size_t length = strlen(prefix);
    if (strncmp(thread_message, prefix, length) != 0 || thread_message[length] != ' ')
        store_joined(prefix, thread_message);
    return rc;
}

int
err_hint(int rc, const char *format, ...)
{
    if (rc >= 0)
        return rc;

    char hint[DRAFT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(hint, sizeof hint, format, args);
    va_end(args);

    store_joined(thread_message, hint);
    return rc;
}

int
err_no_memory(void)
{
    return err_set(BUS_ERR_NO_MEMORY, "out of memory");
}

int16_t
err_to_wire(int rc)
{
    int code = rc < 0 ? -rc : rc;
    return code == BUS_ERR_UNKNOWN_SERVER_ERROR ? -1 : (int16_t)code;
}

int
err_from_wire(int16_t wire)
{
    return wire < 0 ? -BUS_ERR_UNKNOWN_SERVER_ERROR : -(int)wire;
}

void
err_save(char *to, size_t bytes)
{
    snprintf(to, bytes, "%s", err_text());
}
