/* SPDX-License-Identifier: Apache-2.0
 * Password verification. It takes milliseconds, so it runs on the auth worker.
 *
 * Thread: event loop.
 */
#ifndef API_SECURITY_PASSWORD_CHECK_H
#define API_SECURITY_PASSWORD_CHECK_H

#include <stdbool.h>

struct api;
struct password_check;
struct sasl_password;
struct task;

/**
 * Starts verifying a password on the auth worker; `task` is woken when that is done. Takes
 * ownership of the credentials, also on failure. Returns 0 and the job in the last argument, or
 * QUEUE_FULL or NO_MEMORY.
 */
int password_check_start(struct api *api, struct task *task, struct sasl_password **password,
    struct password_check **check);

/** Returns true once the check has completed, with the result of sasl_verify_password() in `*rc`.
 */
bool password_check_is_done(const struct password_check *check, int *rc);

/** Returns the password being verified. Borrowed. */
const struct sasl_password *password_check_password(const struct password_check *check);

/** Releases the check, cancelling it if necessary, and clears the pointer. */
void password_check_end(struct password_check **check);

#endif
