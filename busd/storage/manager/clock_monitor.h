/* SPDX-License-Identifier: Apache-2.0
 * Detects jumps of the wall clock, so that retention and compaction do not treat them as age.
 *
 * The jumps of the clock are kept in <data>/clock, so that a restart does not forget them:
 *
 *     0                                       version
 *     boot <id in hex> <boot ms> <wall ms>    the two clocks at one instant of that boot
 *     jump <before ms> <after ms>             the oldest first
 */
#ifndef STORAGE_MANAGER_CLOCK_MONITOR_H
#define STORAGE_MANAGER_CLOCK_MONITOR_H

#include "config/settings.h"
#include "storage/cleaner/clock_jump.h"
#include "storage/log/data_dir.h"

#include <pthread.h>
#include <stdint.h>

enum { BOOT_ID_BYTES = 16 };

struct clock_monitor {
    pthread_mutex_t mutex; /* guards all below */
    struct clock_history history;
    char *path; /* owned */
    uint8_t boot_id[BOOT_ID_BYTES];
};

/** Reads what is known of the clock. A damaged file is told and forgotten. 0 or a failure. */
int clock_monitor_init(struct clock_monitor *monitor, const char *data_dir);

/** Releases it. Also when zeroed. */
void clock_monitor_fini(struct clock_monitor *monitor);

/** Looks at the clocks; a jump is told in the trace and noted on disk. Thread: any. Blocks: disk.
 */
void clock_monitor_poll(struct clock_monitor *monitor);

/** Returns a clock that compensates for the jumps seen by the monitor, which it borrows. */
struct age_clock clock_monitor_age_clock(struct clock_monitor *monitor);

/** The settings of busd that the store goes by. */
struct maintenance_config maintenance_config_from_settings(const struct settings *settings);

#endif
