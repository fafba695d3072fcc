/* SPDX-License-Identifier: Apache-2.0
 * One run of the cluster simulator: its parameters, its clock and its random numbers.
 *
 * Each run has a process of its own with one thread, so the modules keep their state in static
 * variables. To keep a seed the same with every compiler, draw at most one random number in the
 * arguments of a call or in an initializer.
 */
#ifndef SIM_CLUSTER_RUN_H
#define SIM_CLUSTER_RUN_H

#include "sim/sim.h"

enum {
    NODES = 6,  /* the size of arrays that are indexed by node id, from 1 */
    TOPICS = 3, /* that clients write to; each has one partition */
};

/** Applications that a model adds to a run. */
struct sim_workload {
    void (*step)(void);
    const char *(*find_problem)(void); /* returns what they lack for a full recovery, or NULL */
};

struct sim_cluster {
    struct sim *sim;             /* NULL outside a run */
    const char *dir;             /* has all files of the run */
    int32_t size;                /* the number of hosts */
    int64_t step_ms;             /* the longest step */
    int64_t session_ms;          /* broker.session.timeout.ms */
    uint32_t write_percent;      /* the chance that a producer has a new record in a step */
    bool has_retention;          /* the topics delete old records */
    bool has_unreplicated_topic; /* the first one has a single replica, except when it moves */
    bool has_memory_topics;      /* all topics but __consumer_offsets have storage.type=memory */
    bool is_calm;                /* the faults have ended */
    bool spares_brokers;         /* for now, no new fault stops or disconnects a broker */
    bool has_local_clients;      /* a client runs on the host of the broker that it uses */
    /* The model "bad-host". */
    bool has_one_bad_host;
    int32_t bad_host;   /* its node id, once it is chosen; otherwise 0 */
    bool keeps_writing; /* the clients whose waits are timed write also when it is calm */
    /* The models with transactions. */
    const struct sim_workload *workload; /* NULL in the others */
    unsigned compacted_topics;           /* a bit for each topic; see sim_is_compacted() */
    bool keeps_records;                  /* no setting or fault may cost a committed record */
    bool is_mixed;                       /* the model "mixed": all workloads share the topics */
};

extern struct sim_cluster cluster;

#define SIM_MUST(...) sim_must(cluster.sim, __VA_ARGS__)
#define SIM_TRACE(...) sim_trace(cluster.sim, __VA_ARGS__)

/** Returns the monotonic time of all hosts, in milliseconds. */
static inline int64_t
sim_now(void)
{
    return cluster.sim->now_ms;
}

/** Returns a random number in [0, below). */
static inline uint32_t
random_below(uint32_t below)
{
    return sim_pick(cluster.sim, below);
}

/** Returns a random number in [low, high]. */
static inline int64_t
random_between(int64_t low, int64_t high)
{
    return sim_between(cluster.sim, low, high);
}

/** Returns true with a probability of `percent` in 100. */
static inline bool
random_chance(uint32_t percent)
{
    return sim_chance(cluster.sim, percent);
}

/** Returns the node id of a random host. */
static inline int32_t
random_node(void)
{
    return (int32_t)random_between(1, cluster.size);
}

/** Returns true if a fault that ends at `until_ms` is in effect. */
static inline bool
sim_fault_lasts(int64_t until_ms)
{
    return sim_now() < until_ms && !cluster.is_calm;
}

/** Returns true if a new fault may stop or disconnect a broker now. */
static inline bool
sim_may_strike(void)
{
    return !cluster.is_calm && !cluster.spares_brokers;
}

/** Returns retention.ms of the topics. With one bad host, records outlast a reboot of all hosts. */
static inline int64_t
sim_retention_ms(void)
{
    if (!cluster.has_retention)
        return -1;
    return cluster.has_one_bad_host ? 6000 : 2000;
}

/** Returns true if the cleaner compacts a topic, which may be TOPIC_OFFSETS. */
static inline bool
sim_is_compacted(int topic)
{
    return cluster.compacted_topics >> topic & 1;
}

/** Returns the name of a topic below TOPICS. */
static inline const char *
sim_topic_name(int topic)
{
    static const char *const names[TOPICS] = {"a", "b", "c"};
    return names[topic];
}

/**
 * Calls `run` in a child process, with cluster.sim and cluster.dir set, and then deletes that
 * directory. A child that crashes or never ends fails the seed.
 */
void sim_run_in_child(struct sim *sim, void (*run)(void));

#endif
