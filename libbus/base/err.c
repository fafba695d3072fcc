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

int
err_set(enum bus_err code, const char *format, ...)
{
    MUST((int)code > 0);
    va_list args;
    va_start(args, format);
    vsnprintf(thread_message, sizeof thread_message, format, args);
    va_end(args);
    return -(int)code;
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
    va_list args;
    va_start(args, format);
    int used = vsnprintf(thread_message, sizeof thread_message, format, args);
    va_end(args);
    if (used >= 0 && used < ERR_TEXT_BYTES_MAX)
        snprintf(thread_message + used, sizeof thread_message - (size_t)used, ": %s%s",
            strerror(errnum), errno_hint(errnum));
    return -(int)err_from_errno(errnum);
}

int
err_prefix(int rc, const char *format, ...)
{
    if (rc >= 0)
        return rc;
    char cause[ERR_TEXT_BYTES_MAX];
    memcpy(cause, thread_message, sizeof cause);
    va_list args;
    va_start(args, format);
    int used = vsnprintf(thread_message, sizeof thread_message, format, args);
    va_end(args);
    if (used < 0 || used >= ERR_TEXT_BYTES_MAX)
        return rc;
    /* Do not repeat a prefix that a callee has already added. */
    bool has_prefix = strncmp(cause, thread_message, (size_t)used) == 0 &&
                      (cause[used] == ':' || cause[used] == ' ');
    if (has_prefix)
        memcpy(thread_message, cause, sizeof cause);
    else
        snprintf(thread_message + used, sizeof thread_message - (size_t)used, ": %.*s",
            ERR_TEXT_BYTES_MAX - used, cause);
    return rc;
}

int
err_hint(int rc, const char *format, ...)
{
    if (rc >= 0)
        return rc;
    char hint[ERR_TEXT_BYTES_MAX];
    va_list args;
    va_start(args, format);
    vsnprintf(hint, sizeof hint, format, args);
    va_end(args);
    int used = (int)strlen(thread_message);
    snprintf(thread_message + used, sizeof thread_message - (size_t)used, ": %.*s",
        ERR_TEXT_BYTES_MAX - used, hint);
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
