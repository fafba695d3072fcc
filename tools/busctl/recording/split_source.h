/* SPDX-License-Identifier: Apache-2.0
 * The source that merges several MCAP files by time, such as the parts of a split bag.
 */
#ifndef BUSCTL_RECORDING_SPLIT_SOURCE_H
#define BUSCTL_RECORDING_SPLIT_SOURCE_H

#include "busctl/recording/selection.h"
#include "busctl/recording/source.h"

/** The paths of MCAP files, which the list owns. It starts zeroed. */
struct file_list {
    char **paths;
    size_t count, capacity;
};

/** Returns true if a name ends in ".mcap". */
bool file_has_mcap_suffix(const char *name);

/**
 * Adds a file or, for a directory, its files *.mcap in the order of their numbers. Fails if the
 * path cannot be read, or the directory has no such file. Blocks: for the disk.
 */
int file_list_add(struct file_list *list, const char *path);

/** Frees the paths. */
void file_list_fini(struct file_list *list);

/**
 * Opens the source like file_source_open(). Records of equal times follow the order of `files`.
 * A file that is truncated or corrupt causes a notice, and an error after the last record of the
 * other files. Free `*source` in any case. Blocks: for the disk.
 */
int split_source_open(const struct ctl *ctl, const struct file_list *files,
    const struct selection *selection, struct source **source);

#endif
