/* SPDX-License-Identifier: Apache-2.0
 * The topics of a queue, and scans of their records; see queue.h.
 */
#include "jobs/queue.h"

#include "admin/group_request.h"
#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"
#include "client/bus.h"
#include "jobs/unstable.h"

#include <stdlib.h>
#include <string.h>

enum {
    RECORDS_MAX = 256,
    POLL_MS = 100,
    ELECTION_MS = 2000, /* for which a listing waits if a partition has no leader */
    RETRY_MS = 50,
};

static int
check_is_queue(struct bus *bus, const char *name)
{
    struct bus_groups *groups;
    int rc = bus_groups_fetch(bus, name, &groups);
    if (rc == -BUS_ERR_GROUP_ID_NOT_FOUND)
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "queue %.200s does not exist: see " BUSCTL " queue list", name);
    if (rc < 0)
        return rc;

    struct bus_group_state state;
    rc = bus_groups_get(groups, 0, &state);
    if (rc == 0 && strcmp(state.type, "share") != 0)
        rc = err_set(BUS_ERR_GROUP_ID_NOT_FOUND, "%.200s is a consumer group, not a queue", name);
    bus_groups_free(&groups);
    return rc;
}

int
job_queue_open(struct job_queue *queue, struct bus *bus, const char *name)
{
    *queue = (struct job_queue){.bus = bus, .name = name};
    if (!name)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the name of the queue is NULL");

    int rc = check_is_queue(bus, name);
    if (rc < 0 || (rc = bus_commits_fetch(bus, &name, 1, &queue->commits)) < 0)
        return rc;
    if (!(queue->topics = calloc(bus_commits_count(queue->commits) + 1, sizeof *queue->topics)))
        return err_no_memory();

    struct bus_commit_state commit;
    for (size_t i = 0; i < bus_commits_count(queue->commits); i++) {
        (void)bus_commits_get(queue->commits, i, &commit);
        if (i == 0 || strcmp(commit.topic, queue->topics[queue->topic_count - 1]) != 0)
            queue->topics[queue->topic_count++] = commit.topic;
    }

    /* busd omits the topics that the caller may not see. Assume the usual topic, so that such a
     * caller gets a denial, and does not take the queue for empty. */
    if (queue->topic_count == 0)
        queue->topics[queue->topic_count++] = name;
    return 0;
}

int
job_queue_close(struct job_queue *queue, int rc)
{
    struct saved_error error = {0};
    saved_error_set(&error, rc);

    (void)bus_consumer_close(&queue->consumer, 0); /* it has nothing to commit */
    bus_commits_free(&queue->commits);
    free(queue->topics);
    return saved_error_take(&error);
}

static int
open_consumer(struct job_queue *queue)
{
    /* The settings that the program has made for its own consumers do not apply. */
    static const char *const fixed[][2] = {{"group.id", ""}, {"consume.mode", "all"},
        {"auto.offset.reset", "earliest"}, {"isolation.level", "read_committed"},
        {"allow.missing.topics", "false"}, {"allow.auto.create.topics", "false"},
        {"max.poll.records", "0"}};
    struct bus_config *config = bus_config_new();
    int rc = config ? 0 : err_no_memory();
    for (size_t i = 0; rc == 0 && i < sizeof fixed / sizeof *fixed; i++)
        rc = bus_config_set(config, fixed[i][0], fixed[i][1]);

    if (rc == 0)
        rc = bus_consumer_open(queue->bus, config, &queue->consumer);
    bus_config_free(&config);
    return rc;
}

/** Polls once, and advances `*next` as the visitor requests. Returns the count or an error. */
static int
visit_records(
    struct bus_consumer *consumer, const struct record_scan *scan, int64_t end, int64_t *next)
{
    struct bus_record records[RECORDS_MAX];
    int count = bus_poll(consumer, records, RECORDS_MAX, POLL_MS);
    for (int i = 0; i < count && records[i].offset < end; i++)
        if (records[i].offset >= *next && (*next = scan->visit(scan->context, &records[i])) < 0)
            return (int)*next;
    return count;
}

int
job_queue_scan(struct job_queue *queue, const struct record_scan *scan)
{
    const struct bus_assignment at = {
        .topic = scan->topic, .partition = scan->partition, .offset = scan->first};
    int64_t end = 0;
    int rc = queue->consumer ? 0 : open_consumer(queue);
    if (rc == 0)
        rc = bus_assign(queue->consumer, &at, 1);
    if (rc == 0)
        rc = bus_end_offset(queue->consumer, at.topic, at.partition, &end);

    int64_t next = 0, deadline_ns = bus_request_deadline_ns(queue->bus);
    while (rc >= 0 && next < end) {
        int64_t position;
        if ((rc = bus_position(queue->consumer, at.topic, at.partition, &position)) < 0 ||
            position >= end)
            break;
        if (position < next && (rc = bus_seek(queue->consumer, at.topic, at.partition, next)) < 0)
            break;

        rc = visit_records(queue->consumer, scan, end, &next);
        if (rc > 0)
            deadline_ns = bus_request_deadline_ns(queue->bus);
        else if (rc == 0 && clock_mono_ns() >= deadline_ns)
            rc = err_set(BUS_ERR_TIMED_OUT,
                "timed out reading %s-%d: check that the partition has a leader", at.topic,
                (int)at.partition);
    }
    if (rc < 0 || next == INT64_MAX)
        return rc < 0 ? rc : 0;

    return unstable_scan(queue->bus, scan, max_i64(end, max_i64(scan->first, next)));
}

static int16_t
describe_error(const void *response)
{
    return ((const struct describe_jobs_response *)response)->error_code;
}

int
job_queue_describe(
    struct bus *bus, const struct describe_jobs_request *request, struct conn_response **response)
{
    int64_t retry_until_ns = clock_mono_ns() + ELECTION_MS * NS_PER_MS;
    for (;;) {
        int rc = groups_call(bus, request->group_id, API_DESCRIBE_JOBS, request,
            CONN_WAIT_RESTART | CONN_RETRY, describe_error, bus_request_deadline_ns(bus), response);
        if (rc < 0)
            return rc;

        const struct describe_jobs_response *body = (*response)->message;
        rc = conn_server_error(body->error_code, body->error_message);
        if (rc == 0 && !body->is_partial)
            return 0;
        conn_response_free(response);
        if (rc < 0)
            return rc;

        if (!backoff_sleep(RETRY_MS * NS_PER_MS, retry_until_ns))
            return err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
                "a partition of topic %s has no leader that responds: see " BUSCTL " health",
                request->topic);
    }
}

/** The context of match_record(). */
struct job_scan {
    const struct describe_jobs_response_job *next, *end; /* of one partition */
    job_visitor *visit;
    void *context;
    bool has_stopped;
};

static int64_t
match_record(void *context, const struct bus_record *record)
{
    /* An offset has no record if it holds the marker of a transaction, or was aborted. */
    struct job_scan *scan = context;
    while (scan->next->delivery_count != SHARE_JOB_TAIL && scan->next->offset < record->offset)
        if (++scan->next == scan->end)
            return INT64_MAX;
    if (scan->next->offset > record->offset)
        return scan->next->offset;

    struct describe_jobs_response_job job = *scan->next;
    job.offset = record->offset;
    if (job.delivery_count == SHARE_JOB_TAIL)
        job.delivery_count = 0;

    int rc = scan->visit(scan->context, &job, record);
    if (rc < 0)
        return rc;
    scan->has_stopped = rc > 0;
    return scan->has_stopped ? INT64_MAX : record->offset + 1;
}

/** Visits one page of jobs, and advances the request past it. Returns their number or an error. */
static int
visit_page(struct job_queue *queue, struct describe_jobs_request *request, struct job_scan *scan)
{
    struct conn_response *response;
    int rc = job_queue_describe(queue->bus, request, &response);
    if (rc < 0)
        return rc;

    const struct describe_jobs_response *body = response->message;
    int32_t count = body->jobs_count;
    for (int32_t i = 0; rc == 0 && i < count && !scan->has_stopped;) {
        const struct describe_jobs_response_job *first = &body->jobs[i];
        while (i < count && body->jobs[i].partition == first->partition)
            i++;
        scan->next = first;
        scan->end = body->jobs + i;
        const struct record_scan records = {
            request->topic, first->partition, first->offset, match_record, scan};
        rc = job_queue_scan(queue, &records);

        const struct describe_jobs_response_job *last = &body->jobs[i - 1];
        bool is_complete = last->delivery_count == SHARE_JOB_TAIL;
        request->partition = last->partition + is_complete;
        request->offset = is_complete ? 0 : last->offset + 1;
    }

    conn_response_free(&response);
    return rc < 0 ? rc : count;
}

int
job_queue_visit(struct job_queue *queue, const char *topic, enum share_job_state state,
    job_visitor *visit, void *context)
{
    struct describe_jobs_request request = {.group_id = queue->name,
        .topic = topic,
        .state = (int8_t)state,
        .max_jobs = SHARE_JOBS_MAX};
    struct job_scan scan = {.visit = visit, .context = context};
    int count;
    do
        count = visit_page(queue, &request, &scan);
    while (count == SHARE_JOBS_MAX && !scan.has_stopped);

    /* A group that has not started may have no topic of its name. */
    return count < 0 && count != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? count : 0;
}
