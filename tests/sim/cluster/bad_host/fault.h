/* SPDX-License-Identifier: Apache-2.0
 * The faults of the model "bad-host". Each run has one of them, on one host. A fault is a
 * HOST_FAULT() in any file of this directory.
 */
#ifndef SIM_CLUSTER_BAD_HOST_FAULT_H
#define SIM_CLUSTER_BAD_HOST_FAULT_H

#include "sim/cluster/run.h"

/** Longer than any run. A state that lasts this long ends with the fault; see sim_fault_lasts(). */
enum { WHOLE_FAULT_MS = 86400000 };

/** Only the name is required. The functions get the node id of the bad host. */
struct host_fault {
    const char *name; /* for --fault; without spaces */
    /* Called while the cluster is healthy, with records written both before and after the call. */
    void (*prepare)(int32_t node);
    void (*begin)(int32_t node);
    void (*step)(int32_t node); /* called before each step while the fault lasts */
    void (*end)(int32_t node);
    /* After 20 s, some healthy broker must report a problem whose message has these words, and
     * names the bad host as "ID (HOST)" or "broker ID". NULL if there may be nothing to report. */
    const char *health_words;
    /* NULL if the broker must return by itself. Otherwise, if it does not, busd must have exited
     * with a message that has this command, which run_command() then simulates. */
    const char *command;
    void (*run_command)(int32_t node);
    int64_t min_duration_ms; /* for a fault that needs more than 20 s to show */
    int64_t slow_restart_ms; /* clients may wait this much longer if all hosts restart */
    bool has_retention;      /* the topics delete old records */
    bool strikes_while_down; /* busd does not run during begin(), and starts afterwards */
    bool strikes_leader;     /* the host leads bad_host_topic() when prepare() is called */
    bool exceeds_promise;    /* clients may wait for as long as it lasts; no host restarts */
    bool is_harmless;        /* unless all hosts restart, no leader may change */
};

/** Defines a fault. `id` is an identifier that is unique in its file. */
#define HOST_FAULT(id, ...)                                                                        \
    static void __attribute__((constructor)) add_fault_##id(void)                                  \
    {                                                                                              \
        static const struct host_fault fault = {__VA_ARGS__};                                      \
        bad_host_add_fault(&fault);                                                                \
    }

/** Adds a fault to the table; see HOST_FAULT(). */
void bad_host_add_fault(const struct host_fault *fault);

/** Returns the name of a fault, or NULL after the last. */
const char *bad_host_fault_name(size_t index);

/** Runs a seed, with `workload` unless that is NULL. Consecutive seeds take the faults in turn. */
void bad_host_run(struct sim *sim, const struct sim_workload *workload);

/** Returns a topic, below TOPICS, of which the bad host has a replica. */
int bad_host_topic(void);

/** A run_command() for `cluster invite --replace`: empties the disk, and lets the host join. */
void bad_host_replace(int32_t node);

#endif
