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
    SUSPECTS_MAX = 1024, /* beyond that the one that has to wait least is forgotten */
    SUSPECT_WAIT_MS_MAX = 5000,
    SUSPECT_WINDOW_MS = 60000,
};

struct suspect {
    uint64_t network; /* an IPv4 address, or the half of an IPv6 one that a site is given */
    struct bucket failures;
};

/** Zeroed: nobody is suspect. */
struct suspects {
    struct suspect rows[SUSPECTS_MAX];
};

/** Counts a failure; `per_minute` > 0 are free. Returns as suspects_wait_ms(). */
int64_t suspects_note(
    struct suspects *suspects, uint64_t network, int64_t per_minute, int64_t now_ms);

/** For how many ms a client from there has to wait before its login is looked at: 0 to
 * SUSPECT_WAIT_MS_MAX. */
int64_t suspects_wait_ms(
    const struct suspects *suspects, uint64_t network, int64_t per_minute, int64_t now_ms);

#endif
