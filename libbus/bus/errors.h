/* SPDX-License-Identifier: Apache-2.0
 * libbus: error codes. Functions that can fail return 0 (or a count) on success and the negated
 * code on failure: `if (rc == -BUS_ERR_TOPIC_ALREADY_EXISTS)`.
 */
#ifndef BUS_ERRORS_H
#define BUS_ERRORS_H

#include <stdbool.h>

#ifdef __cplusplus
extern "C" {
#endif

/** The error codes, defined in errors.def. Codes below 1000 are Kafka's. */
enum bus_err {
#define BUS_DEF(number, name, retriable, text) BUS_ERR_##name = (number),
#include <bus/errors.def>
#undef BUS_DEF
};

/**
 * Returns the name of a code of either sign, such as "TOPIC_ALREADY_EXISTS", or "UNKNOWN" for an
 * undefined code. The result is static and never NULL. Thread: any. Blocks: no.
 */
const char *bus_err_name(int code);

/**
 * Returns a short description of a code of either sign. The result is static and never NULL.
 * Thread: any. Blocks: no.
 */
const char *bus_err_text(int code);

/**
 * Returns true if a call that failed with this code (of either sign) may succeed when it is retried
 * unchanged. For a request to a service, use bus_error_retriable(). Thread: any. Blocks: no.
 */
bool bus_err_retriable(int code);

/**
 * Like bus_err_retriable(), but returns false for a request to a service that may have run, because
 * a retry could run it twice. `message` is what bus_error() has returned for the failure.
 * Thread: any. Blocks: no.
 */
bool bus_error_retriable(int code, const char *message);

/**
 * Returns the error message of this thread's last failed call, or "" if no call has failed. The
 * message says what failed and, where possible, how to fix it. It is valid until this thread next
 * calls libbus. Thread: any; the message is thread-local. Blocks: no.
 */
const char *bus_error(void);

#ifdef __cplusplus
}
#endif
#endif
