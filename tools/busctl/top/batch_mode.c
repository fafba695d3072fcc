/* SPDX-License-Identifier: Apache-2.0
 * `top -b`: prints one frame per interval, as text or JSON.
 */
#include "base/clock.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"
#include "busctl/top/top.h"

#include <poll.h>
#include <stdio.h>
#include <unistd.h>

enum { SLEEP_MAX_MS = 100 }; /* between checks for signals */

/** Waits for the next sample. Returns false after a signal, or if stdout has been closed. */
static bool
wait_until(int64_t until_ns)
{
    /* poll() detects a closed pipe without writing to it. */
    struct pollfd out = {.fd = STDOUT_FILENO};
    for (int64_t left_ns; (left_ns = until_ns - clock_mono_ns()) > 0 && !interrupted();) {
        int64_t left_ms = left_ns / NS_PER_MS + 1;
        if (poll(&out, 1, (int)(left_ms < SLEEP_MAX_MS ? left_ms : SLEEP_MAX_MS)) == 1 &&
            (out.revents & POLLERR))
            return false;
    }
    return !interrupted();
}

static void
put_rate(struct out *out, const char *key, double rate)
{
    if (rate < 0)
        out_none(out, key);
    else
        out_real(out, key, rate);
}

static void
put_topics(struct out *out, const struct top_view *view, bool is_cluster)
{
    out_list(out, "topics");
    for (size_t i = 0; i < view->topic_count; i++) {
        const struct top_topic_row *row = &view->topics[i];
        out_object(out, NULL);
        out_text(out, "topic", row->name);
        out_integer(out, "partitions", (int64_t)row->partitions);
        out_integer(out, "records", row->records);
        out_integer(out, "bytes", row->bytes);
        put_rate(out, "records_per_s", row->records_per_s);
        put_rate(out, "bytes_per_s", row->bytes_per_s);
        out_offset(out, "newest_age_ms", row->newest_age_ms);
        if (is_cluster) {
            out_integer(out, "replicas", row->replicas->factor);
            out_integer(out, "smallest_isr", row->replicas->smallest_isr);
            out_integers(out, "leaders", row->replicas->leaders, row->replicas->leader_count);
        }
        out_end(out);
    }
    out_end(out);
}

static void
put_groups(struct out *out, const struct top_view *view)
{
    out_list(out, "groups");
    for (size_t i = 0; i < view->group_count; i++) {
        const struct top_group_row *row = &view->groups[i];
        out_object(out, NULL);
        out_text(out, "group", row->name);
        out_text(out, "state", row->state);
        out_integer(out, "members", row->members);
        out_integer(out, "partitions", (int64_t)row->partitions);
        out_offset(out, "lag", row->lag);
        put_rate(out, "records_per_s", row->records_per_s);
        out_end(out);
    }
    out_end(out);
}

static void
put_readers(struct out *out, const struct top_sample *sample)
{
    out_list(out, "readers");
    for (size_t i = 0; i < sample->reader_count; i++) {
        const struct top_reader *reader = &sample->readers[i];
        out_object(out, NULL);
        out_text(out, "client_id", reader->client_id);
        out_offset(out, "pid", reader->pid);
        out_text(out, "topic", reader->topic);
        out_integer(out, "lag", reader->lag);
        out_end(out);
    }
    out_end(out);
}

static void
put_frame(struct out *out, const struct top_sample *sample, const struct top_view *view)
{
    const struct bus_status *status = &sample->status;
    out_object(out, NULL);
    out_time(out, "time", sample->time_ms);
    out_boolean(out, "away", false);
    out_text(out, "version", status->version);
    out_integer(out, "uptime_ms", status->uptime_ms);
    out_integer(out, "problems", (int64_t)bus_health_count(sample->health));
    out_integer(out, "connections", status->connections);
    out_offset(out, "memory_bytes", status->memory_bytes);
    out_offset(out, "disk_bytes_free", sample->disk_bytes);
    out_integer(out, "partitions", status->partitions);
    out_integer(out, "open_partitions", status->open_partitions);
    out_integer(out, "bytes", view->bytes);
    out_integer(out, "lag", view->lag);
    put_rate(out, "records_per_s", view->records_per_s);
    put_rate(out, "bytes_per_s", view->bytes_per_s);

    const struct bus_cluster_state *cluster = &sample->cluster_state;
    if (cluster->brokers > 1) {
        out_integer(out, "brokers", cluster->brokers);
        out_offset(out, "controller", cluster->controller);
        out_integer(out, "under_replicated_partitions", cluster->under_replicated_partitions);
        out_integer(out, "offline_partitions", cluster->offline_partitions);
    }

    put_topics(out, view, cluster->brokers > 1);
    put_groups(out, view);
    put_readers(out, sample);
    out_end(out);
}

static void
put_unavailable(struct out *out, const struct top *top)
{
    out_object(out, NULL);
    out_time(out, "time", clock_wall_ms());
    out_boolean(out, "away", true);
    out_text(out, "reason", top->error);
    out_end(out);
}

static int
print_frame(struct ctl *ctl, const struct top *top, bool first)
{
    struct top_view view;
    if (!first && !ctl->json)
        fputc('\n', stdout);

    if (top->error[0]) {
        put_unavailable(ctl->out, top);
    } else {
        bool made = top_view_init(
            &view, &top->now->snapshot, &top->before->snapshot, top->sort, top->reversed);
        if (made)
            put_frame(ctl->out, top->now, &view);
        top_view_fini(&view);
        if (!made)
            return ctl_no_memory(ctl);
    }

    out_flush(ctl->out);
    /* ctl_flush() reports the stdout error later. */
    return stdout_error() ? CTL_FAILED : CTL_OK;
}

/**
 * Returns the time of the next frame. Missed frames are skipped, because catching up would measure
 * rates over very short intervals.
 */
static int64_t
next_after(int64_t last_ns, int64_t delay_ns)
{
    int64_t now_ns = clock_mono_ns();
    return (now_ns - last_ns > delay_ns / 2 ? now_ns : last_ns) + delay_ns;
}

int
top_batch(struct ctl *ctl, struct top *top)
{
    int64_t delay_ns = (int64_t)(top->delay_s * 1e9);
    int code = CTL_OK;
    bool first = true;

    /* The first sample is only the basis for the first rates. */
    top_update(top);
    for (int64_t next_ns = clock_mono_ns() + delay_ns; code == CTL_OK && top->count != 0;
         next_ns = next_after(next_ns, delay_ns)) {
        if (!wait_until(next_ns))
            break;

        top_update(top);
        /* If the earlier samples have failed, this is the first one, and there are no rates yet. */
        if (!top->before && !top->error[0])
            continue;

        code = print_frame(ctl, top, first);
        first = false;
        top->count -= top->count > 0;
    }

    /* A reader that closes the pipe early is not an error. */
    return code == CTL_FAILED && stdout_error() ? ctl_flush(ctl) : code;
}
