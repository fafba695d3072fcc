/* SPDX-License-Identifier: Apache-2.0
 * The comparison of a password, which takes milliseconds, on a thread that holds up nobody.
 *
 * Thread: the loop.
 */
#ifndef API_SECURITY_PASSWORD_CHECK_H
#define API_SECURITY_PASSWORD_CHECK_H

#include "security/sasl.h"

struct api_request;
struct password_check;

/**
 * Has a password compared by the clerk. Takes it, also on failure.
 * Gives `*login`. 0, QUEUE_FULL or NO_MEMORY. The request is woken when it is done.
 */
int password_check_start(
    struct api_request *r, struct sasl_password **password, struct password_check **check);

/** Whether it is done; `*rc` is then the outcome of sasl_compare(). */
bool password_check_is_done(const struct password_check *check, int *rc);

/** The password; borrowed. */
const struct sasl_password *password_check_password(const struct password_check *check);

/** Forgets it, done or not. Nulls the pointer. */
void password_check_end(struct password_check **check);

#endif
