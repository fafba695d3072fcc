/* SPDX-License-Identifier: Apache-2.0
 * What the calls on the jobs of a queue have in common: they find its topics, and read parts of
 * them with the caller's rights.
 *
 * Thread: one at a time. Blocks: up to `request.timeout.ms` for each request.
 */
#ifndef JOBS_QUEUE_H
#define JOBS_QUEUE_H

#include "protocol/messages.h"
#include "protocol/share.h"

#include <bus/consumer.h>
#include <bus/groups.h>

struct conn_response;

/** A queue, during one call. */
struct job_queue {
    struct bus *bus;
    const char *name;    /* borrowed */
    const char **topics; /* owned; at least one; the names are borrowed */
    size_t topic_count;
    struct bus_commits *commits;   /* owned */
    struct bus_consumer *consumer; /* owned; NULL until the first scan */
};

/**
 * Finds the topics of a queue. Fails with GROUP_ID_NOT_FOUND unless it is a share group, or like
 * bus_commits_fetch(). Call job_queue_close() even on failure.
 */
int job_queue_open(struct job_queue *queue, struct bus *bus, const char *name);

/** Frees what the queue owns. Returns `rc`, which is 0 or an error that keeps its text. */
int job_queue_close(struct job_queue *queue, int rc);

/**
 * Receives a record, which is valid during the call. Returns the next offset that is of interest,
 * which is above the record's; INT64_MAX to end the scan; or a negative error.
 */
typedef int64_t record_visitor(void *context, const struct bus_record *record);

/** A part of a partition. */
struct record_scan {
    const char *topic;
    int32_t partition;
    int64_t first; /* or BUS_OFFSET_BEGINNING */
    record_visitor *visit;
    void *context;
};

/**
 * Visits the committed records from `first` up to the present end, also those that follow an open
 * transaction. Returns 0, the visitor's error, an error of bus_assign(), bus_poll() or
 * unstable_scan(), or TIMED_OUT if the partition stops delivering.
 */
int job_queue_scan(struct job_queue *queue, const struct record_scan *scan);

/**
 * Sends DescribeJobs until all leaders have responded. Returns 0 with a response that the caller
 * frees, busd's error, or LEADER_NOT_AVAILABLE.
 */
int job_queue_describe(
    struct bus *bus, const struct describe_jobs_request *request, struct conn_response **response);

/**
 * Receives a job, which is valid during the call. Returns 0 to continue, 1 to stop, or an error.
 */
typedef int job_visitor(
    void *context, const struct describe_jobs_response_job *job, const struct bus_record *record);

/**
 * Visits the jobs of a topic that are in `state`, by partition and offset. Returns 0, the visitor's
 * error, or one of job_queue_describe() or job_queue_scan().
 */
int job_queue_visit(struct job_queue *queue, const char *topic, enum share_job_state state,
    job_visitor *visit, void *context);

#endif
