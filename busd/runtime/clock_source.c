/* SPDX-License-Identifier: Apache-2.0
 * The clock source that reads the clocks of the operating system.
 */
#include "runtime/clock_source.h"

#include "base/clock.h"

#include <stddef.h>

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
