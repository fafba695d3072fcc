/* SPDX-License-Identifier: Apache-2.0
 * The clock source that reads the clocks of the operating system.
 */
#include "runtime/clock_source.h"

#include "base/clock.h"

#include <stddef.h>
#include <sys/timex.h>

static int64_t
mono_ms(void *context)
{
    (void)context;
    return clock_mono_ms();
}

static int64_t
wall_ms(void *context)
{
    (void)context;
    return clock_wall_ms();
}

const struct clock_source clock_source_system = {mono_ms, wall_ms, NULL};

/*
 * This tests the maximum error and not STA_UNSYNC. Some NTP daemons leave that flag set, so that
 * the kernel does not write the hardware clock.
 */
bool
clock_source_is_synchronized(void)
{
    enum { UNKNOWN_ERROR_US = 16000000 }; /* at boot, and some hours after the last update */
    struct timex status = {0};
    return adjtimex(&status) >= 0 && status.maxerror < UNKNOWN_ERROR_US;
}
