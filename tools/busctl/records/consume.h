/* SPDX-License-Identifier: Apache-2.0
 * Internals of `consume`: the offset ranges to read, record printing, and group mode.
 */
#ifndef BUSCTL_RECORDS_CONSUME_H
#define BUSCTL_RECORDS_CONSUME_H

#include "busctl/cli/context.h"
#include "busctl/cli/timeparse.h"
#include "busctl/records/format.h"
#include "text/topic_pattern.h"

/**
 * The poll timeout while reading up to an end offset. It is short, because a poll that passes only
 * markers or aborted records returns nothing, and so waits for the whole timeout.
 */
enum { CONSUME_END_WAIT_MS = 20 };

/** The range of offsets to read from one partition. */
struct consume_range {
    int32_t partition;
    bool done;      /* every record below `end` has been read */
    bool outside;   /* the partition has no part of the requested range */
    int64_t offset; /* where reading starts */
    int64_t stop;   /* requested end; INT64_MAX: unbounded; 0: read nothing */
    int64_t end;    /* effective end, with -e or a bounded range */
};

struct consume_ranges {
    const char *topic;           /* borrowed */
    struct consume_range *items; /* owned; sorted by partition */
    size_t count;
    size_t done;
    uint8_t id[16];     /* of the topic */
    int32_t partitions; /* of the topic, as of consume_ranges_init() */
};

/** Opens a consumer for consume_scan(); `reset` is its auto.offset.reset. Returns 0 or an error. */
int consume_open(struct bus *bus, const char *isolation_level, const char *reset,
    struct bus_consumer **consumer);

/** Receives a record of a scan. Returns 0 to continue, 1 to stop after it, or an error. */
typedef int consume_visitor(void *context, const struct bus_record *record);

/**
 * Visits the records from `at->offset` to `end` in the consumer's only partition, and moves that
 * offset past them. Returns 0 or an error. Blocks: for at most 30 s without progress.
 */
int consume_scan(struct bus_consumer *consumer, struct bus_assignment *at, int64_t end,
    consume_visitor *visit, void *context);

/** Like consume_scan(), with a consumer of its own, up to the current end of the partition. */
int consume_scan_to_end(struct bus *bus, const char *isolation_level, struct bus_assignment *at,
    consume_visitor *visit, void *context);

/**
 * Resolves `spec` to offsets for the partitions in `list` ("0,2-5"; NULL: all partitions of the
 * topic). Reports errors and returns an exit code. Call consume_ranges_fini() even on failure.
 * The offsets of a range of time may enclose other records too; see range_has_time().
 */
int consume_ranges_init(struct ctl *ctl, struct bus *bus, struct consume_ranges *ranges,
    const char *list, const struct range_spec *spec);

/** Frees the ranges. */
void consume_ranges_fini(struct consume_ranges *ranges);

/**
 * Assigns the partitions of the `count` topics at `ranges` to `consumer`, at their `offset`.
 * With `reads_new_partitions`, the consumer also reads those that are added later, from their
 * beginning. Returns 0 or an error of bus_assign().
 */
int consume_ranges_assign(struct bus_consumer *consumer, const struct consume_ranges *ranges,
    size_t count, bool reads_new_partitions);

/** Records the effective ends of assigned partitions. Returns 0 or an error of bus_end_offset(). */
int consume_ranges_find_ends(struct bus_consumer *consumer, struct consume_ranges *ranges);

/** Returns the range of a partition, or NULL if the partition is not being read. */
struct consume_range *consume_ranges_find(struct consume_ranges *ranges, int32_t partition);

/**
 * Checks the consumer's position in `range`, or in all ranges if it is NULL, and pauses finished
 * partitions. Returns true if all partitions are finished.
 */
bool consume_ranges_done(
    struct consume_ranges *ranges, struct consume_range *range, struct bus_consumer *consumer);

/* ---- consume_topics.c ---- */

/** The topics that `consume` reads without a group. Empty when zeroed. */
struct consume_topics {
    char **arguments;  /* the names and patterns; NULL-terminated; borrowed */
    struct topic_pattern *patterns; /* owned */
    size_t pattern_count;
    bool has_only_patterns;       /* each name stands for a pattern that matches only that name */
    bool reads_new_partitions;    /* see consume_ranges_assign(); the owner sets it */
    struct consume_ranges *items; /* owned, including their topic names; sorted by those */
    size_t count;
};

/**
 * Compiles the patterns among `arguments` or, with `has_only_patterns`, all of them. Returns 0,
 * INVALID_ARGUMENT or NO_MEMORY.
 */
int consume_topics_init(struct consume_topics *topics, char **arguments, bool has_only_patterns);

/** Returns true if `name` is among the arguments, or matches one of them. */
bool consume_topics_selects(const struct consume_topics *topics, const char *name);

/** Returns the index of the argument that names a topic, or else of the first matching pattern. */
size_t consume_topics_rank(const struct consume_topics *topics, const char *name);

/**
 * Expands the patterns, and resolves `list` and `spec` in each topic like consume_ranges_init().
 * Reports errors and returns an exit code.
 */
int consume_topics_resolve(struct ctl *ctl, struct bus *bus, struct consume_topics *topics,
    const char *list, const struct range_spec *spec);

/** Like consume_topics_resolve(), and assigns the partitions to `consumer`. */
int consume_topics_assign(struct ctl *ctl, struct bus *bus, struct bus_consumer *consumer,
    struct consume_topics *topics, const char *list, const struct range_spec *spec);

/** Prints a notice for each pattern or awaited name that matches none of the assigned topics. */
void consume_topics_note_unmatched(
    const struct ctl *ctl, const struct consume_topics *topics, bool waits);

/**
 * Expands the patterns again, stops reading the matching topics that were deleted, and reads new
 * ones from their beginning. Returns 1 if there were any, or 0. After a temporary failure, the
 * assignment is unchanged, and the next call tries again. Returns an error if a named topic was
 * deleted meanwhile, or if a matching one cannot be read. Blocks: on busd.
 */
int consume_topics_update(
    struct bus *bus, struct bus_consumer *consumer, struct consume_topics *topics);

/** Returns the ranges of a topic, or NULL if it is not being read. */
struct consume_ranges *consume_topics_find(const struct consume_topics *topics, const char *name);

/** Frees the contents, also after a failure. */
void consume_topics_fini(struct consume_topics *topics);

/* ---- consume_print.c ---- */

/** Adds the fields of `consume -J` to the open object. Returns false if there is no memory. */
bool consume_put_fields(struct out *out, const struct bus_record *record);

/**
 * Prints a record with `format`, or as JSON, and sets `end` (may be NULL) to its end in the output.
 * Returns an exit code. The caller then calls stdout_wait().
 */
int consume_print(
    struct ctl *ctl, const struct format *format, const struct bus_record *record, uint64_t *end);

/**
 * Works like consume_print(), but replaces the value by what the shell command `decoder` makes of
 * it, unless that is NULL. If the command fails, reports that and skips the record. If an interrupt
 * ends it, leaves `end` unchanged. Blocks: until the command ends.
 */
int consume_print_decoded(struct ctl *ctl, const char *decoder, const struct format *format,
    const struct bus_record *record, uint64_t *end);

/** Implements bus_reset_callback: reports the reset on stderr. `context` is the struct ctl. */
void consume_report_reset(
    void *context, const char *topic, int32_t partition, int64_t from, int64_t to);

/* ---- consume_group.c ---- */

/** The parameters of `consume -G`. All pointers are borrowed. */
struct consume_group {
    const char *group;
    char **topics;
    size_t topic_count;
    const char *decoder; /* NULL: none */
    const struct format *format;
    int64_t count; /* records to print; -1: no limit */
    bool exit_at_end;
    bool commits; /* commit the offsets of printed records */
};

/**
 * Consumes as a group member, using group.id and the other settings in `config`. Reports errors and
 * returns an exit code.
 */
int consume_group(struct ctl *ctl, struct bus *bus, struct bus_config *config,
    const struct consume_group *request);

#endif
