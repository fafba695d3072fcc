/* SPDX-License-Identifier: Apache-2.0
 * `queue list` and `queue describe`: count the unfinished jobs of queues.
 */
#include "base/array.h"
#include "base/clock.h"
#include "base/math.h"
#include "busctl/cli/command.h"
#include "busctl/group/group.h"
#include "busctl/output/text.h"
#include "busctl/queue/queue.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LETTER_WAIT_MS = 1000, LETTER_POLL_MS = 10 };
enum { SHARED_LETTERS_MAX = 20000 }; /* that are read into memory in order to count them */

/** The jobs of a partition or of a queue. -1 means unknown, or that no job has an age. */
struct jobs {
    int64_t waiting, running, delayed, dead, oldest_ms;
};

/** The dead-letter topic of each queue that has one. It starts zeroed, and is fetched on demand. */
struct letter_topics {
    char **names; /* owned */
    size_t count, capacity;
    bool is_fetched;
};

static const struct jobs unknown_jobs = {-1, -1, -1, -1, -1};

static const char *const list_examples[] = {
    "$0 queue list",
    "$0 queue list --json",
    NULL,
};

static const char *const describe_examples[] = {
    "$0 queue describe jobs",
    "$0 queue describe --json jobs mail",
    NULL,
};

static struct jobs
count_partition(const struct bus_commit_state *p)
{
    if (p->error)
        return unknown_jobs;
    return (struct jobs){max_i64(p->lag - p->acquired - p->delayed - p->unwritten_letters, 0),
        p->acquired, p->delayed, p->unwritten_letters,
        p->oldest_timestamp_ms < 0 ? -1 : max_i64(clock_wall_ms() - p->oldest_timestamp_ms, 0)};
}

/** Returns the number of records in a dead-letter topic, or -1 if it is unknown. */
static int64_t
count_letters(struct bus *bus, const char *topic)
{
    struct bus_offset_query *starts, *ends = NULL;
    int count = queue_find_optional_offsets(bus, topic, BUS_OFFSET_BEGINNING, &starts);
    int64_t sum = count == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? 0 : -1;
    if (count > 0 && queue_find_optional_offsets(bus, topic, BUS_OFFSET_END, &ends) >= count) {
        sum = 0;
        for (int i = 0; i < count; i++)
            sum += ends[i].offset - starts[i].offset;
    }
    free(starts);
    free(ends);
    return sum;
}

/** Leaves out the queues whose settings cannot be fetched. */
static void
fetch_letter_topics(struct bus *bus, struct letter_topics *topics)
{
    struct bus_groups *groups;
    struct bus_group_state group;
    topics->is_fetched = true;
    if (bus_groups_fetch(bus, NULL, &groups) < 0)
        return;

    for (size_t i = 0; bus_groups_get(groups, i, &group) == 0; i++) {
        struct bus_settings *settings;
        if (!group_is_shared(groups, i) ||
            bus_group_settings_fetch(bus, group.group, &settings) < 0)
            continue;

        const char *name = queue_dead_letter_topic(settings);
        if (name && ARRAY_RESERVE(topics->names, topics->capacity, topics->count + 1) &&
            (topics->names[topics->count] = strdup(name)))
            topics->count++;
        bus_settings_free(&settings);
    }
    bus_groups_free(&groups);
}

/** Returns true if several queues have the dead-letter topic `name`. */
static bool
is_shared(struct bus *bus, struct letter_topics *topics, const char *name)
{
    if (!topics->is_fetched)
        fetch_letter_topics(bus, topics);

    size_t queues = 0;
    for (size_t i = 0; i < topics->count; i++)
        queues += strcmp(topics->names[i], name) == 0;
    return queues > 1;
}

/** Counts the dead jobs of a queue by reading their letters. Returns -1 if that is not possible. */
static int64_t
count_dead_jobs(struct bus *bus, const struct queue *queue)
{
    struct bus_jobs *jobs;
    if (bus_jobs_fetch(bus, queue->name, BUS_JOB_DEAD, SHARED_LETTERS_MAX + 1, &jobs) < 0)
        return -1;
    size_t count = bus_jobs_count(jobs);
    bus_jobs_free(&jobs);
    return count > SHARED_LETTERS_MAX ? -1 : (int64_t)count;
}

static bool
has_unwritten_letters(const struct queue *queue)
{
    struct bus_commit_state commit;
    for (size_t i = 0; bus_commits_get(queue->commits, i, &commit) == 0; i++)
        if (count_partition(&commit).dead > 0)
            return true;
    return false;
}

/**
 * Waits until the queue's dead letters are written, or until the deadline. While a letter is being
 * written, its job may count both as unwritten and in the dead-letter topic.
 */
static void
await_letters(struct bus *bus, struct queue *queue, int64_t deadline_ms)
{
    while (has_unwritten_letters(queue) && clock_mono_ms() < deadline_ms) {
        struct bus_commits *commits;
        if (poll(NULL, 0, LETTER_POLL_MS) < 0 ||
            bus_commits_fetch(bus, &queue->name, 1, &commits) < 0)
            return;
        bus_commits_free(&queue->commits);
        queue->commits = commits;
    }
}

/** Sums up the jobs of all partitions. The dead ones include those in the dead-letter topic. */
static struct jobs
count_queue(struct bus *bus, const struct queue *queue, struct letter_topics *topics)
{
    struct jobs sum = {.oldest_ms = -1};
    struct bus_commit_state commit;
    for (size_t i = 0; bus_commits_get(queue->commits, i, &commit) == 0; i++) {
        if (commit.error)
            return unknown_jobs;
        struct jobs one = count_partition(&commit);
        sum = (struct jobs){sum.waiting + one.waiting, sum.running + one.running,
            sum.delayed + one.delayed, sum.dead + one.dead, max_i64(sum.oldest_ms, one.oldest_ms)};
    }

    int64_t letters = queue->dead_letter_topic ? count_letters(bus, queue->dead_letter_topic) : 0;
    if (letters > 0 && is_shared(bus, topics, queue->dead_letter_topic))
        sum.dead = count_dead_jobs(bus, queue);
    else
        sum.dead = letters < 0 ? -1 : sum.dead + letters;
    return sum;
}

static void
put_jobs(struct ctl *ctl, struct jobs jobs, const char *dead_key)
{
    char age[TEXT_SPAN_BYTES];
    out_offset(ctl->out, "waiting", jobs.waiting);
    out_offset(ctl->out, "running", jobs.running);
    out_offset(ctl->out, "delayed", jobs.delayed);
    out_offset(ctl->out, dead_key, jobs.dead);
    text_span(max_i64(jobs.oldest_ms, 0), age);
    if (ctl->json)
        out_offset(ctl->out, "oldest_ms", jobs.oldest_ms);
    else
        out_text(ctl->out, "oldest", jobs.oldest_ms < 0 ? NULL : age);
}

/** Prints the number of jobs that are scheduled for the queue's topics. */
static void
put_scheduled(struct ctl *ctl, const struct queue *queue)
{
    struct bus_commit_state commit;
    int64_t sum = 0;
    bool has_more = false;
    for (size_t i = 0; sum >= 0 && bus_commits_get(queue->commits, i, &commit) == 0; i++) {
        sum = commit.scheduled < 0 ? -1 : sum + commit.scheduled;
        has_more = has_more || commit.has_more_scheduled;
    }

    char text[24];
    snprintf(text, sizeof text, "%" PRId64 "+", sum);
    if (has_more && sum >= 0 && !ctl->json)
        out_text(ctl->out, "scheduled", text);
    else
        out_offset(ctl->out, "scheduled", sum);
    if (ctl->json)
        out_boolean(ctl->out, "has_more_scheduled", has_more);
}

static void
put_summary(
    struct ctl *ctl, struct bus *bus, const struct queue *queue, struct letter_topics *topics)
{
    out_text(ctl->out, "queue", queue->name);
    out_integer(ctl->out, "workers", queue->workers);
    put_scheduled(ctl, queue);
    put_jobs(ctl, count_queue(bus, queue, topics), "dead");
    out_text(ctl->out, "dead_letter_topic", queue->dead_letter_topic);
}

static void
put_partitions(struct ctl *ctl, const struct queue *queue)
{
    struct bus_commit_state commit;
    out_list(ctl->out, "partitions");
    for (size_t i = 0; bus_commits_get(queue->commits, i, &commit) == 0; i++) {
        out_object(ctl->out, NULL);
        out_text(ctl->out, "topic", commit.topic);
        out_integer(ctl->out, "partition", commit.partition);
        out_offset(ctl->out, "start", commit.offset);
        out_offset(ctl->out, "log_end", commit.end_offset);
        put_jobs(ctl, count_partition(&commit), "unwritten");
        out_text(ctl->out, "error", commit.error ? bus_err_name(commit.error) : NULL);
        out_end(ctl->out);
    }
    out_end(ctl->out);
}

static int
list(struct ctl *ctl, struct bus *bus, struct letter_topics *topics)
{
    struct bus_groups *groups;
    int code = CTL_OK, rc = bus_groups_fetch(bus, NULL, &groups);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    int64_t deadline_ms = clock_mono_ms() + LETTER_WAIT_MS;
    out_list(ctl->out, NULL);
    for (size_t i = 0; i < bus_groups_count(groups); i++) {
        struct queue queue;
        if (!group_is_shared(groups, i))
            continue;
        if (queue_init_at(ctl, bus, groups, i, &queue) == CTL_OK) {
            await_letters(bus, &queue, deadline_ms);
            out_object(ctl->out, NULL);
            put_summary(ctl, bus, &queue, topics);
            out_end(ctl->out);
        } else {
            code = CTL_FAILED;
        }
        queue_fini(&queue);
    }
    out_end(ctl->out);

    bus_groups_free(&groups);
    return code;
}

static int
describe(struct ctl *ctl, struct bus *bus, char **names, struct letter_topics *topics)
{
    int code = CTL_OK;
    for (size_t shown = 0; *names; names++) {
        struct queue queue;
        if (queue_init(ctl, bus, *names, &queue) == CTL_OK) {
            await_letters(bus, &queue, clock_mono_ms() + LETTER_WAIT_MS);
            if (shown++ > 0 && !ctl->json)
                fputc('\n', stdout);
            out_object(ctl->out, NULL);
            put_summary(ctl, bus, &queue, topics);
            put_partitions(ctl, &queue);
            out_end(ctl->out);
        } else {
            code = CTL_FAILED;
        }
        queue_fini(&queue);
    }
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool has_names = ctl->command->first == OPT_QUEUE;
    int code = has_names ? opts_expect(opts, 1, -1, "queue name") : opts_expect(opts, 0, 0, "");
    if (code != CTL_OK || (code = ctl_connect(ctl)) != CTL_OK)
        return code;

    struct letter_topics topics = {0};
    code = has_names ? describe(ctl, ctl->bus, opts_arguments(opts), &topics)
                     : list(ctl, ctl->bus, &topics);
    for (size_t i = 0; i < topics.count; i++)
        free(topics.names[i]);
    free(topics.names);
    return code;
}

const struct command command_queue_list = {
    .group = "queue",
    .name = "list",
    .arguments = "",
    .text = "List the queues with their scheduled, waiting, running, delayed and dead jobs.",
    .examples = list_examples,
    .run = run,
};

const struct command command_queue_describe = {
    .group = "queue",
    .name = "describe",
    .arguments = "QUEUE...",
    .text = "Show the jobs of queues in each partition, and the age of the oldest.",
    .examples = describe_examples,
    .first = OPT_QUEUE,
    .others = OPT_QUEUE,
    .run = run,
};
