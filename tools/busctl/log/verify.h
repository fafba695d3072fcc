/* SPDX-License-Identifier: Apache-2.0
 * The checks of `log verify`: a segment, then its two indexes.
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
    bool compacted; /* offsets may be missing everywhere */
    bool quiet;     /* damage is counted, not told */
    struct progress progress;
    int64_t files;
    int64_t indexes; /* files, too */
    int64_t batches;
    int64_t records;
    int64_t bytes;             /* of good batches */
    int64_t bytes_scanned;     /* bytes of the files that were looked at */
    int64_t corruptions;       /* told */
    char checkpoint[PATH_MAX]; /* the cleaner-checkpoint that was found damaged last */
};

/** Damage that was found. */
struct verify_corruption {
    const char *file;
    int64_t position; /* bytes */
    int64_t offset;   /* of the record there, or that was expected there */
    const char *problem;
};

/** Counts damage, and tells of it on stderr, with --json also on stdout. */
void verify_report(struct verify *verify, const struct verify_corruption *corruption);

/** Checks one segment with its indexes. Returns 0 or a failure of reading. */
int verify_segment(struct verify *verify, const struct segment_entry *entry);

/**
 * Checks the .index and .timeindex beside an open segment whose good batches end at `end` bytes.
 * Missing ones are fine. Returns 0 or a failure of reading.
 */
int verify_indexes(struct verify *verify, struct segment_file *file, int64_t end);

#endif
