/* SPDX-License-Identifier: Apache-2.0
 * Networks from which clients have failed to log in: who guesses passwords has to wait. It is a
 * wait and no ban, since others may be behind the same address.
 *
 * Thread: the caller's. Nothing here blocks or allocates.
 */
#ifndef SECURITY_LOGIN_LIMITER_H
#define SECURITY_LOGIN_LIMITER_H

#include "quota/token_bucket.h"

enum {
    LOGIN_SOURCES_MAX = 1024, /* beyond that the one that has to wait least is forgotten */
    LOGIN_WAIT_MS_MAX = 5000,
    LOGIN_WINDOW_MS = 60000,
};

struct login_source {
    uint64_t network; /* an IPv4 address, or the half of an IPv6 one that a site is given */
    struct token_bucket failures;
};

/** Zeroed: nobody is suspect. */
struct login_limiter {
    struct login_source sources[LOGIN_SOURCES_MAX];
};

/** Counts a failure; `per_minute` > 0 are free. Returns as suspects_wait_ms(). */
int64_t login_limiter_record_failure(
    struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms);

/** For how many ms a client from there has to wait before its login is looked at: 0 to
 * SUSPECT_WAIT_MS_MAX. */
int64_t login_limiter_wait_ms(
    const struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms);

#endif
