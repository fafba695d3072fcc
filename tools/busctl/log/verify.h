/* SPDX-License-Identifier: Apache-2.0
 * The checks made by `log verify` on a segment and its indexes.
 */
#ifndef BUSCTL_LOG_VERIFY_H
#define BUSCTL_LOG_VERIFY_H

#include "busctl/cli/context.h"
#include "busctl/log/segment_file.h"
#include "busctl/log/segment_list.h"
#include "busctl/output/progress.h"

#include <limits.h>

struct verify {
    struct ctl *ctl;
    bool compacted; /* allow offset gaps everywhere */
    bool quiet;     /* count corruption without reporting it */
    struct progress progress;
    int64_t files;
    int64_t indexes; /* index files checked */
    int64_t batches;
    int64_t records;
    int64_t bytes;             /* in valid batches */
    int64_t bytes_scanned;     /* for the progress line */
    int64_t corruptions;       /* problems found */
    char checkpoint[PATH_MAX]; /* the last corrupt cleaner-checkpoint reported */
};

/** A problem found in a file. */
struct verify_corruption {
    const char *file;
    int64_t position; /* bytes */
    int64_t offset;   /* the offset found or expected there */
    const char *problem;
};

/** Counts a problem and reports it on stderr; with --json, also on stdout. */
void verify_report(struct verify *verify, const struct verify_corruption *corruption);

/** Checks one segment and its indexes. Returns 0 or a read error. */
int verify_segment(struct verify *verify, const struct segment_entry *entry);

/**
 * Checks the .index and .timeindex of an open segment that has no valid batch from byte `end` on.
 * A missing index is not an error. Returns 0 or a read error.
 */
int verify_indexes(struct verify *verify, struct segment_file *file, int64_t end);

/**
 * Checks the index of aborted transactions, if there is one, against the files [first, end) of the
 * list. They are all the segments of one directory, and are intact. Returns 0 or a read error.
 */
int verify_transactions(
    struct verify *verify, const struct segment_list *list, size_t first, size_t end);

#endif
