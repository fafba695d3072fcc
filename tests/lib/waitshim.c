/* SPDX-License-Identifier: Apache-2.0
 * waitshim.so: makes timed waits follow the clocks that faultshim.so moves. The kernel does not
 * know these clocks, so it would wait for as much longer as they are ahead.
 */
#include <errno.h>
#include <pthread.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
    NS_PER_S = 1000000000,
    POLL_NS = 50000000,      /* after which a thread notices a jump */
    WALL_S_MIN = 1000000000, /* a condition variable does not reveal its clock */
};

static int64_t
ns_of(const struct timespec *time)
{
    return time->tv_sec < INT64_MAX / NS_PER_S ? time->tv_sec * NS_PER_S + time->tv_nsec
                                               : INT64_MAX;
}

int
pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex, const struct timespec *until)
{
    struct timespec now;
    clock_gettime(until->tv_sec < WALL_S_MIN ? CLOCK_MONOTONIC : CLOCK_REALTIME, &now);
    int64_t left_ns = ns_of(until) - ns_of(&now);

    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    int64_t end_ns = ns_of(&now);
    if (left_ns > 0)
        end_ns += left_ns < POLL_NS ? left_ns : POLL_NS;

    const struct timespec end = {end_ns / NS_PER_S, end_ns % NS_PER_S};
    int rc = pthread_cond_clockwait(cond, mutex, CLOCK_MONOTONIC, &end);
    return rc == ETIMEDOUT && left_ns > POLL_NS ? 0 : rc; /* a spurious wake-up */
}
