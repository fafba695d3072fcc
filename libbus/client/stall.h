/* SPDX-License-Identifier: Apache-2.0
 * Stalls: failures that libbus retries without a limit, and that no call returns.
 *
 * Such a failure normally ends with the restart or the fail-over that causes it, and deserves no
 * message. But if it lasts, the application sees only that nothing arrives. So each of these retry
 * loops has a struct stall, which logs one warning after STALL_LOG_MS, and one line at the end.
 *
 * Thread: one at a time for each stall. Blocks: while the log callback runs.
 */
#ifndef CLIENT_STALL_H
#define CLIENT_STALL_H

#include "client/bus.h"

enum { STALL_LOG_MS = 10000 }; /* much longer than a fail-over */

/** Zeroed while the attempts succeed. */
struct stall {
    int64_t since_ns; /* the first of the consecutive failures */
    bool is_logged;
};

/**
 * Records the result of an attempt. If `rc` is negative, this thread's error text must be the
 * cause, and is preserved. The format describes the attempt, so that it can follow "cannot".
 * Failures while busd is disconnected do not count, because the connection logs that.
 */
void stall_record(struct stall *stall, struct bus *bus, int rc, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/** Returns true if the last attempt has failed. */
static inline bool
stall_is_active(const struct stall *stall)
{
    return stall->since_ns != 0;
}

#endif
