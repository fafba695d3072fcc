/* SPDX-License-Identifier: Apache-2.0
 * `replay`: option parsing, preparation of the target topic, and the summary.
 */
#include "busctl/records/replay.h"

#include "base/clock.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/text.h"

#include <stdlib.h>
#include <string.h>

/* A smaller Unix time (before March 1973) is probably an offset that was meant for -o. */
#define EPOCH_S_MIN INT64_C(100000000)

/* Merging yields short runs per partition; without lingering, the batches would be as short. */
#define LINGER_AT_MAX_TEXT "5"

enum {
    OPT_FROM = OPT_LONG,
    OPT_TO,
    OPT_INTO,
    OPT_CREATE,
    OPT_KEEP,
    OPT_UNCOMMITTED,
    OPT_ACKS,
    OPT_COMPRESSION,
    OPT_LINGER
};

static const struct opt_def options[] = {
    {OPT_INTO, "into", "TOPIC2", "the target topic; it needs at least as many partitions",
        OPT_TOPIC},
    {OPT_FROM, "from", "TIME",
        "start at this time, such as 14:00, -1h or 2026-08-01T14:00:00Z; default: the oldest "
        "record",
        OPT_NOTHING},
    {OPT_TO, "to", "TIME", "stop before this time; default: the current end", OPT_NOTHING},
    {'o', "offset", "START|FROM:TO",
        "the range in the syntax of 'consume -o', instead of --from and --to", OPT_NOTHING},
    {'p', "partition", "LIST", "replay these partitions, as in 0,2-5; default: all", OPT_NOTHING},
    {'s', "speed", "N|max",
        "replay at N times the original speed, or as fast as possible; default: 1", OPT_NOTHING},
    {OPT_CREATE, "create", NULL,
        "create TOPIC2 with the partitions and settings of TOPIC if it does not exist",
        OPT_NOTHING},
    {OPT_KEEP, "keep-timestamps", NULL,
        "keep the original timestamps; default: the time of the replay", OPT_NOTHING},
    {OPT_UNCOMMITTED, "uncommitted", NULL,
        "also replay the records of aborted and open transactions", OPT_NOTHING},
    {'n', "dry-run", NULL, "only report the number of records and bytes, and the duration",
        OPT_NOTHING},
    {OPT_ACKS, "acks", "0|1|all", "acknowledgement level; default: all (on stable storage)",
        OPT_NOTHING},
    {OPT_COMPRESSION, "compression", "none|zstd|lz4|snappy|gzip", "compression codec for batches",
        OPT_NOTHING},
    {OPT_LINGER, "linger", "MS",
        "how long to wait for more records to fill a batch; default: 0, or 5 with --speed max",
        OPT_NOTHING},
    {'X', "set", "NAME=VALUE",
        "set a producer setting (see 'config list -s producer'); may be repeated",
        OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 replay orders --from 14:00 --to 14:30 --into test --create",
    "$0 replay orders --from -1h --speed 10 --into test",
    "$0 replay orders -o -100 -p 0 --speed max --keep-timestamps --into copy --create",
    "$0 replay orders --from 2026-08-01 --speed 60 --into test --dry-run",
    NULL,
};

static int
set_speed(const struct opts *opts, struct replay *replay)
{
    if (pace_parse(opts->value, &replay->speed) < 0)
        return ctl_usage(opts->ctl, "--speed: %s", bus_error());
    return CTL_OK;
}

/** Handles the options that do not configure the producer. */
static int
parse_replay_option(struct opts *opts, struct replay *replay, int key)
{
    switch (key) {
    case OPT_INTO:
        replay->into = opts->value;
        return CTL_OK;
    case OPT_FROM:
        replay->from_text = opts->value;
        return CTL_OK;
    case OPT_TO:
        replay->to_text = opts->value;
        return CTL_OK;
    case 'o':
        replay->range_text = opts->value;
        return CTL_OK;
    case 'p':
        replay->partitions = opts->value;
        return CTL_OK;
    case 's':
        return set_speed(opts, replay);
    case OPT_CREATE:
        replay->create = true;
        return CTL_OK;
    case OPT_UNCOMMITTED:
        replay->sources.isolation_level = "read_uncommitted";
        return CTL_OK;
    case OPT_KEEP:
        replay->keep_timestamps = true;
        return CTL_OK;
    default:
        replay->dry_run = true;
        return CTL_OK;
    }
}

static int
parse_option(struct opts *opts, struct replay *replay, int key)
{
    switch (key) {
    case OPT_ACKS:
        return opts_config(opts, replay->config, "acks", opts->value);
    case OPT_COMPRESSION:
        return opts_config(opts, replay->config, "compression.type", opts->value);
    case OPT_LINGER:
        replay->has_linger = true;
        return opts_config(opts, replay->config, "linger.ms", opts->value);
    case 'X':
        return opts_config_pair(opts, replay->config);
    default:
        return parse_replay_option(opts, replay, key);
    }
}

/** Parses --from or --to: beginning, end, or a time with or without '@'. */
static int
parse_point(const struct opts *opts, const char *option, const char *text, struct start_spec *start)
{
    size_t digits = strspn(text, "0123456789");
    if (start_parse(text, clock_wall_ms(), start) == 0 &&
        (start->kind == START_BEGINNING || start->kind == START_END))
        return CTL_OK;
    start->kind = START_TIME;
    if (time_parse(text + (text[0] == '@'), clock_wall_ms(), &start->value) < 0)
        return ctl_usage(opts->ctl, "%s: %s", option, bus_error());
    if (digits > 0 && !text[digits] && start->value < EPOCH_S_MIN * 1000)
        return ctl_usage(opts->ctl, "invalid %s '%s': expected a time; use -o FROM:TO for offsets",
            option, text);
    return CTL_OK;
}

static int
parse_range(const struct opts *opts, struct replay *replay)
{
    struct ctl *ctl = opts->ctl;
    struct range_spec *spec = &replay->spec;
    bool by_time = replay->from_text || replay->to_text;
    if (replay->range_text && by_time)
        return ctl_usage(ctl, "-o cannot be combined with --from or --to");
    if (replay->range_text) {
        if (range_parse(replay->range_text, clock_wall_ms(), spec) < 0)
            return ctl_usage(ctl, "-o: %s", bus_error());
        return CTL_OK;
    }
    int code = CTL_OK;
    if (replay->from_text)
        code = parse_point(opts, "--from", replay->from_text, &spec->from);
    spec->has_end = replay->to_text != NULL;
    if (code == CTL_OK && replay->to_text)
        code = parse_point(opts, "--to", replay->to_text, &spec->to);
    if (code == CTL_OK && range_check_order(spec, replay->from_text, replay->to_text) < 0)
        code = ctl_usage(ctl, "%s", bus_error());
    return code;
}

static int
parse(struct opts *opts, struct replay *replay)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, replay, key);
    if (code == CTL_OK)
        code = opts_expect(opts, 1, 1, "topic name");
    if (code != CTL_OK)
        return code;
    replay->sources.ranges.topic = opts_arguments(opts)[0];
    if (!replay->into)
        return ctl_usage(opts->ctl, "missing --into: specify the target topic");
    if (strcmp(replay->into, replay->sources.ranges.topic) == 0)
        return ctl_usage(opts->ctl,
            "cannot replay %s into itself: specify a different topic with --into", replay->into);
    if (replay->speed == 0 && !replay->has_linger)
        code = opts_config(opts, replay->config, "linger.ms", LINGER_AT_MAX_TEXT);
    return code == CTL_OK ? parse_range(opts, replay) : code;
}

/** Creates the target topic with the source's partition count and non-default settings. */
static int
create_target(struct ctl *ctl, struct bus *bus, const struct replay *replay, int32_t partitions)
{
    const char *source = replay->sources.ranges.topic;
    struct bus_settings *settings;
    struct bus_setting_state state;
    struct bus_setting *items = NULL;
    size_t count = 0, all = 0;
    int rc = bus_settings_fetch(bus, source, &settings);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, source);
    while (bus_settings_get(settings, all, &state) == 0)
        all++;
    items = calloc(all + 1, sizeof *items);
    for (size_t i = 0; items && bus_settings_get(settings, i, &state) == 0; i++)
        if (!state.is_default)
            items[count++] = (struct bus_setting){.name = state.name, .value = state.value};
    const struct bus_topic_options copy = {
        .partitions = partitions, .settings = items, .setting_count = count};
    rc = items ? bus_topic_create(bus, replay->into, &copy) : 0;
    int code = items ? CTL_OK : ctl_no_memory(ctl);
    /* It is fine if another client has just created it. */
    if (rc < 0 && rc != -BUS_ERR_TOPIC_ALREADY_EXISTS)
        code = ctl_fail_bus(ctl, rc, replay->into);
    free(items);
    bus_settings_free(&settings);
    return code;
}

/** Returns a topic's partition count, 0 if it does not exist, or -1 after reporting an error. */
static int32_t
partitions_of(struct ctl *ctl, struct bus *bus, const char *topic)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, topic, &topics);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return 0;
    if (rc < 0) {
        ctl_fail_bus(ctl, rc, topic);
        return -1;
    }
    int32_t count = bus_topics_partitions(topics, 0);
    bus_topics_free(&topics);
    return count;
}

/** Ensures that the target topic exists and has enough partitions. */
static int
prepare_target(struct ctl *ctl, struct bus *bus, const struct replay *replay)
{
    const struct consume_ranges *ranges = &replay->sources.ranges;
    int32_t needed = ranges->items[ranges->count - 1].partition + 1;
    int32_t have = partitions_of(ctl, bus, replay->into);
    if (have < 0)
        return CTL_FAILED;
    if (have == 0 && !replay->create)
        return ctl_fail(ctl, "topic %s does not exist: create it, or use --create", replay->into);
    if (have == 0) {
        int32_t source = partitions_of(ctl, bus, ranges->topic);
        if (source > 0 && !replay->dry_run)
            return create_target(ctl, bus, replay, source);
        return source > 0 ? CTL_OK : ctl_fail(ctl, "topic %s was deleted", ranges->topic);
    }
    if (have < needed)
        return ctl_fail(ctl,
            "%s has only %d partition%s and cannot receive partition %d of %s: add partitions with "
            "'topic alter -p %d %s', or select partitions with -p",
            replay->into, have, have == 1 ? "" : "s", needed - 1, ranges->topic, needed,
            replay->into);
    return CTL_OK;
}

/** Outputs the offset at which each partition can be resumed. */
static void
put_resume_offsets(struct out *out, const struct replay_sources *sources)
{
    out_list(out, "goes_on");
    for (size_t i = 0; i < sources->ranges.count; i++) {
        out_object(out, NULL);
        out_integer(out, "partition", sources->items[i].range->partition);
        out_integer(out, "offset", sources->items[i].position);
        out_end(out);
    }
    out_end(out);
}

static void
put_summary(struct out *out, const struct replay *replay, bool done, bool was_interrupted)
{
    bool has_timestamps = replay->first_ms >= 0;
    out_object(out, NULL);
    out_text(out, "topic", replay->sources.ranges.topic);
    out_text(out, "into", replay->into);
    out_integer(out, "records", replay->records);
    out_integer(out, "bytes", replay->bytes);
    out_time(out, "first", replay->first_ms);
    out_time(out, "last", replay->last_ms);
    out_integer(out, "span_ms", has_timestamps ? replay->last_ms - replay->first_ms : 0);
    if (replay->dry_run)
        out_integer(out, "takes_ms", pace_length_ms(&replay->pace, replay->last_ms));
    else
        out_integer(out, "took_ms", clock_mono_ms() - replay->began_ms);
    out_boolean(out, "done", done);
    if (was_interrupted)
        put_resume_offsets(out, &replay->sources);
    out_end(out);
}

/** Waits for the acknowledgements and prints the summary. */
static int
finish(struct ctl *ctl, struct replay *replay, struct bus_producer *producer, int code)
{
    int rc = producer ? bus_flush(producer, -1) : 0;
    if (rc < 0)
        code = ctl_fail_bus(ctl, rc, NULL);
    if (!replay->dry_run)
        replay->records = delivery_count_get(&replay->deliveries);
    bool was_interrupted = interrupted() && (replay->sources.was_interrupted ||
                                                replay_sources_first(&replay->sources));
    long long records = replay->records;
    if (was_interrupted && code == CTL_OK)
        code = ctl_fail(ctl,
            "interrupted after %lld record%s of %s: the remaining records were not %s", records,
            records == 1 ? "" : "s", replay->sources.ranges.topic,
            replay->dry_run ? "counted" : "replayed");
    else if (code == CTL_OK && records == 0)
        ctl_note(ctl, "%s has no records in this range: nothing to replay",
            replay->sources.ranges.topic);
    put_summary(ctl->out, replay, code == CTL_OK && !replay->dry_run, was_interrupted);
    return code;
}

static int
run_sending(struct ctl *ctl, struct replay *replay, struct bus *bus)
{
    struct bus_producer *producer = NULL;
    int rc = bus_producer_open(bus, replay->config, &producer);
    if (rc == 0) {
        bus_producer_on_delivery(producer, delivery_count_update, &replay->deliveries);
        rc = bus_producer_topic(producer, replay->into, &replay->target);
    }
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, replay->into) : CTL_OK;
    if (code == CTL_OK)
        code = finish(ctl, replay, producer, replay_run(ctl, replay));
    bus_producer_close(&producer, 0);
    return code;
}

static int
run_connected(struct ctl *ctl, struct replay *replay, struct bus *bus)
{
    struct consume_ranges *ranges = &replay->sources.ranges;
    replay->spec.isolation_level = replay->sources.isolation_level;
    int code = consume_ranges_init(ctl, bus, ranges, replay->partitions, &replay->spec);
    if (code == CTL_OK)
        code = replay_sources_open(ctl, bus, &replay->sources);
    if (code == CTL_OK)
        code = prepare_target(ctl, bus, replay);
    if (code != CTL_OK)
        return code;
    interrupt_catch(NULL);
    pace_init(&replay->pace, replay->speed);
    if (replay->dry_run)
        code = finish(ctl, replay, NULL, replay_run(ctl, replay));
    else
        code = run_sending(ctl, replay, bus);
    interrupt_release();
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    static struct replay replay = {
        .speed = 1, .first_ms = -1, .last_ms = -1, .sources.isolation_level = "read_committed"};
    struct bus *bus;
    replay.config = bus_config_new();
    if (!replay.config)
        return ctl_no_memory(ctl);
    int code = opts_config(opts, replay.config, "batch.size", "256k");
    if (code == CTL_OK)
        code = parse(opts, &replay);
    if (code == CTL_OK)
        code = ctl_connect_with(ctl, replay.config, &bus);
    if (code == CTL_OK) {
        code = run_connected(ctl, &replay, bus);
        replay_sources_close(&replay.sources);
        bus_close(&bus);
    }
    bus_config_free(&replay.config);
    return code;
}

const struct command command_replay = {
    .name = "replay",
    .arguments = "TOPIC --into TOPIC2",
    .text = "Copy a range of a topic into another topic, reproducing the original timing.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .run = run,
};
