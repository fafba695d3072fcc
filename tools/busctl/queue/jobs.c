/* SPDX-License-Identifier: Apache-2.0
 * `queue jobs` and `queue cancel`: list and cancel the single jobs of a queue.
 */
#include "base/clock.h"
#include "base/utf8.h"
#include "busctl/cli/command.h"
#include "busctl/output/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { DEFAULT_LIMIT = 100 };

/* The characters that the table shows of a reason and of a value. */
enum { REASON_COLUMNS = 80, VALUE_COLUMNS = 40 };

enum { OPT_STATE = OPT_LONG, OPT_LIMIT };

/** The name at index i is that of the enum bus_job_state 1 << i. */
static const char *const state_names[] = {"running", "delayed", "waiting", "scheduled", "dead"};
enum { STATES = sizeof state_names / sizeof *state_names };

static const struct opt_def jobs_options[] = {
    {OPT_STATE, "state", "running|delayed|waiting|scheduled|dead",
        "list only the jobs in this state; may be repeated", OPT_NOTHING},
    {OPT_LIMIT, "limit", "N", "list at most N jobs of each state (default: 100)", OPT_NOTHING},
    {0},
};

static const char *const jobs_examples[] = {
    "$0 queue jobs jobs",
    "$0 queue jobs --state delayed --state dead --limit 1000 --json jobs",
    NULL,
};

static const char *const cancel_examples[] = {
    "$0 queue cancel jobs 0:12",
    "$0 queue cancel jobs 0:13 0:17",
    NULL,
};

/* ---- queue jobs ------------------------------------------------------------------------------ */

static size_t
state_index(enum bus_job_state state)
{
    return (size_t)__builtin_ctz(state);
}

/** Adds a cell with the first `columns` characters of `bytes`, or null if there are none. */
static void
put_shortened(struct out *out, const char *key, const void *bytes, size_t size, size_t columns)
{
    const uint8_t *from = bytes;
    size_t length = 0;
    for (size_t i = 0; i < columns && length < size; i++) {
        size_t character = utf8_length(from + length, size - length);
        length += character > 0 ? character : 1;
    }
    if (length == size) {
        out_bytes(out, key, size > 0 ? bytes : NULL, size);
        return;
    }

    char cell[4 * REASON_COLUMNS + sizeof "..."];
    memcpy(mempcpy(cell, bytes, length), "...", sizeof "...");
    out_bytes(out, key, cell, length + strlen("..."));
}

static void
put_row(struct out *out, const struct bus_job *job)
{
    char span[TEXT_SPAN_BYTES], next[sizeof "in " + TEXT_SPAN_BYTES] = "now";
    int64_t remaining_ms = job->due_ms - clock_wall_ms();
    if (remaining_ms > 0) {
        text_span(remaining_ms, span);
        snprintf(next, sizeof next, "in %s", span);
    }

    out_text(out, "next", job->due_ms < 0 ? NULL : next);
    out_text(out, "worker", *job->worker ? job->worker : NULL);
    put_shortened(out, "last_error", job->reason, strlen(job->reason), REASON_COLUMNS);
    put_shortened(out, "value", job->value, job->value_size, VALUE_COLUMNS);
}

static void
put_json(struct out *out, const struct bus_job *job)
{
    out_text(out, "topic", job->topic);
    out_offset(out, "partition", job->partition);
    out_offset(out, "offset", job->offset);
    out_offset(out, "due_ms", job->due_ms);
    out_text(out, "worker", *job->worker ? job->worker : NULL);
    out_text(out, "reason", *job->reason ? job->reason : NULL);
    out_bytes(out, "value", job->value, job->value_size);
    out_offset(out, "full_value_size", job->value ? (int64_t)job->full_value_size : -1);
}

/** Prints up to `limit` jobs of each state, and says of which states there are more. */
static void
print_jobs(struct ctl *ctl, const struct bus_jobs *jobs, int64_t limit)
{
    int64_t counts[STATES] = {0};
    struct bus_job job;
    out_list(ctl->out, NULL);
    for (size_t i = 0; bus_jobs_get(jobs, i, &job) == 0; i++) {
        if (++counts[state_index(job.state)] > limit)
            continue;

        out_object(ctl->out, NULL);
        out_text(ctl->out, "id", job.id);
        out_text(ctl->out, "state", state_names[state_index(job.state)]);
        out_integer(ctl->out, "attempts", job.attempts);
        if (ctl->json)
            put_json(ctl->out, &job);
        else
            put_row(ctl->out, &job);
        out_end(ctl->out);
    }
    out_end(ctl->out);
    out_flush(ctl->out);

    for (size_t i = 0; i < STATES; i++)
        if (counts[i] > limit)
            ctl_note(ctl,
                "there are more %s jobs than these %" PRId64 ": raise --limit to see them",
                state_names[i], limit);
}

static int
add_state(const struct opts *opts, unsigned *states)
{
    for (size_t i = 0; i < STATES; i++)
        if (strcmp(opts->value, state_names[i]) == 0) {
            *states |= 1U << i;
            return CTL_OK;
        }
    return ctl_usage(opts->ctl,
        "invalid --state '%s': expected running, delayed, waiting, scheduled or dead", opts->value);
}

static int
run_jobs(struct ctl *ctl, struct opts *opts)
{
    unsigned states = 0;
    int64_t limit = DEFAULT_LIMIT;
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = key == OPT_STATE ? add_state(opts, &states)
                                : opts_number(opts, "limit", 1, INT32_MAX, &limit);
    if (code == CTL_OK)
        code = opts_expect(opts, 1, 1, "queue name");
    if (code != CTL_OK || (code = ctl_connect(ctl)) != CTL_OK)
        return code;

    /* One more job shows whether the list is complete. */
    struct bus_jobs *jobs;
    int rc = bus_jobs_fetch(ctl->bus, opts_arguments(opts)[0], states, (size_t)limit + 1, &jobs);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    print_jobs(ctl, jobs, limit);
    bus_jobs_free(&jobs);
    return CTL_OK;
}

/* ---- queue cancel ---------------------------------------------------------------------------- */

static int
run_cancel(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 1, -1, "queue name");
    if (code == CTL_OK)
        code = opts_expect(opts, 2, -1, "job id");
    if (code != CTL_OK || (code = ctl_connect(ctl)) != CTL_OK)
        return code;

    char **arguments = opts_arguments(opts);
    for (char **id = arguments + 1; *id; id++) {
        int rc = bus_job_cancel(ctl->bus, arguments[0], *id);
        /* The usual hint for an offset out of range is about where to start reading. */
        if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
            code = ctl_fail(ctl, "%s: see 'queue jobs --state waiting' for the ids", bus_error());
        else if (rc < 0)
            code = ctl_fail_bus(ctl, rc, NULL);
        else
            (void)ctl_done(ctl, "job", *id, "cancelled");
    }
    return code;
}

const struct command command_queue_jobs = {
    .group = "queue",
    .name = "jobs",
    .arguments = "QUEUE",
    .text = "List the running, failed and scheduled jobs, or the waiting ones.",
    .options = jobs_options,
    .examples = jobs_examples,
    .first = OPT_QUEUE,
    .run = run_jobs,
};

const struct command command_queue_cancel = {
    .group = "queue",
    .name = "cancel",
    .arguments = "QUEUE ID...",
    .text = "Cancel jobs that are waiting, delayed or scheduled.",
    .examples = cancel_examples,
    .first = OPT_QUEUE,
    .run = run_cancel,
};
