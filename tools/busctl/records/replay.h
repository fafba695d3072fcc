/* SPDX-License-Identifier: Apache-2.0
 * Internals of `replay`, which merges a range of a topic by timestamp and copies it to another
 * topic at its original pace.
 */
#ifndef BUSCTL_RECORDS_REPLAY_H
#define BUSCTL_RECORDS_REPLAY_H

#include "busctl/output/progress.h"
#include "busctl/records/consume.h"
#include "busctl/records/delivery_count.h"
#include "busctl/records/replay_merge.h"
#include "busctl/records/replay_pace.h"

/**
 * One source partition. It has its own consumer, so that its records stay valid while other
 * partitions are polled.
 */
struct replay_source {
    struct bus_consumer *consumer; /* owned */
    struct consume_range *range;   /* borrowed */
    struct bus_record *records;    /* owned; the result of the last poll */
    int count;
    int at;           /* index of the next record */
    int64_t position; /* all lower offsets have been taken */
};

struct replay_sources {
    struct consume_ranges ranges;
    struct replay_source *items; /* owned; one per range */
    const char *isolation_level; /* static */
    struct merge merge;
    int poll_records;
    bool was_interrupted;   /* a signal arrived before the end of a partition */
    int64_t offsets;        /* total length of all ranges */
    int64_t offsets_passed; /* how many of them have been taken */
};

/** Opens a consumer at the start of each range. Reports errors and returns an exit code. */
int replay_sources_open(struct ctl *ctl, struct bus *bus, struct replay_sources *sources);

/**
 * Closes the consumers and frees everything, including the ranges. May be called after a failed
 * replay_sources_open().
 */
void replay_sources_close(struct replay_sources *sources);

/**
 * Polls every partition for its first records. Reports errors and returns an exit code. Blocks: on
 * busd.
 */
int replay_sources_begin(struct ctl *ctl, struct replay_sources *sources);

/**
 * Returns the next record in order of timestamp, then partition, or NULL at the end of the range.
 */
const struct bus_record *replay_sources_first(const struct replay_sources *sources);

/**
 * Advances past the record returned by replay_sources_first(), which stays valid. Returns false if
 * its partition has no more buffered records. The caller must then call replay_sources_refill()
 * next, which invalidates the records taken from that partition.
 */
bool replay_sources_take(struct replay_sources *sources);

/**
 * Polls the partition that replay_sources_take() exhausted. Reports errors and returns an exit
 * code, which is CTL_OK after a signal; see interrupted().
 */
int replay_sources_refill(struct ctl *ctl, struct replay_sources *sources);

enum { REPLAY_SEND_MAX = 1000 }; /* messages per call of bus_send_many() */

struct replay {
    /* Options. */
    struct bus_config *config; /* of the producer; owned */
    const char *into;          /* borrowed, like all strings here */
    const char *from_text;     /* --from; NULL if not specified */
    const char *to_text;
    const char *range_text; /* -o */
    const char *partitions; /* -p; NULL: all */
    double speed;           /* 0: as fast as possible */
    bool keep_timestamps;
    bool create;
    bool dry_run;
    bool has_linger;
    struct range_spec spec;

    struct replay_sources sources;
    struct bus_topic *target; /* borrowed from the producer */

    /* Progress. */
    struct pace pace;
    struct progress progress;
    struct bus_message messages[REPLAY_SEND_MAX]; /* collected but not yet sent */
    const struct bus_record *origins[REPLAY_SEND_MAX];
    int collected;
    int64_t records; /* passed to the producer, or counted in a dry run */
    int64_t bytes;   /* of their keys, values and headers */
    int64_t first_ms;
    int64_t last_ms; /* their smallest and largest timestamps; -1: none */
    int64_t began_ms;
    struct delivery_count deliveries;
};

/**
 * Sends each record when it is due, or only counts the records in a dry run. Stops early on a
 * failure or a signal. Reports errors and returns an exit code. Blocks: for the duration of the
 * replay.
 */
int replay_run(struct ctl *ctl, struct replay *replay);

#endif
