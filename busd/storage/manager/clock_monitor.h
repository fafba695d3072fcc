/* SPDX-License-Identifier: Apache-2.0
 * The age clock of a data directory. It starts at the wall-clock time, and then advances with
 * CLOCK_BOOTTIME, which cannot be set. After a reboot it continues where it was last saved. The
 * time in between is added only if the synchronized wall clocks of the cluster agree on it, so the
 * age clock may be slow, but is never fast. It is saved in <data>/clock; see shmbus-format(7).
 */
#ifndef STORAGE_MANAGER_CLOCK_MONITOR_H
#define STORAGE_MANAGER_CLOCK_MONITOR_H

#include "storage/log/data_dir.h"

#include <pthread.h>
#include <stdint.h>

struct settings;
struct wall_range;

enum { BOOT_ID_BYTES = 16 };

enum clock_phase {
    CLOCK_AWAITS_WALL, /* the time since the last boot may still be added */
    CLOCK_AWAITS_SAVE, /* that is decided, but a later boot could still decide otherwise */
    CLOCK_RUNNING,
};

/** "Boot time" is CLOCK_BOOTTIME. All times are in milliseconds. */
struct clock_monitor {
    pthread_mutex_t mutex; /* guards changes of the next two; never held during I/O */
    enum clock_phase phase;
    int64_t offset_ms; /* the age clock minus the boot time */

    uint32_t id; /* random; tells the times of this clock from those of another */
    /* The wall clock is at most this far ahead of the age clock; INT64_MIN if that is unknown. */
    int64_t lag_ms, saved_lag_ms;
    int64_t uptime_offset_ms;   /* age_time.uptime_ms minus the monotonic clock */
    int64_t started_ms;         /* boot time, like the next two */
    int64_t saved_ms;           /* of the last attempt to save, or -1 */
    _Atomic int64_t written_ms; /* of the last clock_monitor_record_write() */
    int64_t wait_until_ms;      /* boot time at which CLOCK_AWAITS_WALL ends */
    bool has_saved;
    char *path; /* owned */
    uint8_t boot_id[BOOT_ID_BYTES];
};

/**
 * Loads the clock. If its file is missing or corrupt, a new clock starts, for which all records are
 * new. Returns 0 or an error.
 */
int clock_monitor_init(struct clock_monitor *monitor, const char *data_dir);

/** Saves the clock if it was in use, and frees it. Safe to call on a zeroed monitor. Blocks. */
void clock_monitor_fini(struct clock_monitor *monitor);

/**
 * Passes on the wall-clock time of the cluster, or NULL while that is unknown, and saves the clock
 * if that is due. Call it about once per second. Thread: one at a time. Blocks: on disk I/O.
 */
void clock_monitor_poll(struct clock_monitor *monitor, const struct wall_range *wall);

/** Records that a log has changed. An idle broker saves its clock ever more rarely. Thread: any. */
void clock_monitor_record_write(struct clock_monitor *monitor);

/** Returns the interface to the clock, which borrows the monitor. */
struct age_clock clock_monitor_age_clock(struct clock_monitor *monitor);

/** Returns the retention and compaction settings from the broker settings. */
struct maintenance_config maintenance_config_from_settings(const struct settings *settings);

#endif
