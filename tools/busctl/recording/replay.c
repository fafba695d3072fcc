/* SPDX-License-Identifier: Apache-2.0
 * `replay`: sends the records of topics or of an MCAP file to other topics, at their original pace.
 *
 * A source (source.h) yields the records in order, replay_pace.h says when each is due, and
 * targets.h names, creates and writes the topics. A dry run takes the same path without a producer.
 * See docs/design/recordings.md.
 */
#include "base/clock.h"
#include "base/math.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/text.h"
#include "busctl/recording/bus_source.h"
#include "busctl/recording/file_source.h"
#include "busctl/recording/replay_pace.h"
#include "busctl/recording/split_source.h"
#include "busctl/recording/targets.h"
#include "busctl/records/delivery_count.h"

#include <errno.h>
#include <unistd.h>

/* Merging yields short runs per partition; without lingering, the batches would be as short. */
#define LINGER_AT_MAX_TEXT "5"

enum {
    SLEEP_MAX_MS = 200, /* between checks for signals and progress updates */
    SILENT_WAIT_MAX_MS = 60000,
    BATCH_BYTES_TOTAL = 8 << 20,
    BATCH_BYTES_MIN = 4 << 10,
    BATCH_BYTES_MAX = 256 << 10,
};

enum {
    OPT_FILE_NAME = OPT_AFTER_SELECTION,
    OPT_INTO,
    OPT_PREFIX,
    OPT_CREATE,
    OPT_KEEP,
    OPT_ACKS,
    OPT_COMPRESSION,
    OPT_LINGER
};

struct replay {
    struct bus_config *config; /* owned */
    struct file_list files;    /* empty: from the bus */
    struct selection selection;
    double speed; /* 0: as fast as possible */
    bool keeps_timestamps;
    bool is_dry_run;
    bool has_linger;
    bool has_batch_size;

    FILE *file;
    struct source *source;
    struct targets targets;
    struct pace pace;
    bool logged_gap;
    int64_t length_ms; /* how long the records so far take to replay */
    struct totals totals;
    struct delivery_count deliveries;
};

static const struct opt_def options[] = {
    {OPT_FILE_NAME, "file", "FILE",
        "read this MCAP file, or those of this directory, instead of the bus; may be repeated",
        OPT_FILE},
    {OPT_INTO, "into", "TOPIC2",
        "the target of a single topic; it needs at least as many partitions", OPT_TOPIC},
    {OPT_PREFIX, "prefix", "PREFIX",
        "name each target after its source, with this prefix, which may be empty for a file",
        OPT_NOTHING},
    SELECTION_OPTIONS,
    {'s', "speed", "N|max",
        "replay at N times the original speed, or as fast as possible; default: 1", OPT_NOTHING},
    {OPT_CREATE, "create", NULL, "create missing targets like their sources", OPT_NOTHING},
    {OPT_KEEP, "keep-timestamps", NULL,
        "keep the original timestamps; default: the time of the replay", OPT_NOTHING},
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
    "$0 replay --file fault.mcap --prefix test. --create --speed 2",
    NULL,
};

static bool
reads_files(const struct replay *replay)
{
    return replay->files.count > 0;
}

static int
parse_option(struct opts *opts, struct replay *replay, int key)
{
    switch (key) {
    case OPT_FILE_NAME:
        if (file_list_add(&replay->files, opts->value) < 0)
            return ctl_fail(opts->ctl, "%s", bus_error());
        return CTL_OK;
    case OPT_INTO:
        replay->targets.into = opts->value;
        return CTL_OK;
    case OPT_PREFIX:
        replay->targets.prefix = opts->value;
        return CTL_OK;
    case 's':
        if (pace_parse(opts->value, &replay->speed) < 0)
            return ctl_usage(opts->ctl, "--speed: %s", bus_error());
        return CTL_OK;
    case OPT_CREATE:
        replay->targets.creates = true;
        return CTL_OK;
    case OPT_KEEP:
        replay->keeps_timestamps = true;
        return CTL_OK;
    case 'n':
        replay->is_dry_run = true;
        return CTL_OK;
    case OPT_ACKS:
        return opts_config(opts, replay->config, "acks", opts->value);
    case OPT_COMPRESSION:
        return opts_config(opts, replay->config, "compression.type", opts->value);
    case OPT_LINGER:
        replay->has_linger = true;
        return opts_config(opts, replay->config, "linger.ms", opts->value);
    case 'X':
        replay->has_linger |= strstr(opts->value, "linger.ms=") == opts->value;
        replay->has_batch_size |= strstr(opts->value, "batch.size=") == opts->value;
        return opts_config_pair(opts, replay->config);
    default:
        selection_parse_option(&replay->selection, opts, key);
        return CTL_OK;
    }
}

static int
check_options(struct ctl *ctl, const struct replay *replay)
{
    const struct selection *selection = &replay->selection;
    const struct range_spec *range = &selection->range;
    const char *into = replay->targets.into, *prefix = replay->targets.prefix;
    if (!into && !prefix)
        return ctl_usage(ctl, "missing --into or --prefix: specify the target topics");
    if (into && prefix)
        return ctl_usage(ctl, "--into cannot be combined with --prefix");

    /* With an empty prefix, each topic would be its own target. */
    if (!reads_files(replay)) {
        if (into ? consume_topics_selects(&selection->topics, into) : !*prefix)
            return ctl_usage(ctl, "cannot replay %s into itself: specify a different target",
                into ? into : "a topic");
        return CTL_OK;
    }

    /* These options refer to the offsets, partitions and transactions of a bus. */
    if (selection->range_text || selection->partitions || selection->is_uncommitted)
        return ctl_usage(ctl, "-o, -p and --uncommitted cannot be used with --file");
    if (range->from.kind == START_END || (range->has_end && range->to.kind == START_BEGINNING))
        return ctl_usage(ctl, "this range selects nothing from a file");
    return CTL_OK;
}

/*
 * Moves the arguments that name existing MCAP files to the list of files. The shell expands "--file
 * bag_*.mcap" to one option and further arguments, which would be taken for topics.
 */
static int
take_file_arguments(struct opts *opts, struct replay *replay)
{
    char **topics = opts_arguments(opts);

    for (char **argument = topics; *argument; argument++) {
        if (!file_has_mcap_suffix(*argument) || access(*argument, F_OK) < 0)
            *topics++ = *argument;
        else if (file_list_add(&replay->files, *argument) < 0)
            return ctl_fail(opts->ctl, "%s", bus_error());
    }

    *topics = NULL;
    return CTL_OK;
}

static int
parse(struct opts *opts, struct replay *replay)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, replay, key);

    if (code == CTL_OK && !reads_files(replay))
        code = opts_expect(opts, 1, -1, "topic name");
    else if (code == CTL_OK)
        code = take_file_arguments(opts, replay);
    if (code == CTL_OK)
        code = selection_finish(&replay->selection, opts);

    if (code == CTL_OK && replay->speed == 0 && !replay->has_linger)
        code = opts_config(opts, replay->config, "linger.ms", LINGER_AT_MAX_TEXT);
    return code == CTL_OK ? check_options(opts->ctl, replay) : code;
}

static void
update_pace(struct replay *replay, const struct source_record *record)
{
    char time[TEXT_TIME_BYTES];
    if (!replay->pace.begun && record->due_ms >= 0)
        pace_begin(&replay->pace, record->due_ms, clock_mono_ns(), clock_wall_ms());

    if (pace_skip_gap(&replay->pace, record->due_ms) && !replay->logged_gap) {
        replay->logged_gap = true;
        text_time(record->due_ms, time);
        source_note(replay->source,
            "the time jumps by over a year, to %s in %s: skipping such gaps", time,
            record->topic->name);
    }

    replay->length_ms = max_i64(replay->length_ms, pace_length_ms(&replay->pace, record->due_ms));
}

static bool
must_stop(const struct replay *replay)
{
    return interrupted() || delivery_count_failed(&replay->deliveries);
}

static void
wait_until_due(struct replay *replay, const struct source_record *record)
{
    int64_t wait_ns = pace_wait_ns(&replay->pace, record->due_ms, clock_mono_ns());
    if (wait_ns > SILENT_WAIT_MAX_MS * NS_PER_MS) {
        char span[TEXT_SPAN_BYTES], time[TEXT_TIME_BYTES];
        text_span(wait_ns / NS_PER_MS, span);
        text_time(record->due_ms, time);
        source_note(replay->source,
            "waiting %s for the next record, of %s at %s: if a clock was wrong, use --from and "
            "--to, or --speed max",
            span, record->topic->name, time);
    }

    while (wait_ns > 0 && !must_stop(replay)) {
        totals_show(&replay->totals, replay->source, wait_ns / NS_PER_MS);
        struct timespec duration = {.tv_nsec = (long)min_i64(wait_ns, SLEEP_MAX_MS * NS_PER_MS)};
        nanosleep(&duration, NULL);
        wait_ns = pace_wait_ns(&replay->pace, record->due_ms, clock_mono_ns());
    }
}

static int
send_record(struct replay *replay, const struct source_record *record)
{
    int64_t timestamp_ms = replay->keeps_timestamps ? record->timestamp_ms
                                                    : pace_stamp_ms(&replay->pace, record->due_ms);
    int rc = targets_send(&replay->targets, record, timestamp_ms < 0 ? BUS_TIME_NOW : timestamp_ms);
    if (rc < 0) {
        source_note(replay->source, "%s-%d %s %lld: %s: the replay stopped before this record",
            record->topic->name, record->partition, reads_files(replay) ? "timestamp" : "offset",
            (long long)(reads_files(replay) ? record->timestamp_ms : record->offset), bus_error());
        return rc;
    }

    totals_add(&replay->totals, record);
    totals_show(&replay->totals, replay->source, 0);
    return 0;
}

/*
 * Opens the producer. It keeps a batch for each partition, outside buffer.memory, so a fixed amount
 * of memory is divided among the partitions unless the user has set batch.size.
 */
static int
open_producer(struct replay *replay)
{
    const struct source *source = replay->source;
    struct targets *targets = &replay->targets;
    int64_t partitions = 1;
    for (size_t i = 0; i < source->topic_count; i++)
        if (source->topics[i]->is_selected)
            partitions += source->topics[i]->partitions;
    int64_t bytes = min_i64(BATCH_BYTES_TOTAL / partitions, BATCH_BYTES_MAX);
    char text[24];
    snprintf(text, sizeof text, "%lld", (long long)max_i64(bytes, BATCH_BYTES_MIN));

    int rc = replay->has_batch_size ? 0 : bus_config_set(replay->config, "batch.size", text);
    if (rc == 0)
        rc = bus_producer_open(targets->bus, replay->config, &targets->producer);
    if (rc == 0)
        bus_producer_on_delivery(targets->producer, delivery_count_update, &replay->deliveries);
    return rc;
}

static int
prepare_targets(struct replay *replay)
{
    int rc = replay->is_dry_run || replay->targets.producer ? 0 : open_producer(replay);
    return rc < 0 ? rc : targets_prepare(&replay->targets);
}

/* Reads a record and prepares its target. Returns like source.read, and reports errors. */
static int
read_record(struct replay *replay, struct source_record *record)
{
    struct source *source = replay->source;
    int status = source->read(source, record), rc = status;
    /* A file can declare a topic anywhere, so only its end shows that a named one is missing. */
    if (status == SOURCE_END && reads_files(replay))
        rc = file_source_check_names(source, &replay->selection);

    /* Prepare at the end too, so that topics without any records get their targets. */
    if ((status == SOURCE_END && rc == 0) ||
        (status == SOURCE_RECORD && !targets_is_prepared(&replay->targets, record->topic)))
        rc = prepare_targets(replay);
    if (rc >= 0)
        return status;

    progress_clear(&source->progress);
    if (status < 0 && replay->files.count == 1)
        ctl_fail(source->ctl, "%s: %s", replay->files.paths[0], bus_error());
    else
        ctl_fail_bus(source->ctl, rc, NULL);
    return rc;
}

/* Returns SOURCE_END, SOURCE_INTERRUPTED (also after a failed delivery), or a reported error. */
static int
send_records(struct replay *replay)
{
    struct source_record record;
    int rc;
    while ((rc = read_record(replay, &record)) == SOURCE_RECORD) {
        if (replay->speed > 0)
            update_pace(replay, &record);
        if (replay->speed > 0 && !replay->is_dry_run)
            wait_until_due(replay, &record);
        rc = must_stop(replay) ? SOURCE_INTERRUPTED : send_record(replay, &record);
        if (rc != 0)
            break;
    }
    progress_clear(&replay->source->progress);
    return rc;
}

static void
put_summary(struct out *out, const struct replay *replay, bool is_done, bool can_resume)
{
    out_object(out, NULL);
    totals_put(&replay->totals, out);
    if (replay->is_dry_run)
        out_integer(out, "takes_ms", replay->length_ms);
    else
        out_integer(out, "took_ms", clock_mono_ms() - replay->source->progress.started_ms);
    out_boolean(out, "done", is_done);
    targets_put(&replay->targets, out);
    if (can_resume)
        bus_source_put_positions(replay->source, out);
    out_end(out);
}

/* Sends the records, waits for their acknowledgements, and prints the summary. */
static int
replay_source(struct ctl *ctl, struct replay *replay)
{
    const char *verb = replay->is_dry_run ? "counted" : "replayed";
    progress_init(&replay->source->progress, verb, 0);
    pace_init(&replay->pace, replay->speed);

    int status = send_records(replay);
    /* The error has been printed. A summary is needed only if some records were sent before it. */
    if (status < 0 && replay->totals.records == 0)
        return CTL_FAILED;

    /* The summary counts the records that are known to be stored, not those that were sent. A dry
     * run has no producer. */
    int code = status < 0 ? CTL_FAILED : CTL_OK;
    if (replay->targets.producer) {
        int rc = bus_flush(replay->targets.producer, -1);
        if (rc < 0)
            code = ctl_fail_bus(ctl, rc, NULL);
        replay->totals.records = delivery_count_get(&replay->deliveries);
    }

    long long records = replay->totals.records;
    bool was_interrupted = code == CTL_OK && status == SOURCE_INTERRUPTED;
    if (was_interrupted)
        code = ctl_fail(ctl, "interrupted after %lld record%s: the remaining records were not %s",
            records, records == 1 ? "" : "s", verb);
    else if (code == CTL_OK && records == 0)
        ctl_note(ctl, "there are no records in this range: nothing to replay");

    /* An interrupted replay prints the offsets at which to resume. A file cannot be read from an
     * offset, so it gets none. */
    put_summary(ctl->out, replay, code == CTL_OK && !replay->is_dry_run,
        was_interrupted && !reads_files(replay));
    return code;
}

static int
open_source(struct ctl *ctl, struct replay *replay, struct bus *bus)
{
    if (!reads_files(replay))
        return bus_source_open(
            ctl, bus, &replay->selection, READ_ALL_OR_FAIL, NULL, &replay->source);

    if (replay->files.count > 1) {
        int rc = split_source_open(ctl, &replay->files, &replay->selection, &replay->source);
        return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
    }

    const char *path = replay->files.paths[0];
    replay->file = fopen(path, "re");
    if (!replay->file)
        return ctl_fail(ctl, "cannot open %s: %s", path, strerror(errno));
    if (file_source_open(ctl, replay->file, &replay->selection, &replay->source) < 0)
        return ctl_fail(ctl, "%s: %s", path, bus_error());
    return CTL_OK;
}

static int
run_connected(struct ctl *ctl, struct replay *replay, struct bus *bus)
{
    struct targets *targets = &replay->targets;
    int code = open_source(ctl, replay, bus);
    if (code != CTL_OK)
        return code;

    targets->bus = bus;
    targets->source = replay->source;
    targets->is_from_bus = !reads_files(replay);

    interrupt_catch(NULL);
    code = replay_source(ctl, replay);
    interrupt_release();
    bus_producer_close(&targets->producer, 0);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct replay replay = {
        .config = bus_config_new(), .speed = 1, .totals = {.first_ms = -1, .last_ms = -1}};
    struct bus *bus = NULL;
    int code = replay.config ? parse(opts, &replay) : ctl_no_memory(ctl);
    if (code == CTL_OK)
        code = ctl_connect_with(ctl, replay.config, &bus);
    if (code == CTL_OK)
        code = run_connected(ctl, &replay, bus);

    targets_fini(&replay.targets);
    source_free(replay.source);
    if (replay.file)
        fclose(replay.file);
    file_list_fini(&replay.files);
    consume_topics_fini(&replay.selection.topics);
    bus_close(&bus);
    bus_config_free(&replay.config);
    return code;
}

const struct command command_replay = {
    .name = "replay",
    .arguments = "[TOPIC]... --into TOPIC2|--prefix PREFIX",
    .text = "Copy topics or an MCAP file into other topics, reproducing the original timing.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
