/* SPDX-License-Identifier: Apache-2.0
 * Inside of `consume`: where it reads (partitions, from where, and up to where), how it prints, and
 * its other half, which reads as a member of a group.
 */
#ifndef BUSCTL_RECORDS_CONSUME_H
#define BUSCTL_RECORDS_CONSUME_H

#include "busctl/cli/context.h"
#include "busctl/cli/timeparse.h"
#include "busctl/records/format.h"

/** A partition being read. */
struct consume_range {
    int32_t partition;
    bool done;      /* everything below `end` was seen */
    bool outside;   /* it has nothing of the range asked for */
    int64_t offset; /* where it begins */
    int64_t stop;   /* where the range ends; INT64_MAX: it has no end; 0: nothing of it is here */
    int64_t end;    /* with -e or a range: where it stops */
};

struct consume_ranges {
    const char *topic;           /* borrowed */
    struct consume_range *items; /* owned; rising partitions */
    size_t count;
    size_t done;
};

/**
 * Fills the partitions: those of `list` ("0,2-5"; NULL: all of the topic), with their offsets for
 * `range`. Exit code after telling; readings_fini() in any case.
 */
int consume_ranges_init(struct ctl *ctl, struct bus *bus, struct consume_ranges *ranges,
    const char *list, const struct range_spec *spec);

/** Releases the rows. */
void consume_ranges_fini(struct consume_ranges *ranges);

/** Assigns them to the consumer, and notes where they stop. Exit code after telling. */
int consume_ranges_assign(
    struct ctl *ctl, struct bus_consumer *consumer, struct consume_ranges *ranges);

/** The row of a partition that bus_poll() gave; NULL: none of ours. */
struct consume_range *consume_ranges_find(struct consume_ranges *ranges, int32_t partition);

/** Looks how far the consumer has come in a row, or in all (NULL), and pauses those that are done.
 * True: all are. */
bool consume_ranges_done(
    struct consume_ranges *ranges, struct consume_range *range, struct bus_consumer *consumer);

/* ---- consume_print.c ---- */

/** Prints a record, as `format` says or as JSON; the caller looks at ferror(). Exit code. */
int consume_print(struct ctl *ctl, const struct format *format, const struct bus_record *record);

/** Whether nobody is left to read what we print; a pipe tells without being written to. */
bool consume_stdout_is_closed(void);

/* ---- consume_group.c ---- */

/** What `consume -G` shall do. Everything is borrowed. */
struct consume_group {
    const char *group;
    char **topics;
    size_t topic_count;
    const struct format *format;
    int64_t count; /* records to print; -1: no limit */
    bool exit_at_end;
    bool commits; /* what was printed */
};

/** Does it, with group.id and the other settings in `config`. Exit code after telling. */
int consume_group(struct ctl *ctl, struct bus *bus, struct bus_config *config,
    const struct consume_group *request);

#endif
