/* SPDX-License-Identifier: Apache-2.0
 * Error reporting: a negative code for the program and a one-line message for the user.
 *
 * On success, a function returns 0 or a positive status that its caller must handle. On failure, it
 * sets the thread-local message and returns a negative code. Each caller may prepend context:
 *
 *     return err_prefix(rc, "topic %s", name);      ->  "topic a: open x.log: No such file …"
 */
#ifndef BASE_ERR_H
#define BASE_ERR_H

#include <bus/errors.h>
#include <stddef.h>
#include <stdint.h>

enum { ERR_TEXT_BYTES_MAX = 512 }; /* including the NUL; longer messages are truncated */

/** Sets the message and returns -code, which must not be 0. An argument may be err_text(). */
int err_set(enum bus_err code, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * Sets the message and returns the negated code that corresponds to `errnum`. Appends strerror()
 * and, for a full disk or exhausted file descriptors, a hint.
 */
int err_sys(int errnum, const char *format, ...) __attribute__((format(printf, 2, 3)));

/**
 * If rc < 0, prepends "prefix: " to the message. A part between colons that is in both appears only
 * once, so callers need not know what their callees add. Returns rc.
 */
int err_prefix(int rc, const char *format, ...) __attribute__((format(printf, 2, 3)));

/** If rc < 0, appends ": hint" to the message, likewise without repeating a part. Returns rc. */
int err_hint(int rc, const char *format, ...) __attribute__((format(printf, 2, 3)));

/** Reports a failed allocation and returns -BUS_ERR_NO_MEMORY. */
int err_no_memory(void);

/** Returns this thread's error message, which is never NULL. */
const char *err_text(void);

/** Copies this thread's text to `to`, truncated to `bytes`, so that it survives later failures. */
void err_save(char *to, size_t bytes);

/**
 * Raises an error again that was saved earlier, or on another thread: if rc < 0, sets the message
 * to `text`. Returns rc.
 */
int err_restore(int rc, const char *text);

/** Returns the positive error code that corresponds to `errnum`. */
enum bus_err err_from_errno(int errnum);

/** Converts a code of either sign to its wire form, in which UNKNOWN_SERVER_ERROR is -1. */
int16_t err_to_wire(int rc);

/** Converts an error code from the wire to a negative code, or to 0 for success. */
int err_from_wire(int16_t wire);

/** An error that waits to be returned to the application. */
struct saved_error {
    int rc; /* 0: none */
    char text[ERR_TEXT_BYTES_MAX];
};

/** Saves a negative `rc` with its text, unless an earlier error is there. Returns `rc`. */
static inline int
saved_error_set(struct saved_error *error, int rc)
{
    if (rc < 0 && error->rc == 0) {
        error->rc = rc;
        err_save(error->text, sizeof error->text);
    }
    return rc;
}

/** Returns and clears the saved error, or returns 0. */
static inline int
saved_error_take(struct saved_error *error)
{
    int rc = error->rc;
    error->rc = 0;
    return err_restore(rc, error->text);
}

#endif
