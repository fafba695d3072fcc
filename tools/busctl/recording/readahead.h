/* SPDX-License-Identifier: Apache-2.0
 * A copy of the next records of one partition, up to a given size.
 *
 * A consumer keeps a batch, a mapping and descriptors for each assigned partition. To merge any
 * number of partitions in bounded memory, one consumer therefore fills their read-aheads in turn.
 */
#ifndef BUSCTL_RECORDING_READAHEAD_H
#define BUSCTL_RECORDING_READAHEAD_H

#include "busctl/cli/timeparse.h"
#include "busctl/recording/source.h"

#include <stdio.h>

enum { READAHEAD_END_UNKNOWN = -1 };

struct readahead {
    struct bus_assignment next; /* the first record that has not been copied */
    int64_t stop;               /* the requested end, or INT64_MAX */
    int64_t end;                /* or READAHEAD_END_UNKNOWN, for the next fill to find */
    int64_t start;              /* where the first fill began; negative until then */
    int64_t first_end;          /* where the partition ended then */

    /* Private; initially zero. */
    char position[BUS_POSITION_BYTES]; /* identifies the log that was read */
    struct buf entries;
    bool is_mapped; /* `entries` is the mapping of a spool file */
    size_t at;      /* of the first entry */
    int64_t previous_due_ms;
};

/**
 * Replaces the contents with at most `max_bytes` of records, of which those before `first_end` must
 * be in `range`. A larger record is copied only by a second call. Returns 0 or, if no record could
 * be read, an error. Blocks: on busd.
 */
int readahead_fill(struct readahead *ahead, struct bus_consumer *consumer,
    const struct range_spec *range, size_t max_bytes);

/**
 * Appends all remaining records in `range` to the file `spool`. The read-ahead must be empty.
 * Returns 0 or an error, after which another call can continue. Blocks: on busd and the disk.
 */
int readahead_spool(struct readahead *ahead, struct bus_consumer *consumer,
    const struct range_spec *range, FILE *spool);

/**
 * Makes the records in `spool` the contents. The caller may then close the file. Fails if a write
 * to it has failed, or if it cannot be mapped. Blocks: for the disk.
 */
int readahead_map_spool(struct readahead *ahead, FILE *spool);

/** Gets the first record, without its topic and `due_ms`. Returns false if that needs a fill. */
bool readahead_first(const struct readahead *ahead, struct source_record *record);

/**
 * Gets the time at which the first record is due, or INT64_MIN if a fill must find that out.
 * Returns false at the end.
 */
bool readahead_due(const struct readahead *ahead, int64_t *due_ms);

/** Removes the first record, which was due at `due_ms`. */
void readahead_advance(struct readahead *ahead, int64_t due_ms);

/**
 * If the log has lost records that were already read, continues at the first offset that differs,
 * and returns 1. Otherwise returns 0 or an error. Blocks: on busd.
 */
int readahead_rewind(struct readahead *ahead, struct bus_consumer *consumer);

/** Frees the contents, and continues at `offset`. */
void readahead_reset(struct readahead *ahead, int64_t offset);

#endif
