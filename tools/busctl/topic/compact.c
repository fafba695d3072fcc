/* SPDX-License-Identifier: Apache-2.0
 * `topic compact`: requests a compaction and waits for it, or shows the compaction status.
 */
#include "base/clock.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/progress.h"

#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { POLL_INTERVAL_MS = 100 };

enum { OPT_NO_WAIT = OPT_LONG, OPT_STATUS };

struct compact_job {
    const char *topic;
    int64_t partition; /* BUS_PARTITION_ANY: all */
    bool no_wait, status;
    int64_t requested_ms; /* on the monotonic clock */
    struct bus_compactions *before;
    struct bus_compactions *now;
};

static const struct opt_def options[] = {
    {'p', "partition", "N", "compact only this partition; default: all", OPT_NOTHING},
    {OPT_NO_WAIT, "no-wait", NULL, "request the compaction without waiting for it", OPT_NOTHING},
    {OPT_STATUS, "status", NULL,
        "only show the progress and the last result, for the named topics or for all compacted "
        "topics",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic compact users",
    "$0 topic compact -p 3 --no-wait users",
    "$0 topic compact --status",
    NULL,
};

/** Returns true if no compaction is pending or running. Shows the progress on a terminal. */
static bool
is_finished(const struct compact_job *job)
{
    struct bus_compaction state;
    int64_t done = 0, total = 0;
    bool finished = true;
    for (size_t i = 0; bus_compactions_get(job->now, i, &state) == 0; i++) {
        finished = finished && state.phase <= BUS_COMPACTION_IDLE;
        done += state.bytes_done;
        total += state.bytes_total;
    }

    if (finished && progress_may_draw())
        fputs("\r\033[K", stderr);
    else if (total > 0 && progress_may_draw())
        fprintf(stderr, "\r\033[Kcompacting, %.1f of %.1f MiB read", (double)done / 1048576,
            (double)total / 1048576);
    return finished;
}

static int
fetch_state(struct ctl *ctl, struct compact_job *job)
{
    bus_compactions_free(&job->now);
    int rc = bus_compactions_fetch(ctl->bus, job->topic, (int32_t)job->partition, &job->now);
    return rc < 0 ? ctl_fail_bus(ctl, rc, job->topic) : CTL_OK;
}

/**
 * Repeats the request if busd has restarted, because requests are not persistent. Returns false if
 * busd has not restarted, or on a failure, which sets *code.
 */
static bool
resubmit_after_restart(struct ctl *ctl, struct compact_job *job, int *code)
{
    struct bus_status status;
    int64_t now_ms = clock_mono_ms();
    int rc = bus_status_fetch(ctl->bus, &status);
    if (rc == 0 && now_ms - job->requested_ms <= status.uptime_ms)
        return false;

    job->requested_ms = now_ms;
    if (rc == 0) { /* the run counters have restarted too */
        bus_compactions_free(&job->before);
        rc = bus_compactions_fetch(ctl->bus, job->topic, (int32_t)job->partition, &job->before);
    }
    if (rc == 0)
        rc = bus_topic_compact(ctl->bus, job->topic, (int32_t)job->partition);
    if (rc < 0)
        *code = ctl_fail_bus(ctl, rc, job->topic);
    return rc == 0;
}

static int
wait_for_end(struct ctl *ctl, struct compact_job *job)
{
    const struct timespec pause = {.tv_nsec = POLL_INTERVAL_MS * NS_PER_MS};
    int code = fetch_state(ctl, job);
    /* A restarted busd is idle too, so check for a restart before accepting the end. */
    while (code == CTL_OK && (!is_finished(job) || resubmit_after_restart(ctl, job, &code))) {
        nanosleep(&pause, NULL);
        if (interrupted())
            return ctl_fail(ctl, "%s: interrupted; busd continues the compaction", job->topic);
        code = fetch_state(ctl, job);
    }
    return code;
}

/** Returns true if a run has failed since `before`, or the partition itself is unavailable. */
static bool
has_failed(const struct bus_compaction *before, const struct bus_compaction *now)
{
    return now->phase == BUS_COMPACTION_UNKNOWN ||
           (now->failure && now->ended_ms != before->ended_ms);
}

/** Returns the text of the result column. */
static const char *
result_text(const struct bus_compaction *before, const struct bus_compaction *now)
{
    if (now->phase > BUS_COMPACTION_IDLE)
        return "requested";
    if (has_failed(before, now))
        return now->runs > before->runs ? "partial" : "failed";
    return now->runs != before->runs ? "compacted" : "nothing to do";
}

static int
put_row(struct ctl *ctl, const char *topic, const struct bus_compaction *before,
    const struct bus_compaction *now)
{
    const char *result = result_text(before, now);
    bool ended = now->runs != before->runs && now->phase == BUS_COMPACTION_IDLE;

    out_object(ctl->out, NULL);
    out_integer(ctl->out, "partition", now->partition);
    out_text(ctl->out, "result", result);
    out_offset(ctl->out, "clean_offset", now->clean_offset);
    out_integer(ctl->out, "records_removed", ended ? now->records_removed : 0);
    out_integer(ctl->out, "bytes_before", ended ? now->bytes_before : 0);
    out_integer(ctl->out, "bytes_after", ended ? now->bytes_after : 0);
    out_end(ctl->out);

    if (has_failed(before, now))
        return ctl_fail(ctl, "%s-%d: %s", topic, now->partition, now->failure);
    return CTL_OK;
}

static int
put_rows(struct ctl *ctl, const struct compact_job *job)
{
    struct bus_compaction before, now;
    int code = CTL_OK;
    out_list(ctl->out, NULL);
    for (size_t i = 0; bus_compactions_get(job->now, i, &now) == 0 &&
                       bus_compactions_get(job->before, i, &before) == 0;
         i++)
        if (put_row(ctl, job->topic, &before, &now) != CTL_OK)
            code = CTL_FAILED;
    out_end(ctl->out);
    return code;
}

static int
compact(struct ctl *ctl, struct compact_job *job)
{
    int32_t partition = (int32_t)job->partition;
    int rc = bus_compactions_fetch(ctl->bus, job->topic, partition, &job->before);
    if (rc == 0)
        rc = bus_topic_compact(ctl->bus, job->topic, partition);
    if (rc == -BUS_ERR_POLICY_VIOLATION)
        return ctl_fail(ctl,
            "%s: enable compaction with 'topic alter -c cleanup.policy=compact %s'; records "
            "without a key will then be removed",
            bus_error(), job->topic);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, job->topic);

    job->requested_ms = clock_mono_ms();
    interrupt_catch(NULL);
    int code = job->no_wait ? fetch_state(ctl, job) : wait_for_end(ctl, job);
    interrupt_release();
    return code == CTL_OK ? put_rows(ctl, job) : code;
}

/* ---- Status ---------------------------------------------------------------------------------- */

static const char *
phase_name(enum bus_compaction_phase phase)
{
    static const char *const names[] = {[BUS_COMPACTION_IDLE] = "idle",
        [BUS_COMPACTION_REQUESTED] = "requested",
        [BUS_COMPACTION_READING] = "reading",
        [BUS_COMPACTION_REWRITING] = "rewriting"};
    return (size_t)phase < sizeof names / sizeof names[0] ? names[phase] : "unknown";
}

static void
put_state(struct out *out, const char *topic, const struct bus_compaction *state)
{
    bool running = state->bytes_total > 0;
    out_object(out, NULL);
    out_text(out, "topic", topic);
    out_integer(out, "partition", state->partition);
    out_text(out, "state", phase_name(state->phase));
    out_offset(out, "bytes_done", running ? state->bytes_done : -1);
    out_offset(out, "bytes_total", running ? state->bytes_total : -1);
    out_offset(out, "clean_offset", state->clean_offset);
    out_time(out, "ended", state->ended_ms > 0 ? state->ended_ms : -1);
    out_integer(out, "records_removed", state->records_removed);
    out_integer(out, "bytes_before", state->bytes_before);
    out_integer(out, "bytes_after", state->bytes_after);
    out_text(out, "failure", state->failure);
    out_end(out);
}

static int
put_topic(struct ctl *ctl, struct compact_job *job, const char *topic)
{
    struct bus_compaction state;
    job->topic = topic;
    int code = fetch_state(ctl, job);
    for (size_t i = 0; code == CTL_OK && bus_compactions_get(job->now, i, &state) == 0; i++)
        put_state(ctl->out, topic, &state);
    return code;
}

/** Shows the topic if its cleanup.policy includes compaction. */
static int
put_compacted(struct ctl *ctl, struct compact_job *job, const char *topic)
{
    struct bus_settings *settings;
    struct bus_setting_state setting;
    bool compacted = false;
    int rc = bus_settings_fetch(ctl->bus, topic, &settings);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, topic);

    for (size_t i = 0; bus_settings_get(settings, i, &setting) == 0; i++)
        if (strcmp(setting.name, "cleanup.policy") == 0)
            compacted = strstr(setting.value, "compact") != NULL;
    bus_settings_free(&settings);
    return compacted ? put_topic(ctl, job, topic) : CTL_OK;
}

static int
put_all(struct ctl *ctl, struct compact_job *job)
{
    struct bus_topics *topics;
    int code = CTL_OK, rc = bus_topics_fetch(ctl->bus, NULL, &topics);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    for (size_t i = 0; i < bus_topics_count(topics); i++)
        if (job->partition < bus_topics_partitions(topics, i) &&
            put_compacted(ctl, job, bus_topics_name(topics, i)) != CTL_OK)
            code = CTL_FAILED;
    bus_topics_free(&topics);
    return code;
}

static int
status(struct ctl *ctl, struct compact_job *job, char **topics)
{
    out_list(ctl->out, NULL);
    int code = *topics ? CTL_OK : put_all(ctl, job);
    for (; *topics; topics++)
        if (put_topic(ctl, job, *topics) != CTL_OK)
            code = CTL_FAILED;
    out_end(ctl->out);
    return code;
}

/* ---- Command line ---------------------------------------------------------------------------- */

static int
parse(struct opts *opts, struct compact_job *job)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'p')
            code = opts_number(opts, "-p", 0, INT32_MAX, &job->partition);
        job->no_wait |= key == OPT_NO_WAIT;
        job->status |= key == OPT_STATUS;
    }
    if (code != CTL_OK || job->status)
        return code;
    return opts_expect(opts, 1, 1, "topic name");
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct compact_job job = {.partition = BUS_PARTITION_ANY};
    int code = parse(opts, &job);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK) {
        char **topics = opts_arguments(opts);
        job.topic = topics[0];
        code = job.status ? status(ctl, &job, topics) : compact(ctl, &job);
        bus_compactions_free(&job.before);
        bus_compactions_free(&job.now);
    }
    return code;
}

const struct command command_topic_compact = {
    .group = "topic",
    .name = "compact",
    .arguments = "TOPIC",
    .text = "Compact a topic now, keeping the latest record for each key.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
