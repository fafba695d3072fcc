/* SPDX-License-Identifier: Apache-2.0
 * The extras of a chunk: the topics, partitions, keys, headers and tombstones, for which MCAP has
 * no fields. docs/design/recordings.md describes the format.
 */
#ifndef BUSCTL_RECORDING_EXTRAS_H
#define BUSCTL_RECORDING_EXTRAS_H

#include "busctl/recording/source.h"

enum extras_kind {
    EXTRAS_MESSAGE = 0, /* a record whose value is the next message of the chunk */
    EXTRAS_TOMBSTONE = 1,
    EXTRAS_TOPIC = 2, /* declares a topic, or changes one */
};

/** The extras of one chunk, while they are written. Check buf_failed() at the end. */
struct extras_writer {
    struct buf bytes;
    int64_t timestamp_ms; /* of the previous record; 0 at first */
};

/** The extras of one chunk, while they are read. */
struct extras_reader {
    struct mcap_cursor cursor;
    int64_t timestamp_ms;
};

struct extras_entry {
    enum extras_kind kind;
    uint64_t topic_index;
    struct source_record record; /* without its topic and value */
    /* For EXTRAS_TOPIC. */
    struct slice name, definition;
    int32_t partitions;
};

/** Appends bytes that may be null. */
void extras_put_bytes(struct buf *to, struct slice bytes);

/** Reads what extras_put_bytes() has appended. */
struct slice extras_get_bytes(struct mcap_cursor *from);

/** Appends a topic. Topics must first appear in the order of their indexes. */
void extras_put_topic(struct extras_writer *extras, const struct source_topic *topic);

/** Appends a record without its value. */
void extras_put_record(struct extras_writer *extras, const struct source_record *record);

/** Reads an entry, which borrows from the extras. Returns false if it is malformed. */
bool extras_get(struct extras_reader *extras, struct extras_entry *entry);

#endif
