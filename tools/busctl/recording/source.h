/* SPDX-License-Identifier: Apache-2.0
 * What `export` and `replay` read: the records of many topics as one sequence, from the bus
 * (bus_source.h) or from a file (file_source.h). Thread: main.
 */
#ifndef BUSCTL_RECORDING_SOURCE_H
#define BUSCTL_RECORDING_SOURCE_H

#include "busctl/cli/context.h"
#include "busctl/mcap/format.h"
#include "busctl/output/progress.h"

/** A topic of the bus, or a channel of another program's file. */
struct source_topic {
    size_t index; /* in its source */
    char *name;   /* printable, but not always a valid topic name */
    bool is_selected;
    int32_t partitions;        /* 1 for a channel */
    int32_t needed_partitions; /* 1 + the highest one that is selected */
    struct buf definition;     /* of its original channel (mcap_channel_encode()), or empty */
    int64_t version;           /* positive; grows when the fields above change */
};

/** A record, which is valid until the next one is read. A null key or value has no `data`. */
struct source_record {
    const struct source_topic *topic;
    int32_t partition;
    int64_t offset;       /* -1 in a file */
    int64_t timestamp_ms; /* negative: none */
    int64_t due_ms;       /* the time for merging and pacing, which corrects a wrong timestamp */
    struct slice key, value;
    struct slice headers; /* names and values alternate; see extras_get_bytes() */
};

/** The results of reading. */
enum {
    SOURCE_END,
    SOURCE_RECORD,
    SOURCE_IDLE,        /* no record for now; read again */
    SOURCE_INTERRUPTED, /* by a signal, before the end */
};

/** The first member of each kind of source. */
struct source {
    /** Returns one of the results above, or a final error. Blocks: on busd or the disk. */
    int (*read)(struct source *source, struct source_record *record);
    /** Returns how much has been read, from 0 to 100. */
    int (*percent)(const struct source *source);
    void (*fini)(struct source *source);

    const struct ctl *ctl; /* NULL: print no notices */
    struct progress progress;
    bool is_incomplete;       /* records were skipped, with a notice */
    uint64_t max_value_bytes; /* an upper bound, or 0 if unknown */

    struct source_topic **topics; /* owned; a read may add more */
    size_t topic_count, topic_capacity;
};

/** Adds a selected topic. Returns NULL if memory runs out. */
struct source_topic *source_add_topic(struct source *source, struct slice name);

/** Replaces the definition of a topic. Returns 0, NO_MEMORY or CORRUPT_MESSAGE. */
int source_define_topic(struct source_topic *topic, struct slice definition);

/** Works like ctl_note(), but first erases the progress line. */
void source_note(struct source *source, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/** Frees a source, which may be NULL. */
void source_free(struct source *source);

/** The records that a command has passed on. The times are -1 until a record has one. */
struct totals {
    int64_t records;
    int64_t bytes; /* of keys, values and headers */
    int64_t first_ms, last_ms;
};

/** Counts a record. */
void totals_add(struct totals *totals, const struct source_record *record);

/** Updates the progress line, if that is due. The next record is `wait_ms` away. */
void totals_show(const struct totals *totals, struct source *source, int64_t wait_ms);

/** Adds the totals to the summary of a command. */
void totals_put(const struct totals *totals, struct out *out);

#endif
