/* SPDX-License-Identifier: Apache-2.0
 * The simulated hosts. The code of busd runs on the current host, which supplies its clocks, random
 * bytes, boot id and shm directory in place of the kernel's.
 */
#ifndef SIM_CLUSTER_MACHINE_HOST_H
#define SIM_CLUSTER_MACHINE_HOST_H

#include "sim/cluster/run.h"

enum { HOST_PATH_BYTES = 96 };

struct sim_host {
    int32_t node;
    char dir[HOST_PATH_BYTES]; /* contains the directories "data" and "shm-<shm_losses>" */
    int32_t shm_losses;
    bool is_powered;
    int32_t boots;           /* rises with each loss of power */
    int64_t booted_ms;       /* when CLOCK_BOOTTIME was 0 */
    int64_t wall_error_ms;   /* how far its wall clock is ahead */
    int32_t client_epoch;    /* rises whenever all programs on the host end */
    int64_t paused_until_ms; /* no thread of busd runs, as after SIGSTOP */
    /* busd has been killed, but its code must still return and free its memory. Nothing that it
     * writes or sends meanwhile has an effect. */
    bool is_dying;
    int64_t job_delay_ms; /* until the faults end, a flush or other job takes effect that late */
    int64_t io_ms;        /* the time for which the running thread has waited for the disk */
};

/** Creates the hosts and their empty directories. */
void sim_hosts_init(void);

/** Returns the host of a node. */
struct sim_host *sim_host(int32_t node);

/** Returns the host on which the code of busd is running, or NULL. */
struct sim_host *sim_host_current(void);

/** Sets the result of sim_host_current(). */
void sim_host_set_current(struct sim_host *host);

/** Returns the wall clock of a host in milliseconds, or the true time if `host` is NULL. */
int64_t sim_host_wall_ms(const struct sim_host *host);

/** Sets the wall clock of a host to 1970, or makes it wrong by minutes to years either way. */
void sim_host_set_wrong_clock(struct sim_host *host);

/** Stores the id of the host's current boot. */
void sim_host_boot_id(const struct sim_host *host, uint8_t id[16]);

#endif
