/* SPDX-License-Identifier: Apache-2.0
 * Reads the messages of an untrusted MCAP file. Another program's indexed file is read in the order
 * of log_time, and any other file in its own order. Functions block for the disk.
 */
#ifndef BUSCTL_MCAP_READER_H
#define BUSCTL_MCAP_READER_H

#include "busctl/mcap/format.h"

#include <stdio.h>

enum {
    MCAP_MERGE_BYTES_MAX = 64 << 20,      /* of the chunks that are merged at one time */
    MCAP_DEFINITION_BYTES_MAX = 64 << 20, /* of all schemas and channels */
};

enum mcap_origin {
    MCAP_ORIGIN_FOREIGN,
    MCAP_ORIGIN_OWN,       /* extras are returned, each before the messages of its chunk */
    MCAP_ORIGIN_REWRITTEN, /* ours, but the extras no longer match; read like a foreign file */
};

/** What a reader knows about its file. */
struct mcap_status {
    enum mcap_origin origin;
    uint64_t max_message_bytes; /* an upper bound */
    int max_id;                 /* of the channels and schemas so far */
    int percent;                /* how much has been read */
    bool exceeded_merge_limit;  /* so some messages are returned late */
};

/** The results of mcap_reader_next(). */
enum { MCAP_AT_END, MCAP_GOT_MESSAGE, MCAP_GOT_EXTRAS };

/** A message, or extras, which have only `data`. */
struct mcap_item {
    uint16_t channel;
    uint64_t time_ns;
    struct slice data; /* valid until the next item; for extras, until the next extras */
};

struct mcap_reader;

/**
 * Opens a reader on a borrowed, seekable file. Returns 0 or an error; free `*reader` in any case.
 * The reader may omit messages outside the inclusive range from `from_ms` to `to_ms`.
 */
int mcap_reader_open(FILE *file, int64_t from_ms, int64_t to_ms, struct mcap_reader **reader);

/** Reads the next item. Returns its kind or, on reaching a truncation or corruption, an error. */
int mcap_reader_next(struct mcap_reader *reader, struct mcap_item *item);

/**
 * Gets a channel, borrowed from the reader. Returns false unless the channel and its schema are in
 * the summary or in the part of the file that has been read.
 */
bool mcap_reader_channel(
    const struct mcap_reader *reader, uint16_t id, struct mcap_channel *channel);

/** Returns the reader's status, which it keeps up to date. */
const struct mcap_status *mcap_reader_status(const struct mcap_reader *reader);

/** Frees the reader, which may be NULL. */
void mcap_reader_free(struct mcap_reader *reader);

#endif
