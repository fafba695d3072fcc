/* SPDX-License-Identifier: Apache-2.0
 * The source that reads an MCAP file.
 */
#ifndef BUSCTL_RECORDING_FILE_SOURCE_H
#define BUSCTL_RECORDING_FILE_SOURCE_H

#include "busctl/recording/selection.h"
#include "busctl/recording/source.h"

/**
 * Opens the source, which borrows the arguments. Only the times and the topics of `selection`
 * apply, and no topics means all. Returns 0 or an error. Free `*source` in any case. Blocks: for
 * the disk.
 */
int file_source_open(
    const struct ctl *ctl, FILE *file, const struct selection *selection, struct source **source);

/** Fails if `selection` names a topic that the files lack. Call it at the end of `source`. */
int file_source_check_names(const struct source *source, const struct selection *selection);

#endif
