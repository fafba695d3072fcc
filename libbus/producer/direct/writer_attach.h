/* SPDX-License-Identifier: Apache-2.0
 * Chooses a writer's mode: direct, with the partition attached, or via the broker.
 */
#ifndef PRODUCER_DIRECT_WRITER_ATTACH_H
#define PRODUCER_DIRECT_WRITER_ATTACH_H

#include "producer/partition_writer.h"

/**
 * Opens a closed writer: attaches it, or falls back to sending via the broker. `flags` are passed
 * to conn_call(). Fails with WRONG_STATE while the producer is closing. Writer lock held. Blocks:
 * until `deadline_ns`.
 */
int writer_open(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** Reattaches after the shm generation ended or busd restarted. Writer lock held. */
int writer_reattach(struct partition_writer *writer, int64_t deadline_ns);

/**
 * Reattaches if busd has restarted, which may switch the writer to WRITE_VIA_BROKER. Writer lock
 * held, direct mode.
 */
void writer_refresh(struct partition_writer *writer, int64_t now_ns);

#endif
