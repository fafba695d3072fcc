/* SPDX-License-Identifier: Apache-2.0
 * Reads the cleaner-checkpoint file, in which compaction records its progress for a partition.
 */
#ifndef BUSCTL_LOG_CLEANER_CHECKPOINT_H
#define BUSCTL_LOG_CLEANER_CHECKPOINT_H

#include "datadir/cleaner_file.h"

#include <limits.h>
#include <stdbool.h>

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
int cleaner_checkpoint_read(const char *segment, struct cleaner_file *file);

#endif
