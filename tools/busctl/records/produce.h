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
    const char *key_delimiter; /* borrowed; NULL: no keys */
    size_t key_delimiter_size;
    const char *separator; /* between records; borrowed */
    size_t separator_size;
    struct bus_header *headers; /* owned; the strings are borrowed */
    size_t header_count, header_capacity;
    int64_t partition;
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
 * Waits for all acknowledgements and prints the summary. `code` is the exit code so far. Returns
 * the final exit code.
 */
int produce_finish(struct ctl *ctl, struct produce *produce, int code);

#endif
