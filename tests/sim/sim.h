/* SPDX-License-Identifier: Apache-2.0
 * The simulator runs busd's state machines, or whole brokers, against a fake clock, network and
 * disk. Each such simulation is a model. All randomness comes from one seed, so a seed reproduces
 * its history.
 */
#ifndef SIM_SIM_H
#define SIM_SIM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct sim {
    const char *model;
    uint64_t seed, random;
    int64_t steps;     /* steps with faults; recovery follows them */
    int64_t step;      /* the current step */
    int64_t now_ms;    /* monotonic clock */
    int32_t brokers;   /* of a cluster; 0 if the seed chooses */
    const char *fault; /* of a model that has named faults; NULL if the seed chooses */
    uint64_t digest;   /* see sim_digest() */
    bool failed;       /* an invariant was violated; the run stops */
    bool verbose;      /* sim_trace() prints */
};

struct sim_model {
    const char *name;
    const char *invariant; /* one sentence, for the output */
    int64_t steps;         /* per seed in make check */
    uint64_t seeds;        /* in make check */
    void (*run)(struct sim *sim);
    /* Returns the name of a fault, or NULL after the last. NULL if the model names no faults. */
    const char *(*fault_name)(size_t index);
};

extern const struct sim_model sim_groups;
extern const struct sim_model sim_producers;
extern const struct sim_model sim_share_partition;
extern const struct sim_model sim_cluster;
extern const struct sim_model sim_bad_host;
extern const struct sim_model sim_consumer_group;
extern const struct sim_model sim_group_offsets;
extern const struct sim_model sim_share_group;
extern const struct sim_model sim_take_page;
extern const struct sim_model sim_transaction;
extern const struct sim_model sim_transaction_bad_host;
extern const struct sim_model sim_transaction_race;
extern const struct sim_model sim_counter;
extern const struct sim_model sim_memory;
extern const struct sim_model sim_mixed;
extern const struct sim_model sim_lone_service;
extern const struct sim_model sim_private_reply;
extern const struct sim_model sim_solo;

/** Returns a random number in [0, below). */
uint32_t sim_pick(struct sim *sim, uint32_t below);

/** Returns a random number in [low, high]. */
int64_t sim_between(struct sim *sim, int64_t low, int64_t high);

/** Returns true with a probability of `percent` in 100. */
bool sim_chance(struct sim *sim, uint32_t percent);

/** Adds an event and its time to the digest, by which two runs of a seed are compared. */
void sim_digest(struct sim *sim, uint64_t event);

/**
 * Asserts an invariant. The message describes the violation and is printed with the seed, step and
 * time. Only the first failure of a seed is reported.
 */
void sim_must(struct sim *sim, bool holds, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Prints a trace line if --verbose is set. */
void sim_trace(const struct sim *sim, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
