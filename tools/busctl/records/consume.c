/* SPDX-License-Identifier: Apache-2.0
 * `consume`: option parsing, and the loop that prints records without a consumer group.
 *
 * consume_topics.c expands the patterns, and consume_range.c finds the offsets to read in each
 * partition. With -G, consume_group.c takes over once the options are parsed.
 */
#include "busctl/records/consume.h"

#include "base/clock.h"
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"
#include "text/topic_name.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    POLL_RECORDS_MAX = 1000,
    WAIT_MS = 1000, /* poll timeout, after which the patterns are checked again */
};

enum { OPT_DURABLE = OPT_LONG, OPT_UNCOMMITTED, OPT_DECODE };

struct consume {
    struct bus_config *config; /* owned */
    const char *group;         /* NULL: no consumer group */
    const char *start_text;
    bool has_start;         /* -o was specified */
    bool has_reset_policy;  /* auto.offset.reset was specified */
    const char *partitions; /* NULL: all */
    const char *decoder;    /* NULL: none */
    const char *format_text;
    struct format format;
    struct range_spec spec;
    int64_t count;     /* records to print; -1: no limit */
    int isolation_key; /* of the option that has set isolation.level, or 0 */
    bool exit_at_end;
    bool is_latest; /* consume.mode=latest */
    struct consume_topics topics;
    int64_t update_ms; /* when the patterns are expanded again, on the monotonic clock */
    struct bus *bus;
    struct bus_consumer *consumer;
};

static const char reset_name[] = "auto.offset.reset";
static const char missing_name[] = "allow.missing.topics";

static const struct opt_def options[] = {
    {'G', "group", "GROUP", "join this consumer group and commit the offsets of printed records",
        OPT_GROUP},
    {'o', "offset", "beginning|earliest|end|latest|last|N|-N|@TIME|FROM:TO",
        "where to start: an offset, N records before the end, or a time such as @14:00, @-1h or "
        "@2026-08-01T14:00:00Z; default: beginning. A range such as 10:20 or @-1h:@-30m stops "
        "before TO",
        OPT_NOTHING},
    {'p', "partition", "LIST", "read these partitions, as in 0,2-5; default: all", OPT_NOTHING},
    {'c', "count", "COUNT", "exit after COUNT records", OPT_NOTHING},
    {'e', "exit", NULL, "exit at the current end of the partitions", OPT_NOTHING},
    {'l', "latest", NULL,
        "print only the newest record of a partition that has new ones; implies -o last",
        OPT_NOTHING},
    {'w', "wait", NULL, "wait for a topic that does not exist, as for a pattern", OPT_NOTHING},
    {'f', "format", "FORMAT",
        "output format: %t topic %p partition %o offset %k key %s value %h headers %T timestamp %K "
        "%S sizes %% \\n \\t \\xNN; also %{hex}s, %{base64}s (or k, h), %{date}T and %{%H:%M:%S}T; "
        "default: %s\\n",
        OPT_NOTHING},
    {OPT_DECODE, "decode", "COMMAND",
        "pass each value to this shell command, and print its output in place of the value",
        OPT_NOTHING},
    {OPT_DURABLE, "durable", NULL, "read only records that are on stable storage", OPT_NOTHING},
    {OPT_UNCOMMITTED, "uncommitted", NULL,
        "also print the records of aborted and open transactions", OPT_NOTHING},
    {'X', "set", "NAME=VALUE",
        "set a consumer setting (see 'config list -s consumer'); may be repeated",
        OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 consume -e greetings",
    "$0 consume -o end -f '%T %k: %s\\n' users",
    "$0 consume -o @-1h -c 10 -J logs",
    "$0 consume -o -5 -p 0 -e orders",
    "$0 consume -o @-1h:@-30m logs",
    "$0 consume -e -f '%{date}T %t %{hex}k %{base64}s\\n' users '^greet'",
    "$0 consume --latest -e users",
    "$0 consume -e --decode 'od -An -tx1' greetings",
    "$0 consume -G billing orders payments",
    "$0 consume -G audit '^orders|^payments'",
    NULL,
};

static int
parse_option(struct opts *opts, struct consume *consume, int key)
{
    switch (key) {
    case 'G':
        consume->group = opts->value;
        return opts_config(opts, consume->config, "group.id", opts->value);
    case 'o':
        consume->start_text = opts->value;
        consume->has_start = true;
        return CTL_OK;
    case 'p':
        consume->partitions = opts->value;
        return CTL_OK;
    case 'c':
        return opts_number(opts, "-c", 0, INT64_MAX, &consume->count);
    case 'e':
        consume->exit_at_end = true;
        return CTL_OK;
    case 'l':
        return opts_config(opts, consume->config, "consume.mode", "latest");
    case 'w':
        return opts_config(opts, consume->config, missing_name, "true");
    case 'f':
        consume->format_text = opts->value;
        return CTL_OK;
    case OPT_DECODE:
        consume->decoder = opts->value;
        return CTL_OK;
    case OPT_DURABLE:
    case OPT_UNCOMMITTED:
        if (consume->isolation_key != 0 && consume->isolation_key != key)
            return ctl_usage(opts->ctl, "--uncommitted cannot be used with --durable");
        consume->isolation_key = key;
        return opts_config(opts, consume->config, "isolation.level",
            key == OPT_DURABLE ? "read_durable" : "read_uncommitted");
    default:
        consume->has_reset_policy |= strncmp(opts->value, reset_name, strlen(reset_name)) == 0;
        return opts_config_pair(opts, consume->config);
    }
}

/** Rejects options that conflict with a group, and derives auto.offset.reset from -o. */
static int
check_group(const struct opts *opts, const struct consume *consume)
{
    enum start_kind from = consume->spec.from.kind;
    if (!*consume->group)
        return ctl_usage(opts->ctl, "-G requires a non-empty group name");
    if (consume->partitions)
        return ctl_usage(
            opts->ctl, "-p cannot be used with -G, because the group assigns the partitions");
    if (consume->spec.has_end || (from != START_BEGINNING && from != START_END))
        return ctl_usage(opts->ctl,
            "with -G, -o must be beginning or end, and applies only to partitions without a "
            "committed offset; use 'group reset' to move a group");

    /* A policy that was given with -X takes precedence over the default of -o. */
    if (!consume->has_start && consume->has_reset_policy)
        return CTL_OK;
    return opts_config(
        opts, consume->config, reset_name, from == START_END ? "latest" : "earliest");
}

static int
parse_topics(struct opts *opts, struct consume *consume)
{
    int code = opts_expect(opts, 1, -1, consume->group ? "topic names" : "topic name");
    bool waits = strcmp(bus_config_get(consume->config, missing_name), "true") == 0;
    /* -w makes each name a pattern, and -p needs the partitions of a topic that exists. A group
     * waits for missing topics without -w. */
    if (code == CTL_OK && waits && (consume->group || consume->partitions))
        return ctl_usage(opts->ctl, "-w cannot be used with -G or -p");

    for (char **name = opts_arguments(opts); code == CTL_OK && *name; name++)
        if (topic_check_name_or_pattern(*name) < 0)
            code = ctl_fail(opts->ctl, "%s", bus_error());
    /* For a group, the coordinator matches the patterns. */
    if (code != CTL_OK || consume->group)
        return code;

    /* The command resolves the offsets of each topic itself, so it also waits for missing topics
     * itself, instead of leaving that to libbus. */
    if (bus_config_set(consume->config, missing_name, "false") < 0 ||
        consume_topics_init(&consume->topics, opts_arguments(opts), waits) < 0)
        return ctl_usage(opts->ctl, "%s", bus_error());
    if (consume->partitions && consume->topics.pattern_count > 0)
        return ctl_usage(opts->ctl, "-p cannot be used with a pattern: name the topics");
    return CTL_OK;
}

static int
parse(struct opts *opts, struct consume *consume)
{
    /* A slow reader can take hours to empty a pipe. A member that left its group meanwhile could
     * not commit, and would print the same records again. */
    int code = opts_config(opts, consume->config, "max.poll.interval.ms", "2147483647");
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, consume, key);
    if (code == CTL_OK)
        code = parse_topics(opts, consume);
    if (code != CTL_OK)
        return code;

    if (format_init(&consume->format, consume->format_text) < 0)
        return ctl_usage(opts->ctl, "-f: %s", bus_error());
    consume->format.for_terminal = isatty(STDOUT_FILENO);

    consume->is_latest = strcmp(bus_config_get(consume->config, "consume.mode"), "latest") == 0;
    /* -l implies -o last, except in a group, which starts at its committed offsets. */
    if (consume->is_latest && !consume->has_start && !consume->group)
        consume->start_text = "last";
    if (range_parse(consume->start_text, clock_wall_ms(), &consume->spec) < 0)
        return ctl_usage(opts->ctl, "-o: %s", bus_error());
    /* -l skips to the newest record, which may be past the end of a range. */
    if (consume->is_latest && (consume->spec.has_end || (consume->group && consume->exit_at_end)))
        return ctl_usage(opts->ctl, "-l cannot be used with a range, or with both -G and -e");
    consume->spec.isolation_level = bus_config_get(consume->config, "isolation.level");

    /* A range covers only the records that exist now. */
    consume->exit_at_end |= consume->spec.has_end;

    if (consume->group)
        return check_group(opts, consume);

    /* An explicit offset that the log does not have is an error, and is not replaced. */
    return opts_config(opts, consume->config, "auto.offset.reset",
        consume->spec.from.kind == START_OFFSET ? "none" : "earliest");
}

/** Prints the records of one poll and deducts them from the remaining count. */
static int
print_records(struct ctl *ctl, struct consume *consume, const struct bus_record *records, int count)
{
    struct consume_ranges *topic =
        consume->exit_at_end ? consume_topics_find(&consume->topics, records[0].topic) : NULL;
    struct consume_range *range = topic ? consume_ranges_find(topic, records[0].partition) : NULL;

    for (int i = 0; i < count && consume->count != 0; i++) {
        /* Ignore records that were appended after the command started. With -l, such a record has
         * superseded the earlier ones, so ignoring it would print nothing. */
        if (range && records[i].offset >= range->end && !consume->is_latest)
            break;
        /* Timestamps need not increase, so the offsets of a range may include records of other
         * times. */
        if (consume->spec.has_end && !range_has_time(&consume->spec, records[i].timestamp_ms))
            continue;

        int code =
            consume_print_decoded(ctl, consume->decoder, &consume->format, &records[i], NULL);
        if (code != CTL_OK || !stdout_wait(consume->decoder ? STDOUT_WRITTEN : STDOUT_HAS_ROOM, -1))
            return CTL_FAILED;
        /* A negative count means no limit. */
        consume->count -= consume->count > 0;
    }
    return CTL_OK;
}

/**
 * Returns true if the command was interrupted, or has reached its count or the end. If `record` is
 * not NULL, only its partition has advanced.
 */
static bool
is_finished(struct consume *consume, const struct bus_record *record)
{
    if (interrupted() || consume->count == 0)
        return true;
    if (!consume->exit_at_end)
        return false;

    /* After a record, query only the position in its own partition. For the other topics, the
     * counts of finished partitions are enough. */
    struct consume_ranges *topic =
        record ? consume_topics_find(&consume->topics, record->topic) : NULL;
    if (topic && !consume_ranges_done(
                     topic, consume_ranges_find(topic, record->partition), consume->consumer))
        return false;

    bool is_done = true;
    for (size_t i = 0; i < consume->topics.count; i++) {
        topic = &consume->topics.items[i];
        is_done &= record ? topic->done == topic->count
                          : consume_ranges_done(topic, NULL, consume->consumer);
    }
    return is_done;
}

/**
 * Polls. Meanwhile, follows the creation and deletion of topics that match a pattern, unless the
 * command reads only the records that existed when it started.
 */
static int
poll_topics(struct consume *consume, struct bus_record *records, int timeout_ms)
{
    bool follows = consume->topics.pattern_count > 0 && !consume->exit_at_end;
    if (follows && clock_mono_ms() >= consume->update_ms && bus_connected(consume->bus)) {
        int rc = consume_topics_update(consume->bus, consume->consumer, &consume->topics);
        if (rc < 0)
            return rc;
        consume->update_ms = clock_mono_ms() + WAIT_MS;
    }

    /* A decoder takes milliseconds for each record, so each is polled and written by itself. */
    int max = consume->decoder ? 1 : POLL_RECORDS_MAX;
    int got = bus_poll(consume->consumer, records, max, timeout_ms);
    if (got != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION || !follows)
        return got;

    /* A topic was deleted. If it only matched a pattern, the update drops it, and reading
     * continues. If the update finds no change, report the original error. */
    char message[ERR_TEXT_BYTES_MAX];
    err_save(message, sizeof message);
    int rc = consume_topics_update(consume->bus, consume->consumer, &consume->topics);
    if (rc != 0)
        return rc < 0 ? rc : 0;
    return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "%s", message);
}

static int
consume_loop(struct ctl *ctl, struct consume *consume)
{
    static struct bus_record records[POLL_RECORDS_MAX];
    const struct consume_topics *topics = &consume->topics;

    /* A partition whose latest value was deleted would count as finished at once. Only a poll
     * reports that deletion, so poll at least once when reading the last records. A range with an
     * end does not request the latest value. */
    bool must_poll =
        consume->is_latest || (consume->spec.from.kind == START_TAIL && !consume->spec.has_end);
    bool finished = !must_poll && is_finished(consume, NULL);

    while (!finished) {
        /* Poll without waiting first, so that the output is flushed only before a wait. */
        int got = poll_topics(consume, records, 0);
        if (got == 0) {
            if (!stdout_flush())
                return CTL_FAILED;
            /* A poll can reach the end without returning a record: a partition may end with
             * markers, or with batches that compaction has emptied. */
            if (is_finished(consume, NULL))
                return CTL_OK;
            /* Reaching the end without a record does not end a poll, so -e waits only briefly. */
            got =
                poll_topics(consume, records, consume->exit_at_end ? CONSUME_END_WAIT_MS : WAIT_MS);
        }

        if (got < 0)
            return ctl_fail_bus(ctl, got, topics->count == 1 ? topics->items[0].topic : NULL);
        if (got > 0 && print_records(ctl, consume, records, got) != CTL_OK)
            return CTL_FAILED;
        /* Without records, no write fails to reveal that the reader of the output has exited. */
        finished =
            is_finished(consume, got > 0 ? records : NULL) || (got == 0 && stdout_is_closed());
    }
    return CTL_OK;
}

static int
run_standalone(struct ctl *ctl, struct opts *opts, struct consume *consume, struct bus *bus)
{
    /* Without -G, print all records and commit none, even if the settings include a group.id. */
    int code = opts_config(opts, consume->config, "group.id", "");
    if (code != CTL_OK)
        return code;

    int rc = bus_consumer_open(bus, consume->config, &consume->consumer);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);
    bus_consumer_on_reset(consume->consumer, consume_report_reset, ctl);

    consume->topics.reads_new_partitions = !consume->exit_at_end && !consume->partitions;
    code = consume_topics_assign(
        ctl, bus, consume->consumer, &consume->topics, consume->partitions, &consume->spec);
    if (code == CTL_OK)
        consume_topics_note_unmatched(ctl, &consume->topics, !consume->exit_at_end);

    if (code == CTL_OK) {
        interrupt_catch(consume->consumer);
        code = consume_loop(ctl, consume);
        interrupt_release();
    }

    bus_consumer_close(&consume->consumer, -1);
    /* A reader that closes the pipe early is not an error. */
    return code == CTL_FAILED && stdout_error() ? ctl_flush(ctl) : code;
}

/**
 * Runs group mode. Auto-commit is disabled because libbus cannot know which records have
 * reached the reader of stdout.
 */
static int
run_group(struct ctl *ctl, struct opts *opts, struct consume *consume, struct bus *bus)
{
    struct consume_group request = {.group = consume->group,
        .topics = opts_arguments(opts),
        .decoder = consume->decoder,
        .format = &consume->format,
        .count = consume->count,
        .exit_at_end = consume->exit_at_end,
        .commits = strcasecmp(bus_config_get(consume->config, "enable.auto.commit"), "true") == 0};
    while (request.topics[request.topic_count])
        request.topic_count++;
    int code = opts_config(opts, consume->config, "enable.auto.commit", "false");
    return code == CTL_OK ? consume_group(ctl, bus, consume->config, &request) : code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct consume consume = {.start_text = "beginning", .format_text = "%s\\n", .count = -1};
    struct bus *bus;
    consume.config = ctl_consumer_config_new();
    if (!consume.config)
        return ctl_no_memory(ctl);

    int code = parse(opts, &consume);
    if (code == CTL_OK)
        code = ctl_connect_with(ctl, consume.config, &bus);
    if (code == CTL_OK) {
        consume.bus = bus;
        code = consume.group ? run_group(ctl, opts, &consume, bus)
                             : run_standalone(ctl, opts, &consume, bus);
        bus_close(&bus);
    }

    consume_topics_fini(&consume.topics);
    format_fini(&consume.format);
    bus_config_free(&consume.config);
    return code;
}

const struct command command_consume = {
    .name = "consume",
    .arguments = "TOPIC...",
    .text = "Print the records of topics. A TOPIC that starts with ^ is a regular expression.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
