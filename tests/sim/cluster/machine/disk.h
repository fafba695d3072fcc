/* SPDX-License-Identifier: Apache-2.0
 * The disks of the hosts. Their files are real, but this module knows what has been flushed, makes
 * flushes slow or fail, and returns the files to an earlier state.
 */
#ifndef SIM_CLUSTER_MACHINE_DISK_H
#define SIM_CLUSTER_MACHINE_DISK_H

#include "sim/cluster/machine/host.h"

/** The faults of a disk. They concern the flushes of busd and its LMDB transactions. */
enum sim_disk_fault {
    DISK_SLOW,
    DISK_FAILS_COMMITS, /* LMDB reports an error, whether or not the transaction took effect */
    DISK_FAILS_FLUSHES,
    DISK_CRASHES, /* sim_disk_capture() is called just before or after one of them */
    DISK_TAKES_300_MS,
    /* The thread waits until the fault ends. The flush has its effect at once, since a thread
     * cannot be suspended, but the later work of that thread has none. */
    DISK_HANGS_SEGMENTS, /* only fdatasync(); the flushers do not even start a job */
    DISK_HANGS,
    DISK_FULL,         /* segments cannot grow */
    DISK_FULL_COMMITS, /* LMDB has no room either */
    DISK_FULL_SHM,
    DISK_FAULTS
};

/** Gives a disk a fault until `until_ms`; 0 ends it. */
void sim_disk_set_fault(struct sim_host *host, enum sim_disk_fault fault, int64_t until_ms);

/** Returns true if a disk reports errors. */
bool sim_disk_is_failing(const struct sim_host *host);

/** Returns true if a flush of a segment would hang. */
bool sim_disk_hangs(const struct sim_host *host);

/** Records the state of a host's files and sets host->is_dying, unless that is set already. */
void sim_disk_capture(struct sim_host *host);

/**
 * Returns the files to the captured state, and clears host->is_dying. The mappings and the locks of
 * clients stay valid.
 */
void sim_disk_restore(struct sim_host *host);

/**
 * Works like sim_disk_restore(), but loses the shared memory, and some or all of the changes to
 * files and directories that were not flushed.
 */
void sim_disk_restore_after_power_loss(struct sim_host *host);

/** Deletes the shared memory of a host on which busd is not running. */
void sim_disk_remove_shm(struct sim_host *host);

/** Makes a change that a fault has made to a file or a directory survive a power loss. */
void sim_disk_make_durable(const char *path);

/** Makes a copy of a host's data directory, as the snapshot of a virtual machine does. */
void sim_disk_copy(const struct sim_host *host);

/** Replaces a part of the data directory, or with "" all of it, by that copy. busd must be down. */
void sim_disk_roll_back(const struct sim_host *host, const char *part);

/** Empties a disk that busd is not using. */
void sim_disk_wipe(struct sim_host *host);

/**
 * Truncates the newest segment of a topic on a disk that busd is not using, and deletes the
 * shared memory. Returns false, and changes nothing, if it has no records.
 */
bool sim_disk_lose_tail(struct sim_host *host, const char *topic);

/** Flips a bit of an open file, both in the page cache and on the disk. */
void sim_disk_flip_bit(int fd, int64_t position, int bit);

/** Deletes a directory with all its contents, if it exists. */
void sim_remove_tree(const char *path);

#endif
