/* SPDX-License-Identifier: Apache-2.0
 * `topic offsets`: shows the offsets of partitions, and looks up offsets by time.
 */
#include "base/clock.h"
#include "busctl/cli/command.h"
#include "busctl/cli/partition_list.h"
#include "busctl/cli/timeparse.h"

#include <stdlib.h>

enum { QUERY_KINDS = 4 }; /* queries per partition */

struct offset_lookup {
    bool has_time;
    int64_t time_ms;
    struct partition_list partitions;
    struct bus_offset_query *queries; /* owned; ordered by kind, then by partition */
};

static const struct opt_def options[] = {
    {'a', "at", "TIME",
        "also show the first record at or after this time, such as 14:00, -1h or "
        "2026-08-01T14:00:00Z",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic offsets orders",
    "$0 topic offsets --at 14:00 orders:0,2-5 users",
    NULL,
};

static size_t
kinds_of(const struct offset_lookup *lookup)
{
    return lookup->has_time ? QUERY_KINDS : QUERY_KINDS - 1;
}

static int
query_offsets(struct ctl *ctl, struct bus *bus, struct offset_lookup *lookup)
{
    const int64_t times[QUERY_KINDS] = {
        BUS_OFFSET_BEGINNING, BUS_OFFSET_END, BUS_OFFSET_MAX_TIMESTAMP, lookup->time_ms};
    return partition_list_query(
        ctl, bus, &lookup->partitions, times, kinds_of(lookup), &lookup->queries);
}

/** Outputs a time, or null if there is no such record. */
static void
put_time(struct out *out, const char *key, int64_t time_ms)
{
    if (time_ms < 0)
        out_none(out, key);
    else
        out_time(out, key, time_ms);
}

static int
put_row(struct ctl *ctl, const struct offset_lookup *lookup, size_t index)
{
    const struct bus_offset_query *of[QUERY_KINDS] = {0};
    int32_t error = 0;
    for (size_t i = 0; i < kinds_of(lookup); i++) {
        of[i] = &lookup->queries[i * lookup->partitions.count + index];
        error = error ? error : of[i]->error;
    }

    out_object(ctl->out, NULL);
    out_text(ctl->out, "topic", of[0]->topic);
    out_integer(ctl->out, "partition", of[0]->partition);
    out_offset(ctl->out, "start_offset", of[0]->offset);
    out_offset(ctl->out, "end_offset", of[1]->offset);
    out_offset(ctl->out, "newest_offset", of[2]->offset);
    put_time(ctl->out, "newest_time", of[2]->found_ms);
    if (lookup->has_time) {
        out_offset(ctl->out, "at_offset", of[3]->offset);
        put_time(ctl->out, "at_time", of[3]->found_ms);
    }
    out_end(ctl->out);

    if (!error)
        return CTL_OK;
    return ctl_fail(ctl, "%s-%d: %s", of[0]->topic, of[0]->partition, bus_err_text(error));
}

static int
show(struct ctl *ctl, struct bus *bus, struct offset_lookup *lookup, char **topics)
{
    int code = CTL_OK;
    for (; code == CTL_OK && *topics; topics++)
        code = partition_list_add(ctl, bus, &lookup->partitions, *topics);
    if (code == CTL_OK)
        code = query_offsets(ctl, bus, lookup);
    if (code != CTL_OK)
        return code;

    out_list(ctl->out, NULL);
    for (size_t i = 0; i < lookup->partitions.count; i++) {
        int one = put_row(ctl, lookup, i);
        code = code == CTL_OK ? one : code;
    }
    out_end(ctl->out);
    return code;
}

static int
parse(struct opts *opts, struct offset_lookup *lookup)
{
    while (opts_next(opts) != OPTS_END) {
        lookup->has_time = true;
        const char *text = opts->value + (opts->value[0] == '@');
        if (time_parse(text, clock_wall_ms(), &lookup->time_ms) < 0)
            return ctl_usage(opts->ctl, "--at: %s", bus_error());
        /* Clamp to the epoch: busd treats negative timestamps as special offsets. */
        lookup->time_ms = lookup->time_ms < 0 ? 0 : lookup->time_ms;
    }
    return opts_expect(opts, 1, -1, "topic name");
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct offset_lookup lookup = {0};
    int code = parse(opts, &lookup);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK) {
        code = show(ctl, ctl->bus, &lookup, opts_arguments(opts));
        partition_list_fini(&lookup.partitions);
        free(lookup.queries);
    }
    return code;
}

const struct command command_topic_offsets = {
    .group = "topic",
    .name = "offsets",
    .arguments = "TOPIC[:PARTITIONS]...",
    .text = "Show the start, end and newest offsets of partitions, or find an offset by time.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
