/* SPDX-License-Identifier: Apache-2.0
 * The faults of a host's wall clock. checks/history.c checks that no record is deleted early.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/bad_host/promise.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/machine/host.h"

enum { CATCH_UP_MS = 15000 };

static void
set_wrong_clock(int32_t node)
{
    sim_host_set_wrong_clock(sim_host(node));
}

static void
keep_jumping(int32_t node)
{
    if (random_below(100) == 0)
        set_wrong_clock(node);
}

static void
reboot(int32_t node)
{
    sim_broker_crash(node, CRASH_POWER_LOSS, random_between(1, 500));
}

static void
boot_with_wrong_clock(int32_t node)
{
    reboot(node);
    set_wrong_clock(node);
}

/** The others lose power too, and come back later. */
static void
boot_first(int32_t node)
{
    for (int32_t other = 1; other <= cluster.size; other++)
        if (other != node)
            sim_broker_crash(other, CRASH_POWER_LOSS, random_between(1000, 5000));
    boot_with_wrong_clock(node);
}

static void
correct_clock(int32_t node)
{
    if (promise_elapsed_ms() >= CATCH_UP_MS)
        sim_history_check_deleted(CATCH_UP_MS);
    sim_host(node)->wall_error_ms = 0;
}

static void
correct_clock_by_reboot(int32_t node)
{
    correct_clock(node);
    reboot(node);
}

#define CLOCK_FAULT(id, ...)                                                                       \
    HOST_FAULT(id, .has_retention = true, .health_words = "clock", __VA_ARGS__)

CLOCK_FAULT(jumps, .name = "clock-jumps", .begin = set_wrong_clock, .step = keep_jumping,
    .end = correct_clock, .is_harmless = true)
CLOCK_FAULT(
    boot, .name = "clock-from-boot", .begin = boot_with_wrong_clock, .end = correct_clock_by_reboot)
CLOCK_FAULT(first, .name = "clock-boots-first", .begin = boot_first, .end = correct_clock)
