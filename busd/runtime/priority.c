/* SPDX-License-Identifier: Apache-2.0
 * Thread priorities, set with sched_setattr(2) and ioprio_set(2).
 */
#include "runtime/priority.h"

#include "base/err.h"

#include <errno.h>
#include <sched.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { IOPRIO_WHO_PROCESS = 1, IOPRIO_LOWEST_BEST_EFFORT = 2 << 13 | 7 }; /* ioprio_set(2) */
enum { NICE_MAX = 19, NICE_STEP = 5 };

/* struct sched_attr of sched_setattr(2); glibc declares it only since 2.41. */
struct scheduling {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t runtime_ns, deadline_ns, period_ns;
};

/*
 * Avoid SCHED_IDLE: the kernel treats a CPU that runs such a thread as idle and places waking
 * threads on it, even while the thread is in a system call or the hypervisor has descheduled the
 * virtual CPU.
 */
static void
set_low_priority(struct scheduling *attr)
{
    if (attr->policy != SCHED_IDLE)
        attr->policy = SCHED_BATCH;
    attr->nice = attr->nice + NICE_STEP < NICE_MAX ? attr->nice + NICE_STEP : NICE_MAX;
    attr->priority = 0;
}

int
priority_lower(enum priority priority)
{
    struct scheduling attr = {.size = sizeof attr};
    if (priority == PRIORITY_NORMAL)
        return 0;

    if (syscall(SYS_sched_getattr, 0, &attr, sizeof attr, 0) < 0)
        return err_sys(errno, "cannot read the thread priority");

    set_low_priority(&attr);
    if (syscall(SYS_sched_setattr, 0, &attr, 0) < 0 ||
        syscall(SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_LOWEST_BEST_EFFORT) < 0)
        return err_sys(errno, "cannot lower the thread priority");
    return 0;
}
