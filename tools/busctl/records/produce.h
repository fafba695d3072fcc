/* SPDX-License-Identifier: Apache-2.0
 * Internals of `produce`, which sends the records of files to a topic.
 */
#ifndef BUSCTL_RECORDS_PRODUCE_H
#define BUSCTL_RECORDS_PRODUCE_H

#include "busctl/cli/context.h"
#include "busctl/cli/record_limit.h"
#include "busctl/output/progress.h"
#include "busctl/records/delivery_count.h"
#include "text/later.h"

struct opts;

/** The options that make each record a scheduled job. */
struct produce_later {
    bool has_delay, has_time; /* --delay, --at */
    int64_t time_ms;          /* the delay, or the Unix time */
    const char *name;         /* borrowed; NULL: each job gets a random one */
};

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
    struct produce_later later;

    struct bus_producer *producer; /* borrowed */
    struct bus_topic *topic;       /* borrowed */
    struct record_limit limit;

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

enum { PRODUCE_SKIP = 1 }; /* the line is not a record, but the marker of a transaction or blank */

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

/** Returns true if the records are sent as scheduled jobs. */
static inline bool
produce_is_later(const struct produce *produce)
{
    return produce->later.has_delay || produce->later.has_time;
}

/** Parses the value of --delay. Reports errors and returns an exit code. */
int produce_parse_delay(const struct opts *opts, struct produce_later *later);

/** Parses the value of --at. Reports errors and returns an exit code. */
int produce_parse_at(const struct opts *opts, struct produce_later *later);

/** Checks the options for scheduled jobs against the others, and returns an exit code. */
int produce_check_later(struct ctl *ctl, const struct produce *produce, const char *topic);

/**
 * Makes a scheduled job of `message`, which then borrows its key from `id`. `position` is the
 * number of earlier jobs. Returns 0, or an error if the message cannot be a job.
 */
int produce_make_job(const struct produce_later *later, int64_t position,
    struct bus_message *message, char id[JOB_ID_BYTES]);

/** Waits until the jobs that were sent are stored, and prints their ids. Returns an exit code. */
int produce_confirm_jobs(
    struct ctl *ctl, struct produce *produce, const struct bus_message *jobs, int count);

#endif
