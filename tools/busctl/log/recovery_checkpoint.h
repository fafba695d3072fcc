/* SPDX-License-Identifier: Apache-2.0
 * Offline access to the checkpoints table of a data directory; see shmbus-format(7).
 */
#ifndef BUSCTL_LOG_RECOVERY_CHECKPOINT_H
#define BUSCTL_LOG_RECOVERY_CHECKPOINT_H

#include <stdbool.h>
#include <stdint.h>

/** The offsets that the segments of a partition must cover. */
struct recovery_checkpoint {
    int64_t segment_base, position; /* where `durable_offset` is */
    int64_t durable_offset;
    int64_t start_offset;
};

/**
 * Reads the checkpoint of the partition directory `dir`. Returns false if the directory is not in
 * a data directory, if no valid checkpoint can be read, or if busd is truncating the log.
 */
bool recovery_checkpoint_read(const char *dir, struct recovery_checkpoint *checkpoint);

#endif
