/* SPDX-License-Identifier: Apache-2.0
 * Rate limit on failed logins per source network, to slow down password guessing. Logins are
 * delayed rather than banned, because legitimate clients may share the address.
 *
 * Thread: the caller's. No function blocks or allocates.
 */
#ifndef SECURITY_LOGIN_LIMITER_H
#define SECURITY_LOGIN_LIMITER_H

#include "base/trace.h"
#include "quota/token_bucket.h"

enum {
    LOGIN_SOURCES_MAX = 1024, /* when full, the source with the shortest delay is evicted */
    LOGIN_WAIT_MS_MAX = 5000,
    LOGIN_WINDOW_MS = 60000,
};

struct login_source {
    uint64_t network; /* an IPv4 address, or the first 64 bits of an IPv6 address */
    struct token_bucket failures;
};

/** A zeroed limiter has no recorded failures. */
struct login_limiter {
    struct login_source sources[LOGIN_SOURCES_MAX];
};

/**
 * Records a failed login. Up to `per_minute` (> 0) failures cause no delay. Returns the delay in
 * milliseconds, like login_limiter_wait_ms().
 */
int64_t login_limiter_record_failure(
    struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms);

/**
 * Returns how many milliseconds a login from `network` must be delayed, from 0 to
 * LOGIN_WAIT_MS_MAX.
 */
int64_t login_limiter_wait_ms(
    const struct login_limiter *limiter, uint64_t network, int64_t per_minute, int64_t now_ms);

#endif
