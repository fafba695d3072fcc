/* SPDX-License-Identifier: Apache-2.0
 * The session of a group member, on the group clock.
 *
 * The heartbeat of a live member may be waiting in its socket because busd or the whole machine
 * stalled. Two checks therefore precede the one that expires the session. If there was a stall, the
 * first one runs late and the group clock is adjusted. After the second one,
 * the event loop reads the sockets.
 */
#ifndef COORDINATOR_GROUP_SESSION_TIMER_H
#define COORDINATOR_GROUP_SESSION_TIMER_H

#include <stdbool.h>
#include <stdint.h>

enum {
    GROUP_PRECHECK_MS = 500, /* first expiry check, this long before the session ends */
    GROUP_READ_MS = 2,       /* second check; allows one loop iteration to read all sockets */
    GROUP_STALL_MS = 100, /* a tick this late means that busd stalled; the delay is not counted */
    GROUP_LONG_STALL_MS = 1000, /* after a stall this long, clients have to reconnect */
    GROUP_GRACE_MS = 1000,      /* extra time for clients after a long stall */
    SESSION_TIMER_LAST_CHECK = 2,
};

/** The monotonic clock, less the stalls of busd. Each task that expires sessions has its own. */
struct group_clock {
    int64_t stalled_ms; /* total stall time of busd, which does not count against clients */
    bool was_late;      /* the last tick was late; sockets have been read since */
};

/**
 * Returns the group clock in a tick that was due at `due_ms` on that clock, which may be INT64_MAX.
 *
 * Stops the group clock for the duration of a stall. If busd was paused or the machine suspended,
 * heartbeats are waiting in the sockets, and no member may expire before they are read. After a
 * long stall, clients also need time to reconnect. Consecutive short delays are not compensated,
 * because a busd that is merely slow reads its sockets between ticks.
 */
static inline int64_t
group_clock_tick(struct group_clock *clock, int64_t now_ms, int64_t due_ms)
{
    int64_t stall_ms = due_ms == INT64_MAX ? 0 : now_ms - clock->stalled_ms - due_ms;
    bool is_long = stall_ms >= GROUP_LONG_STALL_MS;
    if (is_long || (stall_ms > GROUP_STALL_MS && !clock->was_late))
        clock->stalled_ms += stall_ms + (is_long ? GROUP_GRACE_MS : GROUP_READ_MS);
    clock->was_late = stall_ms > GROUP_STALL_MS;
    return now_ms - clock->stalled_ms;
}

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

    /* Even if the second check runs late, the sockets must be read once before the last one. */
    if (++timer->checks == SESSION_TIMER_LAST_CHECK && timer->deadline_ms < time_ms + GROUP_READ_MS)
        timer->deadline_ms = time_ms + GROUP_READ_MS;
    return false;
}

#endif
