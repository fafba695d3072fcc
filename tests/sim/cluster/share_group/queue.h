/* SPDX-License-Identifier: Apache-2.0
 * Keeps what the responses imply about each record, and checks the rules of docs/design/queues.md:
 *
 * - Completeness: in the end, each record of the log was accepted since the last reset, or has a
 *   dead letter. Without a dead-letter topic, it may have been rejected or have reached the
 *   delivery limit.
 * - Finality: after a confirmed acceptance or rejection, only a deposed leader delivers the record
 *   again, and only until its lease ends. A confirmed record is durable.
 * - Exclusivity: within one load, a record has one holder, and only that one can acknowledge it.
 *   Its count rises by one with each delivery, up to the limit, and no delivery comes before a
 *   delay ends.
 * - Integrity: a worker gets the bytes that are at the offset, in the response or at the location
 *   that the response names.
 * - Flow control: the unfinished records do not exceed the limit, and none stays available while a
 *   worker waits.
 * - Cancellation: CancelJob never succeeds for a record that a worker holds. Its success is as
 *   final as a confirmed acceptance, unless the log may have lost records. Its rejection has no
 *   effect.
 * - Reset fencing: a session that opens after a reset gets no records from a load that precedes the
 *   reset.
 *
 * Finality and reset fencing do not apply once the faults may have cost __consumer_offsets
 * committed records, and dead letters may be missing once that is true of their topic. Completeness
 * applies also to a log that has lost records, and has others at their offsets. So does finality,
 * except for the earlier confirmations if the log has lost all the leader epochs that are stored
 * with the state (share/epochs.h).
 *
 * In the model "mixed", the groups read only committed transactions, and the rules leave out the
 * records that compaction may remove.
 *
 * Report each event in the step in which it takes effect at the broker.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_QUEUE_H
#define SIM_CLUSTER_SHARE_GROUP_QUEUE_H

#include "protocol/messages.h"
#include "protocol/share.h"
#include "sim/cluster/share_group/plan.h"

/** A share session. */
struct queue_session {
    int64_t id; /* 0 if it is closed; ids ascend */
    int group;
    int32_t node;
    int64_t served_by[JOB_TOPICS]; /* the last load that has given it records */
};

/** The acknowledgement of one record. */
struct queue_ack {
    int topic;
    int64_t offset;
    enum share_ack_type type;
    int32_t delay_ms;
    bool is_unseen;
    /* Set by queue_acknowledge(). */
    struct job *job; /* NULL unless it finishes or rejects a record */
    int32_t leader_epoch;
    int64_t id;
};

/** Call this before the brokers run. Their clock can advance within a step. */
void queue_begin_step(void);

/** Records that a leader has started to load a share-partition. */
void queue_load(int group, int topic, int32_t node, int32_t leader_epoch);

/** Records that a leader has sent a Store, and has therefore completed its load. */
void queue_store(int group, int topic, int32_t node);

/** Records that a load has found none of its stored leader epochs in the log. */
void queue_lose_epochs(int topic);

/** Starts `session`. */
void queue_open(struct queue_session *session, int group, int32_t node);

/** Ends `session`, if it is open, which releases its records. */
void queue_close(struct queue_session *session);

/** Checks and records the delivery of the record in `batch`, for the `count`th time. */
void queue_deliver(struct queue_session *session, int topic, struct bytes batch, int32_t count);

/** Checks and records an acknowledgement that the leader has applied. */
void queue_acknowledge(const struct queue_session *session, struct queue_ack *ack);

/** Records that a response has confirmed such an acknowledgement. */
void queue_confirm(const struct queue_session *session, const struct queue_ack *ack);

/** A CancelJob. */
struct queue_cancel {
    int group, topic;
    int32_t node;
    /* Set by queue_begin_cancel(). */
    int64_t offset, id;
};

/** Chooses an offset near the newest deliveries, and records that it may be cancelled from now. */
void queue_begin_cancel(struct queue_cancel *cancel);

/** Checks and records the response to that request. */
void queue_end_cancel(const struct queue_cancel *cancel, int16_t error);

/** Returns the offset of a record that the session could certainly acquire now, or -1. */
int64_t queue_find_available(const struct queue_session *session, int topic);

/** Records that the coordinator has begun to store a reset to `offset`, or 0 for a deletion. */
void queue_begin_reset(int group, int topic, int64_t offset);

/** Records that the last such reset has succeeded. */
void queue_end_reset(int group, int topic);

/** Checks and records a committed dead letter, with the value of its copy or a negative length. */
void queue_add_letter(int group, int topic, int64_t offset, struct bytes value);

/**
 * Describes a record that is not finished yet, or returns NULL. The text lasts until the next call.
 */
const char *queue_problem(void);

#endif
