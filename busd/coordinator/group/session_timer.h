/* SPDX-License-Identifier: Apache-2.0
 * The session of a group member, on the group clock.
 *
 * The heartbeat of a live member may be waiting in its socket because busd or the whole machine
 * stalled. Two checks therefore precede the one that expires the session. If there was a stall, the
 * first one runs late and the group clock is adjusted (see group_table.c). After the second one,
 * the event loop reads the sockets.
 */
#ifndef COORDINATOR_GROUP_SESSION_TIMER_H
#define COORDINATOR_GROUP_SESSION_TIMER_H

#include <stdbool.h>
#include <stdint.h>

enum {
    GROUP_PRECHECK_MS = 500, /* first expiry check, this long before the session ends */
    GROUP_READ_MS = 2,       /* second check; allows one loop iteration to read all sockets */
    SESSION_TIMER_LAST_CHECK = 2,
};

struct session_timer {
    int64_t deadline_ms; /* end of the session; INT64_MAX if it has not begun */
    uint8_t checks;      /* since the last contact */
};

/** Makes the session expire `span_ms` after `time_ms`. */
static inline void
session_timer_start(struct session_timer *timer, int64_t time_ms, int64_t span_ms)
{
    timer->deadline_ms = time_ms + span_ms;
    timer->checks = span_ms < GROUP_PRECHECK_MS;
}

/** Returns the time of the next expiry check, or INT64_MAX. */
static inline int64_t
session_timer_next_ms(const struct session_timer *timer)
{
    static const int64_t lead_ms[] = {GROUP_PRECHECK_MS, GROUP_READ_MS, 0};
    return timer->deadline_ms == INT64_MAX ? INT64_MAX
                                           : timer->deadline_ms - lead_ms[timer->checks];
}

/** Performs the expiry check if it is due. Returns true if the session has expired. */
static inline bool
session_timer_check(struct session_timer *timer, int64_t time_ms)
{
    if (session_timer_next_ms(timer) > time_ms)
        return false;
    if (timer->checks == SESSION_TIMER_LAST_CHECK)
        return true;
    if (++timer->checks == SESSION_TIMER_LAST_CHECK && timer->deadline_ms < time_ms + GROUP_READ_MS)
        timer->deadline_ms = time_ms + GROUP_READ_MS;
    return false;
}

#endif
