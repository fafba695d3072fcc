/* SPDX-License-Identifier: Apache-2.0
 * Internals of `produce`, which sends the records of files to a topic.
 */
#ifndef BUSCTL_RECORDS_PRODUCE_H
#define BUSCTL_RECORDS_PRODUCE_H

#include "busctl/cli/context.h"
#include "busctl/output/progress.h"
#include "busctl/records/delivery_count.h"

struct produce {
    /* Options. */
    struct bus_config *config; /* owned */
    const char *key;           /* of every record; borrowed; NULL: none */
    const char *key_delimiter; /* borrowed; NULL: no keys */
    size_t key_delimiter_size;
    const char *separator;      /* between records; borrowed */
    size_t separator_size;      /* 0: each file is one record */
    bool has_separator;         /* -D was specified */
    bool is_whole;              /* -w */
    bool is_json;               /* -J */
    struct bus_header *headers; /* owned; the strings are borrowed */
    size_t header_count, header_capacity;
    int64_t partition;  /* or BUS_PARTITION_ANY */
    bool has_partition; /* -p was specified; it overrides the partitions in JSON input */
    bool empty_is_null;
    bool strict;

    struct bus_producer *producer; /* borrowed */
    struct bus_topic *topic;       /* borrowed */

    /* Progress. */
    const char *path; /* the file being read; borrowed */
    struct progress progress;
    int64_t records; /* accepted by the producer */
    int64_t bytes;   /* consumed from the current file */
    struct delivery_count deliveries;
    int64_t without_key;       /* records without the key delimiter */
    int64_t without_key_first; /* 1-based number of the first one in its file */
    const char *without_key_path;
};

/**
 * Sends the records of `fd` until end of file, a failure or a signal. After a signal, the records
 * already read are still sent. Reports errors and returns an exit code. Blocks: on input and on the
 * log.
 */
int produce_file(struct ctl *ctl, struct produce *produce, int fd);

/**
 * Parses the records of `fd` like produce_file(), but sends nothing. Reports the first invalid
 * record and returns an exit code. Blocks: on input.
 */
int produce_check_file(struct ctl *ctl, struct produce *produce, int fd);

enum { PRODUCE_SKIP = 1 }; /* the line is the marker of a transaction, and not a record */

/**
 * Parses a line of `consume -J` into `message`. The `extra_count` headers at `extra` are borrowed,
 * and follow the record's own. All other data is in one allocation, which the caller releases by
 * freeing message->headers. Returns 0, or else PRODUCE_SKIP, INVALID_FORMAT or NO_MEMORY with
 * nothing to free.
 */
int produce_parse_json(const char *line, size_t size, const struct bus_header *extra,
    size_t extra_count, struct bus_message *message);

/**
 * Waits for all acknowledgements and prints the summary. `code` is the exit code so far. Returns
 * the final exit code.
 */
int produce_finish(struct ctl *ctl, struct produce *produce, int code);

#endif
