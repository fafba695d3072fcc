/* SPDX-License-Identifier: Apache-2.0
 * A read_committed consumer. It applies the list of aborted transactions in a Fetch response as
 * Kafka's clients do, and checks isolation.
 */
#ifndef SIM_CLUSTER_TRANSACTION_READER_H
#define SIM_CLUSTER_TRANSACTION_READER_H

#include "sim/cluster/transaction/ledger.h"
#include "sim/cluster/transaction/link.h"

/** The owner sets link.topic and `stage`. */
struct sim_reader {
    struct link link;
    int stage; /* whose records it collects, or STAGE_NONE */
    int64_t position;
    /* What it has collected. The owner takes the records, and resets the count. */
    struct sim_record *inputs[INPUTS_MAX];
    int input_count;
    int64_t input_end;   /* the offset after the last of them */
    int32_t input_epoch; /* its leader epoch */
};

/** Handles a response, or sends the next request. */
void sim_reader_step(struct sim_reader *reader);

/** Closes the connection, discards the collected records, and sets the position. */
void sim_reader_seek(struct sim_reader *reader, int64_t offset);

#endif
