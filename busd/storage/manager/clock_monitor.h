/* SPDX-License-Identifier: Apache-2.0
 * Detects jumps of the wall clock, so that retention and compaction do not treat them as age.
 *
 * The jumps are saved in <data>/clock, so that they survive a restart:
 *
 *     0                                       version
 *     boot <id in hex> <boot ms> <wall ms>    both clocks at one instant of that boot
 *     jump <before ms> <after ms>             one line for each jump, oldest first
 */
#ifndef STORAGE_MANAGER_CLOCK_MONITOR_H
#define STORAGE_MANAGER_CLOCK_MONITOR_H

#include "storage/cleaner/clock_jump.h"
#include "storage/log/data_dir.h"

#include <pthread.h>
#include <stdint.h>

struct settings;

enum { BOOT_ID_BYTES = 16 };

struct clock_monitor {
    pthread_mutex_t mutex; /* guards the fields below */
    struct clock_history history;
    bool is_unsaved; /* the first sample of this boot is not in the file yet */
    char *path;      /* owned */
    uint8_t boot_id[BOOT_ID_BYTES];
};

/** Loads the clock history. A corrupt file is logged and ignored. Returns 0 or an error. */
int clock_monitor_init(struct clock_monitor *monitor, const char *data_dir);

/** Frees the monitor's resources. Safe to call on a zeroed monitor. */
void clock_monitor_fini(struct clock_monitor *monitor);

/** Samples the clocks, and logs and saves any jump. Thread: any. Blocks: on disk I/O. */
void clock_monitor_poll(struct clock_monitor *monitor);

/** Returns a clock that compensates for the jumps seen by the monitor, which it borrows. */
struct age_clock clock_monitor_age_clock(struct clock_monitor *monitor);

/** Returns the retention and compaction settings from the broker settings. */
struct maintenance_config maintenance_config_from_settings(const struct settings *settings);

#endif
