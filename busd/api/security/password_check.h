/* SPDX-License-Identifier: Apache-2.0
 * The comparison of a password, which takes milliseconds, on a thread that holds up nobody.
 *
 * Thread: the loop.
 */
#ifndef API_SECURITY_PASSWORD_CHECK_H
#define API_SECURITY_PASSWORD_CHECK_H

#include "security/sasl.h"

struct api_request;
struct login;

/**
 * Has a password compared by the clerk. Takes it, also on failure.
 * Gives `*login`. 0, QUEUE_FULL or NO_MEMORY. The request is woken when it is done.
 */
int login_start(struct api_request *r, struct sasl_password **password, struct login **login);

/** Whether it is done; `*rc` is then the outcome of sasl_compare(). */
bool login_is_done(const struct login *login, int *rc);

/** The password; borrowed. */
const struct sasl_password *login_password(const struct login *login);

/** Forgets it, done or not. Nulls the pointer. */
void login_end(struct login **login);

#endif
