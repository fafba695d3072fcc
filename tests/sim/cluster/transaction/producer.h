/* SPDX-License-Identifier: Apache-2.0
 * A transactional producer, with one request at a time.
 */
#ifndef SIM_CLUSTER_TRANSACTION_PRODUCER_H
#define SIM_CLUSTER_TRANSACTION_PRODUCER_H

#include "sim/cluster/transaction/ledger.h"
#include "sim/cluster/transaction/link.h"

enum { TXN_RECORDS_MAX = 4, MEMBER_ID_BYTES = 24 };

enum sim_txn_protocol {
    PROTOCOL_V1,    /* KIP-98, with the new epoch of KIP-360 after a failure */
    PROTOCOL_V2,    /* KIP-890 */
    PROTOCOL_CHAIN, /* V2 with the private tags of libbus */
    PROTOCOLS
};

/** A transactional id. */
struct sim_txn_id {
    const char *name;
    bool is_steady;       /* it has one producer, which never times out, so no request may fail */
    int64_t fenced_until; /* the producers that were initialized before this step are fenced */
};

/** What a transaction does. */
struct sim_txn_plan {
    struct sim_record *records[TXN_RECORDS_MAX];
    int record_count; /* at least 1 */
    bool commits;
    struct sim_txn_offset {
        const char *group; /* NULL if it commits no offset */
        char member_id[MEMBER_ID_BYTES];
        int32_t member_epoch;
        int topic;
        int64_t offset;
        int32_t leader_epoch;
    } offset;
};

/** Stopped when zeroed. */
struct sim_producer {
    enum sim_producer_state {
        PRODUCER_STOPPED,
        PRODUCER_IDLE,
        PRODUCER_INITIALIZING,
        PRODUCER_ADDING_PARTITION,
        PRODUCER_PRODUCING,
        PRODUCER_ADDING_GROUP,
        PRODUCER_SENDING_OFFSET,
        PRODUCER_ENDING,
    } state;
    struct sim_txn_id *id;
    enum sim_txn_protocol protocol;
    int32_t timeout_ms;
    int64_t started_step, initialized_step;
    int64_t producer_id;
    int16_t epoch;
    int32_t sequences[TOPICS];
    struct link coordinator, group, leaders[TOPICS];
    /* The current or the last transaction. */
    struct sim_txn *txn;
    struct sim_txn_plan plan;
    int sent_count;
    unsigned added_topics;
    bool has_failed;    /* a request of it may still take effect */
    bool has_committed; /* according to the response */
};

/** Starts a producer that is stopped, with a random timeout. */
void sim_producer_start(
    struct sim_producer *p, struct sim_txn_id *id, enum sim_txn_protocol protocol);

/** Ends the process of a producer. */
void sim_producer_stop(struct sim_producer *p);

/** Begins a transaction of an idle producer. All records must belong to one new transaction. */
void sim_producer_begin(struct sim_producer *p, const struct sim_txn_plan *plan);

/** Sends or repeats the request of the producer's state, unless one is pending. */
void sim_producer_send(struct sim_producer *p);

/** Handles the response, if it has arrived. A producer that is fenced stops. */
void sim_producer_receive(struct sim_producer *p);

/** If the producer is sending a batch or an offset, makes it abort without the response. */
void sim_producer_give_up(struct sim_producer *p);

#endif
