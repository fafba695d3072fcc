/* SPDX-License-Identifier: Apache-2.0
 * What the writers of a transactional producer know of its transaction: whether they may start a
 * batch, in which epoch, and whether a batch has failed. libbus/transaction changes the phase.
 *
 * Each transaction has an epoch of its own (KIP-890), so a writer never raises the epoch itself.
 */
#ifndef PRODUCER_TXN_STATE_H
#define PRODUCER_TXN_STATE_H

#include "base/err.h"

#include <stdbool.h>

struct bus_producer;
struct partition_writer;
struct transaction;

enum txn_phase {
    TXN_PHASE_NEW,   /* the producer has no id yet */
    TXN_PHASE_READY, /* between transactions */
    TXN_PHASE_OPEN,
    TXN_PHASE_PREPARING,  /* a commit has begun, but the transaction can still be aborted */
    TXN_PHASE_COMMITTING, /* the coordinator may have received the commit */
    TXN_PHASE_ABORTING,
    TXN_PHASE_FATAL, /* the producer can only be closed */
};

/** Protected by producer->lock. The id and the epoch are in struct producer_idempotence. */
struct producer_txn {
    const char *id; /* constant: transactional.id, or NULL if the producer has none */
    enum txn_phase phase;
    int error; /* why the transaction or the producer has failed, or 0 */
    char error_text[ERR_TEXT_BYTES_MAX];
    struct transaction *calls; /* owned; NULL until the first call of libbus/transaction */
    /* Aborts an open transaction and frees `calls`. Set with `calls`. */
    void (*close)(struct bus_producer *producer, int timeout_ms);
};

/** Applies transactional.id to the other settings of a new producer. Fails with INVALID_CONFIG. */
int producer_txn_init(struct bus_producer *producer);

/**
 * Lets a writer start a batch in the open transaction. Fails like producer_txn_reject() if there is
 * none, or if it has failed. Writer lock held.
 */
int producer_txn_join(struct partition_writer *writer);

/** Returns true if the writer has sequence numbers in the current epoch. producer->lock held. */
bool producer_txn_has_writer(const struct partition_writer *writer);

/** Returns true if the error means that the producer has lost its transactional id. */
bool producer_txn_is_fatal(int rc);

/**
 * Records that the transaction cannot be committed because of `rc` and this thread's error text,
 * unless it has failed before. Returns false if it is being aborted anyway, and otherwise adds a
 * hint to the text. Thread: any.
 */
bool producer_txn_fail(struct bus_producer *producer, int rc);

/**
 * Returns the error for a call that the phase or an earlier failure rules out. Its text says what
 * the application must do. producer->lock held.
 */
int producer_txn_reject(const struct producer_txn *txn);

#endif
