/* SPDX-License-Identifier: Apache-2.0
 * The faults in which a disk hangs, fills or fails, and those that all hosts share.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/machine/disk.h"

static void
set_fault(int32_t node, enum sim_disk_fault fault)
{
    sim_disk_set_fault(sim_host(node), fault, sim_now() + WHOLE_FAULT_MS);
}

/* The consensus thread continues, so only the heartbeats can show the fault. */
static void
hang_segments(int32_t node)
{
    set_fault(node, DISK_HANGS_SEGMENTS);
}

static void
hang_disk(int32_t node)
{
    set_fault(node, DISK_HANGS_SEGMENTS);
    set_fault(node, DISK_HANGS);
}

/* A write to a frozen file system blocks the event loop too. */
static void
freeze(int32_t node)
{
    hang_disk(node);
    sim_broker_stall(node, sim_now() + WHOLE_FAULT_MS);
}

static void
fill_disk(int32_t node)
{
    set_fault(node, DISK_FULL);
}

static void
fill_disk_and_metadata(int32_t node)
{
    set_fault(node, DISK_FULL);
    set_fault(node, DISK_FULL_COMMITS);
}

static void
fill_shm(int32_t node)
{
    set_fault(node, DISK_FULL_SHM);
}

static void
fail_disk(int32_t node)
{
    set_fault(node, DISK_FAILS_FLUSHES);
    if (random_chance(50))
        set_fault(node, DISK_FAILS_COMMITS);
}

/* A log whose flush has failed is offline until busd restarts, and health says so. */
static void
restart_busd(int32_t node)
{
    sim_broker_crash(node, CRASH_KILL, 0);
}

static const char hangs[] = "disk that does not respond";

HOST_FAULT(segments, .name = "flushes-hang", .begin = hang_segments, .health_words = hangs)
HOST_FAULT(hang, .name = "disk-hangs", .begin = hang_disk, .health_words = hangs)
HOST_FAULT(freeze, .name = "disk-frozen", .step = freeze, .health_words = hangs)
HOST_FAULT(full, .name = "disk-full", .begin = fill_disk, .health_words = "full disk")
HOST_FAULT(shm, .name = "shm-full", .begin = fill_shm, .health_words = "no shared memory")
/* With the next two, busd may be unable to start, and is then reported as down. */
HOST_FAULT(metadata, .name = "metadata-full", .begin = fill_disk_and_metadata, .health_words = "")
HOST_FAULT(fail, .name = "disk-fails", .begin = fail_disk, .end = restart_busd, .health_words = "")

/* ---- all hosts ------------------------------------------------------------------------------- */

enum { SHARED_MS = 8500 }; /* long enough to depose a broker, and too short to shrink an ISR */

static void
share_fault(enum sim_disk_fault fault, int64_t ms)
{
    for (int32_t node = 1; node <= cluster.size; node++)
        sim_disk_set_fault(sim_host(node), fault, sim_now() + ms + random_between(0, 1000));
}

static void
slow_all(int32_t node)
{
    (void)node;
    share_fault(DISK_TAKES_300_MS, WHOLE_FAULT_MS);
}

static void
hang_all(int32_t node)
{
    (void)node;
    share_fault(DISK_HANGS_SEGMENTS, SHARED_MS);
}

static void
fill_all(int32_t node)
{
    (void)node;
    share_fault(DISK_FULL, SHARED_MS);
}

/* The promise is about one host. After a power loss, each broker registers, reports its logs and
 * changes ISRs, and each of those metadata records waits for the slow disks of a majority. */
HOST_FAULT(slow_all, .name = "all-disks-slow", .begin = slow_all, .is_harmless = true,
    .slow_restart_ms = 10000, .min_duration_ms = 26000)
HOST_FAULT(hang_all, .name = "all-flushes-hang", .begin = hang_all, .is_harmless = true)
HOST_FAULT(fill_all, .name = "all-disks-full", .begin = fill_all, .is_harmless = true)
