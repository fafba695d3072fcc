/* SPDX-License-Identifier: Apache-2.0
 * Reads the cleaner-checkpoint file, in which compaction records its progress for a partition.
 */
#ifndef BUSCTL_LOG_CLEANER_CHECKPOINT_H
#define BUSCTL_LOG_CLEANER_CHECKPOINT_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

struct cleaner_checkpoint {
    int64_t rewritten; /* offset gaps are valid below this; 0: never compacted */
    int64_t swap_base; /* base of the new segment of an interrupted swap; -1: none */
    int64_t swap_end;  /* end offset of the last segment that the swap replaces */
    int64_t swap_bytes;
};

enum { CLEANER_CHECKPOINT_TEXT_MAX = 1024 };

/** Parses the lines before the CRC. Returns 0 or -BUS_ERR_INVALID_FORMAT. */
int cleaner_checkpoint_parse(const char *text, struct cleaner_checkpoint *file);

/**
 * Builds the path of the checkpoint in the directory of `segment`. Returns false if it is too long.
 */
bool cleaner_checkpoint_path(const char *segment, char path[PATH_MAX]);

/**
 * Reads the checkpoint in the directory of `segment`; a missing file means that nothing was
 * compacted. Returns 0, or -BUS_ERR_INVALID_FORMAT or -BUS_ERR_SYSTEM if the file is corrupt or
 * unreadable, or -BUS_ERR_DATA_VERSION if it is too new. After an error, `file` allows offset gaps
 * everywhere.
 */
int cleaner_checkpoint_read(const char *segment, struct cleaner_checkpoint *file);

#endif
