/* SPDX-License-Identifier: Apache-2.0
 * The source that merges topics of the bus by time. Each partition keeps its order.
 */
#ifndef BUSCTL_RECORDING_BUS_SOURCE_H
#define BUSCTL_RECORDING_BUS_SOURCE_H

#include "busctl/recording/selection.h"
#include "busctl/recording/source.h"

enum bus_source_mode {
    READ_ALL_OR_FAIL, /* the records that exist now; the first one that is lost is an error */
    READ_AVAILABLE,   /* likewise, but a loss only sets `is_incomplete` */
    READ_AND_FOLLOW,  /* also later records, partitions and topics, up to the time of a signal */
};

/**
 * Opens the source, which borrows the arguments. Reports errors and returns an exit code. Free
 * `*source` in any case. Unless `spool_path` is NULL, the records of memory topics are first
 * copied to temporary files next to that path. Blocks: on busd and the disk.
 */
int bus_source_open(struct ctl *ctl, struct bus *bus, struct selection *selection,
    enum bus_source_mode mode, const char *spool_path, struct source **source);

/** Outputs the offset at which each partition can be resumed, which includes the current record. */
void bus_source_put_positions(const struct source *source, struct out *out);

#endif
