/* SPDX-License-Identifier: Apache-2.0
 * The clients. They choose brokers at random, so they also find those that only believe that they
 * lead. A new kind of client defines a struct sim_client, and is listed in cluster.c.
 */
#ifndef SIM_CLUSTER_CLIENTS_CLIENT_H
#define SIM_CLUSTER_CLIENTS_CLIENT_H

#include "base/buf.h"
#include "sim/cluster/checks/history.h"

/** A kind of client. Each topic has one of each kind, which starts once the topic exists. */
struct sim_client {
    void (*step)(int topic);
    /** Returns true once the client has completed work that it began after the faults had ended. */
    bool (*has_recovered)(int topic);
    const char *problem; /* if it never does */
};

extern const struct sim_client sim_idempotent_producer; /* Produce with acks=all, and retries */
extern const struct sim_client sim_acks_one_producer;   /* Produce with acks=1, without retries */
extern const struct sim_client sim_direct_writer;       /* appends in shared memory with acks=all */
extern const struct sim_client sim_consumer;            /* Fetch */
extern const struct sim_client sim_durable_consumer;    /* Fetch with read_durable */
extern const struct sim_client sim_group_member;        /* joins a group and commits offsets */
extern const struct sim_client sim_offset_reader;       /* OffsetFetch from any broker */

/** Two clients for each topic that increment one counter with AppendIf. */
extern const struct sim_workload sim_counter_workload;

/** The wait of a client for an acknowledgement, over all its attempts. */
struct sim_wait {
    int64_t since_ms; /* 0 if it does not wait */
    int32_t node;     /* of the last attempt; not positive if it has found no leader */
};

/** Returns the wait of the idempotent producer of a topic. */
struct sim_wait sim_producer_wait(int topic);

/** Returns the wait for the offset commit of a topic. Only a run with one bad host measures it. */
struct sim_wait sim_commit_wait(int topic);

/** How far sim_consumer has read. */
struct sim_position {
    int64_t offset;       /* of the next record */
    int32_t leader_epoch; /* of the record before it; -1 if the consumer has not read that */
};

/** Returns the position of a topic's sim_consumer. */
struct sim_position sim_consumer_position(int topic);

/** Builds a batch of one record with a random size. A `producer_id` of -1 means none. */
void sim_build_batch(
    struct buf *batch, struct sim_value value, int64_t producer_id, int32_t base_sequence);

/** Makes the consumer of a topic read it again from offset 0. */
void sim_consumer_rewind(int topic);

/** Makes the direct writer of a topic corrupt the next batch that it appends, and not kick busd. */
void sim_direct_writer_corrupt_next(int topic);

#endif
