/* SPDX-License-Identifier: Apache-2.0
 * Reads the log of every replica after each step, takes the clients' word for what they were told,
 * and checks these rules:
 *
 * - Log matching: a leader epoch and an offset name one record, on every replica and for ever.
 * - Durability: a committed record is on every replica that a clean election can choose.
 * - Visibility: consumers see only what is below the high watermark, which does not fall.
 *
 * It also checks that retention deletes no committed record early, and in the end deletes all.
 *
 * A partition survives the failure of fewer replicas at a time than min.insync.replicas. Once the
 * faults have exceeded that, or if it allows unclean elections, its records may be lost. One bad
 * host never excuses a loss.
 *
 * One combination of faults is beyond the promise that no batch is stored twice:
 *
 * 1. A leader fails, and its successor tells a direct writer that a batch is lost.
 * 2. Before any later record is committed, each in-sync or eligible replica restarts without its
 *    shared memory. No log then shows the successor's epoch, and the old leader's may win again.
 * 3. The writer outlives both faults, and sends the batch again.
 *
 * Only that batch is excused, and only at the offset of its first append.
 */
#ifndef SIM_CLUSTER_CHECKS_HISTORY_H
#define SIM_CLUSTER_CHECKS_HISTORY_H

#include "base/buf.h"
#include "sim/cluster/run.h"

/** The index of __consumer_offsets, which is checked like the other topics. */
enum { TOPIC_OFFSETS = TOPICS };

/** The producers of a topic. Each numbers its batches, and appends each of them at most once. */
enum sim_writer {
    WRITER_IDEMPOTENT,
    WRITER_ACKS_ONE,
    WRITER_DIRECT,
    WRITER_COUNTER_1,
    WRITER_COUNTER_2,
    WRITERS
};

/** The writer of transactional batches and markers, whose order transaction/ checks. */
enum { WRITER_TRANSACTIONAL = -1 };

/** The end of the value of a record. Each batch has one record. */
struct sim_value {
    int32_t writer, sequence;
    int32_t created_ms; /* by sim_now(), unlike the timestamp of the record */
};

/** Returns that part of a producer's batch of `n` bytes. */
struct sim_value sim_batch_value(const uint8_t *batch, size_t n);

/** Starts to follow the metadata. */
void sim_history_init(void);

/** Reads what has changed in the logs of the running brokers, and checks it. */
void sim_history_step(void);

/**
 * Reads one replica at once, after a client has flushed it. By the next step, a crash may have set
 * its durable offset back to the checkpoint, and the flush would remain unknown.
 */
void sim_history_note_flush(int topic, int32_t node);

/** Checks and records that a batch was acknowledged at `offset` with acks=all. */
void sim_history_add_ack(int topic, int64_t offset, const struct buf *batch);

/**
 * Records that the direct writer will send its batch `sequence` again. It appended that at
 * `offset`, in an epoch that has ended at `epoch_end`.
 */
void sim_history_add_resend(int topic, int32_t sequence, int64_t offset, int64_t epoch_end);

/** Checks and records a batch that a consumer has received from a node. */
void sim_history_add_read(int topic, int32_t node, const uint8_t *batch, size_t n);

/** Checks and records a batch that a consumer with read_durable has received from a node. */
void sim_history_add_durable_read(int topic, int32_t node, const uint8_t *batch, size_t n);

/**
 * Records that durable state may refer to a record that was read. The record must never be
 * replaced. It counts as committed, unless busd relies on its local flush because the ISR is too
 * small.
 */
void sim_history_add_reference(int topic, int64_t offset, int32_t epoch);

/** Returns true if consumers could last read a marker or a transactional record at `offset`. */
bool sim_history_is_transactional(int topic, int64_t offset);

/** Returns the leader epoch of the record that the leader has at `offset`, or -1 if unknown. */
int32_t sim_history_epoch_at(int topic, int64_t offset);

/** Returns the leader epoch at `offset` if the replicas have only ever had one there, or -1. */
int32_t sim_history_only_epoch_at(int topic, int64_t offset);

/** Records that a fault has destroyed records of a replica. */
void sim_history_add_loss(int topic, int32_t node);

/** Records that a running replica has a corrupt batch, which busd must repair or replace. */
void sim_history_add_corruption(int topic, int32_t node);

/** Returns true from then until sim_history_is_repaired() has found the replica readable. */
bool sim_history_needs_repair(int topic, int32_t node);

/** Returns true if all those replicas of a topic are readable again. The reads start repairs. */
bool sim_history_is_repaired(int topic);

/** Records that no replica has an intact copy of the batch at `offset`. No rule applies to it. */
void sim_history_excuse(int topic, int64_t offset);

/** Returns true if sim_history_excuse() was called at all. */
bool sim_history_has_excused_batch(void);

/** Returns true if sim_history_excuse() was called for a committed record of a topic. */
bool sim_history_has_excused_commit(int topic);

/**
 * Records that a node treats its record at `offset` as committed, so that it must never be lost.
 * Returns false if that cannot be true.
 */
bool sim_history_add_commit(int topic, int32_t node, int64_t offset);

/** Returns true if the record at `offset` has been acknowledged or committed. */
bool sim_history_is_committed(int topic, int64_t offset);

/** Returns true if sim_history_excuse() was called for all offsets in [offset, end_offset). */
bool sim_history_is_excused(int topic, int64_t offset, int64_t end_offset);

/** Returns true if a node's log had a record at `offset` when it was last read. */
bool sim_history_has_record(int topic, int32_t node, int64_t offset);

/** Returns true if a record has been truncated at or after `offset`, and replaced by another. */
bool sim_history_has_replaced(int topic, int64_t offset);

/** Checks that no replica whose log is open has a record that is older than `age_ms`. */
void sim_history_check_deleted(int64_t age_ms);

/** Returns true if the faults may have cost a topic committed records. */
bool sim_history_may_lose(int topic);

/** Returns the start offset of a topic on its leader, or 0 if that is unknown. */
int64_t sim_history_start_offset(int topic);

/** Returns the end offset of a topic on its leader, or -1 if that is unknown. */
int64_t sim_history_end_offset(int topic);

/** Returns the offset after the last record of a topic that has been committed. */
int64_t sim_history_committed_end(int topic);

/** Returns what the partitions still lack for a full recovery, or NULL. */
const char *sim_history_problem(void);

/** Checks the order of the committed records, and that every replica has them, at the end. */
void sim_history_finish(void);

#endif
