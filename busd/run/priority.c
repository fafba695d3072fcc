/* SPDX-License-Identifier: Apache-2.0 */
#include "run/priority.h"

#include "base/err.h"

#include <errno.h>
#include <sched.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { IOPRIO_WHO_PROCESS = 1, IOPRIO_IDLE = 3 << 13 }; /* ioprio_set(2) */

/* struct sched_attr of sched_setattr(2), which glibc has only since 2.41. */
struct scheduling {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t runtime_ns, deadline_ns, period_ns;
};

/* A thread with a shorter time slice may interrupt one with a longer. Older kernels say that the
 * slice is 0. */
static int
be_patient(void)
{
    struct scheduling own = {.size = sizeof own};
    if (syscall(SYS_sched_getattr, 0, &own, sizeof own, 0) < 0)
        return err_sys(errno, "ask for the time slice");
    if (own.policy != SCHED_OTHER || own.runtime_ns == 0)
        return 0;
    own.runtime_ns *= 3;
    return syscall(SYS_sched_setattr, 0, &own, 0) < 0 ? err_sys(errno, "set the time slice") : 0;
}

static int
be_idle(void)
{
    struct sched_param none = {0};
    if (sched_setscheduler(0, SCHED_IDLE, &none) < 0 ||
        syscall(SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_IDLE) < 0)
        return err_sys(errno, "lower the priority");
    return 0;
}

int
priority_lower(enum priority priority)
{
    if (priority == PRIORITY_NORMAL)
        return 0;
    return priority == PRIORITY_PATIENT ? be_patient() : be_idle();
}
